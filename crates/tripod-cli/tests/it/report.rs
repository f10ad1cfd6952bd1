//! Tests the report of a run, in a browser if there is one.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tripod_testing::skip;

use crate::harness::{example, stderr, stdout, within_deadline};

fn report(folder: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tripod"));
    command.arg("report").args(arguments).current_dir(folder).output().unwrap()
}

/// Writes the log of an invented run.
fn make_run(directory: &Path, commands: usize) {
    let made = Command::new(example("run_log")).arg(directory).arg(commands.to_string()).status();
    assert!(made.unwrap().success());
}

/// Creates a directory with a run for each number of commands; the runs are numbered from 1.
fn folder_with_runs(commands: &[usize]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (index, commands) in commands.iter().enumerate() {
        make_run(&folder.path().join(format!(".tripod/runs/{}", index + 1)), *commands);
    }
    folder
}

fn commands_in(output: &Output) -> u64 {
    let totals: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&totals["v"], &totals["type"]), (&1.into(), &"totals".into()));
    assert_eq!(totals["state"], "ended");
    totals["commands"].as_u64().unwrap()
}

#[test]
fn a_run_is_selected_by_number_or_directory_or_is_the_latest() {
    // With ten runs, the latest is not the last in alphabetical order.
    let folder = folder_with_runs(&[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    assert_eq!(commands_in(&report(folder.path(), &["--json"])), 10);
    assert_eq!(commands_in(&report(folder.path(), &["--json", "2"])), 2);
    assert_eq!(commands_in(&report(folder.path(), &["--json", ".tripod/runs/3"])), 3);
}

#[test]
fn an_error_about_an_unknown_run_names_the_latest() {
    let check = |folder: &Path, arguments: &[&str], part: &str| {
        let output = report(folder, arguments);
        assert_eq!(output.status.code(), Some(1));
        assert!(stderr(&output).contains(part), "{}", stderr(&output));
    };
    let folder = folder_with_runs(&[1, 1]);
    check(folder.path(), &["7"], "there is no run 7 in this directory; the latest is 2");
    check(folder.path(), &["elsewhere"], "cannot read elsewhere/events.jsonl: No such file");
    check(folder.path(), &["-o", "no/such/place"], "cannot write no/such/place: No such file");
    check(tempfile::tempdir().unwrap().path(), &[], "there is no log of a run in this directory");
}

#[test]
fn the_page_is_written_next_to_the_log_or_to_the_given_file() {
    let folder = folder_with_runs(&[3]);
    let output = report(folder.path(), &[]);
    assert_eq!(stdout(&output), ".tripod/runs/1/report.html\n");
    let page = fs::read_to_string(folder.path().join(".tripod/runs/1/report.html")).unwrap();
    assert_eq!(stdout(&report(folder.path(), &["--output", "-"])), page);
    assert_eq!(stdout(&report(folder.path(), &["-o", "here.html"])), "here.html\n");
    assert_eq!(fs::read_to_string(folder.path().join("here.html")).unwrap(), page);
    for network in ["http:", "https:", "src=", "@import", "url("] {
        assert!(!page.contains(network), "the page refers to {network}");
    }
}

#[test]
fn the_page_needs_few_bytes_per_command() {
    let folder = folder_with_runs(&[1, 10_000]);
    let [small, large] =
        ["1", "2"].map(|run| report(folder.path(), &[run, "-o", "-"]).stdout.len());
    // A page with 100,000 commands must be smaller than 9 MB.
    assert!((20..90).contains(&((large - small) / 10_000)), "{small} and {large} bytes");
}

#[test]
fn a_paused_command_does_not_count_as_running() {
    let folder = tempfile::tempdir().unwrap();
    let events = r#"{"type":"run","at_ms":0,"v":2,"started_unix_ms":1000,"command":["xz"],"jobs":1,"memory_budget_bytes":9,"directory":"/","resumed":false,"reruns_failed":false}
{"type":"queued","at_ms":0,"number":1,"command":"xz"}
{"type":"started","at_ms":0,"number":1,"attempt":1,"memory_reserved_bytes":9,"predicted_ms":null,"why":null}
{"type":"memory_pause","at_ms":200,"number":1,"paused_for":"budget"}
{"type":"memory_pause","at_ms":700,"number":1,"paused_for":null}
{"type":"ended","at_ms":900,"number":1,"attempt":1,"outcome":"succeeded","is_final":true,"wall_ms":900,"user_ms":1,"system_ms":1,"memory_peak_bytes":null,"memory_reserved_bytes":9,"paused_ms":500,"paused_for":"budget"}
"#;
    fs::write(folder.path().join("events.jsonl"), events).unwrap();
    let page = stdout(&report(folder.path(), &[".", "-o", "-"]));
    let data = page.lines().find(|line| line.starts_with(r#"{"directory""#)).unwrap();
    let data: serde_json::Value = serde_json::from_str(data).unwrap();
    // Each number of a column is the difference from the previous one.
    let queue = serde_json::json!({
        "at_ms": [0, 200, 500, 200], "running": [1, -1, 1, -1], "paused": [0, 1, -1, 0], "waiting": [0, 0, 0, 0],
    });
    assert_eq!(data["queue"], queue);
    assert_eq!(
        data["pauses"],
        serde_json::json!({ "attempt": [0], "start_ms": [200], "end_ms": [700] })
    );
}

/// The browser in `TRIPOD_BROWSER`, or Chromium.
fn browser() -> PathBuf {
    std::env::var_os("TRIPOD_BROWSER").unwrap_or_else(|| "chromium".into()).into()
}

/// Returns the page after its scripts have run; `None` without a browser.
fn open(page: &Path) -> Option<String> {
    let profile = tempfile::tempdir().unwrap();
    let mut command = Command::new(browser());
    command
        .args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--dump-dom"])
        .args(["--disable-background-networking", "--disable-component-update", "--disable-sync"])
        .arg("--virtual-time-budget=5000")
        .arg(format!("--user-data-dir={}", profile.path().display()))
        .arg(format!("file://{}", page.display()));
    // Chromium refuses to run as root with its sandbox. The page is trusted.
    if rustix::process::geteuid().is_root() {
        command.arg("--no-sandbox");
    }
    match within_deadline(move || command.output()) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            skip("a browser (Debian package `chromium`, or set TRIPOD_BROWSER)");
            None
        }
        output => Some(stdout(&output.unwrap())),
    }
}

/// Records all errors, and finally whether each plot has more than 9 colours.
const WATCH: &str = "<script>
const errors = [];
addEventListener('error', (event) => errors.push(event.message));
addEventListener('securitypolicyviolation', (event) => errors.push(event.blockedURI));
addEventListener('load', () => setTimeout(() => {
  const colours = (canvas) => {
    if (!canvas.width || !canvas.height) return 0;
    const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
    return new Set(new Uint32Array(data.buffer)).size;
  };
  const plots = [...document.querySelectorAll('canvas[id]')]
    .map((canvas) => canvas.id + '=' + (colours(canvas) > 9 ? 'drawn' : 'empty'));
  document.title = ['errors:' + errors.join(), ...plots].join(' ');
}, 500));
</script>";

/// Opens the report of the run in `directory`, and returns the page without its data.
fn check_opens(directory: &Path, plots: &str) -> Option<String> {
    let output = report(directory, &[".", "-o", "-"]);
    let watched = stdout(&output).replacen("<title>", &format!("{WATCH}<title>"), 1);
    let page = directory.join("watched.html");
    fs::write(&page, watched).unwrap();
    let dom = open(&page)?;
    let title = dom.split("<title>").nth(1).and_then(|rest| rest.split("</title>").next());
    assert_eq!(title, Some(format!("errors: {plots}").as_str()));
    Some(dom)
}

const ALL_DRAWN: &str =
    "timeline=drawn running=drawn paused=drawn waiting=drawn memory=drawn scatter=drawn";

#[test]
fn a_browser_draws_every_plot_of_a_run() {
    let folder = tempfile::tempdir().unwrap();
    make_run(folder.path(), 500);
    if let Some(dom) = check_opens(folder.path(), ALL_DRAWN) {
        assert!(dom.contains("50 of 500 commands, by duration"));
        assert!(dom.contains("File format not recognized"));
        assert!(dom.contains("</canvas>paused for memory</span>"));
    }
}

#[test]
#[ignore = "slow"]
fn the_report_of_a_stopped_run_names_its_tasks_and_counts_none_as_failed() {
    let dir = crate::harness::TestDir::new();
    let tasks = "[task.fetch]\ncommand = 'true'\n[task.train]\nafter = ['fetch']\ncommand = 'touch began; sleep 100'\n";
    fs::write(dir.path().join("tasks.toml"), tasks).unwrap();
    let run = dir.tripod("run").arg("train").spawn().unwrap();
    tripod_testing::wait_until(|| dir.path().join("began").exists());
    crate::harness::send("-TERM", run.id());
    crate::harness::wait(run);
    assert!(dir.tripod("report").args(["-o", "page.html"]).status().unwrap().success());
    let Some(dom) = open(&dir.path().join("page.html")) else { return };
    for text in [">The command succeeded. 1 did not finish.<", ">fetch: true<"] {
        assert!(dom.contains(text), "{text}");
    }
}

#[test]
fn a_name_with_markup_is_shown_as_text() {
    let folder = tempfile::tempdir().unwrap();
    let name = "</script><script>errors.push('pwned')</script><img src=x onerror=errors.push(1)>";
    let run = serde_json::json!({
        "type": "run", "at_ms": 0, "v": 1, "started_unix_ms": 1_797_500_000_000_u64,
        "command": [name], "jobs": 1, "memory_budget_bytes": 1, "directory": name, "resumed": false,
        "reruns_failed": false,
    });
    let queued = serde_json::json!({
        "type": "queued", "at_ms": 0, "number": 1, "argument": name, "command": name,
    });
    let ended = serde_json::json!({
        "type": "ended", "at_ms": 9, "number": 1, "attempt": 1, "outcome": "failed", "reason": name,
        "is_final": true, "wall_ms": 9, "user_ms": 0, "system_ms": 0, "memory_peak_bytes": null,
        "memory_reserved_bytes": 1,
    });
    // The run was killed during a write, and has no memory samples.
    fs::write(folder.path().join("events.jsonl"), format!("{run}\n{queued}\n{ended}\n{{\"ty"))
        .unwrap();
    fs::create_dir(folder.path().join("output")).unwrap();
    fs::write(folder.path().join("output/1.stderr"), name).unwrap();
    let plots =
        "timeline=drawn running=drawn paused=empty waiting=drawn memory=empty scatter=empty";
    if let Some(dom) = check_opens(folder.path(), plots) {
        assert!(dom.contains("&lt;/script&gt;&lt;script&gt;errors.push"));
        assert!(dom.contains("The run was killed."));
        assert!(dom.contains("too short to measure"));
    }
}
