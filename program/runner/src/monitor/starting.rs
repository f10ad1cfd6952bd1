//! Finds the processes of commands that are being started, before the starting thread reports them.
//!
//! That thread needs a processor before it can report the process ID. When commands use every
//! processor, this took up to 134 ms, while the command was already running. The
//! process is recognized by its marker once it executes its program; before that it uses no memory
//! of its own.

use tripod_os::process::table;

use super::command::{CommandPhase, MonitoredCommand, unknown_children};
use crate::marker::MARKER;

/// Finds the processes of commands that are being started.
///
/// A background process of the command has the same marker and may be mistaken for it, so the ID
/// that the starting thread reports takes precedence.
pub(super) fn find(commands: &mut [MonitoredCommand]) {
    let is_starting = |command: &MonitoredCommand| command.phase() == CommandPhase::Starting;
    if !commands.iter().any(is_starting) {
        return;
    }
    // Processes that cannot be read for lack of resources are left for the next sample.
    for pid in unknown_children(commands).unwrap_or_default() {
        let Some(marker) = table::environment_variable(pid, MARKER) else { continue };
        let mut starting = commands.iter_mut().filter(|command| is_starting(command));
        if let Some(command) = starting.find(|command| command.marker == marker) {
            command.set_running(pid);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use tripod_testing::wait_until;

    use super::super::command::tests::command;
    use super::*;

    #[test]
    fn a_command_that_is_being_started_is_known_by_its_marker() {
        let phases = [
            CommandPhase::Running(1),
            CommandPhase::Starting,
            CommandPhase::Starting,
            CommandPhase::Ended,
        ];
        let mut commands: Vec<_> =
            (1..).zip(phases).map(|(id, phase)| command(id, phase)).collect();
        let mut child = Command::new("/bin/sh")
            .args(["-c", "read line"])
            .env(MARKER, &commands[2].marker)
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        // During an exec the environment is empty, so a sample may miss the process and a later one
        // finds it.
        wait_until(|| {
            find(&mut commands);
            commands[2].phase() != CommandPhase::Starting
        });
        let found: Vec<_> = commands.iter().map(MonitoredCommand::phase).collect();
        assert_eq!(found, [phases[0], phases[1], CommandPhase::Running(pid), phases[3]]);
        drop(child.stdin.take());
        child.wait().unwrap();
    }
}
