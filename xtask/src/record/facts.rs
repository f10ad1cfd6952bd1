//! The circumstances of a benchmark's run: when, on which machine and with which code.

use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fmt, fs, thread};

use super::RESULTS;

/// A value that cannot be determined is "unknown".
pub(super) struct Facts {
    date: String,
    cpu: String,
    cpus_count: String,
    kernel: String,
    commit: String,
    rustc: String,
}

impl Facts {
    pub(super) fn gather(root: &Path) -> Self {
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

impl fmt::Display for Facts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { date, cpu, cpus_count, kernel, commit, rustc } = self;
        write!(f, "{date}, commit {commit}: {cpu}, {cpus_count} processors, {kernel}, {rustc}")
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

/// The short ID of the current commit, with `+dirty` if there are uncommitted changes. Changed
/// results do not count.
fn commit(root: &Path) -> Option<String> {
    let commit = answer(root, "git", &["rev-parse", "--short", "HEAD"])?;
    let but_results = format!(":(exclude){RESULTS}");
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
