//! The proxy: the process that the caller has started. It passes signals on, and is suspended and
//! ends exactly as the command does, so that a shell sees no difference.

use std::os::fd::AsFd;
use std::process::ExitCode;

use tripod_machine::ledger::Member;
use tripod_os::process::reaper::{self, ExitStatus};
use tripod_os::process::signal_queue::SignalQueue;
use tripod_os::process::{delegation, ending, inherited, own_id, supervisor, table};
use tripod_os::signal::{SIGCHLD, SIGKILL};
use tripod_text::console::say;

use super::channel::{self, Channel, Forked, ProxyMessage};
use super::{COMMAND_NUMBER, EXIT_OWN_FAILURE, Invocation, watch};

/// Runs the command of `member`, which the ledger has admitted.
pub(super) fn run(mut member: Member, invocation: Invocation) -> ExitCode {
    // A failure only matters after a `kill -9` of the watcher.
    let _ = supervisor::become_subreaper();
    let proxy = own_id();
    match SignalQueue::take_all().and_then(|signals| Ok((signals, channel::fork()?))) {
        Ok((signals, Forked::Child(channel))) => {
            watch::run(member, invocation, signals, channel, proxy);
            ExitCode::SUCCESS
        }
        Ok((signals, Forked::Parent(watcher, channel))) => {
            supervisor::detach_stdio();
            inherited::release_descriptors();
            let status = relay(&signals, &channel, watcher).unwrap_or_else(|| {
                table::kill_all_but_daemons(None);
                member.remove(COMMAND_NUMBER);
                ExitStatus::Signal(SIGKILL)
            });
            reaper::wait_for(watcher);
            if table::may_have_adopted()
                && let Some(daemon) = table::own_children().unwrap_or_default().first()
            {
                delegation::stay_for_scope_of(*daemon);
            }
            ending::end_with(status)
        }
        Err(error) => {
            member.remove(COMMAND_NUMBER);
            say(format_args!("cannot start: {error}"));
            ExitCode::from(EXIT_OWN_FAILURE)
        }
    }
}

/// Passes signals to the watcher until the command has ended. Returns its exit status; `None` if
/// the watcher was killed.
fn relay(signals: &SignalQueue, channel: &Channel, watcher: i32) -> Option<ExitStatus> {
    let pass_on_signals = || {
        while let Some((signal, sender)) = signals.pop() {
            // Do not pass on Tripod's own signals: SIGCONT from the watcher, or SIGPIPE from a
            // write to the watcher after it has ended.
            let is_own = [watcher, own_id()].contains(&sender);
            if signal != SIGCHLD && !is_own {
                channel.send(ProxyMessage::Received(signal));
            }
        }
    };
    loop {
        let has_message = signals.wait_beside(&[channel.as_fd()], None);
        pass_on_signals();
        // The first process of a container gets the orphans that the watcher could not adopt.
        while own_id() == 1 && reaper::next_event().is_some() {}
        if !has_message {
            continue;
        }
        match channel.receive()? {
            ProxyMessage::Stopped(signal) => {
                ending::raise_default(signal);
                // Pass SIGCONT on before answering. Otherwise the watcher would see a command that
                // is still stopped, and stop this process again.
                pass_on_signals();
                channel.send(ProxyMessage::Continued);
            }
            ProxyMessage::Ended(status) => return Some(status),
            ProxyMessage::Received(_) | ProxyMessage::Continued => {}
        }
    }
}
