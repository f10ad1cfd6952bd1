//! A run that was interrupted, however hard, goes on as if it had not been.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::process::{Output, Stdio};
use std::time::Duration;

use fastrand::Rng;

use crate::harness::{
    PipeReader, TestDir, records, runner_of, send, stderr, stdout, wait, within_deadline,
};

mod damage;
mod identity;
mod long_output;
mod random;
mod saved;

/// Both outputs of a script for bash, in which `map` is a quiet `tripod map` that runs one command
/// at a time.
fn shell(script: &str) -> String {
    let dir = TestDir::new();
    let prelude = r#"exec 2>&1; tripod() { "$PROGRAM" "$@"; }; map() { tripod map -qkj1 --progress none "$@"; }"#;
    let mut bash = dir.program("bash");
    bash.args(["-c", &format!("{prelude}\n{script}")]).env("PROGRAM", env!("CARGO_BIN_EXE_tripod"));
    stdout(&within_deadline(move || bash.output().unwrap()))
}

/// Each command notes that it runs; `b` fails until there is a file `fixed`.
const PROGRAM: &str = "echo {} >> ran; echo out {}; [ {} != b ] || [ -e fixed ]";

fn ran(dir: &TestDir) -> String {
    let ran = fs::read_to_string(dir.path().join("ran")).unwrap_or_default();
    ran.split_whitespace().collect()
}

fn check(output: &Output, code: i32, expected: &str) {
    assert_eq!(output.status.code(), Some(code), "{}", stderr(output));
    assert_eq!(stdout(output), expected, "{}", stderr(output));
}

#[test]
fn what_has_ended_is_shown_and_not_run_again() {
    let dir = TestDir::new();
    let run = |options: &[&str]| {
        dir.run(&[&["-kj1"], options, &[PROGRAM, ":::", "a", "b", "c"]].concat(), b"")
    };
    let all = "out a\nout b\nout c\n";
    check(&run(&[]), 1, all);
    let resumed = run(&["--resume"]);
    check(&resumed, 1, all);
    assert!(stderr(&resumed).contains("3 commands: 2 succeeded, 1 failed"), "{}", stderr(&resumed));
    assert_eq!(ran(&dir), "abc");
    fs::write(dir.path().join("fixed"), "").unwrap();
    check(&run(&["--resume-failed"]), 0, all);
    assert_eq!(ran(&dir), "abcb");
    check(&run(&["--resume-failed"]), 0, all);
    assert_eq!(ran(&dir), "abcb");
}

#[test]
fn new_arguments_and_another_order_do_no_harm() {
    let dir = TestDir::new();
    check(
        &dir.run(&["-kj1", "--resume", PROGRAM, ":::", "a", "c", "a"], b""),
        0,
        "out a\nout c\nout a\n",
    );
    let again = ["-kj1", "--resume", PROGRAM, ":::", "new", "a", "a", "a", "c"];
    let all = "out new\nout a\nout a\nout a\nout c\n";
    check(&dir.run(&again, b""), 0, all);
    assert_eq!(ran(&dir), "acanewa");
    check(&dir.run(&again, b""), 0, all);
    assert_eq!(ran(&dir), "acanewa", "what was new then is known now");
}

#[test]
fn a_number_in_the_template_has_to_be_the_same() {
    let dir = TestDir::new();
    let program = "echo {} >> ran; echo {#}{}";
    check(&dir.run(&["-kj1", "--resume", program, ":::", "a", "b"], b""), 0, "1a\n2b\n");
    check(&dir.run(&["-kj1", "--resume", program, ":::", "a", "c", "b"], b""), 0, "1a\n2c\n3b\n");
    assert_eq!(ran(&dir), "abcb");
}

#[test]
fn another_command_starts_its_own_run_and_is_refused_in_a_named_log() {
    let dir = TestDir::new();
    for words in ["two {}", "one {}"] {
        assert!(dir.run(&["echo", words, ":::", "a"], b"").status.success());
    }
    check(&dir.run(&["--resume", "echo", "three {}", ":::", "a"], b""), 0, "three a\n");
    let output =
        dir.run(&["--resume", "--log", ".tripod/runs/2", "echo", "two {}", ":::", "a"], b"");
    check(&output, 2, "");
    for part in ["echo 'one {}'", "echo 'two {}'", "leave out --resume", "--log .tripod/runs/1"] {
        assert!(stderr(&output).contains(part), "{}", stderr(&output));
    }
}

#[test]
fn a_run_is_found_behind_later_runs_of_other_commands() {
    let dir = TestDir::new();
    check(&dir.run(&["--resume", PROGRAM, ":::", "a"], b""), 0, "out a\n");
    check(&dir.run(&["echo", ":::", "other"], b""), 0, "other\n");
    check(&dir.run(&["-k", "--resume", PROGRAM, ":::", "a", "c"], b""), 0, "out a\nout c\n");
    assert_eq!(ran(&dir), "ac");
}

#[test]
fn a_run_is_resumed_by_its_job_log_as_in_gnu_parallel() {
    let dir = TestDir::new();
    let run = |log: &str, program: &str, code| {
        let words = ["-kj1", "--joblog", log, "--resume", program, ":::", "a", "b"];
        let output = dir.run(&words, b"");
        assert_eq!(output.status.code(), Some(code), "{}", stderr(&output));
        let table = fs::read_to_string(dir.path().join(log)).unwrap();
        (ran(&dir), table.lines().count())
    };
    let other = "echo {} >> ran; : other";
    assert_eq!(run("one", PROGRAM, 1), ("ab".into(), 3));
    assert_eq!(run("two", other, 0), ("abab".into(), 3));
    // Each goes on with its own run, in which everything has ended.
    assert_eq!(run("one", PROGRAM, 1), ("abab".into(), 3));
    assert_eq!(run("two", other, 0), ("abab".into(), 3));
    fs::remove_file(dir.path().join("one")).unwrap();
    assert_eq!(run("one", PROGRAM, 1), ("ababab".into(), 3), "without its log it begins anew");
}

#[test]
fn where_there_is_no_run_to_resume_a_new_one_begins() {
    let dir = TestDir::new();
    for place in [&["--resume"][..], &["--resume-failed", "--log", "log"]] {
        let output = dir.run(&[place, &["echo", ":::", "a"]].concat(), b"");
        check(&output, 0, "a\n");
        assert!(stderr(&output).contains("no run to resume"), "{}", stderr(&output));
    }
}

#[test]
fn after_fail_fast_the_rest_is_run() {
    let dir = TestDir::new();
    let arguments = ["b", "1", "2", "3", "4", "5", "6", "7", "8", "9"];
    let run = |option| {
        let options = ["-kj1", "--fail-fast", option, PROGRAM, ":::"];
        dir.run(&[&options[..], &arguments].concat(), b"")
    };
    assert_eq!(run("-q").status.code(), Some(1));
    assert!(ran(&dir).len() < arguments.len(), "{}", ran(&dir));
    let all: String = arguments.iter().map(|argument| format!("out {argument}\n")).collect();
    check(&run("--resume"), 1, &all);
    assert_eq!(ran(&dir), arguments.concat());
}

#[test]
#[ignore = "slow"]
fn records_of_ended_commands_are_those_of_their_run() {
    let dir = TestDir::new();
    // One output beyond what is held in memory, one that is no text.
    let program = "yes {} | head -c 3000000; [ {} != b ] || { printf '\\377' >&2; kill -9 $$; }";
    let run = |option| {
        let output = dir.run(&["-k", "--json", option, program, ":::", "a", "b"], b"");
        let mut records = records(&output);
        assert_eq!(records.len(), 3);
        records.pop();
        for record in &mut records {
            // Known to the millisecond at which the end was noted.
            record.as_object_mut().unwrap().remove("started_unix_ms");
        }
        records
    };
    let first = run("-q");
    assert_eq!(first[1]["stderr_base64"], "/w==");
    assert!(run("--resume") == first, "the same, with 3 MB of output each");
}

#[test]
fn a_command_that_was_killed_with_the_run_is_run_again() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let program = "echo {} >> ran; [ -e fixed ] || { echo up > fifo; exec sleep 1000; }; echo {}";
    let child = dir.map(&["-q", program, ":::", "a"]).spawn().unwrap();
    let (pipe_reader, _) = PipeReader::open(&fifo).lines(1);
    send("-TERM", child.id());
    assert_eq!(wait(child).status.code(), Some(143));
    pipe_reader.until_all_are_gone();
    fs::write(dir.path().join("fixed"), "").unwrap();
    check(&dir.run(&["--resume", program, ":::", "a"], b""), 0, "a\n");
    assert_eq!(ran(&dir), "aa");
}

#[test]
fn a_command_that_a_signal_to_the_whole_job_reaches_first_is_run_again() {
    // It dies of the signal, its shell makes an exit code of it, or it catches it.
    for (name, end) in [
        ("TERM", "kill $$"),
        ("HUP", "exit 129"),
        ("INT", "exit 130"),
        ("TERM", "exit 1"),
        ("TERM", "sleep 0.6; exit 0"),
    ] {
        let dir = TestDir::new();
        // When the first process of `a` is gone, `b` signals both processes of the run. It spins,
        // because the signal must follow at once.
        let script = format!(
            "[ ! -e fixed ] || exec echo {{}}
             if [ {{}} = a ]; then echo $$ > fifo; {end}; fi
             read pid < fifo; while kill -0 $pid; do :; done
             read _ _ _ supervisor _ < /proc/$PPID/stat; kill -{name} $PPID $supervisor; kill $$"
        );
        dir.fifo();
        let run = |option| dir.run(&["-kj2", option, &script, ":::", "a", "b"], b"");
        assert!(!run("-q").status.success());
        fs::write(dir.path().join("fixed"), "").unwrap();
        check(&run("--resume"), 0, "a\nb\n");
    }
}

#[test]
fn what_is_left_when_both_processes_are_killed_at_once_is_stopped_first() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let program = "exec 9> fifo; [ -e fixed ] || { echo up >&9; exec sleep 1000; }; echo {}";
    let child = dir.map(&["-q", program, ":::", "a"]).spawn().unwrap();
    let (pipe_reader, _) = PipeReader::open(&fifo).lines(1);
    let both = [runner_of(child.id()).unwrap(), child.id()];
    // One that stands still cannot stop anything when the other is gone.
    both.iter().for_each(|pid| send("-STOP", *pid));
    both.iter().for_each(|pid| send("-KILL", *pid));
    wait(child);
    fs::write(dir.path().join("fixed"), "").unwrap();
    check(&dir.run(&["--resume", program, ":::", "a"], b""), 0, "a\n");
    assert_eq!(pipe_reader.until_all_are_gone(), "");
}

#[test]
fn a_resume_waits_for_the_run_that_has_the_log() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let program = "echo {} >> ran; echo up > fifo; cat fifo > /dev/null; echo out {}";
    let first = dir.map(&["--resume", program, ":::", "a"]).stdout(Stdio::piped()).spawn().unwrap();
    let (pipe_reader, _) = PipeReader::open(&fifo).lines(1);
    drop(pipe_reader);
    let other = dir.run(&["--resume", "echo other", ":::", "a"], b"");
    assert_eq!(other.status.code(), Some(0), "another command has nothing to wait for");
    let mut resumed = dir
        .map(&["-q", "--resume", program, ":::", "a"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let errors = resumed.stderr.take().unwrap();
    let mut errors = within_deadline(move || {
        let mut errors = BufReader::new(errors);
        let mut line = String::new();
        errors.read_line(&mut line).unwrap();
        assert!(line.contains("waiting until the run in .tripod/runs/1 ends"), "{line}");
        errors
    });
    within_deadline(move || fs::write(fifo, "go").unwrap());
    check(&wait(first), 0, "out a\n");
    check(&wait(resumed), 0, "out a\n");
    let mut rest = String::new();
    errors.read_to_string(&mut rest).unwrap();
    assert_eq!(ran(&dir), "a");
    assert_eq!(rest, "tripod: resuming run 1: 1 done, 0 failed, 0 left\n");
}

const COMMANDS: usize = 40;
/// Some output is in memory and some in files, some commands have none, and one fails.
const MIXED: &str = "echo run >> ran.{}; sleep 0.02
    case {} in *7) yes {} | head -c 1500000;; *3) exit;; *) echo out {};; esac
    echo err {} >&2; [ {} != 5 ]";

/// How often each command was run.
fn runs(dir: &TestDir) -> BTreeMap<u64, usize> {
    let count = |number| {
        let ran = fs::read_to_string(dir.path().join(format!("ran.{number}")));
        (number, ran.unwrap_or_default().lines().count())
    };
    (1..=COMMANDS as u64).map(count).collect()
}

/// Runs all commands, kills the run after some time `kills` times, each time at another moment, and
/// lets it end then: the output has to be that of a run that nobody has disturbed, and no command
/// may have been run again once the log had its end.
fn check_kills(kills: usize, seed: u64) {
    eprintln!("seed {seed}");
    let input: String = (1..=COMMANDS).map(|number| format!("{number}\n")).collect();
    let options = ["-k", "-j", "4", "--resume", "--progress", "none", "-a", "input", MIXED];
    let undisturbed = TestDir::new();
    fs::write(undisturbed.path().join("input"), &input).unwrap();
    let expected = undisturbed.run(&options, b"");

    let dir = TestDir::new();
    fs::write(dir.path().join("input"), &input).unwrap();
    let mut random = Rng::with_seed(seed);
    let mut ended = BTreeMap::new();
    for _ in 0..kills {
        let null = Stdio::null;
        let run = dir.map(&options).stdout(null()).stderr(null()).spawn().unwrap();
        std::thread::sleep(Duration::from_micros(random.u64(..150_000)));
        let supervisor = run.id();
        let runner = runner_of(run.id());
        let victims = match (random.u64(..3), runner) {
            (0, Some(runner)) => vec![runner],
            (1, Some(runner)) => vec![runner, supervisor],
            _ => vec![supervisor],
        };
        victims.into_iter().for_each(kill_if_there);
        wait(run);
        until_all_are_gone(&dir);
        let runs = runs(&dir);
        for number in ended_in_log(&dir) {
            ended.entry(number).or_insert(runs[&number]);
        }
    }
    let output = dir.run(&options, b"");
    assert_eq!(output.status.code(), expected.status.code(), "seed {seed}");
    assert!(output.stdout == expected.stdout, "seed {seed}: the output differs");
    assert!(stderr(&output).contains("40 commands: 39 succeeded, 1 failed"), "{}", stderr(&output));
    let runs = runs(&dir);
    assert!(runs.values().all(|count| (1..=kills + 1).contains(count)), "seed {seed}: {runs:?}");
    for (number, count) in ended {
        assert_eq!(runs[&number], count, "seed {seed}: {number} had ended, and was run again");
    }
}

/// It may have ended by itself.
fn kill_if_there(pid: u32) {
    crate::harness::kill("-KILL", pid.into());
}

/// The half that was not killed ends by itself, and holds the lock until then.
fn until_all_are_gone(dir: &TestDir) {
    if let Ok(lock) = File::open(dir.path().join(".tripod/runs/1/lock")) {
        within_deadline(move || lock.lock().unwrap());
    }
}

/// The numbers, and so the arguments, of the commands that the log says have ended for good.
fn ended_in_log(dir: &TestDir) -> Vec<u64> {
    let folder = dir.path().join(".tripod/runs/1");
    let Ok(text) = fs::read_to_string(folder.join("events.jsonl")) else { return Vec::new() };
    let events = text.lines().filter_map(|line| serde_json::from_str(line).ok());
    let ended = events.filter(|event: &serde_json::Value| event["is_final"] == true);
    ended.map(|event| event["number"].as_u64().unwrap()).collect()
}

#[test]
fn killed_at_any_moment_a_run_resumes_to_the_same_end() {
    check_kills(5, u64::from(std::process::id()));
}

#[test]
#[ignore = "takes a minute; run it after a change to the run log"]
fn killed_fifty_times_a_run_resumes_to_the_same_end() {
    for seed in 0..10 {
        check_kills(5, seed);
    }
}

/// A library that makes `flock` fail as on Lustre without that option.
fn without_flock(dir: &TestDir) -> std::path::PathBuf {
    let source = dir.home().join("flock.c");
    let library = dir.home().join("flock.so");
    let text = "#include <errno.h>\nint flock(int file, int how) { errno = ENOSYS; return -1; }";
    fs::write(&source, text).unwrap();
    let mut compiler = std::process::Command::new("cc");
    assert!(
        compiler
            .args(["-shared", "-fPIC", "-o"])
            .args([&library, &source])
            .status()
            .unwrap()
            .success()
    );
    library
}

#[test]
fn without_flock_a_run_has_its_log_and_keeps_others_out_of_it() {
    let dir = TestDir::new();
    let library = without_flock(&dir);
    let fifo = dir.fifo();
    let run = |verb: &str, words: &[&str]| {
        let mut command = dir.tripod(verb);
        command
            .args(words)
            .env("LD_PRELOAD", &library)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command.spawn().unwrap()
    };
    let words = ["--resume", "echo {} >> ran; cat fifo", ":::", "a"];
    let first = run("map", &words);
    let feeder = File::create(&fifo).unwrap();
    assert!(stdout(&wait(run("why", &[]))).starts_with("The run is still active"));
    let mut second = run("map", &words);
    let mut said = BufReader::new(second.stderr.take().unwrap()).lines();
    assert!(said.next().unwrap().unwrap().contains("waiting until the run"));
    drop(feeder);
    assert!(wait(first).status.success() && wait(second).status.success());
    assert_eq!(ran(&dir), "a");
    assert!(dir.home().join("tripod/learned").exists());
}

#[test]
fn a_run_on_another_machine_holds_the_log_while_it_touches_the_lock() {
    let dir = TestDir::new();
    let run = || dir.run(&["--log", "log", PROGRAM, ":::", "a"], b"");
    fs::create_dir(dir.path().join("log")).unwrap();
    let lock = dir.path().join("log/lock");
    fs::write(&lock, "1\nanother-boot/1\n").unwrap();
    assert!(stderr(&run()).contains("contains the log of another run"));
    let file = File::options().write(true).open(&lock).unwrap();
    file.set_modified(std::time::SystemTime::now() - Duration::from_secs(21)).unwrap();
    check(&run(), 0, "out a\n");
    assert_eq!(fs::read_to_string(lock).unwrap().lines().count(), 1, "it has ended");
}

/// Rewrites a log of the command `[ 1 = …` as if it had run with each argument from 2 to below
/// `count`.
fn repeat_first_command(path: &std::path::Path, count: u64) {
    let log = fs::read_to_string(path).unwrap();
    let mut lines = vec![log.lines().next().unwrap().to_owned()];
    for number in 2..count {
        for line in log.lines().filter(|line| line.contains(r#""number":1,"#)) {
            let (line, _) = line.split_once(r#""at_ms""#).unwrap();
            let line = line
                .replace(r#""number":1,"#, &format!(r#""number":{number},"#))
                .replace(r#":"1""#, &format!(r#":"{number}""#))
                .replace("[ 1 =", &format!("[ {number} ="));
            lines.push(format!(r#"{line}"at_ms":{}}}"#, number * 50));
        }
    }
    fs::write(path, lines.join("\n") + "\n").unwrap();
}

#[test]
#[ignore = "takes long; `cargo xtask verify large-inputs` runs it"]
fn resuming_and_explaining_take_less_than_100_bytes_for_a_finished_command() {
    const COUNTS: [u64; 2] = [20_000, 100_000];
    // The parent of a command is the process that holds the earlier run.
    const REPORT: &str = "[ {} = new ] && grep VmHWM /proc/$PPID/status || true";
    // The peak of a child includes that of its parent at the time of the fork, so the parent has to
    // be small.
    const PEAK: &str = "import os, sys
_, status, used = os.wait4(os.spawnv(os.P_NOWAIT, sys.argv[1], sys.argv[1:]), 0)
print(status or used.ru_maxrss)";
    let [few, many] = COUNTS.map(|count| {
        let dir = TestDir::new();
        check(&dir.run(&["--log", "log", REPORT, ":::", "1"], b""), 0, "");
        repeat_first_command(&dir.path().join("log/events.jsonl"), count);
        let mut why = dir.program("python3");
        why.args(["-Sc", PEAK, env!("CARGO_BIN_EXE_tripod"), "why", "--run", "log"]);
        let resume = dir.map(&["--log", "log", "--resume", REPORT, ":::", "7", "new"]);
        let [why, resume] = [why, resume].map(|mut command| {
            // The peak includes code, of which the kernel maps more at each fault if it is cached.
            let mut program = File::open(env!("CARGO_BIN_EXE_tripod")).unwrap();
            std::io::copy(&mut program, &mut std::io::sink()).unwrap();
            command.env("MIMALLOC_ALLOW_THP", "0").output().unwrap()
        });
        assert!(stderr(&resume).contains("1 done, 0 failed, 1 left"), "{}", stderr(&resume));
        [why, resume].map(|output| {
            let last = stdout(&output).lines().last().unwrap().to_owned();
            last.trim_matches(|it: char| !it.is_ascii_digit()).parse::<u64>().unwrap() << 10
        })
    });
    let each = [0, 1].map(|verb| (many[verb] - few[verb]) / (COUNTS[1] - COUNTS[0]));
    assert!(each.iter().all(|bytes| (20..=100).contains(bytes)), "{each:?}");
}

#[test]
fn the_limits_are_those_of_the_allocation_of_slurm() {
    let dir = TestDir::new();
    let mut command = dir.map(&["--json", "true", ":::", "1"]);
    command.env("SLURM_CPUS_ON_NODE", "1").env("SLURM_MEM_PER_CPU", "500");
    let summary = records(&command.output().unwrap()).pop().unwrap();
    assert_eq!(
        (&summary["jobs"], &summary["memory_budget_bytes"]),
        (&1.into(), &(400 << 20).into())
    );
}
