//! Tests that untrusted names and messages cannot control a terminal or break a table.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::json;

use crate::harness::server::Server;
use crate::harness::{TestDir, stderr, stdout, wait};
use crate::terminal::Terminal;

/// Contains a colour code, a bell, a text direction override, invisible characters, a tab and a
/// line feed.
const NAME: &[u8] = "a'\u{1b}[31m\u{7}\u{7f}\u{85}\u{202e}\u{200b}\u{e0041}\tb\\\n".as_bytes();
const NOT_UTF_8: &[u8] = b"\xff\xfe";

fn name() -> Vec<u8> {
    [NAME, NOT_UTF_8].concat()
}

/// Checks that `text` contains no control or invisible characters.
#[track_caller]
fn check_printable(text: &[u8]) {
    let text = std::str::from_utf8(text).expect("it is UTF-8");
    let is_hidden = |c: char| {
        c.is_control() && !"\r\n".contains(c) || "\u{202e}\u{200b}\u{e0041}\u{fffd}".contains(c)
    };
    assert!(!text.contains(is_hidden), "{text:?}");
}

#[test]
fn names_of_commands_are_escaped() {
    let dir = TestDir::new();
    let failed = dir.run(&["-0", "false"], &name());
    check_printable(&failed.stderr);
    assert_eq!(stderr(&failed).matches("\\u{1b}[31m\\u{7}\\u{7f}").count(), 2, "{failed:?}");
    // In the log, bytes that are not UTF-8 are replacement characters.
    assert_eq!(dir.run(&["-0", "false"], NAME).status.code(), Some(1));
    let why = |arguments: &[&str]| {
        let output = dir.tripod("why").args(arguments).output().unwrap();
        check_printable(&[&output.stdout[..], &output.stderr].concat());
        stdout(&output)
    };
    let story = why(&["1"]);
    assert!(story.lines().next().unwrap().ends_with("b\\ '"), "{story}");
    why(&[]);
    why(&["\u{1b}[2J"]);
    why(&["--\u{1b}[2J"]);
}

#[test]
fn a_joblog_row_has_nine_columns_and_a_valid_command() {
    let dir = TestDir::new();
    let output = dir.run(&["-0", "printf '%s\t' {}"], &name());
    assert_eq!(output.stdout, [&name()[..], b"\t"].concat());
    let joblog = fs::read(dir.path().join(".tripod/runs/1/joblog.tsv")).unwrap();
    let rows: Vec<&[u8]> = joblog.split(|byte| *byte == b'\n').collect();
    let columns: Vec<&[u8]> = rows[1].split(|byte| *byte == b'\t').collect();
    assert_eq!((rows.len(), columns.len()), (3, 9), "{columns:?}");
    // `parallel --retry-failed` decodes the column like this.
    let command: Vec<u8> =
        columns[8].iter().map(|byte| if *byte == 0 { b'\n' } else { *byte }).collect();
    check_printable(&command);
    let again = Command::new("bash").arg("-c").arg(OsStr::from_bytes(&command)).output().unwrap();
    assert_eq!(again.stdout, output.stdout);
}

#[test]
fn dry_run_escapes_commands_only_on_a_terminal() {
    let dir = TestDir::new();
    let name = name();
    let words = ["--dry-run", "cat {}", ":::"].map(OsStr::new);
    let mut command = dir.map(&words);
    command.args([OsStr::from_bytes(&name), OsStr::new("last")]);
    let quoted = name.iter().flat_map(|byte| match byte {
        b'\'' => b"'\\''".to_vec(),
        byte => vec![*byte],
    });
    let exact = [b"cat '", &quoted.collect::<Vec<u8>>()[..], b"'\ncat last\n"].concat();
    assert_eq!(command.output().unwrap().stdout, exact);
    let terminal = Terminal::new();
    let child = terminal.run(&command);
    let shown = terminal.read_until("cat last");
    assert_eq!(wait(child).status.code(), Some(0));
    check_printable(shown.replace('\t', "").as_bytes());
    assert!(shown.starts_with("eval $'cat \\'a\\'"), "{shown:?}");
}

#[test]
fn names_from_a_server_are_escaped() {
    let dir = TestDir::new();
    let name = std::str::from_utf8(NAME).unwrap();
    let server = Server::start(&dir, &[]);
    server.post("/v1/tasks", &json!({}));
    let lease = server.post("/v1/leases", &json!({ "worker": name }));
    assert_eq!(lease.body["leases"][0]["task"], 1, "{lease:?}");
    let address = format!("http://{}", server.address);
    let verb = |verb: &str, arguments: &[&str]| {
        let output = dir.tripod(verb).args(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
        check_printable(stdout(&output).replace('\t', "").as_bytes());
        stdout(&output)
    };
    for arguments in [["why", "--task", "1"], ["ls", "-n", "1"], ["show", "--", "1"]] {
        let shown = verb(arguments[0], &[&["--server", &address], &arguments[1..]].concat());
        assert!(shown.contains("a'\\u{1b}[31m"), "{shown}");
    }
    verb("token", &["add", "tasks", name, "--role", "read"]);
    assert_eq!(verb("token", &["ls", "tasks"]).matches('\t').count(), 2);
}

#[test]
fn names_in_the_log_of_a_server_are_escaped() {
    let dir = TestDir::new();
    let directory = dir.path().join(OsStr::from_bytes(NAME));
    fs::create_dir(&directory).unwrap();
    fs::set_permissions(&directory, Permissions::from_mode(0o755)).unwrap();
    let mut command = dir.tripod("serve");
    command.arg(directory).args(["--listen", "127.0.0.1:0", "--socket", "socket"]);
    let (code, log) = Server::of(&mut command, &dir).stop();
    assert_eq!(code, Some(0), "{log}");
    check_printable(log.as_bytes());
    assert!(
        log.contains("other users had access to ") && log.contains("a'\\u{1b}[31m\\u{7}"),
        "{log}"
    );
}
