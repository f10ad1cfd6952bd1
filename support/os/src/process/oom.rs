//! The kernel's OOM killer: which process it chooses, whether it has killed one, and whether a kill
//! ends all others too.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use super::cgroup::read_number;
use super::reaper::ExitStatus;
use super::table;
use crate::cgroup::{Cgroup, CgroupPath, RUN_PREFIX, Version, stat};
use crate::kernel_file;
use crate::signal::SIGKILL;

/// If a command dies of SIGKILL within this time after an OOM kill, the OOM killer is taken to be
/// the cause.
pub const KILL_BLAMED_WITHIN: Duration = Duration::from_secs(2);
const OF_MACHINE: &str = "/proc/vmstat";

/// How much sooner than an ordinary process the kernel chooses a command
/// (proc_pid_oom_score_adj(5)).
#[derive(Clone, Copy, Debug)]
pub(super) enum Preference {
    /// The command is killed before any ordinary process, however large. That is acceptable because
    /// the command is run again.
    Always,
    /// The command is killed before any ordinary process that has less than half of the memory. It
    /// is not run again, and killing it would not save the machine from a larger process.
    BySize,
}

/// The adjustment with which a process is killed before any other.
const SCORE_MAX: i32 = 1000;

impl Preference {
    /// A container may give all its processes a high adjustment. A command must not get a lower
    /// one.
    fn score_adjustment(self, inherited: i32) -> String {
        let score = match self {
            Self::BySize if inherited <= SCORE_MAX / 2 => SCORE_MAX / 2,
            Self::BySize | Self::Always => SCORE_MAX,
        };
        score.to_string()
    }
}

/// The adjustment with which this program was started.
fn inherited_score() -> i32 {
    static SCORE: OnceLock<i32> = OnceLock::new();
    let read = || kernel_file::read("/proc/self/oom_score_adj").ok()?.trim().parse().ok();
    *SCORE.get_or_init(|| read().unwrap_or(0))
}

/// Lowers the adjustment of this process if it leaves no room to prefer a command. The kernel may
/// refuse that.
pub(super) fn step_back() {
    if inherited_score() > SCORE_MAX / 2 {
        let _ = std::fs::write("/proc/self/oom_score_adj", (SCORE_MAX / 2).to_string());
    }
}

/// Makes `pid` and its future children preferred victims of the OOM killer. That needs no
/// privilege.
pub(super) fn prefer(pid: i32, preference: Preference) {
    if crate::portable::is_selected() {
        return;
    }
    // The process may have ended, or belong to another user.
    let score = preference.score_adjustment(inherited_score());
    let _ = std::fs::write(format!("/proc/{pid}/oom_score_adj"), score);
}

/// Undoes `prefer` for the descendants of this process: they outlive their commands, so they are
/// ordinary programs now.
pub fn spare_descendants() {
    if table::own_children().is_ok_and(|children| children.is_empty()) {
        return;
    }
    spare(table::own_descendants());
}

pub(super) fn spare(pids: Vec<i32>) {
    let own = inherited_score();
    let raised = [Preference::Always, Preference::BySize].map(|it| it.score_adjustment(own));
    for pid in pids {
        let file = format!("/proc/{pid}/oom_score_adj");
        if kernel_file::read(&file).is_ok_and(|score| raised.iter().any(|it| it == score.trim())) {
            let _ = std::fs::write(file, own.to_string());
        }
    }
}

/// Whether the kernel kills this process together with any other process of its control group, as
/// in a container of Kubernetes. gVisor is a single process to its host, so a kill ends the whole
/// sandbox too.
pub fn kills_whole_group() -> bool {
    let is_set = |group: Cgroup| read_number(&group.directory, "memory.oom.group") == Some(1);
    // The group of a command of an outer run is left out: that run starts the command again.
    let is_command = |group: &Cgroup| group.directory.to_string_lossy().contains(RUN_PREFIX);
    let paths = CgroupPath::own();
    let unified = paths.iter().filter(|path| path.version == Version::V2);
    crate::host::is_gvisor()
        || unified.flat_map(CgroupPath::levels).filter(|group| !is_command(group)).any(is_set)
}

/// Counts the OOM kills among the processes of this control group, for commands that have no group
/// of their own.
#[derive(Debug)]
pub struct KillCounter {
    file: PathBuf,
    kills: u64,
    last_kill: Option<Instant>,
    counts_other_groups: bool,
}

impl KillCounter {
    pub fn open() -> Self {
        Self::open_for(&CgroupPath::own())
    }

    fn open_for(paths: &[CgroupPath]) -> Self {
        // A group without the memory controller has no counter, and its kills count in the nearest
        // group above it. Only the local counter there leaves out the other groups below, such as
        // containers. It exists from Linux 5.2 on.
        let levels = paths.iter().flat_map(|path| path.levels().enumerate());
        let of_group = levels.flat_map(|(level, group)| {
            let names: &[&str] = match (group.version, level) {
                (Version::V1, _) => &["memory.oom_control"],
                (Version::V2, 0) => &["memory.events"],
                (Version::V2, _) => &["memory.events.local", "memory.events"],
            };
            names.iter().map(move |name| group.directory.join(name))
        });
        let found = of_group.chain([OF_MACHINE.into()]).find_map(|file| Some((read(&file)?, file)));
        let (kills, file) = found.unwrap_or_default();
        let is_visible =
            |path: &CgroupPath| path.mount.join(&path.below).join("cgroup.procs").exists();
        let counts_other_groups =
            file.as_os_str() == OF_MACHINE && paths.first().is_some_and(is_visible);
        Self { file, kills, last_kill: None, counts_other_groups }
    }

    /// Whether the count is that of the whole machine, and so includes other containers.
    pub fn is_of_machine(&self) -> bool {
        self.file.as_os_str() == OF_MACHINE
    }

    /// Whether the count is that of the whole machine, while this process can see its own limits. A
    /// kill at a time when those limits were far away has then hit another program.
    pub fn counts_other_groups(&self) -> bool {
        self.counts_other_groups
    }

    /// Reads the count, and returns it. Call it about once a second, so that an old kill is not
    /// mistaken for the cause of a later death.
    pub fn update(&mut self, now: Instant) -> u64 {
        if let Some(kills) = read(&self.file).filter(|kills| *kills > self.kills) {
            (self.kills, self.last_kill) = (kills, Some(now));
        }
        self.kills
    }

    /// Whether a command that has just ended with `status` was killed by the kernel. A shell
    /// reports the signal as a code.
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
    fn a_command_is_preferred_to_this_process_whatever_its_container_has_set() {
        let scores = [-997, 0, 501, 1000].map(|it| Preference::BySize.score_adjustment(it));
        assert_eq!(scores, ["500", "500", "1000", "1000"]);
    }

    #[test]
    fn the_kills_in_a_neighbouring_group_are_not_counted() {
        let mount = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(mount.path().join("slice/own")).unwrap();
        std::fs::write(mount.path().join("slice/memory.events"), "oom_kill 7\n").unwrap();
        std::fs::write(mount.path().join("slice/memory.events.local"), "oom_kill 2\n").unwrap();
        let path = CgroupPath {
            version: Version::V2,
            mount: mount.path().into(),
            below: "slice/own".into(),
        };
        assert_eq!(KillCounter::open_for(&[path]).update(Instant::now()), 2);
    }

    #[test]
    fn only_a_recent_kill_explains_an_end_by_sigkill() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut counter =
            KillCounter { file: file.path().to_owned(), kills: 3, ..KillCounter::open_for(&[]) };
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
