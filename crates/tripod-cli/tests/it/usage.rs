//! Bad input gets a clear error: what, where, and what to do.

use std::fs;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use insta::assert_snapshot;

use crate::harness::{TestDir, assert_session, stderr, stdout, transcript, wait};
use crate::terminal::Terminal;

#[test]
fn the_help_lists_verbs_and_options() {
    let dir = TestDir::new();
    let run = dir.terminal("");
    assert_snapshot!("help", run("tripod --help"));
    assert_snapshot!("short_help_of_map", run("tripod map -h"));
    for verb in ["map", "run", "why", "report", "config", "xargs", "seal", "open"] {
        assert_snapshot!(format!("help_of_{verb}"), run(&format!("tripod {verb} --help")));
    }
}

#[test]
fn a_closed_pipe_ends_a_verb_silently_and_a_full_disk_does_not() {
    let dir = TestDir::new();
    assert!(dir.run(&["true", ":::", "a"], b"").status.success());
    for (verb, words) in [
        ("completions", &["bash"][..]),
        ("config", &[]),
        ("map", &["--dry-run", "echo", ":::", "a"]),
        ("replay", &[".tripod/runs/1"]),
        ("report", &["--json"]),
        ("share", &["ls"]),
        ("why", &[]),
    ] {
        let run_into = |out: Stdio| dir.tripod(verb).args(words).stdout(out).output().unwrap();
        // Unlike closing the reader, a shutdown also holds for the copies in children of other
        // tests.
        let (reader, writer) = UnixStream::pair().unwrap();
        reader.shutdown(Shutdown::Read).unwrap();
        assert_eq!(transcript(&run_into(OwnedFd::from(writer).into())), "exit code: 0\n", "{verb}");

        let output = run_into(fs::File::options().write(true).open("/dev/full").unwrap().into());
        assert_eq!(output.status.code(), Some(1), "{verb}");
        assert!(stderr(&output).contains("No space left"), "{verb}: {output:?}");
    }
}

#[test]
fn a_mistake_is_refused_with_its_remedy() {
    let dir = TestDir::new();
    fs::create_dir(dir.path().join("folder")).unwrap();
    assert_session!(dir.terminal("input\n"), @r#"
    $ tripod map '' ::: a
    exit code: 2
    --- stderr
    tripod: no COMMAND given; for example: tripod map 'gzip -9 {}'
    $ tripod map -a missing echo
    exit code: 2
    --- stderr
    tripod: cannot read arguments from missing: No such file or directory (os error 2); give a readable file
    $ tripod map -a folder echo
    exit code: 2
    --- stderr
    tripod: cannot read arguments from folder: is a directory; give a readable file
    $ tripod map echo :::: missing
    exit code: 2
    --- stderr
    tripod: cannot read arguments from missing: No such file or directory (os error 2); give a readable file
    $ tripod map echo :::: - -
    exit code: 2
    --- stderr
    tripod: standard input is named as 2 lists, and can be read only once; save it to a file
    $ tripod map --joblog missing/log echo
    exit code: 2
    --- stderr
    tripod: cannot write the job log missing/log: No such file or directory (os error 2); choose another FILE
    $ tripod map --mem 10 echo
    exit code: 2
    --- stderr
    tripod: --mem 10 B is less than the smallest reservation of 1 MiB; a bare number counts bytes, write for example --mem 512M or --mem 2G
    $ tripod map --task-mem 10 echo
    exit code: 2
    --- stderr
    tripod: --task-mem 10 B is less than the smallest reservation of 1 MiB; a bare number counts bytes, write for example --task-mem 512M
    $ tripod map --mem 2G --task-mem 3G echo
    exit code: 2
    --- stderr
    tripod: each command needs 3 GiB, but the budget is 2 GiB; lower --task-mem or raise --mem
    $ tripod map --mem 2M --pipe --block 2M cat
    exit code: 2
    --- stderr
    tripod: a block of 2 MiB does not fit in the budget of 2 MiB with a command; lower --block or raise --mem
    $ tripod map --pipe cat ::: a
    exit code: 2
    --- stderr
    tripod: --pipe takes its data from standard input or -a FILE; leave out `:::`
    $ tripod map --mem lots echo
    exit code: 2
    --- stderr
    error: invalid value 'lots' for '--mem <SIZE>': "lots" does not start with a number; write for example 512M or 2G

    For more information, try '--help'.
    $ tripod map --jobs none echo
    exit code: 2
    --- stderr
    error: invalid value 'none' for '--jobs <N>': cannot run "none" commands at once; write for example 4, 50% or +2

    For more information, try '--help'.
    $ tripod map --halt soon echo
    exit code: 2
    --- stderr
    error: invalid value 'soon' for '--halt <WHEN>': write `soon` (running commands finish) or `now` (they are killed), then `fail`, `success` or `done` with a number or share, such as soon,fail=3 or now,success=1

    For more information, try '--help'.
    $ tripod map --timeout 0 echo
    exit code: 2
    --- stderr
    error: invalid value '0' for '--timeout <TIME>': must be longer than zero

    For more information, try '--help'.
    $ tripod map --timeout soon echo
    exit code: 2
    --- stderr
    error: invalid value 'soon' for '--timeout <TIME>': "soon" is not a duration; write for example 90s, 2m30s or 1h

    For more information, try '--help'.
    $ tripod map --retries many echo
    exit code: 2
    --- stderr
    error: invalid value 'many' for '--retries <N>': invalid digit found in string

    For more information, try '--help'.
    $ tripod map --priority urgent echo
    exit code: 2
    --- stderr
    error: invalid value 'urgent' for '--priority <LEVEL>'
      [possible values: low, normal, high, critical, emergency]

    For more information, try '--help'.
    $ tripod map --no-such-option echo
    exit code: 2
    --- stderr
    error: unexpected argument '--no-such-option' found

      tip: to pass '--no-such-option' as a value, use '-- --no-such-option'

    Usage: tripod map [OPTIONS] [COMMAND [::: ARG]]...

    For more information, try '--help'.
    $ tripod map --results out.csv echo ::: a
    exit code: 2
    --- stderr
    error: invalid value 'out.csv' for '--results <DIR>': DIR gets files for each command; --json prints all results for programs

    For more information, try '--help'.
    $ tripod map "bash -c 'rm {}'" ::: a
    exit code: 2
    --- stderr
    tripod: {} is inside the program text of `bash`, which would run the argument as code; pass it as a parameter instead, for example: sh -c 'gzip "$1"' sh {}
    "#);
}

#[test]
fn a_run_ends_with_a_summary_its_failures_and_advice() {
    let dir = TestDir::new();
    fs::write(dir.path().join("tripod.toml"), "progress = 'none'\njobs = 1").unwrap();
    fs::write(dir.path().join("a b.txt"), "").unwrap();
    assert_session!(dir.terminal(""), @r"
    $ tripod map --dry-run 'gzip < {} > {.}.gz' ::: a.txt 'b c.txt'
    gzip < a.txt > a.gz
    gzip < 'b c.txt' > 'b c'.gz
    $ tripod map echo ::: a b
    a
    b
    --- stderr
    tripod: 2 commands: 2 succeeded; [TIME AND MEMORY]
    $ tripod map --retries 1 'exit {}' ::: 0 3
    exit code: 1
    --- stderr
    tripod: #2 failed (exit code 3, 2 attempts): exit 3
    tripod: 2 commands: 1 succeeded, 1 failed; [TIME AND MEMORY]
      #2 failed (exit code 3, 2 attempts): exit 3
    $ tripod map --fail-fast 'exit {}' ::: 1 0
    exit code: 1
    --- stderr
    tripod: #1 failed (exit code 1): exit 1
    tripod: 2 commands: 0 succeeded, 1 failed, 1 not run; [TIME AND MEMORY]
      #1 failed (exit code 1): exit 1
    $ tripod map test {} = --keep-order ::: a
    exit code: 1
    --- stderr
    tripod: #1 failed (exit code 1): test a = --keep-order
    tripod: 1 command: 0 succeeded, 1 failed; [TIME AND MEMORY]
      #1 failed (exit code 1): test a = --keep-order
    tripod: --keep-order went to the command; options of tripod map come before it: tripod map --keep-order ... COMMAND
    $ tripod map 'test {} =' -k ::: a
    exit code: 1
    --- stderr
    tripod: #1 failed (exit code 1): test a = -k
    tripod: 1 command: 0 succeeded, 1 failed; [TIME AND MEMORY]
      #1 failed (exit code 1): test a = -k
    tripod: -k went to the command; options of tripod map come before it: tripod map -k ... COMMAND
    $ tripod map echo {} --keep-order ::: a
    a --keep-order
    --- stderr
    tripod: 1 command: 1 succeeded; [TIME AND MEMORY]
    $ tripod map gzip 'a b.txt'
    --- stderr
    tripod: 0 commands: 0 succeeded; [TIME AND MEMORY]
    tripod: there were no arguments; if 'a b.txt' is an argument, write ::: before the first one
    ");
}

#[test]
fn a_missing_command_is_refused_with_an_example() {
    // Without a command, standard input has command lines; here there is none.
    let output = TestDir::new().map(&[] as &[&str]).output().unwrap();
    assert_snapshot!(transcript(&output), @r"
    exit code: 2
    --- stderr
    tripod: no COMMAND given; for example: tripod map 'gzip -9 {}'
    ");
}

#[test]
fn a_forgotten_separator_is_named() {
    let dir = TestDir::new();
    fs::write(dir.path().join("a.log"), "").unwrap();
    let output = dir.map(&["wc -l {}", "a.log", "a.log"]).output().unwrap();
    assert_snapshot!(transcript(&output), @r"
    exit code: 2
    --- stderr
    tripod: a.log follows COMMAND, and nothing says where the arguments are; write ::: before them: tripod map 'wc -l {}' ::: a.log ...
    ");
}

#[test]
fn an_address_in_use_is_refused() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let said = transcript(&TestDir::new().run(&["--metrics-addr", &address, "echo"], b""));
    assert_snapshot!(said);
}

#[test]
fn an_argument_that_no_program_can_take_fails_alone() {
    let dir = TestDir::new();
    let long = "x".repeat(3 << 20);
    let input = format!("good\nbad\0nul\n{long}\n");
    let output = dir.run(&["-k", "printf '%.9s\\n' {}"], input.as_bytes());
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(stdout(&output), "good\n");
    let text = stderr(&output);
    assert!(text.contains("#2 failed (the argument contains a NUL byte"), "{text:.300}");
    assert!(text.contains("#3 failed (the command line is longer than the system allows"));
    assert!(text.len() < 10_000, "a failure is not 3 MiB long");
}

#[test]
fn a_command_that_does_not_exist_is_a_failure_with_its_code() {
    let output = TestDir::new().run(&["no-such-program", ":::", "a"], b"");
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("exit code 127"), "{}", stderr(&output));
    assert!(stderr(&output).contains("not found"), "{}", stderr(&output));
}

#[test]
fn arguments_without_a_separator_are_named_before_the_terminal_is_read() {
    let dir = TestDir::new();
    fs::write(dir.path().join("a.txt"), "").unwrap();
    let terminal = Terminal::new();
    let run = terminal.run(&dir.map(&["wc", "-l", "a.txt"]));
    terminal.read_until("if a.txt is an argument, write ::: before the first one");
    terminal.type_in("\u{4}");
    assert!(wait(run).status.success());
}
