//! Bad input gets a clear error: what, where, and what to do.

use std::fs;

use insta::assert_snapshot;

use crate::harness::{Bench, stderr, stdout, transcript, wait};
use crate::terminal::Terminal;

#[test]
fn the_help_lists_verbs_and_options() {
    let bench = Bench::new();
    assert_snapshot!("help", bench.session(&["--help", "map -h"], ""));
    for verb in ["map", "run", "why", "report", "config", "xargs"] {
        assert_snapshot!(
            format!("help_of_{verb}"),
            bench.session(&[&format!("{verb} --help")], "")
        );
    }
}

#[test]
fn a_mistake_is_refused_with_its_remedy() {
    let bench = Bench::new();
    fs::create_dir(bench.path().join("folder")).unwrap();
    let lines = [
        "map '' ::: a",
        "map -a missing echo",
        "map -a folder echo",
        "map echo :::: missing",
        "map echo :::: - -",
        "map --joblog missing/log echo",
        "map --mem 10 echo",
        "map --task-mem 10 echo",
        "map --mem 2G --task-mem 3G echo",
        "map --mem 2M --pipe --block 2M cat",
        "map --pipe cat ::: a",
        "map --mem lots echo",
        "map --jobs none echo",
        "map --halt soon echo",
        "map --timeout 0 echo",
        "map --timeout soon echo",
        "map --retries many echo",
        "map --priority urgent echo",
        "map --no-such-option echo",
        "map --results out.csv echo ::: a",
        r#"map "bash -c 'rm {}'" ::: a"#,
    ];
    assert_snapshot!(bench.session(&lines, "input\n"));
}

#[test]
fn a_run_ends_with_a_summary_its_failures_and_advice() {
    let bench = Bench::new();
    fs::write(bench.path().join("tripod.toml"), "progress = 'none'\njobs = 1").unwrap();
    fs::write(bench.path().join("a b.txt"), "").unwrap();
    let lines = [
        "map --dry-run 'gzip < {} > {.}.gz' ::: a.txt 'b c.txt'",
        "map echo ::: a b",
        "map --retries 1 'exit {}' ::: 0 3",
        "map --fail-fast 'exit {}' ::: 1 0",
        "map test {} = --keep-order ::: a",
        "map 'test {} =' -k ::: a",
        "map echo {} --keep-order ::: a",
        "map gzip 'a b.txt'",
    ];
    assert_snapshot!(bench.session(&lines, ""));
}

#[test]
fn a_missing_command_is_refused_with_an_example() {
    // Without a command, standard input has command lines; here there is none.
    let output = Bench::new().map(&[] as &[&str]).output().unwrap();
    assert_snapshot!(transcript(&output), @r"
    exit code: 2
    --- stderr
    tripod: no COMMAND given; for example: tripod map 'gzip -9 {}'
    ");
}

#[test]
fn a_forgotten_separator_is_named() {
    let bench = Bench::new();
    fs::write(bench.path().join("a.log"), "").unwrap();
    let output = bench.map(&["wc -l {}", "a.log", "a.log"]).output().unwrap();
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
    let said = transcript(&Bench::new().run(&["--metrics-addr", &address, "echo"], b""));
    assert_snapshot!(said);
}

#[test]
fn an_argument_that_no_program_can_take_fails_alone() {
    let bench = Bench::new();
    let long = "x".repeat(3 << 20);
    let input = format!("good\nbad\0nul\n{long}\n");
    let output = bench.run(&["-k", "printf '%.9s\\n' {}"], input.as_bytes());
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(stdout(&output), "good\n");
    let text = stderr(&output);
    assert!(text.contains("#2 failed (the argument contains a NUL byte"), "{text:.300}");
    assert!(text.contains("#3 failed (the command line is longer than the system allows"));
    assert!(text.len() < 10_000, "a failure is not 3 MiB long");
}

#[test]
fn a_command_that_does_not_exist_is_a_failure_with_its_code() {
    let output = Bench::new().run(&["no-such-program", ":::", "a"], b"");
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("exit code 127"), "{}", stderr(&output));
    assert!(stderr(&output).contains("not found"), "{}", stderr(&output));
}

#[test]
fn arguments_without_a_separator_are_named_before_the_terminal_is_read() {
    let bench = Bench::new();
    fs::write(bench.path().join("a.txt"), "").unwrap();
    let terminal = Terminal::new();
    let run = terminal.run(&bench.map(&["wc", "-l", "a.txt"]));
    terminal.read_until("if a.txt is an argument, write ::: before the first one");
    terminal.type_in("\u{4}");
    assert!(wait(run).status.success());
}
