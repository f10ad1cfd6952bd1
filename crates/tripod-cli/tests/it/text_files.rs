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
fn check_same(dir: &TestDir, name: &str, text: &str, command: impl Fn() -> Command) -> String {
    let run = |bytes: &[u8]| {
        let path = dir.path().join(name);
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

fn command(dir: &TestDir, words: &str) -> Command {
    let mut words = words.split(' ');
    let mut command = dir.tripod(words.next().unwrap());
    command.args(words);
    command
}

#[test]
fn tasks_and_settings() {
    let dir = TestDir::new();
    let toml = "[task.a]\ncommand = \"\"\"\necho caf\u{e9}\necho b\"\"\"\n";
    let json = "[{\"name\": \"a\", \"after\": null,\n \"command\": \"echo caf\u{e9}; echo b\"}]\n";
    let lines = json.trim().trim_matches(['[', ']']);
    for text in [toml, json, lines] {
        for words in ["run tasks -q --no-log", "run - -q --no-log"] {
            let printed = check_same(&dir, "tasks", text, || command(&dir, words));
            assert_eq!(printed, "caf\u{e9}\nb\n");
        }
    }
    let text = "# caf\u{e9}\nmem = \"1G\"\njobs = 3\n";
    let printed = check_same(&dir, "tripod.toml", text, || command(&dir, "config"));
    assert!(printed.contains("mem = \"1G\"") && printed.contains("jobs = 3"), "{printed}");
}

#[test]
fn logs_to_replay() {
    let dir = TestDir::new();
    let line = |n: u32| format!("{n} {n} 0 {} 1 -1 -1 1 -1 -1 1 1 1 1 -1 -1 -1 -1\n", 7 + n % 5);
    let text = format!("; caf\u{e9}\n{}", (0..50).map(line).collect::<String>());
    let replay = || command(&dir, "replay log --load 0.9");
    assert!(check_same(&dir, "log", &text, replay).starts_with("50 tasks on 16 workers"));
}

/// Runs `tripod map` with the list `bytes`, from a file and from standard input, and prints each
/// argument in `<>`.
#[track_caller]
fn map(dir: &TestDir, options: &str, bytes: &[u8]) -> Output {
    fs::write(dir.path().join("list"), bytes).unwrap();
    let run = |from: &str| {
        let mut map = command(dir, &format!("map -kq --no-log {options}{from}"));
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
    let dir = TestDir::new();
    for list in saved_elsewhere("a\nb c\n\nd\n") {
        assert_eq!(stdout(&map(&dir, "-j1", &list)), "<a><b c><d>");
    }
    assert_eq!(stdout(&map(&dir, "-j1", b"list \na \r\n  \n")), "<list><a >");
    // File names can end with a carriage return, and with -0 every byte belongs to an argument.
    fs::write(dir.path().join("Icon\r"), "").unwrap();
    assert_eq!(stdout(&map(&dir, "-j1", b"Icon\r\nx\r\n")), "<Icon\r><x\r>");
    assert_eq!(stdout(&map(&dir, "-j1", b"x\nIcon\r\n")), "<x><Icon\r>");
    assert_eq!(stdout(&map(&dir, "-0", b"\xef\xbb\xbfa\r\0b\r\0")), "<\u{feff}a\r><b\r>");
}

#[test]
fn tokens_and_payloads() {
    let dir = TestDir::new();
    let token = done(&dir, &["token", "add", "tasks", "ci", "--role", "submit"], b"");
    let token = String::from_utf8(token).unwrap();
    let server = Server::start(&dir, &[]);
    let at = format!("--server http://{} --token-file token", server.address);

    let list = || command(&dir, &format!("ls {at}"));
    check_same(&dir, "token", &token, list);
    let mut with_variable = command(&dir, &format!("ls --server http://{}", server.address));
    with_variable.env("TRIPOD_TOKEN", format!("\u{feff}{token}\r"));
    assert!(with_variable.output().unwrap().status.success());

    let add = |payload| move |at: &str| format!("add {at} --json-payload {payload} --unique one");
    let work = "{\"to\":\n \"caf\u{e9}\"}\n";
    for payload in ["@work", "-"] {
        let printed = check_same(&dir, "work", work, || command(&dir, &add(payload)(&at)));
        assert_eq!(printed, "1\n");
    }
    let task = server.ask_at_socket("GET", "/v1/tasks/1");
    assert_eq!(task.body["payload"], json!({"to": "caf\u{e9}"}));

    fs::write(dir.path().join("token"), format!("{token}\nmine\n")).unwrap();
    let (code, _, said) = tripod(&dir, &["ls", "--token-file", "token"], b"");
    assert!(code == Some(2) && said.contains("the token has several lines"), "{said}");
}

#[test]
fn bodies_of_requests() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let added = server.ask("POST", "/v1/tasks", JSON, "\u{feff}{\"payload\":\r\n 7}");
    assert_eq!(added.status, 201, "{added:?}");
    assert_eq!(server.get("/v1/tasks/1").body["payload"], 7);
}

#[test]
#[ignore = "slow"]
fn certificates_and_their_keys() {
    let dir = TestDir::new();
    let made = shell(
        &dir,
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
         -keyout key -out cert && openssl x509 -in cert -outform DER -out cert.der",
    );
    if made.status.code() == Some(127) {
        return skip("openssl");
    }
    assert!(made.status.success(), "{}", stderr(&made));
    let [cert, key] = ["cert", "key"].map(|name| {
        // Indented, like a block that was copied from another file.
        let text = fs::read_to_string(dir.path().join(name)).unwrap();
        saved_elsewhere(&text.replace('\n', "\n  "))
    });
    for (cert, key) in cert.iter().zip(&key) {
        fs::write(dir.path().join("cert"), cert).unwrap();
        fs::write(dir.path().join("key"), key).unwrap();
        let server = Server::start(&dir, &["--tls-cert", "cert", "--tls-key", "key"]);
        assert_eq!(server.stop().0, Some(0));
    }

    let pem = |label: &str, head: &str| {
        format!("-----BEGIN {label}-----\n{head}AAAA\n-----END {label}-----\n")
    };
    let old = "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n";
    fs::write(dir.path().join("locked"), pem("ENCRYPTED PRIVATE KEY", "")).unwrap();
    fs::write(dir.path().join("locked.old"), pem("EC PRIVATE KEY", old)).unwrap();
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
        let serve = command(&dir, &format!("{serve} --tls-cert {cert} --tls-key {key}"));
        let refused = run_on(serve, b"");
        assert_eq!(refused.status.code(), Some(2));
        assert!(stderr(&refused).contains(reason), "{cert}, {key}: {}", stderr(&refused));
    }
}

#[test]
fn public_keys_and_json_in_the_wrong_place_are_named() {
    let dir = two_people();
    let shown = done(&dir, &["key", "show", "--json", "--keys", "theirs"], b"");
    fs::write(dir.path().join("theirs.json"), shown).unwrap();
    for (arguments, reason) in [
        (["key", "show", "--keys", "theirs.json"], "theirs.json contains public keys"),
        (["key", "show", "--keys", "theirs.pub"], "theirs.pub contains public keys"),
        (
            ["seal", "-r", "theirs.json", "-"],
            "line 1: this is JSON; use the output of `tripod key show`",
        ),
    ] {
        let (code, _, said) = tripod(&dir, &arguments, b"");
        assert!(code == Some(2) && said.contains(reason), "{said}");
    }
}

#[test]
fn passwords() {
    let dir = TestDir::new();
    let [utf8, utf16 @ ..] = saved_elsewhere("correct horse\n");
    let show = ["key", "show", "--password-file", "/dev/stdin"];
    done(&dir, &["key", "generate", "--password-file", "/dev/stdin"], b"correct horse\n");
    assert!(!done(&dir, &show, &utf8).is_empty());
    for password in utf16 {
        let (code, _, said) = tripod(&dir, &show, &password);
        assert!(code == Some(2) && said.contains("in UTF-16; save it as UTF-8"), "{said}");
    }
}
