//! Starts the first process of a command, with its pipes, variables and control group.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::time::Duration;

use tokio::net::unix::pipe;
use tripod_machine::rules::Entry;
use tripod_os::process::cgroup::CommandGroup;
use tripod_os::process::launch::{Redirected, id_of};
use tripod_os::process::reaper::Leftovers;
use tripod_os::process::terminal::Terminal;
use tripod_scheduler::TaskContext;

use super::output;
use crate::child::Child;
use crate::command::{Program, SLOT, Spec, Starter};
use crate::context::RunnerContext;
use crate::error::CommandError;
use crate::marker::{OUTER_MARKERS, marking, own_marker};
use crate::monitor::{MonitorHandle, NewCommand};
use crate::slots::Slot;
use crate::threads::ThreadCount;

/// A started command and its resources.
pub(super) struct RunningProcess {
    pub(super) child: Child,
    pub(super) monitor: MonitorHandle,
    pub(super) out: pipe::Receiver,
    pub(super) err: pipe::Receiver,
    pub(super) slot: Slot,
}

/// Does the preparation of a command, if it has one, and adds the arguments that result.
pub(super) async fn prepare(spec: &mut Spec) -> Result<(), String> {
    let Some(preparation) = spec.preparation.take() else { return Ok(()) };
    let prepared = tokio::task::spawn_blocking(move || preparation.prepare()).await;
    let (Program::Script { parameters: own, .. } | Program::Words { arguments: own, .. }) =
        &mut spec.program;
    own.extend(prepared.map_err(|error| error.to_string())??);
    Ok(())
}

pub(super) async fn start(
    shared: &RunnerContext,
    spec: &Spec,
    entry: Entry,
    threads: ThreadCount,
    slot: Slot,
    context: &TaskContext,
) -> io::Result<RunningProcess> {
    let (out, out_writer) = output::new_pipe()?;
    let (err, err_writer) = output::new_pipe()?;
    // With joined streams, the pipe for errors is left without a writer, so its reader sees the end
    // at once.
    let err_writer = if spec.joins_streams { out_writer.try_clone()? } else { err_writer };
    let marker = own_marker(spec.shown_number.unwrap_or(spec.number), spec.attempt);
    let group =
        shared.groups.as_ref().and_then(|groups| tripod_machine::cgroups::take(groups, &entry));
    let mut variables = vec![(SLOT.into(), slot.number().to_string().into())];
    // Drop the outer markers that a client has sent: they name processes on another machine.
    variables.extend(spec.variables.iter().filter(|(name, _)| name != OUTER_MARKERS).cloned());
    variables.extend(marking(&marker));
    let stdin = match &spec.terminal {
        Some(terminal) => Some(terminal.input()?),
        None => spec.stdin.as_deref().map(File::try_clone).transpose()?,
    };
    let child = Redirected {
        words: spec.program.words(),
        name: spec.program.name().into(),
        variables,
        withheld: spec.withheld,
        directory: spec.directory.clone(),
        stdin,
        stdout: out_writer,
        stderr: err_writer,
        group: group.as_ref().map(CommandGroup::entrance).transpose()?,
    };
    let monitor = shared.monitor.add(NewCommand { entry, marker, group });
    let in_order = shared.gate.start().await;
    let starter = spec.starter.clone();
    let terminal = spec.terminal.clone();
    let spawn = move || spawn(child, threads, starter.as_deref(), terminal.as_deref());
    let timed = spec.timeout.map(|_| context.clone());
    let register =
        monitor.on_start(spec.starter.as_ref().is_some_and(|it| it.template().is_some()));
    let on_start = move |pid| {
        if let Some(context) = timed {
            context.set_timeout(Duration::MAX);
        }
        register(pid);
    };
    let is_wanted = async {
        tokio::select! {
            () = async {}, if in_order.is_some() => {}
            () = context.cancelled() => {}
            _ = out.readable() => {}
            _ = err.readable() => {}
        }
    };
    let child = Child::start(&shared.reaper, spawn, Leftovers::Spared, on_start, is_wanted).await?;
    drop(in_order);
    Ok(RunningProcess { child, monitor, out, err, slot })
}

fn spawn(
    mut child: Redirected,
    threads: ThreadCount,
    starter: Option<&dyn Starter>,
    terminal: Option<&Terminal>,
) -> io::Result<i32> {
    // Set `PWD`. A shell would correct a stale value, but programs such as make trust it.
    if let Some(Ok(path)) = child.directory.as_ref().map(|directory| directory.canonicalize()) {
        child.variables.insert(0, ("PWD".into(), path.into()));
    }
    // The commands of `tripod parallel` and `xargs` get the environment that the originals give
    // them.
    match starter {
        Some(starter) => starter.redirect(&mut child)?,
        None => threads.tell(&mut child),
    }
    if starter.is_none() && terminal.is_none() {
        return child.spawn();
    }
    if let Some(template) = starter.and_then(Starter::template) {
        return template.fork(child);
    }
    let mut command = child.into_command();
    if !starter.is_some_and(Starter::shares_process_group) {
        command.process_group(0);
    }
    if let Some(terminal) = terminal {
        terminal.give_to(&mut command);
    }
    id_of(match starter {
        Some(starter) => starter.spawn(command),
        None => command.spawn(),
    })
}

pub(super) fn start_error(spec: &Spec, error: &io::Error) -> CommandError {
    let cause = error.to_string();
    // The system reports the same error whether the program or the directory is missing or
    // inaccessible, so check the directory.
    if let Some(directory) =
        spec.directory.clone().filter(|directory| !directory.join(".").is_dir())
    {
        return CommandError::Directory { directory, cause };
    }
    match error.kind() {
        io::ErrorKind::ArgumentListTooLong => CommandError::TooLong,
        io::ErrorKind::InvalidInput => CommandError::NulByte,
        _ => CommandError::Start { program: spec.program.name().to_owned(), cause },
    }
}
