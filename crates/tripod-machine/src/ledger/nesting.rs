//! Whether this process is a part of a command that the ledger accounts for.
//!
//! Such a process must not ask for memory: it would be counted twice, and could wait for the command that waits for it.

use std::ffi::OsString;

use tripod_os::process::{own_namespace, procfs};

/// Holds the ID and the namespace of the process that measures the command.
const VARIABLE: &str = "TRIPOD_SHARED";

/// The variable for the commands that this process measures.
pub(super) fn variable() -> (OsString, OsString) {
    (VARIABLE.into(), format!("{}:{}", std::process::id(), own_namespace()).into())
}

pub(super) fn is_nested() -> bool {
    let value = std::env::var(VARIABLE).unwrap_or_default();
    let Some((pid, of_pid)) = value.split_once(':') else { return false };
    // A daemon, such as tmux, keeps the variable after the command has ended. A sandbox hides its ancestors.
    of_pid != own_namespace().to_string() || pid.parse().is_ok_and(procfs::is_ancestor)
}
