//! `tripod doctor`: tests how well this machine can limit the memory of commands, and says how to
//! improve that.

use std::io;
use std::process::ExitCode;

use clap::Args;
use tripod_machine::ledger::{Settings, Viewer};
use tripod_os::capacity::{self, MemoryGauge};
use tripod_os::host;
use tripod_os::process::cgroup::CommandGroups;
use tripod_os::process::delegation::NoDelegation;
use tripod_os::process::trial::{self, Findings, LIMIT_MIB, TOUCHED_MIB};
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::printable::one_line;
use tripod_text::units::Size;

use super::output::print;

mod container;
mod shims;

/// Show the memory budget, and how this machine enforces it.
#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {}

pub(super) fn run() -> VerbResult {
    let settings = Settings::load().map_err(Failure::usage)?;
    // The budget comes first, because the trial of control groups can move this process.
    let mut lines = budget(&settings);
    let groups = settings.uses_cgroups.then(|| CommandGroups::create(None));
    let created = groups.as_ref().and_then(|groups| groups.as_ref().ok());
    let tried = trial::run(created);
    lines.push(("limits", limits(created, &tried)));
    lines.extend(why_no_groups(groups.as_ref()));
    lines.push(("ceiling", ceiling(created)));
    lines.push((
        "pauses",
        match tried {
            Ok(Findings { was_paused: true, .. }) => {
                pauses(created.is_some(), capacity::free_swap_bytes())
            }
            _ => "may not work: a trial process was not seen to stop".to_owned(),
        },
    ));
    lines.extend(container::lines());
    lines.extend(shims::lines());
    print(|out| {
        lines
            .iter()
            .try_for_each(|(name, text)| writeln!(out, "{name:<10}{}", one_line(text.clone())))
    })?;
    Ok(ExitCode::SUCCESS)
}

/// A line of the report: its subject and its text. The subject is empty if the line continues the
/// previous line.
type Line = (&'static str, String);

fn budget(settings: &Settings) -> Vec<Line> {
    let memory = MemoryGauge::find();
    let available = memory
        .available_bytes()
        .map_or("an unknown amount".to_owned(), |bytes| Size(bytes).to_string());
    let limit = memory.tightest_limit().map(|(group, bytes)| {
        let place = if group.has_hidden_limit() { "a hidden parent of " } else { "" };
        format!(", within a limit of {} on {place}{}", Size(bytes), group.directory.display())
    });
    let of_sandbox = || {
        let machine = capacity::machine().filter(|_| host::is_gvisor())?;
        Some(format!(", within the {} of this gVisor sandbox", Size(machine.total_bytes)))
    };
    let limit = limit.or_else(of_sandbox);
    let origin = match settings.budget_bytes {
        Some(_) => "as `mem` in [share] or TRIPOD_SHARE_MEM sets it",
        None => "80 % of the available memory; `mem` in [share] of the settings changes it",
    };
    let directory = settings.directory.path().display();
    let budget = match Viewer::new(settings.clone()).current_budget_bytes() {
        Ok(bytes) => format!("{}, {origin}", Size(bytes)),
        Err(error) => format!("not shared, because {directory} cannot be used: {error}"),
    };
    let sharing = if settings.accounts {
        format!("shared by all callers that use {directory}")
    } else {
        "not shared with other callers: `enabled` is false, or this is a part of another command"
            .to_owned()
    };
    vec![
        ("memory", format!("{available} available{}", limit.unwrap_or_default())),
        ("budget", budget),
        ("", sharing),
    ]
}

fn limits(groups: Option<&CommandGroups>, tried: &io::Result<Findings>) -> String {
    match (tried, groups) {
        (Err(error), _) => format!("unknown, because a trial has failed: {error}"),
        (Ok(Findings { was_held_by_kernel: true, .. }), Some(groups)) => {
            let place = if groups.is_in_own_scope() { "a scope of your systemd" } else { "the delegated group of this caller" };
            format!("held by the kernel: in {place}, a trial process touched {TOUCHED_MIB} MiB and was kept to {LIMIT_MIB}")
        }
        (Ok(Findings { was_measured: true, .. }), _) => {
            "held by measuring, as tried on a process; one that grows fast can exceed the budget for a moment".to_owned()
        }
        (Ok(_), _) => tripod_os::process::measuring_problem().unwrap_or("not held: the memory of a trial process was not seen").to_owned(),
    }
}

fn why_no_groups(groups: Option<&Result<CommandGroups, NoDelegation>>) -> Vec<Line> {
    let (reason, advice) = match groups {
        _ if tripod_os::portable::is_selected() => return Vec::new(),
        Some(Ok(_)) => return Vec::new(),
        Some(Err(reason)) => (reason.to_string(), advice(reason)),
        None => ("`cgroups` is false in the settings".to_owned(), Some("remove that setting")),
    };
    let mut lines = vec![("", format!("no control groups, because {reason}"))];
    lines.extend(advice.map(|advice| ("", format!("to get them, {advice}"))));
    lines
}

fn ceiling(groups: Option<&CommandGroups>) -> String {
    let Some((group, bytes)) = groups.and_then(CommandGroups::ceiling) else {
        return "none in the kernel; `share` kills a runaway when it measures one".to_owned();
    };
    let whose = if groups.is_some_and(CommandGroups::is_in_own_scope) {
        "all callers together"
    } else {
        "each caller"
    };
    format!("{} for {whose}, as read from {}/memory.max", Size(bytes), group.display())
}

fn advice(reason: &NoDelegation) -> Option<&'static str> {
    match reason {
        _ if host::is_gvisor() => None,
        NoDelegation::NoController => Some(
            "boot with control groups of version 2, and delegate `memory` to this user or container",
        ),
        NoDelegation::ReadOnly(_) => {
            Some("give the container a writable /sys/fs/cgroup of its own")
        }
        NoDelegation::NotDelegated(_) | NoDelegation::Rule { .. } => {
            Some("set Delegate=yes and OOMPolicy=continue for that unit")
        }
        NoDelegation::Harm { .. } => {
            Some("set OOMPolicy=continue and KillMode=mixed for that unit")
        }
        NoDelegation::NoScope(_) => Some("install dbus-user-session, and log in again"),
        NoDelegation::Nested | NoDelegation::System(_) => None,
    }
}

fn pauses(has_groups: bool, swap_bytes: u64) -> String {
    match (has_groups, swap_bytes) {
        (true, 0) => {
            "stop and slow a command; they free no memory, because no swap is free or vm.swappiness is 0"
                .to_owned()
        }
        (true, _) => {
            format!("stop and slow a command, and move its memory to swap ({} free)", Size(swap_bytes))
        }
        (false, _) => "stop a command with SIGSTOP, and free no memory".to_owned(),
    }
}
