//! `tripod parallel` and `tripod xargs` mean what the real programs mean, and add a memory budget.

use std::io::{BufRead, BufReader};
use std::process::{Output, Stdio};

use fastrand::Rng;
use tripod_testing::is_installed;

use crate::harness::{
    PipeReader, TestDir, assert_session, hog, run_on, send, stderr, stdout, wait, within_deadline,
};
use oracle::{Case, Oracle, Verdict, hold};

mod examples;
mod grammar;
mod oracle;

/// The seeds of `TRIPOD_ORACLE_SEEDS=FIRST..END`; with `TRIPOD_ORACLE_LINES`, so many from a random
/// one.
fn seeds() -> std::ops::Range<u64> {
    if let Ok(count) = std::env::var("TRIPOD_ORACLE_LINES") {
        let first = Rng::new().u64(..1 << 40);
        return first..first + count.parse::<u64>().unwrap() / 2;
    }
    let range = std::env::var("TRIPOD_ORACLE_SEEDS").unwrap_or_else(|_| "0..30".to_owned());
    let (first, end) = range.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

#[test]
#[ignore = "slow"]
fn drawn_lines_do_the_same_as_with_gnu_parallel() {
    if is_installed("parallel") {
        hold(&Oracle::new(10), 3, seeds().map(|seed| (seed, grammar::parallel(seed))));
    }
}

#[test]
fn drawn_lines_do_the_same_as_with_xargs() {
    hold(&Oracle::new(10), 2, seeds().map(|seed| (seed, grammar::xargs(seed))));
}

/// What the grammar does not draw.
const SCRIPTS: [&str; 25] = [
    "seq 30000 | parallel -k -j3 -X echo pre-{}-post | cksum",
    "echo a | PARALLEL_JOBSLOT=7 xargs sh -c 'echo $PARALLEL_JOBSLOT'",
    "seq 4 | parallel --pipe --header : --rrs cat",
    "parallel --lb --joblog log 'echo a; echo >&2' ::: b",
    "parallel --plus -N0 -v echo {+.} {} ::: a.b",
    "seq 60000 | xargs echo | cksum",
    "printf '%s\\0' 'a b' \"it's\" '' '$x' $'a\\nb' '#' é | xargs -0 -t true 2>&1",
    "echo 'echo hi $1' > script; chmod +x script; echo a | xargs ./script",
    "f() { echo \"f $1\"; }; export -f f; parallel -k f ::: 'a b' c",
    "unset PARALLEL_SHELL; sh -c 'parallel \"echo \\${BASH_VERSION:+bash}\" ::: a; true'",
    "echo '-k --tag' > p; PARALLEL='-j1 -v' parallel -J ./p echo ::: a b",
    "parallel -j1 --joblog log 'echo {}; test -e {}' ::: a b; touch b; parallel -j1 --retry-failed --joblog log",
    "parallel --results r echo ::: a; parallel -k --resume --results r 'echo new' ::: a b",
    "parallel --joblog log --timeout 0.3 'echo a; sleep' ::: 30",
    "parallel -k -j2 --halt now,fail=1 'echo {}; sleep {}; exit 3' ::: 60 0",
    "printf 'a\\nEND\\nrest\\n' > f; { xargs -E END echo; cat; } < f",
    "mkfifo f; parallel -k -j2 --lb --tag 'echo {}; test {} = b || cat f; echo end' ::: a b | { read -r first; echo $first; echo go > f; cat; }; rm f",
    "parallel -k -j2 --lb 'while sleep 0.05; do echo {}; done' ::: a b | head -n 1",
    "seq 100 | parallel -k --pipe --tee wc ::: -l -c",
    "seq 100 | parallel -k -N40 --cat 'wc -l < {}'; seq 9 | parallel --fifo 'wc -l < {}'",
    "seq 20000 | parallel --pipe --block 10k -j3 --round-robin cat | sort -n | cksum",
    "echo 'x={1}' > t; parallel -k --tmpl t={#}.t 'cat {#}.t; : {}' ::: a b",
    "parallel -k --rpl '{%(.+?)} s/$$1$//' echo {%.gz} {%z} ::: a.gz; parallel -k --filter '{} > 1' echo ::: 1 2",
    "printf '#!%s --shebang -k echo\\na\\nb\\n' \"$(command -v parallel)\" > s; chmod +x s; ./s; rm s",
    "mkfifo f g; parallel '(cat f > out; echo late; echo > g) & :' ::: a; echo lives > f; cat g out; rm f g",
];

#[test]
#[ignore = "slow"]
fn scripts_do_the_same_with_links_of_those_names() {
    if !is_installed("parallel") {
        return;
    }
    let oracle = Oracle::new(100);
    for script in SCRIPTS {
        let case =
            Case { words: ["bash", "-c", script].map(Into::into).to_vec(), ..Case::default() };
        assert_eq!(oracle.judge(&case), Verdict::Same);
    }
}

fn run(dir: &TestDir, line: &[&str], input: &'static [u8]) -> Output {
    let mut command = dir.tripod(line[0]);
    command.args(&line[1..]).env("HOME", dir.home()).env("PARALLEL_SHELL", "sh");
    within_deadline(move || run_on(command, input))
}

#[test]
fn a_missing_option_is_refused_by_name_with_the_way_to_do_it() {
    let dir = TestDir::new();
    assert_session!(dir.terminal(""), @r"
    $ tripod parallel --nonall touch ::: ran
    exit code: 255
    --- stderr
    tripod: parallel has no --nonall here: write ssh into the command, and give the hosts as arguments
    $ tripod parallel --semaphore touch ::: ran
    exit code: 255
    --- stderr
    tripod: parallel has no --semaphore here: put `tripod share --` or `flock FILE` before each command to make it wait for its turn
    $ tripod parallel --timeout=200% touch ::: ran
    exit code: 255
    --- stderr
    tripod: --timeout needs a time here, such as 90 or 5m
    $ tripod parallel --group -u touch ::: ran
    exit code: 255
    --- stderr
    tripod: --group cannot be combined with --ungroup; choose one
    $ tripod xargs --max touch ran
    exit code: 1
    --- stderr
    tripod: --max can mean --max-lines or --max-args; write more of the name
    ");
    assert!(!dir.path().join("ran").exists());
}

#[test]
fn there_is_no_summary_and_no_log_unless_asked_for() {
    let dir = TestDir::new();
    // Settings of `tripod map` would change what the line means.
    std::fs::write(dir.path().join("tripod.toml"), "retries = 5\ntag = true\nquiet = false\n")
        .unwrap();
    for verb in ["parallel", "xargs"] {
        let output = run(&dir, &[verb, "sh", "-c", "false"], b"a\n");
        assert_eq!((stdout(&output), stderr(&output)), (String::new(), String::new()));
        assert!(!dir.path().join(".tripod").exists());
    }
    let output = run(&dir, &["xargs", "--summary", "--logs", "here", "echo"], b"a\n");
    assert!(stderr(&output).contains("1 succeeded"), "{}", stderr(&output));
    assert!(stdout(&run(&dir, &["why", "1"], b"")).contains("#1 succeeded: echo a"));
}

#[test]
fn the_oldest_command_goes_on_beyond_the_budget_with_a_message() {
    let dir = TestDir::new();
    let hog = hog();
    for verb in ["parallel", "xargs"] {
        let output = run(
            &dir,
            &[verb, "--mem", "40M", "-P3", "-n1", hog.to_str().unwrap()],
            b"100\n100\n100\n",
        );
        let said = "tripod: the command for `100` may use more than the memory budget of 40 MiB, so that it can finish\n";
        assert_eq!(stderr(&output), said, "{verb}");
        assert_eq!((output.status.code(), &output.stdout[..]), (Some(0), &b"100\n100\n100\n"[..]));
    }
}

#[test]
fn a_hangup_lets_running_commands_finish_and_sigterm_stops_them() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    for (signal, expected, code) in [("-HUP", "a\n", 0), ("-TERM", "", 255)] {
        let mut command = dir.tripod("parallel");
        // The command waits until the test closes the standard input of `tripod`'s runner process.
        command.args([
            "-j1",
            "exec 3> fifo; echo >&3; read go < /proc/$PPID/fd/0; echo",
            ":::",
            "a",
            "b",
        ]);
        command.env("PARALLEL_SHELL", "sh").env("HOME", dir.home()).stdin(Stdio::piped());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (pipe_reader, _) = PipeReader::open(&fifo).lines(1);
        send(signal, child.id());
        let mut note = String::new();
        BufReader::new(child.stderr.take().unwrap()).read_line(&mut note).unwrap();
        let output = wait(child);
        pipe_reader.until_all_are_gone();
        assert_eq!(
            (stdout(&output).as_str(), output.status.code()),
            (expected, Some(code)),
            "{note}"
        );
    }
}
