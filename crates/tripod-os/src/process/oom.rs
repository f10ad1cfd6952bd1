//! The kernel's OOM killer: which process it chooses, whether it has killed one, and whether a kill ends all others too.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::cgroup::read_number;
use super::reaper::ExitStatus;
use super::table;
use crate::cgroup::{Cgroup, CgroupPath, RUN_PREFIX, Version, stat};
use crate::kernel_file;
use crate::signal::SIGKILL;

/// If a command dies of SIGKILL within this time after an OOM kill, the OOM killer is taken to be the cause.
const KILL_BLAMED_WITHIN: Duration = Duration::from_secs(2);

/// How much sooner than an ordinary process the kernel chooses a command (proc_pid_oom_score_adj(5)).
#[derive(Clone, Copy, Debug)]
pub(super) enum Preference {
    /// The command is killed before any ordinary process, however large. That is acceptable because the command is run
    /// again.
    Always,
    /// The command is killed before any ordinary process that has less than half of the memory. It is not run again,
    /// and killing it would not save the machine from a larger process.
    BySize,
}

impl Preference {
    fn score_adjustment(self) -> &'static str {
        match self {
            Self::Always => "1000",
            Self::BySize => "500",
        }
    }
}

/// Makes `pid` and its future children preferred victims of the OOM killer. That needs no privilege.
pub(super) fn prefer(pid: i32, preference: Preference) {
    if crate::portable::is_selected() {
        return;
    }
    // The process may have ended, or belong to another user.
    let _ = std::fs::write(format!("/proc/{pid}/oom_score_adj"), preference.score_adjustment());
}

/// Undoes `prefer` for the descendants of this process: they outlive their commands, so they are ordinary programs now.
pub fn spare_descendants() {
    if table::own_children().is_ok_and(|children| children.is_empty()) {
        return;
    }
    spare(table::own_descendants());
}

pub(super) fn spare(pids: Vec<i32>) {
    let Ok(own) = kernel_file::read("/proc/self/oom_score_adj") else { return };
    let raised = [Preference::Always, Preference::BySize].map(Preference::score_adjustment);
    for pid in pids {
        let file = format!("/proc/{pid}/oom_score_adj");
        if kernel_file::read(&file).is_ok_and(|score| raised.contains(&score.trim())) {
            let _ = std::fs::write(file, &own);
        }
    }
}

/// Whether the kernel kills this process together with any other process of its control group, as in a container of
/// Kubernetes.
pub fn kills_whole_group() -> bool {
    let is_set = |group: Cgroup| read_number(&group.directory, "memory.oom.group") == Some(1);
    // The group of a command of an outer run is left out: that run starts the command again.
    let is_command = |group: &Cgroup| group.directory.to_string_lossy().contains(RUN_PREFIX);
    let paths = CgroupPath::own();
    let unified = paths.iter().filter(|path| path.version == Version::V2);
    unified.flat_map(CgroupPath::levels).filter(|group| !is_command(group)).any(is_set)
}

/// Counts the OOM kills among the processes of this control group, for commands that have no group of their own.
#[derive(Debug)]
pub struct KillCounter {
    file: PathBuf,
    kills: u64,
    last_kill: Option<Instant>,
}

impl KillCounter {
    pub fn open() -> Self {
        let paths = CgroupPath::own();
        // A group without the memory controller has no counter, and its kills count in the nearest group above it.
        let of_group = paths.iter().flat_map(CgroupPath::levels).map(|group| {
            let name =
                if group.version == Version::V1 { "memory.oom_control" } else { "memory.events" };
            group.directory.join(name)
        });
        let found =
            of_group.chain(["/proc/vmstat".into()]).find_map(|file| Some((read(&file)?, file)));
        let (kills, file) = found.unwrap_or_default();
        Self { file, kills, last_kill: None }
    }

    /// Reads the count, and returns it. Call it about once a second, so that an old kill is not mistaken for the cause
    /// of a later death.
    pub fn update(&mut self, now: Instant) -> u64 {
        if let Some(kills) = read(&self.file).filter(|kills| *kills > self.kills) {
            (self.kills, self.last_kill) = (kills, Some(now));
        }
        self.kills
    }

    /// Whether a command that has just ended with `status` was killed by the kernel. A shell reports the signal as a code.
    pub fn explains(&mut self, status: ExitStatus, now: Instant) -> bool {
        if ![ExitStatus::Signal(SIGKILL), ExitStatus::Code(128 + SIGKILL as u8)].contains(&status) {
            return false;
        }
        self.update(now);
        self.last_kill.is_some_and(|kill| now.saturating_duration_since(kill) < KILL_BLAMED_WITHIN)
    }
}

fn read(file: &std::path::Path) -> Option<u64> {
    stat(&kernel_file::read(file).ok()?, "oom_kill")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_kill_explains_an_end_by_sigkill() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut counter = KillCounter { file: file.path().to_owned(), kills: 3, last_kill: None };
        let killed = ExitStatus::Signal(SIGKILL);
        let now = Instant::now();
        std::fs::write(&file, "oom_kill_disable 0\noom_kill 3\n").unwrap();
        assert!(!counter.explains(killed, now));
        std::fs::write(&file, "oom_kill_disable 0\noom_kill 4\n").unwrap();
        let ends = [killed, ExitStatus::Code(137), ExitStatus::Code(1)];
        assert_eq!(ends.map(|status| counter.explains(status, now)), [true, true, false]);
        assert!(!counter.explains(killed, now + KILL_BLAMED_WITHIN));
    }
}
