//! Finds a control group below which Tripod may create groups of its own.
//!
//! A command must stay under the rules of its caller, and systemd permits writes only in delegated
//! units (its document "Control Group APIs and Delegation"). So there are two ways:
//!
//! 1. The caller's group is delegated, by `Delegate=yes` or by a container. Tripod works within it,
//!    unless groups would harm the unit.
//! 2. The caller is a terminal or a login. The user's systemd makes a scope with the same limits,
//!    in a slice that has the ceiling of all callers. If the caller's memory is limited, its scopes
//!    share a slice with that limit. Tripod's first process stays behind, so the commands end if
//!    the caller's unit is killed.
//!
//! Tripod never moves commands out of a service, because the service may have rules that a scope
//! cannot have.

use std::fs::{self, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::cgroup::{is_populated, move_process, processes_in, read_number};
use super::{own_id, own_user, supervisor, table};
use crate::attributes;
use crate::capacity::{COMMON_SLICE, is_common_slice};
use crate::cgroup::{CgroupPath, RUN_PREFIX, Version};
use crate::systemd::{self, Manager};
use crate::{clock, kernel_file};

/// The subgroup into which the processes of the delegated group move. A group that enables a
/// controller for its children must have no processes itself.
const LEAF: &str = "tripod-leaf";
/// How the names of Tripod's scopes begin.
pub(super) const SCOPE_PREFIX: &str = "tripod-";
/// The slice in which desktops start programs (systemd.special(7)).
const APP_SLICE: &str = "app.slice";
/// The limits that a scope gets from the caller's unit: the file, and the property of systemd.
const COPIED_LIMITS: [(&str, &str); 4] = [
    ("memory.max", "MemoryMax"),
    ("memory.high", "MemoryHigh"),
    ("memory.swap.max", "MemorySwapMax"),
    ("pids.max", "TasksMax"),
];
/// The limits that are repeated in each command's group, because runtimes such as the JVM and Go's
/// look only at their own group. Each entry is a controller and its file.
const SHOWN_LIMITS: [(&str, &str); 2] = [("memory", "memory.max"), ("cpu", "cpu.max")];
/// The settings with which systemd ends a whole unit when the kernel kills one command at its cap.
const UNIT_ENDING_POLICIES: [&str; 2] = ["OOMPolicy=stop", "OOMPolicy=kill"];
/// The settings with which Tripod's groups can outlive a restart of the unit. The kernel then
/// refuses the unit's new process.
const LEAVES_PROCESSES: [&str; 2] = ["KillMode=process", "KillMode=none"];
/// The limits that cannot be copied to a scope, so commands must not leave a unit that has one.
const BINDING_LIMITS: [&str; 2] = ["cpuset.cpus", "io.max"];
/// systemd sets `TasksMax=` to thousands on every unit by default. A value below this constant
/// counts as a deliberate limit.
const DEFAULT_TASKS_MIN: u64 = 1024;
/// Rules that the system's manager enforces by BPF programs, which no file shows.
const BPF_RULES: [&str; 7] = [
    "BPFProgram",
    "DevicePolicy",
    "IPAddressDeny",
    "IPEgressFilterPath",
    "IPIngressFilterPath",
    "RestrictNetworkInterfaces",
    "SocketBindDeny",
];
/// How systemd shows the BPF rules that are not set, in the cases where it does not show an empty
/// value.
const BPF_DEFAULTS: [&str; 2] = ["DevicePolicy=auto", "RestrictNetworkInterfaces=~"];
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why commands get no control groups.
#[derive(Debug, thiserror::Error)]
pub enum NoDelegation {
    #[error("control groups of version 2 with a memory controller are not available")]
    NoController,
    #[error("this is a part of another command of Tripod, whose group holds")]
    Nested,
    #[error("the control group {} is not writable", .0.display())]
    ReadOnly(PathBuf),
    #[error("{0} is not delegated")]
    NotDelegated(String),
    #[error("commands would escape {rule} of {unit} in a scope of their own")]
    Rule { unit: String, rule: String },
    #[error("control groups could make {unit} fail, because of its {setting}")]
    Harm { unit: String, setting: String },
    #[error("your systemd gave no scope: {0}")]
    NoScope(io::Error),
    #[error("cannot prepare the control group: {0}")]
    System(#[from] io::Error),
}

/// A control group whose children can have a memory controller. This process is in its [`LEAF`].
#[derive(Debug)]
pub struct Subtree {
    pub(super) directory: PathBuf,
    /// Whether it is a scope that was made for this process.
    pub is_own_scope: bool,
    /// The group's `memory.max`, if it has one.
    pub(super) limit_bytes: Option<u64>,
    /// The limits among [`SHOWN_LIMITS`] that are set on this group, each as the controller, the
    /// file and its value.
    shown: Vec<(&'static str, &'static str, String)>,
}

impl Subtree {
    /// Finds or requests the group. No other thread may reap children meanwhile.
    pub fn obtain() -> Result<Self, NoDelegation> {
        let own = own_path().ok_or(NoDelegation::NoController)?;
        if !has_word(&own.mount.join("cgroup.controllers"), "memory") {
            return Err(NoDelegation::NoController);
        }
        let below = if own.below.ends_with(LEAF) { own.below.parent() } else { None };
        let below = below.unwrap_or(&own.below);
        let directory = own.mount.join(below);
        let subtree = match Caller::of(below, own_user()) {
            Caller::Command => return Err(NoDelegation::Nested),
            _ if !systemd::is_running() => Self::at(directory, false),
            Caller::Unit(unit) if unit.may_have_groups(&own.mount, below)? => {
                Self::at(directory, false)
            }
            Caller::Unit(unit) if unit.is_terminal_or_login && shares_process_ids() => {
                Self::at(unit.leave(&directory)?, true)
            }
            Caller::Unit(unit) => return Err(NoDelegation::NotDelegated(unit.name)),
            Caller::Other => {
                return Err(NoDelegation::NotDelegated(format!("/{}", below.display())));
            }
        };
        subtree.prepare()?;
        Ok(subtree)
    }

    fn at(directory: PathBuf, is_own_scope: bool) -> Self {
        let set = |(controller, file)| {
            let value = kernel_file::read(directory.join(file)).ok()?;
            (!value.starts_with("max")).then_some((controller, file, value))
        };
        let shown = SHOWN_LIMITS.into_iter().filter_map(set).collect();
        Self { limit_bytes: read_number(&directory, "memory.max"), shown, directory, is_own_scope }
    }

    /// The line of `cgroup.subtree_control` that turns the controllers of Tripod's groups on with
    /// `+`, or off with `-`.
    pub(super) fn controllers(&self, sign: char) -> String {
        let others = self.shown.iter().map(|(name, ..)| *name).filter(|name| *name != "memory");
        others.chain(["memory"]).map(|name| format!("{sign}{name} ")).collect()
    }

    /// Repeats the caller's limits in a `group` below it.
    pub(super) fn show_limits(&self, group: &Path) {
        for (_, file, value) in &self.shown {
            let _ = fs::write(group.join(file), value);
        }
    }

    /// The slice that contains the scopes of all callers; `None` unless this group is a scope that
    /// Tripod has requested.
    pub(super) fn common_slice(&self) -> Option<&Path> {
        let mut above = self.directory.ancestors().filter(|_| self.is_own_scope);
        above.find(|group| is_common_slice(group))
    }

    pub(super) fn leaf(&self) -> PathBuf {
        self.directory.join(LEAF)
    }

    fn prepare(&self) -> Result<(), NoDelegation> {
        let file = |name| self.directory.join(name);
        if File::options().write(true).open(file("cgroup.procs")).is_err() {
            return Err(NoDelegation::ReadOnly(self.directory.clone()));
        }
        if !has_word(&file("cgroup.controllers"), "memory") {
            return Err(NoDelegation::NoController);
        }
        let mut enabled = fs::write(file("cgroup.subtree_control"), self.controllers('+'));
        // The kernel refuses while the group has processes, and those may fork during the move.
        for _ in 0..10 {
            if !enabled.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy) {
                break;
            }
            fs::create_dir_all(self.leaf())?;
            attributes::mark(&self.leaf(), "user.oomd_avoid");
            move_all(&self.directory, &self.leaf());
            enabled = fs::write(file("cgroup.subtree_control"), self.controllers('+'));
        }
        self.show_limits(&self.leaf());
        Ok(enabled?)
    }
}

impl Drop for Subtree {
    /// Restores the caller's group, so that its owner can start processes in it again. The kernel
    /// refuses while another run uses the group. A scope needs nothing, because systemd removes it.
    fn drop(&mut self) {
        let may_restore = !self.is_own_scope && self.leaf().exists();
        if may_restore
            && fs::write(self.directory.join("cgroup.subtree_control"), self.controllers('-'))
                .is_ok()
        {
            move_all(&self.leaf(), &self.directory);
            let _ = fs::remove_dir(self.leaf());
        }
    }
}

/// Where the caller is, judged by the path of its control group.
#[derive(Debug, PartialEq, Eq)]
enum Caller {
    /// In the group of a command of Tripod.
    Command,
    Unit(Unit),
    /// In a slice or the root, which are systemd's own.
    Other,
}

#[derive(Debug, PartialEq, Eq)]
struct Unit {
    name: String,
    /// Its control group, below the mount.
    path: PathBuf,
    manager: Manager,
    /// Whether it is a scope of this user, and the caller is directly in it.
    is_terminal_or_login: bool,
}

impl Caller {
    fn of(path: &Path, user: u32) -> Self {
        let name_of =
            |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let is_within =
            |group: String| path.ancestors().skip(1).any(|above| above.ends_with(&group));
        let is_unit =
            |path: &&Path| [".scope", ".service"].iter().any(|end| name_of(path).ends_with(end));
        if path.ancestors().any(|group| name_of(group).starts_with(RUN_PREFIX)) {
            return Self::Command;
        }
        let unit = path.ancestors().find(is_unit).map(|unit| (name_of(unit), unit));
        // `user@.service` is delegated too, but to the user's manager, which runs in `init.scope`.
        let Some((name, unit)) =
            unit.filter(|(name, _)| !name.starts_with("user@") && name != "init.scope")
        else {
            return Self::Other;
        };
        let manager =
            if is_within(format!("user@{user}.service")) { Manager::User } else { Manager::System };
        let is_login = name.starts_with("session-") && is_within(format!("user-{user}.slice"));
        let is_terminal_or_login =
            unit == path && name.ends_with(".scope") && (manager == Manager::User || is_login);
        Self::Unit(Unit { name, path: unit.to_owned(), manager, is_terminal_or_login })
    }
}

/// Whether systemd ends the whole unit of this process when the kernel kills one of the unit's
/// processes. This runs `systemctl`, so no other thread may reap children meanwhile.
pub fn unit_ends_at_a_kill() -> bool {
    let own = CgroupPath::own().into_iter().find(|path| path.version == Version::V2);
    let place = own.filter(|_| systemd::is_running()).map(|it| Caller::of(&it.below, own_user()));
    let Some(Caller::Unit(unit)) = place else { return false };
    let shown = systemd::show(unit.manager, &unit.name, &["OOMPolicy"]).unwrap_or_default();
    shown.iter().any(|setting| UNIT_ENDING_POLICIES.contains(&&**setting))
}

impl Unit {
    /// Whether Tripod may create groups in the unit: the unit is delegated, and they do it no harm.
    /// `caller` is the path of the caller's group, below the `mount`.
    ///
    /// # Errors
    /// If groups would harm the unit and commands cannot leave the unit either, or if systemd
    /// cannot be asked.
    fn may_have_groups(&self, mount: &Path, caller: &Path) -> Result<bool, NoDelegation> {
        let directory = mount.join(&self.path);
        let is_marked = |name| attributes::read(&directory, name).is_some();
        // The system's manager marks a delegated group (since version 251), and makes the unit's
        // user its owner. A user's manager may do neither.
        let is_handed_over = self.manager == Manager::System
            && own_user() != 0
            && directory.metadata().is_ok_and(|it| it.uid() == own_user());
        let is_known =
            is_marked("user.delegate") || is_marked("trusted.delegate") || is_handed_over;
        if !is_known && self.manager == Manager::System {
            return Ok(false);
        }
        let shown =
            match systemd::show(self.manager, &self.name, &["Delegate", "KillMode", "OOMPolicy"]) {
                Ok(shown) => shown,
                // A sandbox may hide systemd.
                Err(_) if is_known => return Ok(true),
                Err(error) => return Err(NoDelegation::NoScope(error)),
            };
        if !is_known && !shown.iter().any(|setting| setting == "Delegate=yes") {
            return Ok(false);
        }
        let is_restarted = self.name.ends_with(".service") && self.path == caller;
        let is_harmful = |setting: &String| {
            UNIT_ENDING_POLICIES.contains(&&**setting)
                || (is_restarted && LEAVES_PROCESSES.contains(&&**setting))
        };
        match shown.into_iter().find(is_harmful) {
            None => Ok(true),
            Some(_) if self.is_terminal_or_login => Ok(false),
            Some(setting) => Err(NoDelegation::Harm { unit: self.name.clone(), setting }),
        }
    }

    /// Moves this process from the unit's `directory` to a new scope, and returns the directory of
    /// the scope.
    fn leave(&self, directory: &Path) -> Result<PathBuf, NoDelegation> {
        // A terminal with a memory limit is at risk: at the limit, the kernel kills a command, and
        // the user's systemd then ends the whole terminal.
        let is_at_risk =
            self.manager == Manager::User && read_number(directory, "memory.max").is_some();
        let limit = binding_limit(directory, is_at_risk);
        if let Some(rule) = limit.map_or_else(|| self.bpf_rule(), |limit| Ok(Some(limit)))? {
            return Err(NoDelegation::Rule { unit: self.name.clone(), rule });
        }
        let words =
            |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let copied = |(file, property)| {
            // Without a value, a scope would get systemd's default for tasks.
            let value = read_number(directory, file).or((file == "pids.max").then_some(u64::MAX))?;
            Some(words(&[property, "t", &value.to_string()]))
        };
        let mut limits: Vec<_> = COPIED_LIMITS.into_iter().filter_map(copied).collect();
        let quota = quota_us_per_second(directory);
        limits.extend(quota.map(|time| words(&["CPUQuotaPerSecUSec", "t", &time.to_string()])));
        let mut properties = limits.clone();
        let mut slice = APP_SLICE;
        if self.manager == Manager::User {
            slice = binding_slice(directory).unwrap_or(APP_SLICE);
            // Tie the scope to the terminal's unit, so that `systemctl stop` of the terminal stops
            // the commands too.
            properties.push(words(&["PartOf", "as", "1", &self.name]));
        }
        let mut slice = format!("{}{COMMON_SLICE}", slice.trim_end_matches(".slice"));
        let shares_limits = limits.iter().any(|limit| limit[0].starts_with("Memory"));
        if shares_limits {
            slice = shared_slice(&slice, (&self.name, &limits));
        }
        properties.push(words(&["Slice", "s", &slice]));
        let start = |attempt: u8, new_slice| {
            let name =
                format!("{SCOPE_PREFIX}{}-{}{attempt}.scope", own_id(), clock::now().as_millis());
            systemd::start_scope(&name, &properties, new_slice).map(|()| name)
        };
        let name = match start(0, shares_limits.then_some((&slice[..], &limits[..]))) {
            Err(error) if shares_limits && error.kind() != io::ErrorKind::TimedOut => {
                start(1, None)
            }
            started => started,
        };
        let name = name.map_err(NoDelegation::NoScope)?;
        let deadline = Instant::now() + MOVE_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(own) = own_path().filter(|own| own.below.ends_with(&name)) {
                return Ok(own.mount.join(own.below));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Err(NoDelegation::NoScope(io::ErrorKind::TimedOut.into()))
    }

    fn bpf_rule(&self) -> io::Result<Option<String>> {
        if self.manager == Manager::User {
            return Ok(None);
        }
        let rules = systemd::show(Manager::System, &self.name, &BPF_RULES)?;
        Ok(rules.into_iter().find(|rule| !BPF_DEFAULTS.contains(&rule.as_str())))
    }
}

/// The nearest slice of the user's manager above `unit` that commands have to stay in, because the
/// user has chosen it or because it has limits. The slices that desktops make for each terminal
/// program are skipped, or each of them would get its own ceiling.
fn binding_slice(unit: &Path) -> Option<&str> {
    let named =
        unit.ancestors().skip(1).map_while(|group| Some((group, group.file_name()?.to_str()?)));
    let has_limits = |group: &Path| {
        binding_limit(group, false).is_some()
            || COPIED_LIMITS.iter().any(|(file, _)| read_number(group, file).is_some())
    };
    let mut slices = named.take_while(|(_, name)| name.ends_with(".slice"));
    slices
        .find(|(group, name)| !name.starts_with("app-") || has_limits(group))
        .map(|(_, name)| name)
}

/// The name of a slice below `parent` for all scopes of one `caller`.
fn shared_slice(parent: &str, caller: impl Hash) -> String {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(caller);
    format!("{}-{hash:x}.slice", parent.trim_end_matches(".slice"))
}

/// Keeps this process's unit alive while the daemon `pid` runs in a scope of Tripod. The daemon
/// would have kept the unit alive itself if it had stayed there.
///
/// When the last login of a user has no process left, systemd stops the user's manager with all its
/// scopes. So a forked process stays here until the scope is empty. Must be called while the
/// process has a single thread.
pub fn stay_for_scope_of(pid: i32) {
    let (Some(own), Some(theirs)) = (own_path(), table::cgroup_of(pid)) else { return };
    let is_scope = |path: &&Path| {
        path.file_name().is_some_and(|name| {
            name.to_str()
                .is_some_and(|name| name.starts_with(SCOPE_PREFIX) && name.ends_with(".scope"))
        })
    };
    let scope = theirs.ancestors().find(is_scope).filter(|scope| !own.below.starts_with(scope));
    if let Some(scope) = scope
        && let Ok(None) = supervisor::fork()
    {
        supervisor::become_daemon();
        while is_populated(&own.mount.join(scope)) {
            std::thread::sleep(Duration::from_secs(2));
        }
        std::process::exit(0);
    }
}

/// The first limit of the group in `directory` that keeps commands from leaving the group. A limit
/// on processors or tasks counts too, since a copy in the scope would double the allowance. Such a
/// copy is accepted only if the caller `is_at_risk`: systemd would end its whole terminal when the
/// kernel kills a command.
fn binding_limit(directory: &Path, is_at_risk: bool) -> Option<String> {
    let is_set = |file: &&str| {
        let limit = kernel_file::read(directory.join(file)).unwrap_or_default();
        !limit.trim().is_empty() && !limit.starts_with("max")
    };
    let few_tasks = read_number(directory, "pids.max").filter(|tasks| *tasks < DEFAULT_TASKS_MIN);
    let doubled = Some("cpu.max").filter(is_set).or(few_tasks.map(|_| "pids.max"));
    BINDING_LIMITS.into_iter().find(is_set).or(doubled.filter(|_| !is_at_risk)).map(str::to_owned)
}

fn quota_us_per_second(directory: &Path) -> Option<u64> {
    let limit = kernel_file::read(directory.join("cpu.max")).ok()?;
    let (quota_us, period_us) = limit.trim().split_once(' ')?;
    quota_us.parse::<u64>().ok()?.saturating_mul(1_000_000).checked_div(period_us.parse().ok()?)
}

/// Whether a process ID of ours means the same process to systemd. In a sandbox it may mean
/// another.
fn shares_process_ids() -> bool {
    kernel_file::read("/proc/1/comm").map_or(true, |name| name == "systemd\n")
        && table::is_own_namespace()
}

fn own_path() -> Option<CgroupPath> {
    CgroupPath::own().into_iter().find(|path| path.version == Version::V2)
}

fn move_all(from: &Path, to: &Path) {
    // A process of another PID namespace is listed as 0, and writing 0 would move this process
    // instead.
    processes_in(from).into_iter().filter(|pid| *pid != 0).for_each(|pid| move_process(pid, to));
}

fn has_word(file: &Path, word: &str) -> bool {
    kernel_file::read(file).is_ok_and(|text| text.split_whitespace().any(|it| it == word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_terminal_or_login_of_the_same_user_may_be_left() {
        for (path, user, expected) in [
            ("user.slice/user-7.slice/session-3.scope", 7, "session-3.scope, System, may be left"),
            (
                "user.slice/user-7.slice/user@7.service/app.slice/tab.scope",
                7,
                "tab.scope, User, may be left",
            ),
            // Below `sudo`.
            ("user.slice/user-7.slice/session-3.scope", 0, "session-3.scope, System"),
            ("user.slice/user-7.slice/user@7.service/app.slice/tab.scope", 0, "tab.scope, System"),
            (
                "user.slice/user-7.slice/user@7.service/app.slice/job.service",
                7,
                "job.service, User",
            ),
            (
                "user.slice/user-7.slice/user@7.service/app.slice/box.scope/inner",
                7,
                "box.scope, User",
            ),
            ("system.slice/cron.service", 7, "cron.service, System"),
            ("system.slice/run-1.scope", 0, "run-1.scope, System"),
            ("user.slice/user-7.slice/user@7.service/app.slice", 7, "other"),
            ("user.slice/user-7.slice/user@7.service/init.scope", 7, "other"),
            ("", 0, "other"),
            ("system.slice/tripod.service/tripod-run-12/1", 7, "command"),
        ] {
            let found = match Caller::of(Path::new(path), user) {
                Caller::Command => "command".to_owned(),
                Caller::Other => "other".to_owned(),
                Caller::Unit(unit) => {
                    let end = if unit.is_terminal_or_login { ", may be left" } else { "" };
                    format!("{}, {:?}{end}", unit.name, unit.manager)
                }
            };
            assert_eq!(found, expected, "{path} as user {user}");
        }
    }

    #[test]
    fn limits_that_a_copy_would_multiply_keep_commands_in_their_unit() {
        let group = tempfile::tempdir().unwrap();
        let with = |file: &str, limit: &str| {
            fs::write(group.path().join(file), limit).unwrap();
            binding_limit(group.path(), false)
        };
        assert_eq!(with("memory.max", "1048576\n"), None);
        assert_eq!(with("cpu.max", "max 100000\n"), None);
        assert_eq!(with("cpuset.cpus", "\n"), None);
        assert_eq!(with("pids.max", "4915\n"), None);
        assert_eq!(with("pids.max", "30\n").as_deref(), Some("pids.max"));
        assert_eq!(with("cpu.max", "50000 100000\n").as_deref(), Some("cpu.max"));
        assert_eq!(binding_limit(group.path(), true), None);
        assert_eq!(quota_us_per_second(group.path()), Some(500_000));
    }
}
