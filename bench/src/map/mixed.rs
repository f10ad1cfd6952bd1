//! Workload 3: whether a tool finds the right number of concurrent commands with default settings.
//!
//! Files from 100 KiB to 16 MiB are compressed with `xz -9`, which takes 30 to 200 MiB of memory,
//! if possible in a control group of 1 GiB. Tools with fixed numbers of jobs are compared with
//! those that choose it themselves. `tripod` runs twice, since it learns.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::files::Files;
use super::tools::{Contender, Tools};
use super::{check_lines, list, sizes};
use crate::error::BenchError;
use crate::process::Run;
use crate::report::{note, table, thousands};
use crate::series::{Series, until_decided};
use crate::target::Target;

const LIMIT_BYTES: u64 = 1 << 30;
const LOOK_EVERY: Duration = Duration::from_millis(50);
const MIB: f64 = (1 << 20) as f64;

/// The maximum wall time of `tripod map`, relative to the best fixed number of jobs, which a user would have to know.
const OF_BEST_MAX: f64 = 1.05;

/// The results of a tool.
#[derive(Clone)]
struct Taken {
    name: String,
    wall_s: f64,
    cpu_s: f64,
    peak_bytes: u64,
    kills: u64,
}

pub(super) fn run(
    tools: &Tools,
    files: usize,
    rounds: u32,
) -> Result<(String, Vec<Target>), BenchError> {
    let files = Files::find_mixed(files)?;
    let input = list(&files.paths)?;
    files.read_all()?;
    let contenders = tools.compress_unasked();
    let mut expected = None;
    let mut is_limited = true;
    // A round is one measurement, since its order is fixed.
    let round = |_| {
        let mut taken = Vec::new();
        // The second run of `tripod` uses the estimates learned in the first.
        let home =
            tempfile::tempdir().map_err(BenchError::prepare("create a working directory"))?;
        for (name, contender) in &contenders {
            let group = Group::create().ok();
            is_limited &= group.is_some();
            let (run, peak_bytes) = run_in(group.as_ref(), contender, input.path(), home.path())?;
            let found = sizes(contender, &run, files.paths.len())?;
            check_lines(contender, &run, expected.get_or_insert(found))?;
            let mut kills = group.as_ref().map_or(0, Group::kills);
            if name.starts_with("tripod") {
                kills += take_memory_stops(home.path())
                    .map_err(BenchError::prepare("read the run log"))?;
            }
            note(&format!("{name}: {:.1?}", run.measurement.wall));
            let [wall_s, cpu_s] =
                [run.measurement.wall, run.measurement.cpu].map(|time| time.as_secs_f64());
            taken.push(Taken { name: name.clone(), wall_s, cpu_s, peak_bytes, kills });
        }
        Ok::<_, BenchError>(taken)
    };
    let by_tool = |taken: &[Vec<Vec<Taken>>]| {
        let rounds = |tool: usize| Vec::from_iter(taken[0].iter().map(|round| round[tool].clone()));
        Vec::from_iter((0..contenders.len()).map(rounds))
    };
    let (taken, targets) = until_decided(1, rounds, round, |taken| targets(&by_tool(taken)))?;
    let all: Vec<Taken> = by_tool(&taken).into_iter().map(median).collect();
    let rounds = taken[0].len();
    Ok((text(&files, &all, rounds, is_limited), targets))
}

/// The round with the median wall time, and the maximum number of kills in any round.
fn median(mut rounds: Vec<Taken>) -> Taken {
    rounds.sort_by(|a, b| a.wall_s.total_cmp(&b.wall_s));
    let kills = rounds.iter().map(|taken| taken.kills).max().unwrap_or(0);
    let middle = rounds.swap_remove(rounds.len() / 2);
    Taken { kills, ..middle }
}

/// Runs a tool in the control group, if there is one, and returns the peak memory of all its
/// processes.
fn run_in(
    group: Option<&Group>,
    contender: &Contender,
    input: &Path,
    home: &Path,
) -> Result<(Run, u64), BenchError> {
    let mut command = Command::new("/bin/sh");
    // Without a group, the shell writes to `/dev/null` and continues.
    let members = group.map_or(PathBuf::from("/dev/null"), |group| group.0.join("cgroup.procs"));
    command.args(["-c", "echo $$ > \"$0\" && exec \"$@\""]).arg(members).arg(contender.program());
    command.current_dir(home).env("XDG_DATA_HOME", home);
    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let mut peak_bytes = 0;
            while !has_ended.load(Ordering::Relaxed) {
                peak_bytes = peak_bytes.max(group.map_or(0, Group::memory_bytes));
                std::thread::sleep(LOOK_EVERY);
            }
            peak_bytes
        });
        let run = contender.run_with(input, command);
        has_ended.store(true, Ordering::Relaxed);
        Ok((run?, watcher.join().unwrap_or(0)))
    })
}

/// Removes the log of the one run in `home`, and returns how many commands it killed for memory.
fn take_memory_stops(home: &Path) -> io::Result<u64> {
    let logs = home.join(".tripod");
    let events = fs::read_to_string(logs.join("runs/1/events.jsonl"))?;
    fs::remove_dir_all(logs)?;
    memory_stops(&events).ok_or_else(|| io::Error::other("it ends without a summary"))
}

fn memory_stops(events: &str) -> Option<u64> {
    let last: serde_json::Value = serde_json::from_str(events.lines().last()?).ok()?;
    last["memory_stops"].as_u64().filter(|_| last["type"] == "summary")
}

fn text(files: &Files, all: &[Taken], rounds: usize, is_limited: bool) -> String {
    let header = ["", "wall s", "CPU s", "peak MiB", "kills"].map(str::to_owned).to_vec();
    let rows = all.iter().map(|taken| {
        let peak = if is_limited {
            format!("{:.0}", taken.peak_bytes as f64 / MIB)
        } else {
            "?".to_owned()
        };
        let [wall, cpu] = [taken.wall_s, taken.cpu_s].map(|seconds| format!("{seconds:.1}"));
        vec![taken.name.clone(), wall, cpu, peak, taken.kills.to_string()]
    });
    let rows: Vec<_> = std::iter::once(header).chain(rows).collect();
    let place = match is_limited {
        true => "in a control group of 1 GiB",
        false => "WITHOUT a memory limit: no control group can be made here",
    };
    format!(
        "3. `xz -9` of {} files from 100 KiB to 16 MiB, {} bytes, {place}, median of {rounds}\n{}   \
         Memory is what processes hold, without the page cache, looked at every 50 ms. Kills are\n   \
         those of the kernel, and commands that tripod has stopped and run again.\n\n",
        files.paths.len(),
        thousands(files.bytes),
        table(&rows)
    )
}

fn targets(all: &[Vec<Taken>]) -> Vec<Target> {
    let [.., first, second] = all else { return Vec::new() };
    let wall = |rounds: &Vec<Taken>| Series::new(rounds.iter().map(|taken| taken.wall_s));
    let fixed = all.iter().filter(|rounds| rounds[0].name.starts_with("xargs")).map(wall);
    let best =
        fixed.min_by(|one, other| one.median().total_cmp(&other.median())).expect("xargs has run");
    let of = |rounds: &Vec<Taken>| {
        let Taken { name, kills, .. } = median(rounds.clone());
        [
            Target::at_most(
                format!("{name}: wall of the best -P"),
                wall(rounds).over(&best),
                OF_BEST_MAX,
            ),
            Target::at_most(format!("{name}: kills"), kills as f64, 0.0),
        ]
    };
    [first, second].into_iter().flat_map(of).collect()
}

/// A control group (v1 or v2) with a memory limit, removed on drop.
struct Group(PathBuf);

impl Group {
    /// # Errors
    /// Fails without the permission to create one, or without the memory controller.
    fn create() -> io::Result<Self> {
        let name = format!("tripod-bench-{}", std::process::id());
        let (root, limit) = match Path::new("/sys/fs/cgroup/memory").is_dir() {
            true => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            false => ("/sys/fs/cgroup", "memory.max"),
        };
        let group = Self(Path::new(root).join(name));
        fs::create_dir(&group.0)?;
        fs::write(group.0.join(limit), LIMIT_BYTES.to_string())?;
        Ok(group)
    }

    /// The number after one of these names at the beginning of a line.
    fn number(&self, file: &str, names: [&str; 2]) -> u64 {
        let text = fs::read_to_string(self.0.join(file)).unwrap_or_default();
        let lines = text.lines().filter_map(|line| line.split_once(' '));
        let mut found = lines.filter(|(name, _)| names.contains(name));
        found.next().and_then(|(_, number)| number.parse().ok()).unwrap_or(0)
    }

    fn memory_bytes(&self) -> u64 {
        self.number("memory.stat", ["total_rss", "anon"])
    }

    fn kills(&self) -> u64 {
        ["memory.oom_control", "memory.events"]
            .map(|file| self.number(file, ["oom_kill", "oom_kill"]))
            .into_iter()
            .sum()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // Processes that are still ending prevent the removal.
        for _ in 0..100 {
            if fs::remove_dir(&self.0).is_ok() {
                return;
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_without_the_count_of_kills_does_not_pass_for_none() {
        assert_eq!(memory_stops(r#"{"type":"summary","memory_stops":12}"#), Some(12));
        for events in ["", r#"{"type":"summary"}"#, r#"{"type":"command","memory_stops":0}"#] {
            assert_eq!(memory_stops(events), None, "{events}");
        }
    }
}
