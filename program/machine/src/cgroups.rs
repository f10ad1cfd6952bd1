//! Which commands get a control group.

use std::time::Duration;

use tripod_os::process::cgroup::{CommandGroup, CommandGroups};

use crate::ledger::Member;
use crate::rules::Entry;

/// A command that is known to need less time and memory than this is not worth a control group,
/// because entering a group can take 20 ms.
const TRIVIAL: (Duration, u64) = (Duration::from_millis(250), 64 << 20);

/// Creates the control groups for the commands of `member`, if the settings and the system allow
/// them. The member keeps the budget of the group in which it was started. No other thread may reap
/// children during this call.
pub fn create(member: &mut Member, limit_bytes: Option<u64>) -> Option<CommandGroups> {
    // The viewer has to find the original control group before this process leaves it.
    member.viewer().readings();
    let created =
        member.viewer().settings().uses_cgroups.then(|| CommandGroups::create(limit_bytes))?;
    let groups = created.inspect_err(|why| tracing::debug!(%why, "measuring by /proc")).ok()?;
    member.watch_group(groups.directory());
    Some(groups)
}

pub fn is_worthwhile(entry: &Entry) -> bool {
    (entry.is_guess && entry.has_cap)
        || entry.need_bytes >= TRIVIAL.1
        || entry.expected.is_none_or(|expected| expected >= TRIVIAL.0)
}

/// Takes a control group for a command. The command runs without a group if the system refuses, for
/// example beyond `cgroup.max.descendants`.
pub fn take(groups: &CommandGroups, entry: &Entry) -> Option<CommandGroup> {
    // If the command can be run again, all its processes should end as soon as the kernel kills one
    // of them.
    let taken = is_worthwhile(entry).then(|| groups.take(entry.may_rerun))?;
    taken.inspect_err(|error| tracing::debug!(%error, "measuring by /proc")).ok()
}
