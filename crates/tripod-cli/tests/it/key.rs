//! Tests that `tripod key` loses no keys and keeps them protected.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;

use serde_json::Value;

use crate::harness::{
    TestDir, as_other_user, assert_session, can_be_another_user, run_on, send, stderr, stdout,
    wait, within_deadline,
};
use crate::seal::{command, done, shell, tripod, two_people};
use crate::terminal::Terminal;

/// The number of keys in a file without a password.
pub(crate) fn key_count(dir: &TestDir, file: &str) -> usize {
    count(&done(dir, &["key", "show", "--json", "--keys", file], b""))
}

fn count(shown: &[u8]) -> usize {
    let record: Value = serde_json::from_slice(shown).unwrap();
    record["keys"].as_array().unwrap().len()
}

/// Creates the password files `right` and `wrong`.
fn passwords() -> TestDir {
    let dir = TestDir::new();
    for (name, password) in [("right", "correct horse\n"), ("wrong", "battery staple\n")] {
        fs::write(dir.path().join(name), password).unwrap();
        set_mode(&dir, name, 0o600);
    }
    dir
}

fn set_mode(dir: &TestDir, name: &str, mode: u32) {
    fs::set_permissions(dir.path().join(name), Permissions::from_mode(mode)).unwrap();
}

#[test]
fn an_old_key_opens_old_files_after_a_rotation() {
    let dir = TestDir::new();
    done(&dir, &["key", "generate"], b"");
    let old = done(&dir, &["seal"], b"old");
    done(&dir, &["key", "rotate"], b"");
    let new = done(&dir, &["seal"], b"new");
    assert_eq!(done(&dir, &["open"], &old), b"old");
    assert_eq!(done(&dir, &["open"], &new), b"new");
    let record: Value =
        serde_json::from_slice(&done(&dir, &["key", "show", "--json"], b"")).unwrap();
    assert_eq!((&record["type"], record["keys"].as_array().unwrap().len()), (&"keys".into(), 2));

    let file = dir.home().join("tripod/keys");
    assert_eq!(fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_session!(dir.terminal(""), @r"
    $ tripod key generate
    exit code: 2
    --- stderr
    tripod: [TMP]/tripod/keys already contains keys; `tripod key rotate` adds a new one
    $ tripod key show --keys missing
    exit code: 2
    --- stderr
    tripod: no keys in missing; create one with `tripod key generate`, or restore yours with `tripod key import`
    ");
}

#[test]
fn exported_keys_are_encrypted_with_the_password() {
    let dir = passwords();
    let with = |verb: &[&str], file| {
        let arguments = [&["key"], verb, &["--password-file", file]].concat();
        tripod(&dir, &arguments, b"")
    };
    assert_eq!(with(&["generate"], "right").0, Some(0));
    let (code, _, said) = with(&["show"], "wrong");
    assert!(code == Some(2) && said.contains("wrong password"), "{said}");
    assert_eq!(with(&["export", "spare"], "right").0, Some(0));
    let sealed = run_on(command(&dir, &["seal", "--password-file", "right"]), b"a plan");
    let open = ["open", "--keys", "spare", "--password-file", "right"];
    assert_eq!(stdout(&run_on(command(&dir, &open), &sealed.stdout)), "a plan");
}

#[test]
fn an_export_replaces_no_file() {
    let dir = two_people();
    let theirs = fs::read(dir.path().join("theirs")).unwrap();
    // The user confuses `export` with `import`.
    assert_session!(dir.terminal(""), @r"
    $ tripod key export --keys ours theirs
    exit code: 2
    --- stderr
    tripod: theirs already exists; choose a new file for `tripod key export`, or add its keys to yours with `tripod key import`
    ");
    assert_eq!(fs::read(dir.path().join("theirs")).unwrap(), theirs);
}

#[test]
fn generate_does_not_replace_keys_that_were_just_created() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let slow = command(&dir, &["key", "generate", "--password-file", "fifo"]).spawn().unwrap();
    // When it opens the password file, it has already found that there are no keys.
    let answer = within_deadline(move || fs::File::options().write(true).open(fifo).unwrap());
    done(&dir, &["key", "generate"], b"");
    let first = done(&dir, &["key", "show"], b"");
    std::io::Write::write_all(&mut &answer, b"correct horse\n").unwrap();
    assert_eq!(wait(slow).status.code(), Some(2));
    assert_eq!(done(&dir, &["key", "show"], b""), first);
}

#[test]
fn simultaneous_changes_are_all_kept() {
    let dir = passwords();
    done(&dir, &["key", "generate", "--password-file", "right"], b"");
    done(&dir, &["key", "generate", "--keys", "other"], b"");
    // Checking a password is slow, so without a lock, both would read the same keys.
    let change = |verb: &[&str]| {
        let arguments = [&["key", "--password-file", "right"], verb].concat();
        command(&dir, &arguments).spawn().unwrap()
    };
    for change in [change(&["rotate"]), change(&["import", "other"])] {
        assert!(wait(change).status.success());
    }
    let show = ["key", "show", "--json", "--password-file", "right"];
    assert_eq!(count(&done(&dir, &show, b"")), 3);
}

#[test]
fn imported_keys_stay_encrypted() {
    let dir = passwords();
    done(&dir, &["key", "generate", "--keys", "ours"], b"");
    // A pipe can be read only once.
    let export = ["key", "export", "--keys", "ours", "--password-file", "/dev/stdin", "spare"];
    done(&dir, &export, b"correct horse\nbattery staple\n");
    done(&dir, &["key", "import", "spare", "--export-password-file", "right"], b"");
    let show = |file| tripod(&dir, &["key", "show", "--password-file", file], b"");
    assert!(show("wrong").2.contains("wrong password"));
    assert_eq!(show("right").0, Some(0));
}

#[test]
#[ignore = "slow"]
fn an_export_can_have_another_password() {
    let dir = passwords();
    let own = ["--password-file", "right", "--export-password-file", "wrong"];
    let with = |verb: &[&str]| done(&dir, &[&["key"], verb, &own].concat(), b"");
    done(&dir, &["key", "generate", "--password-file", "right"], b"");
    with(&["export", "spare"]);
    done(&dir, &["key", "rotate", "--keys", "spare", "--password-file", "wrong"], b"");
    with(&["import", "spare"]);
    let show = ["key", "show", "--json", "--password-file", "right"];
    assert_eq!(count(&done(&dir, &show, b"")), 2);
}

#[test]
fn an_interrupted_prompt_restores_the_terminal() {
    let dir = TestDir::new();
    for signal in ["-INT", "-TERM", "-HUP", "-QUIT"] {
        let terminal = Terminal::new();
        let asking = terminal.run(&command(&dir, &["key", "generate", "--password"]));
        terminal.read_until("New password");
        assert!(!terminal.shows_what_is_typed());
        send(signal, asking.id());
        assert!(wait(asking).status.signal().is_some(), "{signal}");
        assert!(terminal.shows_what_is_typed(), "{signal}");
    }
    assert_eq!(fs::read_dir(dir.home().join("tripod")).unwrap().count(), 0);
}

#[test]
fn the_prompt_is_repeated_after_a_suspension() {
    let dir = TestDir::new();
    let terminal = Terminal::new();
    let asking = terminal.run(&command(&dir, &["key", "generate", "--password"]));
    terminal.read_until("New password");
    // Ctrl-Z. Without a shell to return to, the process continues immediately.
    terminal.type_in("corr\x1a");
    terminal.read_until("New password");
    terminal.type_in("correct horse\n");
    terminal.read_until("Repeat the password");
    terminal.type_in("correct horse\n");
    assert!(wait(asking).status.success());
    let show = command(&dir, &["key", "show", "--password-file", "/dev/stdin"]);
    let shown = run_on(show, b"correct horse");
    assert!(stdout(&shown).starts_with("tripod_recipient"), "{}", stderr(&shown));
}

#[test]
fn keys_are_never_overwritten_in_place() {
    let dir = two_people();
    let spare = dir.path().join("spare");
    fs::hard_link(dir.path().join("ours"), &spare).unwrap();
    let rotated = shell(&dir, "tripod key rotate --keys /dev/fd/3 3<> ours");
    assert!(rotated.status.success(), "{}", stderr(&rotated));
    assert_eq!((key_count(&dir, "ours"), key_count(&dir, "spare")), (2, 1));
}

#[test]
fn keys_are_not_written_to_a_file_that_others_can_read() {
    let dir = TestDir::new();
    let generated = shell(&dir, "tripod key generate --keys /dev/stdout > keys");
    assert_eq!(
        (generated.status.code(), fs::read(dir.path().join("keys")).unwrap().len()),
        (Some(2), 0)
    );
}

#[test]
fn readable_secrets_are_reported_and_writable_ones_refused() {
    let dir = two_people();
    for (name, text) in [("secret", "correct horse"), ("cert.pem", "")] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let serve = "serve tasks --listen 127.0.0.1:0 --socket socket --tls-cert cert.pem";
    for (line, name) in [
        ("key show --keys ours", "ours"),
        ("key rotate --keys ours", "ours"),
        ("key import theirs --keys ours", "theirs"),
        ("key show --keys ours --password-file secret", "secret"),
        ("key import theirs --keys ours --export-password-file secret", "secret"),
        ("ls --server unix:none --token-file secret", "secret"),
        // The file contains no private key, so the server ends.
        (&format!("{serve} --tls-key secret"), "secret"),
    ] {
        let arguments: Vec<&str> = line.split(' ').collect();
        let with_mode = |mode| {
            set_mode(&dir, name, mode);
            let (code, _, said) = tripod(&dir, &arguments, b"");
            (code, said)
        };
        let private = with_mode(0o600);
        assert!(!private.1.contains("other users"), "{line}: {}", private.1);
        let readable = with_mode(0o644);
        assert_eq!(readable.0, private.0, "{line}");
        assert!(readable.1.contains(&format!("other users may read {name}")), "{}", readable.1);
        let writable = with_mode(0o666);
        assert_ne!(writable.0, Some(0), "{line}");
        assert!(writable.1.contains("other users can write to it"), "{line}: {}", writable.1);
        set_mode(&dir, name, 0o600);
    }
}

#[test]
fn a_secret_of_another_user_in_a_shared_directory_is_refused() {
    if !can_be_another_user() {
        return;
    }
    let dir = two_people();
    fs::create_dir(dir.path().join("shared")).unwrap();
    set_mode(&dir, "shared", 0o1777);
    dir.open_to_others();
    set_mode(&dir, "ours", 0o644);
    let mut copy = as_other_user("cp");
    copy.args(["ours", "shared/keys"]).current_dir(dir.path());
    assert!(copy.status().unwrap().success());
    let (code, _, said) = tripod(&dir, &["key", "show", "--keys", "shared/keys"], b"");
    assert!(code == Some(2) && said.contains("it belongs to another user"), "{said}");
    // Only root could have moved it here, so it is trusted.
    fs::rename(dir.path().join("shared/keys"), dir.path().join("keys")).unwrap();
    let (code, _, said) = tripod(&dir, &["key", "show", "--keys", "keys"], b"");
    let warning = "tripod: keys belongs to another user, who may change it\n";
    assert_eq!((code, &*said), (Some(0), warning));
}

#[test]
fn permissions_of_open_files_and_pipes_are_not_checked() {
    let dir = passwords();
    done(&dir, &["key", "generate", "--password-file", "right"], b"");
    set_mode(&dir, "right", 0o666);
    for line in [
        "tripod key show --password-file /dev/fd/3 3< right",
        "cat right | tripod key show --password-file /dev/stdin",
    ] {
        let shown = shell(&dir, line);
        assert_eq!((shown.status.code(), &*stderr(&shown)), (Some(0), ""), "{line}");
    }
}
