//! Decides whether a server that a command has left behind is still needed.
//!
//! Two scripts look alike, and need opposite answers. In `gpg -d {}`, the first command starts an
//! agent that all others use. In `server --port 800{%} & test {}`, each command starts a server of
//! its own, and needs the port that an earlier command had. A connection proves the first case, and
//! a server in each running command the second. Until either shows, the server stays for the
//! running commands of the same kind, and new commands of that kind wait. So a new command never
//! meets a server that only its owner has used.
//!
//! A daemon on a TCP port cannot stay in doubt, because a running command may need that port. It
//! stays only for a connection. If SIGTERM ends it at once, the running commands of the same kind
//! are paused for that moment, so that each finds either a working daemon or a free port.
//!
//! A daemon that reads a named pipe cannot stay in doubt either, because it would take the input of
//! the next daemon at that pipe. It stays only if another command has the pipe open.

use std::time::Duration;

/// How long new commands wait for a sign that a server is shared. After that, the run waits no more
/// for that program.
pub(crate) const DOUBT_LASTS: Duration = Duration::from_secs(10);

/// How long a needless server may take to finish the input that waits in its named pipes.
pub(crate) const DRAIN_LASTS: Duration = Duration::from_secs(10);

/// What is known of the use of a server by other commands than its owner, which has started it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerUsage {
    /// The way in which the server was started shows that it is meant for its owner alone.
    Private,
    /// The server is a daemon on a TCP port, and no connection of another command was seen.
    UnknownOnPort,
    Unknown,
    /// Another command has connected to the server.
    Seen,
}

/// The other commands of the run. One that may never end, or waits for a lock that the server may
/// hold, does not work.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct OtherCommands {
    /// Whether one of them is connected to the server, or waits to be.
    pub(crate) is_connected: bool,
    pub(crate) any_works: bool,
    /// Whether a command of the owner's kind works, and has no such server of its own.
    pub(crate) peer_lacks_one: bool,
    /// Whether no command runs, and the next one is about to start.
    pub(crate) is_next_due: bool,
}

pub(crate) fn is_needed(usage: ServerUsage, others: OtherCommands) -> bool {
    others.is_connected
        || match usage {
            ServerUsage::Private | ServerUsage::UnknownOnPort => false,
            ServerUsage::Unknown => others.peer_lacks_one,
            ServerUsage::Seen => others.any_works || others.is_next_due,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_better_the_evidence_the_longer_a_server_stays() {
        let kept = |others| {
            let on_port = is_needed(ServerUsage::UnknownOnPort, others);
            assert_eq!(on_port, others.is_connected);
            [ServerUsage::Private, ServerUsage::Unknown, ServerUsage::Seen]
                .map(|usage| is_needed(usage, others))
        };
        let nobody = OtherCommands::default();
        assert_eq!(kept(nobody), [false; 3]);
        assert_eq!(kept(OtherCommands { any_works: true, ..nobody }), [false, false, true]);
        assert_eq!(kept(OtherCommands { is_next_due: true, ..nobody }), [false, false, true]);
        let peer = OtherCommands { any_works: true, peer_lacks_one: true, ..nobody };
        assert_eq!(kept(peer), [false, true, true]);
        assert_eq!(kept(OtherCommands { is_connected: true, ..nobody }), [true; 3]);
    }
}
