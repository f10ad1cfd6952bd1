//! `cargo xtask record SUBJECT`: runs a comparison and rewrites its results in `bench/results.md`.
//!
//! The results of a subject are between the lines `<!-- record: SUBJECT -->` and `<!-- end -->`: the machine,
//! date, commit, compiler and exit code, and the targets with their figures. To keep the page short, a list of more
//! than 12 targets has only the missed ones. The tables of competitors, there and in `docs/performance.md`, are
//! updated by hand from the whole output, which is in `target/record/SUBJECT.txt`.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use crate::ci::cargo_program;
use crate::error::TaskError;

const PAGE: &str = "bench/results.md";
const OUTPUT_FOLDER: &str = "target/record";
/// Longer lists of targets show only the missed ones.
const TARGETS_MAX: usize = 12;
const END: &str = "<!-- end -->\n";

/// The circumstances of a benchmark run. A value that cannot be determined is "unknown".
struct Facts {
    date: String,
    cpu: String,
    cpus_count: String,
    kernel: String,
    commit: String,
    rustc: String,
}

/// A line of the last table of `tripod-bench`: a measured figure and the limit that it must meet.
struct Target<'a> {
    what: &'a str,
    figure: &'a str,
    limit: &'a str,
    verdict: &'a str,
}

/// Where cargo finds `tripod-bench`, which is a workspace of its own.
const BENCH: &str = "--manifest-path=bench/Cargo.toml";

/// Runs the comparison of `subject`, rewrites its results and passes its exit code on.
///
/// A missed target is recorded like any other result. A run that fails before it has results leaves the page
/// as it is.
///
/// # Errors
/// If the page has no markers for `subject`, cargo cannot be run, the run has no results, or a file cannot be
/// read or written.
pub(crate) fn run(root: &Path, subject: &str) -> Result<ExitCode, TaskError> {
    // The benchmark takes long, so check for missing markers first.
    rewrite(&read_page(root)?, subject, "")?;
    let facts = Facts::gather(root);
    let mut build = cargo(root, &["build", "--release", BENCH]);
    let built = build.status().map_err(|source| start_error(&build, source))?;
    if !built.success() {
        return Ok(ExitCode::from(exit_code(built)));
    }
    let arguments = ["run", "--quiet", "--release", BENCH, "--", subject, "--check"];
    let (status, output) = run_and_keep(cargo(root, &arguments), io::stdout())?;
    let code = exit_code(status);
    let targets = targets(&output);
    if targets.is_empty() {
        return Err(TaskError::NoResults { code });
    }
    let output_file = format!("{OUTPUT_FOLDER}/{subject}.txt");
    write(root, &output_file, &output)?;
    let results = results(&facts, subject, code, &targets);
    write(root, PAGE, &rewrite(&read_page(root)?, subject, &results)?)?;
    println!(
        "record: exit code {code}; wrote the targets to {PAGE}\n\
         record: update the other figures there and in docs/performance.md by hand, from {output_file}"
    );
    Ok(ExitCode::from(code))
}

fn read_page(root: &Path) -> Result<String, TaskError> {
    let path = root.join(PAGE);
    fs::read_to_string(&path).map_err(|source| TaskError::Read { path, source })
}

/// Writes a file below `root`, and makes its folder if there is none.
fn write(root: &Path, file: &str, text: &str) -> Result<(), TaskError> {
    let path = root.join(file);
    let folder = path.parent().expect("a file is in a folder");
    let written = fs::create_dir_all(folder).and_then(|()| fs::write(&path, text));
    written.map_err(|source| TaskError::Write { path, source })
}

fn cargo(root: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(cargo_program());
    command.args(arguments).current_dir(root).stdin(Stdio::null());
    command
}

fn start_error(command: &Command, source: io::Error) -> TaskError {
    let command = format!("{command:?}");
    TaskError::Start { command, source }
}

/// Runs `command`, copies its standard output to `out` line by line, and returns it as well.
fn run_and_keep(mut command: Command, out: impl Write) -> Result<(ExitStatus, String), TaskError> {
    let spawned = command.stdout(Stdio::piped()).spawn();
    let mut child = spawned.map_err(|source| start_error(&command, source))?;
    let stdout = child.stdout.take().expect("standard output is piped");
    let copied = copy_lines(stdout, out);
    let status = child.wait();
    let ended = copied.and_then(|output| Ok((status?, output)));
    ended.map_err(|source| start_error(&command, source))
}

fn copy_lines(from: impl Read, mut to: impl Write) -> io::Result<String> {
    let mut from = BufReader::new(from);
    let mut text = String::new();
    let mut copied = 0;
    while from.read_line(&mut text)? > 0 {
        to.write_all(&text.as_bytes()[copied..])?;
        to.flush()?;
        copied = text.len();
    }
    Ok(text)
}

/// The exit code that a shell would report. For a process that a signal killed, this is 128 plus the signal's number.
fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code();
    #[cfg(unix)]
    let code = code.or_else(|| Some(128 + std::os::unix::process::ExitStatusExt::signal(&status)?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// All targets in the output of `tripod-bench`, whose tables have two spaces or more between their cells.
fn targets(output: &str) -> Vec<Target<'_>> {
    let target = |line| {
        let cells = str::split(line, "  ").map(str::trim).filter(|cell| !cell.is_empty());
        match *cells.collect::<Vec<_>>() {
            [what, figure, limit, verdict @ ("met" | "MISSED" | "undecided")] => {
                Some(Target { what, figure, limit, verdict })
            }
            _ => None,
        }
    };
    output.lines().filter_map(target).collect()
}

/// Formats the results of a run for the page: the circumstances, how many targets were met, and a table of targets.
fn results(facts: &Facts, subject: &str, code: u8, targets: &[Target<'_>]) -> String {
    let Facts { date, cpu, cpus_count, kernel, commit, rustc } = facts;
    let all = targets.len();
    let met = targets.iter().filter(|target| target.is_met()).count();
    let mut text = format!(
        "`tripod-bench {subject} --check`, {date}: {cpu}, {cpus_count} CPUs, {kernel}, {rustc}, commit {commit}, \
         exit code {code}. {met} of {all} targets met.\n"
    );
    let is_listed = |target: &&Target<'_>| all <= TARGETS_MAX || !target.is_met();
    let rows: String = targets.iter().filter(is_listed).map(Target::row).collect();
    if !rows.is_empty() {
        text.push_str("\n| target | figure | limit | |\n|---|---|---|---|\n");
        text.push_str(&rows);
    }
    text
}

impl Target<'_> {
    fn is_met(&self) -> bool {
        self.verdict == "met"
    }

    fn row(&self) -> String {
        let Self { what, figure, limit, verdict } = self;
        format!("| {what} | {figure} | {limit} | {verdict} |\n")
    }
}

/// Returns `page` with `results` between the markers of `subject`.
fn rewrite(page: &str, subject: &str, results: &str) -> Result<String, TaskError> {
    let begin = format!("<!-- record: {subject} -->\n");
    let Some((before, rest)) = page.split_once(&begin) else {
        let known: Vec<&str> = page.lines().filter_map(subject_of).collect();
        let problem = format!("no section for `{subject}`, only for {}", known.join(", "));
        return Err(TaskError::Page { problem });
    };
    match rest.split_once(END) {
        Some((old, after)) if !old.lines().any(|line| subject_of(line).is_some()) => {
            Ok(format!("{before}{begin}{results}{END}{after}"))
        }
        _ => {
            let problem = format!("no `{}` after `{}`", END.trim_end(), begin.trim_end());
            Err(TaskError::Page { problem })
        }
    }
}

/// The subject that `line` names, if the line is the opening marker of a subject's results.
fn subject_of(line: &str) -> Option<&str> {
    line.strip_prefix("<!-- record: ")?.strip_suffix(" -->")
}

impl Facts {
    fn gather(root: &Path) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let seconds = now.expect("the clock stands after 1970").as_secs();
        let unknown = || "unknown".to_owned();
        let cpu_info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease");
        Self {
            date: date(seconds / 86_400),
            cpu: cpu_model(&cpu_info).unwrap_or("unknown").to_owned(),
            cpus_count: thread::available_parallelism()
                .map_or_else(|_| unknown(), |n| n.to_string()),
            kernel: kernel.map_or_else(|_| unknown(), |text| linux(&text)),
            commit: commit(root).unwrap_or_else(unknown),
            rustc: answer(root, "rustc", &["--version"]).map_or_else(unknown, |text| {
                text.split(" (").next().unwrap_or_default().to_owned()
            }),
        }
    }
}

fn cpu_model(cpu_info: &str) -> Option<&str> {
    let line = cpu_info.lines().find(|line| line.starts_with("model name"))?;
    line.split_once(':').map(|(_, model)| model.trim())
}

/// The kernel's name with the first two numbers of its version, as "Linux 6.18".
fn linux(release: &str) -> String {
    let numbers: Vec<&str> = release.trim().splitn(3, '.').take(2).collect();
    format!("Linux {}", numbers.join("."))
}

/// The short ID of the current commit, with `+dirty` if there are uncommitted changes. Changes to the page of results
/// do not count.
fn commit(root: &Path) -> Option<String> {
    let commit = answer(root, "git", &["rev-parse", "--short", "HEAD"])?;
    let but_results = format!(":(exclude){PAGE}");
    let changes = answer(root, "git", &["status", "--porcelain", "--", ".", &but_results])?;
    let mark = if changes.is_empty() { "" } else { "+dirty" };
    Some(format!("{commit}{mark}"))
}

/// Runs a command and returns its trimmed output; `None` if it fails.
fn answer(root: &Path, program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).current_dir(root).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

/// The day as `YYYY-MM-DD`, by the proleptic Gregorian calendar.
fn date(days_since_1970: u64) -> String {
    let mut days = days_since_1970;
    let mut year = 1970;
    while days >= days_in_year(year) {
        days -= days_in_year(year);
        year += 1;
    }
    let february = days_in_year(year) - 337;
    let mut month = 1;
    for length in [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31] {
        if days < length {
            break;
        }
        days -= length;
        month += 1;
    }
    let day = days + 1;
    format!("{year:04}-{month:02}-{day:02}")
}

fn days_in_year(year: u64) -> u64 {
    let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    if is_leap { 366 } else { 365 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE_OF_TWO: &str = "\
# Performance
Text.
<!-- record: map -->
old
<!-- end -->
More text.
<!-- record: memory -->
older
<!-- end -->
";

    const OUTPUT: &str = "\
machine   Fast 9000, 2 processors
counter inc: ns, median of 9
           1 thread   min
  tripod       1.07  0.88

targets
                                figure          target
  wall per command, map / xargs  1.101   at most 1.500     met
  jobs/s, tripod / Redis         1.967  at least 4.000  MISSED
";

    fn facts() -> Facts {
        Facts {
            date: "2026-01-02".into(),
            cpu: "Fast 9000".into(),
            cpus_count: "2".into(),
            kernel: "Linux 6.1".into(),
            commit: "abc1234+dirty".into(),
            rustc: "rustc 1.95.0".into(),
        }
    }

    #[track_caller]
    fn assert_problem(page: &str, subject: &str, expected: &str) {
        let error = rewrite(page, subject, "new\n").unwrap_err();
        assert_eq!(error.to_string(), format!("bench/results.md: {expected}"));
    }

    #[test]
    fn only_the_results_of_the_subject_are_rewritten() {
        let page = rewrite(PAGE_OF_TWO, "map", "new\n").unwrap();
        assert_eq!(page, PAGE_OF_TWO.replace("old\n", "new\n"));
        assert_eq!(rewrite(&page, "map", "old\n").unwrap(), PAGE_OF_TWO);
    }

    #[test]
    fn an_unknown_subject_is_refused_with_those_that_there_are() {
        for subject in ["maps", "", "--help"] {
            let problem = format!("no section for `{subject}`, only for map, memory");
            assert_problem(PAGE_OF_TWO, subject, &problem);
        }
    }

    #[test]
    fn a_missing_end_is_not_taken_from_the_next_section() {
        let problem = "no `<!-- end -->` after `<!-- record: map -->`";
        assert_problem(&PAGE_OF_TWO.replacen(END, "", 1), "map", problem);
        assert_problem(&PAGE_OF_TWO.replace(END, ""), "map", problem);
    }

    #[test]
    fn the_page_has_a_section_for_each_subject() {
        let page = include_str!("../../bench/results.md");
        let subjects: Vec<&str> = page.lines().filter_map(subject_of).collect();
        let expected = [
            "map",
            "fleet",
            "scheduler",
            "service",
            "adaptive",
            "memory",
            "sealed",
            "metrics",
            "durable",
            "cluster",
            "dashboard",
        ];
        assert_eq!(subjects, expected);
        for subject in subjects {
            rewrite(page, subject, "").unwrap();
        }
    }

    #[test]
    fn each_target_is_listed_below_the_facts_of_its_run() {
        let expected = "\
`tripod-bench map --check`, 2026-01-02: Fast 9000, 2 CPUs, Linux 6.1, rustc 1.95.0, commit abc1234+dirty, \
exit code 1. 1 of 2 targets met.

| target | figure | limit | |
|---|---|---|---|
| wall per command, map / xargs | 1.101 | at most 1.500 | met |
| jobs/s, tripod / Redis | 1.967 | at least 4.000 | MISSED |
";
        assert_eq!(results(&facts(), "map", 1, &targets(OUTPUT)), expected);
    }

    #[test]
    fn of_many_targets_only_the_missed_ones_are_listed() {
        let met = "  allocations  0.000  at most 0.001  met\n".repeat(TARGETS_MAX);
        let output = format!("{OUTPUT}{met}");
        let text = results(&facts(), "memory", 1, &targets(&output));
        assert!(text.contains(" 13 of 14 targets met.\n"), "{text}");
        let rows: Vec<&str> = text.lines().skip(4).collect();
        assert_eq!(rows, ["| jobs/s, tripod / Redis | 1.967 | at least 4.000 | MISSED |"]);
        assert!(!results(&facts(), "memory", 0, &targets(&met.repeat(2))).contains('|'));
    }

    #[test]
    fn a_run_that_failed_has_no_targets() {
        assert!(targets("machine   Fast 9000\ntripod-bench: parallel is missing\n").is_empty());
    }

    #[test]
    fn output_is_shown_and_kept_with_the_exit_code() {
        let mut command = Command::new("sh");
        command.args(["-c", "echo won; printf lost; exit 3"]);
        let mut out = Vec::new();
        let (status, output) = run_and_keep(command, &mut out).unwrap();
        assert_eq!((exit_code(status), output.as_str()), (3, "won\nlost"));
        assert_eq!(out, output.as_bytes());
    }

    #[test]
    fn a_run_ended_by_a_signal_has_the_code_a_shell_gives() {
        let mut command = Command::new("sh");
        command.args(["-c", "kill -9 $$"]);
        let (status, _) = run_and_keep(command, io::sink()).unwrap();
        assert_eq!(exit_code(status), 137);
    }

    #[test]
    fn a_kernel_is_named_by_two_numbers() {
        assert_eq!(linux("6.18.44-generic\n"), "Linux 6.18");
        assert_eq!(linux("7.0"), "Linux 7.0");
    }

    #[test]
    fn days_become_dates_across_leap_years_and_centuries() {
        for (days, expected) in [
            (0, "1970-01-01"),
            (58, "1970-02-28"),
            (59, "1970-03-01"),
            (364, "1970-12-31"),
            (365, "1971-01-01"),
            (11_016, "2000-02-29"),
            (11_017, "2000-03-01"),
            (20_817, "2026-12-30"),
            (21_243, "2028-02-29"),
            (47_540, "2100-02-28"),
            (47_541, "2100-03-01"),
        ] {
            assert_eq!(date(days), expected);
        }
    }

    #[test]
    fn the_cpu_model_is_read_where_there_is_one() {
        assert_eq!(cpu_model("processor\t: 0\nmodel name\t: Fast 9000\n"), Some("Fast 9000"));
        assert_eq!(cpu_model("processor\t: 0\nBogoMIPS\t: 50\n"), None);
    }
}
