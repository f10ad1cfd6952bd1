//! Tests that text files are read in all common encodings, or refused with the reason.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use serde_json::json;
use tripod_testing::skip;

use crate::harness::http::JSON;
use crate::harness::server::Server;
use crate::harness::{TestDir, run_on, stderr, stdout};
use crate::seal::{done, shell, tripod, two_people};

/// `text` in UTF-8 and in UTF-16 of both byte orders, each with a byte-order mark and Windows line
/// ends.
fn saved_elsewhere(text: &str) -> [Vec<u8>; 3] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

/// Checks that `command` prints the same for all encodings of `text` in the file `name`.
#[track_caller]
fn check_same(bench: &TestDir, name: &str, text: &str, command: impl Fn() -> Command) -> String {
    let run = |bytes: &[u8]| {
        let path = bench.path().join(name);
        fs::write(&path, bytes).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        let output = run_on(command(), bytes);
        assert!(output.status.success(), "{name}: {}", stderr(&output));
        stdout(&output)
    };
    let expected = run(text.as_bytes());
    for saved in saved_elsewhere(text) {
        assert_eq!(run(&saved), expected, "{:?}", String::from_utf8_lossy(&saved));
    }
    expected
}

fn command(bench: &TestDir, words: &str) -> Command {
    let mut words = words.split(' ');
    let mut command = bench.tripod(words.next().unwrap());
    command.args(words);
    command
}

#[test]
fn tasks_and_settings() {
    let bench = TestDir::new();
    let toml = "[task.a]\ncommand = \"\"\"\necho caf\u{e9}\necho b\"\"\"\n";
    let json = "[{\"name\": \"a\", \"after\": null,\n \"command\": \"echo caf\u{e9}; echo b\"}]\n";
    let lines = json.trim().trim_matches(['[', ']']);
    for text in [toml, json, lines] {
        for words in ["run tasks -q --no-log", "run - -q --no-log"] {
            let printed = check_same(&bench, "tasks", text, || command(&bench, words));
            assert_eq!(printed, "caf\u{e9}\nb\n");
        }
    }
    let text = "# caf\u{e9}\nmem = \"1G\"\njobs = 3\n";
    let printed = check_same(&bench, "tripod.toml", text, || command(&bench, "config"));
    assert!(printed.contains("mem = \"1G\"") && printed.contains("jobs = 3"), "{printed}");
}

#[test]
fn logs_to_replay() {
    let bench = TestDir::new();
    let line = |n: u32| format!("{n} {n} 0 {} 1 -1 -1 1 -1 -1 1 1 1 1 -1 -1 -1 -1\n", 7 + n % 5);
    let text = format!("; caf\u{e9}\n{}", (0..50).map(line).collect::<String>());
    let replay = || command(&bench, "replay log --load 0.9");
    assert!(check_same(&bench, "log", &text, replay).starts_with("50 tasks on 16 workers"));
}

/// Runs `tripod map` with the list `bytes`, from a file and from standard input, and prints each
/// argument in `<>`.
#[track_caller]
fn map(bench: &TestDir, options: &str, bytes: &[u8]) -> Output {
    fs::write(bench.path().join("list"), bytes).unwrap();
    let run = |from: &str| {
        let mut map = command(bench, &format!("map -kq --no-log {options}{from}"));
        map.args(["printf", "<%s>"]);
        run_on(map, bytes)
    };
    let file = run(" -a list");
    let input = run("");
    assert_eq!(stdout(&file), stdout(&input));
    file
}

#[test]
fn lists_of_arguments() {
    let bench = TestDir::new();
    for list in saved_elsewhere("a\nb c\n\nd\n") {
        assert_eq!(stdout(&map(&bench, "-j1", &list)), "<a><b c><><d>");
    }
    assert_eq!(stdout(&map(&bench, "-j1", b"list \na \r\n  \n")), "<list><a >");
    // File names can end with a carriage return, and with -0 every byte belongs to an argument.
    fs::write(bench.path().join("Icon\r"), "").unwrap();
    assert_eq!(stdout(&map(&bench, "-j1", b"Icon\r\nx\r\n")), "<Icon\r><x\r>");
    assert_eq!(stdout(&map(&bench, "-j1", b"x\nIcon\r\n")), "<x><Icon\r>");
    assert_eq!(stdout(&map(&bench, "-0", b"\xef\xbb\xbfa\r\0b\r\0")), "<\u{feff}a\r><b\r>");
}

#[test]
fn tokens_and_payloads() {
    let bench = TestDir::new();
    let token = done(&bench, &["token", "add", "tasks", "ci", "--role", "submit"], b"");
    let token = String::from_utf8(token).unwrap();
    let server = Server::start(&bench, &[]);
    let at = format!("--server http://{} --token-file token", server.address);

    let list = || command(&bench, &format!("ls {at}"));
    check_same(&bench, "token", &token, list);
    let mut with_variable = command(&bench, &format!("ls --server http://{}", server.address));
    with_variable.env("TRIPOD_TOKEN", format!("\u{feff}{token}\r"));
    assert!(with_variable.output().unwrap().status.success());

    let add = |payload| move |at: &str| format!("add {at} --json-payload {payload} --unique one");
    let work = "{\"to\":\n \"caf\u{e9}\"}\n";
    for payload in ["@work", "-"] {
        let printed = check_same(&bench, "work", work, || command(&bench, &add(payload)(&at)));
        assert_eq!(printed, "1\n");
    }
    let task = server.ask_at_socket("GET", "/v1/tasks/1");
    assert_eq!(task.body["payload"], json!({"to": "caf\u{e9}"}));

    fs::write(bench.path().join("token"), format!("{token}\nmine\n")).unwrap();
    let (code, _, said) = tripod(&bench, &["ls", "--token-file", "token"], b"");
    assert!(code == Some(2) && said.contains("the token has several lines"), "{said}");
}

#[test]
fn bodies_of_requests() {
    let bench = TestDir::new();
    let server = Server::start(&bench, &[]);
    let added = server.ask("POST", "/v1/tasks", JSON, "\u{feff}{\"payload\":\r\n 7}");
    assert_eq!(added.status, 201, "{added:?}");
    assert_eq!(server.get("/v1/tasks/1").body["payload"], 7);
}

#[test]
#[ignore = "slow"]
fn certificates_and_their_keys() {
    let bench = TestDir::new();
    let made = shell(
        &bench,
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
         -keyout key -out cert && openssl x509 -in cert -outform DER -out cert.der",
    );
    if made.status.code() == Some(127) {
        return skip("openssl");
    }
    assert!(made.status.success(), "{}", stderr(&made));
    let [cert, key] = ["cert", "key"].map(|name| {
        // Indented, like a block that was copied from another file.
        let text = fs::read_to_string(bench.path().join(name)).unwrap();
        saved_elsewhere(&text.replace('\n', "\n  "))
    });
    for (cert, key) in cert.iter().zip(&key) {
        fs::write(bench.path().join("cert"), cert).unwrap();
        fs::write(bench.path().join("key"), key).unwrap();
        let server = Server::start(&bench, &["--tls-cert", "cert", "--tls-key", "key"]);
        assert_eq!(server.stop().0, Some(0));
    }

    let pem = |label: &str, head: &str| {
        format!("-----BEGIN {label}-----\n{head}AAAA\n-----END {label}-----\n")
    };
    let old = "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n";
    fs::write(bench.path().join("locked"), pem("ENCRYPTED PRIVATE KEY", "")).unwrap();
    fs::write(bench.path().join("locked.old"), pem("EC PRIVATE KEY", old)).unwrap();
    for (cert, key, reason) in [
        (
            "cert",
            "locked",
            "the key is encrypted; decrypt it with `openssl pkey -in FILE -out NEW`",
        ),
        (
            "cert",
            "locked.old",
            "the key is encrypted; decrypt it with `openssl pkey -in FILE -out NEW`",
        ),
        ("cert", "cert", "no PEM private key found"),
        ("cert.der", "key", "no PEM certificate found"),
    ] {
        let serve = "serve tasks --listen 127.0.0.1:0 --socket socket";
        let serve = command(&bench, &format!("{serve} --tls-cert {cert} --tls-key {key}"));
        let refused = run_on(serve, b"");
        assert_eq!(refused.status.code(), Some(2));
        assert!(stderr(&refused).contains(reason), "{cert}, {key}: {}", stderr(&refused));
    }
}

#[test]
fn public_keys_and_json_in_the_wrong_place_are_named() {
    let bench = two_people();
    let shown = done(&bench, &["key", "show", "--json", "--keys", "theirs"], b"");
    fs::write(bench.path().join("theirs.json"), shown).unwrap();
    for (arguments, reason) in [
        (["key", "show", "--keys", "theirs.json"], "theirs.json contains public keys"),
        (["key", "show", "--keys", "theirs.pub"], "theirs.pub contains public keys"),
        (
            ["seal", "-r", "theirs.json", "-"],
            "line 1: this is JSON; use the output of `tripod key show`",
        ),
    ] {
        let (code, _, said) = tripod(&bench, &arguments, b"");
        assert!(code == Some(2) && said.contains(reason), "{said}");
    }
}

#[test]
fn passwords() {
    let bench = TestDir::new();
    let [utf8, utf16 @ ..] = saved_elsewhere("correct horse\n");
    let show = ["key", "show", "--password-file", "/dev/stdin"];
    done(&bench, &["key", "generate", "--password-file", "/dev/stdin"], b"correct horse\n");
    assert!(!done(&bench, &show, &utf8).is_empty());
    for password in utf16 {
        let (code, _, said) = tripod(&bench, &show, &password);
        assert!(code == Some(2) && said.contains("in UTF-16; save it as UTF-8"), "{said}");
    }
}
