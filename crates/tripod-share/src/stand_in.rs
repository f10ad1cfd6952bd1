//! The process that the caller knows. It passes signals on, and stops and ends exactly as the command does, so that a
//! shell sees no difference.

use std::process::ExitCode;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, WaitOptions, getpid, set_child_subreaper, waitpid};
use tripod_machine::ledger::Member;
use tripod_os::process::reaper::ExitStatus;
use tripod_os::process::{ending, supervisor, tree};
use tripod_text::console::say;

use super::signals::{self, Forked, Line, Message, Signals};
use super::{COMMAND, EXIT_OWN_FAILURE, Plan, watch};

/// Runs the command of `member`, which has its share.
pub(super) fn run(mut member: Member, plan: Plan) -> ExitCode {
    // A failure only matters after a `kill -9` of the watcher.
    let _ = set_child_subreaper(Some(getpid()));
    let stand_in = getpid();
    match Signals::take_all().and_then(|signals| Ok((signals, signals::fork()?))) {
        Ok((signals, Forked::Child(line))) => {
            watch::run(member, plan, signals, line, stand_in);
            ExitCode::SUCCESS
        }
        Ok((signals, Forked::Parent(watcher, line))) => {
            supervisor::detach_stdio();
            let status = relay(&signals, &line, watcher).unwrap_or_else(|| {
                tree::kill_all_descendants();
                member.remove(COMMAND);
                ExitStatus::Signal(libc::SIGKILL)
            });
            let _ = waitpid(Some(watcher), WaitOptions::empty());
            ending::end_with(status)
        }
        Err(error) => {
            member.remove(COMMAND);
            say(format_args!("cannot start: {error}"));
            ExitCode::from(EXIT_OWN_FAILURE)
        }
    }
}

/// Returns how the command has ended; `None` if the watcher was killed.
fn relay(signals: &Signals, line: &Line, watcher: Pid) -> Option<ExitStatus> {
    loop {
        let mut sources = [PollFd::new(signals, PollFlags::IN), PollFd::new(line, PollFlags::IN)];
        let _ = poll(&mut sources, None);
        while let Some((signal, sender)) = signals.next() {
            // SIGCONT from the watcher, or SIGPIPE from a write to it after its end.
            let is_own = [watcher, getpid()].iter().any(|pid| pid.as_raw_pid() == sender);
            if signal != libc::SIGCHLD && !is_own {
                line.send(Message::Received(signal));
            }
        }
        if sources[1].revents().is_empty() {
            continue;
        }
        match line.receive()? {
            Message::Stopped(signal) => {
                ending::suffer(signal);
                line.send(Message::Continued);
            }
            Message::Ended(status) => return Some(status),
            Message::Received(_) | Message::Continued => {}
        }
    }
}
