//! The environment variables by which the processes of a command are recognised.

use std::ffi::OsString;

use tripod_os::process::{follows_gnu, own_id, table};

/// The environment variable that identifies the command of a process, even if the process has lost
/// its parent.
pub const MARKER: &str = "TRIPOD_TASK";
/// If the run is itself a command of other runs, this variable has their markers, separated by
/// spaces.
pub(crate) const OUTER_MARKERS: &str = "TRIPOD_WITHIN";

/// The marker of an attempt at a command. Processes of other runs have other markers and are left
/// alone: this run may itself be a command of another.
pub(crate) fn own_marker(number: u64, attempt: u32) -> String {
    format!("{}{number}-{attempt}", marker_prefix(own_id()))
}

/// The marker of a process that belongs to the run but to no command, such as a check whether a
/// service is ready.
pub fn helper_marker() -> String {
    marker_prefix(own_id()) + "helper"
}

/// The environment variables that give a process its `marker`. They include the markers of the
/// enclosing runs, so that a later run that cleans up after one of those also finds the process.
pub fn marking(marker: &str) -> impl Iterator<Item = (OsString, OsString)> {
    let outer = Vec::from_iter([OUTER_MARKERS, MARKER].into_iter().flat_map(std::env::var));
    let outer = (!outer.is_empty()).then(|| (OUTER_MARKERS.into(), outer.join(" ").into()));
    [(MARKER.into(), marker.into())].into_iter().chain(outer)
}

/// The beginning of the markers of the process `runner`. Those of `tripod parallel` and `xargs`
/// begin with a zero, so that no later run takes their processes for its own.
fn marker_prefix(runner: i32) -> String {
    format!("{}{runner}-", if follows_gnu() { "0" } else { "" })
}

/// Kills the commands of an earlier `runner` process, which was killed together with its
/// supervisor. Returns the number of processes.
pub fn kill_leftovers_of(runner: Option<i32>) -> usize {
    let Some(runner) = runner else { return 0 };
    // The runner process releases its lock while it exits. If a process with its ID lives on, the
    // ID has been reused. The new process may have commands of its own, so only processes that are
    // older than it are killed.
    let is_reused = !table::is_exiting(runner) && table::is_alive(runner);
    let started_before = is_reused.then(|| table::start_tick(runner).unwrap_or(0));
    let names = &[MARKER, OUTER_MARKERS];
    let prefix = &marker_prefix(runner);
    table::kill_marked(table::Mark { names, prefix, started_before })
}

/// Whether `marker` belongs to this run.
pub(crate) fn is_own(marker: &str) -> bool {
    marker.starts_with(&marker_prefix(own_id()))
}
