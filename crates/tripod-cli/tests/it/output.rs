//! What the run writes: output, records, summary, progress, metrics.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use tripod_testing::{skip, until, wait_until};

use crate::harness::http::ask;
use crate::harness::{TestDir, records, state_of, stderr, stdout, wait};

#[test]
fn keep_order_prints_in_the_order_of_the_arguments() {
    let dir = TestDir::new();
    // The first ends last: it waits until all others have said that they are done.
    let fifo = dir.fifo();
    let program = format!(
        "if [ {{}} = 0 ]; then head -n 5 0<>'{0}' > /dev/null; else echo x > '{0}'; fi; echo {{}}; \
         echo e{{}} >&2",
        fifo.display()
    );
    let arguments = ["-kq", "-j", "6", &program, ":::", "0", "1", "2", "3", "4", "5"];
    let output = dir.run(&arguments, b"");
    assert_eq!(stdout(&output), "0\n1\n2\n3\n4\n5\n");
    assert_eq!(stderr(&output), "e0\ne1\ne2\ne3\ne4\ne5\n");
}

#[test]
fn without_keep_order_a_result_is_printed_as_soon_as_it_is_there() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let program = format!("if [ {{}} = 0 ]; then cat '{}'; fi; echo {{}}", fifo.display());
    let mut child = dir
        .map(&["-q", "-j", "2", &program, ":::", "0", "1"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    lines.read_line(&mut line).unwrap();
    assert_eq!(line, "1\n");
    std::fs::write(fifo, "freed ").unwrap();
    lines.read_to_string(&mut line).unwrap();
    assert_eq!(line, "1\nfreed 0\n");
    assert!(wait(child).status.success());
}

#[test]
fn lines_of_different_commands_are_never_mixed() {
    let program = "i=0; while [ $i -lt 200 ]; do printf '%s' {} {} {}; echo; i=$((i+1)); done";
    let output = TestDir::new().run(&["-q", "-j", "8", program, ":::", "a", "b", "c", "d"], b"");
    let text = stdout(&output);
    assert_eq!(text.lines().count(), 800);
    assert!(text.lines().all(|line| matches!(line, "aaa" | "bbb" | "ccc" | "ddd")));
}

#[test]
fn output_far_beyond_what_is_held_in_memory_is_complete() {
    let program = "yes {} | head -c 20000000; yes {} | head -c 3000000 >&2";
    // The portable code counts the pages of libraries for each process.
    let budget = if crate::harness::is_portable() { "40M" } else { "8M" };
    let output = TestDir::new().run(&["-kq", "--mem", budget, program, ":::", "ab", "cd"], b"");
    assert!(output.status.success());
    for (bytes, len) in [(&output.stdout, 20_000_000), (&output.stderr, 3_000_000)] {
        assert_eq!(bytes.len(), 2 * len);
        assert!(bytes[..len].chunks(3).all(|line| b"ab\n".starts_with(line)));
        assert!(bytes[len..].chunks(3).all(|line| b"cd\n".starts_with(line)));
    }
}

#[test]
fn a_failure_is_shown_at_once_and_again_in_the_summary() {
    let output = TestDir::new().run(&["-k", "exit {}", ":::", "0", "3"], b"");
    assert_eq!(output.status.code(), Some(1));
    let text = stderr(&output);
    let shown: Vec<_> = text.lines().collect();
    assert_eq!(shown[0], "tripod: #2 failed (exit code 3): exit 3");
    assert!(shown[1].starts_with("tripod: 2 commands: 1 succeeded, 1 failed; "), "{text}");
    assert_eq!(shown[2], "  #2 failed (exit code 3): exit 3");
}

#[test]
fn retries_run_a_failed_command_again_and_say_how_often() {
    let dir = TestDir::new();
    let program = "echo x >> tries-{}; [ $(wc -l < tries-{}) -ge {} ]";
    let output = dir.run(&["--json", "--retries", "2", program, ":::", "1", "3", "9"], b"");
    assert_eq!(output.status.code(), Some(1));
    let records = records(&output);
    let attempts = |argument: &str| {
        let record = records.iter().find(|record| record["argument"] == argument).unwrap();
        (record["attempts"].as_u64().unwrap(), record["outcome"].as_str().unwrap())
    };
    assert_eq!(attempts("1"), (1, "succeeded"));
    assert_eq!(attempts("3"), (3, "succeeded"));
    assert_eq!(attempts("9"), (3, "failed"));
    let summary = records.last().unwrap();
    assert_eq!(summary["retries"], 4);
    assert_eq!((&summary["succeeded"], &summary["failed"]), (&2.into(), &1.into()));
}

#[test]
fn the_pause_before_a_retry_doubles() {
    let dir = TestDir::new();
    let options = ["--retries", "2", "--retry-delay", "0.1", "--log", "log", "false", ":::", "a"];
    assert_eq!(dir.run(&options, b"").status.code(), Some(1));
    let log = std::fs::read_to_string(dir.path().join("log/events.jsonl")).unwrap();
    let events = log.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let times = |events: &[serde_json::Value], name: &str| -> Vec<u64> {
        let named = events.iter().filter(|event| event["type"] == name);
        named.map(|event| event["at_ms"].as_u64().unwrap()).collect()
    };
    let events: Vec<_> = events.collect();
    let started = times(&events, "started");
    let ended = times(&events, "ended");
    let pauses: Vec<u64> = started[1..].iter().zip(&ended).map(|(next, end)| next - end).collect();
    assert!(pauses.len() == 2 && pauses[0] >= 99 && pauses[1] >= 199, "{pauses:?}");
}

#[test]
fn arguments_are_shuffled_and_none_is_lost() {
    let dir = TestDir::new();
    let numbers: Vec<String> = (0..200).map(|number| number.to_string()).collect();
    let words: Vec<&str> = numbers.iter().map(String::as_str).collect();
    let options = ["--shuf", "-j1", "echo", ":::"];
    let printed = stdout(&dir.run(&[&options[..], &words].concat(), b""));
    let mut found: Vec<&str> = printed.split_whitespace().collect();
    assert_ne!(found, words);
    found.sort_by_key(|word| word.parse::<u32>().unwrap());
    assert_eq!(found, words);
}

#[test]
fn a_command_has_variables_that_shells_would_drop() {
    let dir = TestDir::new();
    for words in [&["printenv"][..], &["printenv", "{}"]] {
        let mut command = dir.map(&[&["-q"], words, &[":::", "a.b"]].concat());
        assert_eq!(stdout(&command.env("a.b", "kept").output().unwrap()), "kept\n", "{words:?}");
    }
}

/// Lets `program` run out of time after it has written a line to the file `ready`. A time limit
/// begins before the program does, so an attempt that has not got that far is repeated with more.
fn time_out_when_ready(dir: &TestDir, program: &str) -> (Output, String) {
    let mut limit_ms = 200;
    until(|| {
        let limit = format!("{limit_ms}ms");
        let output = dir.run(&["--json", "--timeout", &limit, program, ":::", "x"], b"");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_eq!(records(&output)[0]["outcome"], "timed_out");
        limit_ms *= 2;
        let ready = std::fs::read_to_string(dir.path().join("ready")).unwrap_or_default();
        Some((output, ready.strip_suffix('\n')?.to_owned()))
    })
}

#[test]
fn a_command_that_takes_too_long_is_stopped_with_all_it_started() {
    let program = ": {}; sleep 1000 | sh -c 'echo $$ > ready; exec sleep 1000'";
    let (_, pid) = time_out_when_ready(&TestDir::new(), program);
    wait_until(|| state_of(&pid).is_none());
}

#[test]
fn a_command_that_ignores_the_polite_signal_is_killed() {
    let program = "trap '' TERM; : {}; echo $$ > ready; sleep 1000";
    let (_, pid) = time_out_when_ready(&TestDir::new(), program);
    wait_until(|| state_of(&pid).is_none());
}

#[test]
fn what_a_shell_runs_may_clean_up_when_the_time_is_over() {
    let dir = TestDir::new();
    let worker = "trap 'sleep 0.1; echo bye; exit' TERM; sleep 1000 & echo > ready; wait";
    std::fs::write(dir.path().join("worker"), worker).unwrap();
    let (output, _) = time_out_when_ready(&dir, "sh worker {}; true");
    assert_eq!(records(&output)[0]["stdout"], "bye\n");
}

#[test]
fn standard_error_that_cannot_be_written_stops_nothing() {
    let dir = TestDir::new();
    for arguments in [&["false", ":::", "a", "b", "c"][..], &["-q", "false", ":::", "a", "b"]] {
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let child = dir.map(arguments).stdout(Stdio::piped()).stderr(full).spawn().unwrap();
        assert_eq!(wait(child).status.code(), Some(1), "{arguments:?}");
    }
}

#[test]
fn results_that_cannot_be_written_are_a_failure() {
    let dir = TestDir::new();
    for arguments in [&["--json", "true"][..], &["echo", ":::", "a"]] {
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let child = dir.map(arguments).stdout(full).stderr(Stdio::piped()).spawn().unwrap();
        let output = wait(child);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}");
        assert!(stderr(&output).contains("cannot write results: No space left"), "{output:?}");
    }
}

#[test]
fn a_non_blocking_pipe_receives_all_output() {
    let dir = TestDir::new();
    let lines = |tag| String::from_iter((1..=300_000).map(|number| format!("{tag}{number}\n")));
    for (option, tag) in [("-k", ""), ("-u", ""), ("--tag", "300000\t")] {
        let (mut reader, writer) = std::io::pipe().unwrap();
        tripod_os::files::set_nonblocking(&writer).unwrap();
        let arguments = ["-q", option, "seq", ":::", "300000"];
        let child = dir.map(&arguments).stdout(writer).stderr(Stdio::piped()).spawn().unwrap();
        // Small reads keep the pipe full.
        let mut printed = String::new();
        let small_reads = BufReader::with_capacity(16, &mut reader);
        printed.extend(small_reads.lines().map(|line| line.unwrap() + "\n"));
        let output = wait(child);
        assert!(output.status.success() && printed == lines(tag), "{option}: {output:?}");
    }
}

#[test]
fn a_run_without_a_folder_for_temporary_files_ends_with_an_error() {
    let dir = TestDir::new();
    // The first outlasts the second, whose output is more than may wait in memory.
    let program = "if [ {} = 1 ]; then until grep -qs is_fina[l] .tripod/runs/1/events.jsonl; do sleep 0.01; done; else head -c 900000 /dev/zero; fi";
    let mut command = dir.map(&["-k", "--mem", "12M", "-j", "2", "--task-mem", "3M", program]);
    command.args([":::"]).args((1..=50).map(|number| number.to_string()));
    let child = command
        .env("TMPDIR", "/nonexistent")
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let output = wait(child);
    assert_eq!(output.status.code(), Some(1));
    let text = stderr(&output);
    assert!(text.contains("cannot keep output in /nonexistent: "), "{text}");
}

#[test]
#[ignore = "slow"]
fn few_file_descriptors_slow_a_run_down_and_fail_nothing() {
    let dir = TestDir::new();
    let tripod = env!("CARGO_BIN_EXE_tripod");
    let script = format!(
        "ulimit -n 48; seq 300 | '{tripod}' map -k -q -j 100 --mem 100M 'sleep 0.05; echo {{}}'"
    );
    let child = dir
        .program("/bin/sh")
        .args(["-c", &script])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let output = wait(child);
    assert!(output.status.success(), "{}", stderr(&output));
    let expected: String = (1..=300).map(|number| format!("{number}\n")).collect();
    assert!(stdout(&output) == expected, "{}", stdout(&output));
}

#[test]
fn all_jobs_are_used_again_after_a_shortage_of_file_descriptors() {
    if crate::harness::lacks_linux() || !tripod_testing::is_installed("prlimit") {
        return;
    }
    // The first command takes the descriptors away until a start has failed. All others wait until
    // there are four.
    let script = r#"
        echo 'case $1 in
            1) prlimit -p $RUNNER --nofile=3:; echo 2 > input
               until grep -q "open files" .tripod/runs/1/events.jsonl; do sleep 0.01; done
               prlimit -p $RUNNER --nofile=500:; seq 3 4 > input;;
            esac; : > here$1; until [ $(ls here* | wc -l) = 4 ]; do sleep 0.01; done' > job
        mkfifo input
        { echo 1; cat input; cat input; } | timeout 60 tripod map -q -j4 'RUNNER=$PPID sh job {}'; echo $?"#;
    let output = crate::seal::shell(&TestDir::new(), script);
    assert_eq!(stdout(&output), "0\n", "{}", stderr(&output));
}

#[test]
fn fail_fast_starts_nothing_more() {
    let dir = TestDir::new();
    let input: String = (0..1000).map(|i| format!("{i}\n")).collect();
    let arguments = ["--fail-fast", "--json", "-j", "2", "[ {} -lt 10 ]"];
    let output = dir.run(&arguments, input.as_bytes());
    assert_eq!(output.status.code(), Some(1));
    let records = records(&output);
    let summary = records.last().unwrap();
    let run = summary["commands"].as_u64().unwrap();
    assert!((11..=20).contains(&run), "{summary}");
    assert!(summary["not_run"].as_u64().unwrap() > 0, "{summary}");
}

#[test]
fn not_one_command_starts_after_the_failure_that_ends_the_run() {
    for option in ["--fail-fast", "--halt=soon,fail=1", "--halt=now,fail=1"] {
        let dir = TestDir::new();
        let arguments = ["-j1", "-k", option, "echo {}; [ {} != b ]", ":::", "a", "b", "c", "d"];
        let output = dir.run(&arguments, b"");
        assert_eq!(stdout(&output), "a\nb\n", "{option}");
        assert_eq!(output.status.code(), Some(1));
        assert!(stderr(&output).contains("2 not run"), "{}", stderr(&output));
    }
}

#[test]
fn the_first_success_can_end_the_run_and_the_commands_beside_it() {
    let dir = TestDir::new();
    let program = "[ {} = quick ] || exec sleep 1000; echo {}";
    let arguments = ["-j2", "--halt", "now,success=1", program, ":::", "slow", "quick", "never"];
    let output = dir.run(&arguments, b"");
    assert_eq!(stdout(&output), "quick\n", "{}", stderr(&output));
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
}

#[test]
fn a_run_that_halts_after_enough_ends_still_reports_its_failures() {
    for (first, code) in [("true", 0), ("false", 1)] {
        let output =
            TestDir::new().run(&["-kj1", "--halt", "soon,done=1", ":::", first, "true"], b"");
        assert_eq!(output.status.code(), Some(code), "{}", stderr(&output));
    }
}

#[test]
fn each_command_and_the_run_have_a_record() {
    let dir = TestDir::new();
    let program = "printf '%s' {}; printf '\\377' >&2; kill -9 $$";
    let output = dir.run(&["--json", program, ":::", "a b"], b"");
    let records = records(&output);
    assert_eq!(records.len(), 2);
    let command = &records[0];
    assert_eq!(command["v"], 1);
    assert_eq!(command["argument"], "a b");
    assert_eq!(command["stdout"], "a b");
    assert_eq!(command["stderr_base64"], "/w==");
    assert_eq!((&command["exit_code"], &command["signal"]), (&serde_json::Value::Null, &9.into()));
    let summary = &records[1];
    assert_eq!((&summary["type"], &summary["exit_code"]), (&"summary".into(), &1.into()));
    assert_eq!(stderr(&output), "", "the records say it all");
}

#[test]
fn the_cpu_time_and_memory_of_a_command_are_measured() {
    let program = crate::harness::hog().display().to_string();
    let output = TestDir::new().run(&["--json", &program, ":::", "64"], b"");
    let record = &records(&output)[0];
    assert_eq!(record["stdout"], "64\n");
    let peak = record["memory_peak_bytes"].as_u64().unwrap();
    assert!((64 << 20..96 << 20).contains(&peak), "{record}");
}

#[test]
fn a_reader_that_has_seen_enough_ends_the_run_quietly() {
    let dir = TestDir::new();
    let mut child = dir
        .map(&["yes {} | head -c 200000", ":::", "a", "b", "c"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut byte = [0];
    child.stdout.take().unwrap().read_exact(&mut byte).unwrap();
    let output = wait(child);
    assert_eq!((output.status.code(), stderr(&output)), (Some(141), String::new()));
}

#[test]
fn metrics_are_served_during_the_run() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let program = format!("[ {{}} = 1 ] || cat '{}'", fifo.display());
    let mut child = dir
        .map(&["-j1", "--metrics-addr", "127.0.0.1:0", &program, ":::", "1", "2"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut errors = BufReader::new(child.stderr.take().unwrap());
    let mut line = String::new();
    errors.read_line(&mut line).unwrap();
    let address = line.trim().strip_prefix("tripod: metrics at http://").expect(&line);
    let address = address.strip_suffix("/metrics").unwrap();
    // The second command holds the run until the page was read.
    let mut release = std::fs::File::options().write(true).open(&fifo).unwrap();
    let reply = ask(TcpStream::connect(address).unwrap(), "GET", "/metrics", "Host: x\r\n", "");
    let page = format!("{}\r\n\r\n{}", reply.head, reply.body.as_str().unwrap());
    release.write_all(b"done").unwrap();
    drop(release);
    assert!(page.starts_with("HTTP/1.1 200"), "{page}");
    assert!(page.contains("content-type: text/plain; version=0.0.4"), "{page}");
    for line in [
        "tripod_map_attempts_total{outcome=\"succeeded\"} 1\n",
        "tripod_scheduler_running 1\n",
        "tripod_scheduler_tasks_submitted_total{priority=\"normal\"} 2\n",
    ] {
        assert!(page.contains(line), "{line}{page}");
    }
    let (_, body) = page.split_once("\r\n\r\n").unwrap();
    check_with_promtool(body);
    assert!(wait(child).status.success());
}

/// Debian's promtool must have nothing to say about the page.
fn check_with_promtool(page: &str) {
    let promtool = std::process::Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut promtool = match promtool {
        Ok(promtool) => promtool,
        Err(error) => {
            return skip(&format!("promtool (Debian package `prometheus`): {error}"));
        }
    };
    promtool.stdin.take().unwrap().write_all(page.as_bytes()).unwrap();
    let output = promtool.wait_with_output().unwrap();
    let said = stdout(&output) + &stderr(&output);
    assert!(output.status.success() && said.is_empty(), "{said}{page}");
}

#[test]
fn progress_lines_are_for_files_and_a_bar_for_terminals() {
    let dir = TestDir::new();
    let began = Instant::now();
    let output = dir.run(&["--progress", "auto", "true", ":::", "a"], b"");
    let is_short = began.elapsed() < Duration::from_secs(10);
    assert!(stderr(&output).lines().count() == 1 || !is_short, "only the summary: {output:?}");
    // script(1) gives the run a terminal. The commands last until the bar is in its record.
    let tripod = env!("CARGO_BIN_EXE_tripod");
    let program = r#"until grep -q " running[,] " shown; do sleep 0.01; done; echo out"#;
    let inner = format!("'{tripod}' map --timeout 60s '{program}' ::: a b");
    let in_terminal = |color: &str| {
        let mut script = dir.program("script");
        script.args(["-qefc", &inner, "shown"]).env("TERM", "xterm-256color");
        script.env_remove("NO_COLOR").env_remove("TRIPOD_PROGRESS");
        if color == "none" {
            script.env("NO_COLOR", "1");
        }
        stdout(&script.output().unwrap())
    };
    let shown = in_terminal("auto");
    assert!(shown.contains(" running, "), "{shown:?}");
    assert!(shown.contains("out a\r\n"), "{shown:?}");
    assert!(shown.contains("\u{1b}[32m"), "the bar is green: {shown:?}");
    assert!(!in_terminal("none").contains("\u{1b}[32m"), "NO_COLOR is respected");
}

#[test]
fn a_slow_reader_gets_the_last_lines_of_a_command_that_has_ended() {
    // A little more than waits for the reader, so that the end is still in the command's pipe.
    let script = r"for n in 4270000 4290000 4320000; do
        $0 map -q --no-log --lb 'head -c {} /dev/zero | tr \\0 \\n; : > ended{}' ::: $n |
            { for _ in $(seq 60); do [ -e ended$n ] || sleep 0.05; done; sleep 1.3; [ $(wc -c) = $n ] || echo $n; } &
    done; wait";
    let dir = TestDir::new();
    let tripod = dir.tripod("map");
    let mut command = std::process::Command::new("sh");
    command.args(["-c", script]).arg(tripod.get_program()).current_dir(dir.path());
    command.envs(tripod.get_envs().filter_map(|(name, value)| Some((name, value?))));
    assert_eq!(stdout(&command.output().unwrap()), "");
}

#[test]
fn long_live_output_that_no_log_needs_is_not_kept_in_a_file() {
    if crate::harness::lacks_linux() {
        return;
    }
    let dir = TestDir::new();
    let folder = tempfile::tempdir().unwrap();
    let program = "head -c {} /dev/zero; ls -l /proc/$PPID/fd | grep -c $TMPDIR >kept; true";
    let kept_files = |options: &[&str]| {
        let mut command = dir.map(&[options, &["-u", program, ":::", "9000000"]].concat());
        assert_eq!(command.env("TMPDIR", folder.path()).output().unwrap().stdout.len(), 9_000_000);
        std::fs::read_to_string(dir.path().join("kept")).unwrap()
    };
    assert_eq!([kept_files(&[]), kept_files(&["--no-log"])], ["1\n", "0\n"]);
}
