//! A pseudoterminal for commands that prompt the user.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::fs::{Mode, OFlags, open};
use rustix::process::{ioctl_tiocsctty, setsid};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};

use crate::harness::{heed_signals, within_deadline};

pub(crate) struct Terminal {
    /// The side of the user.
    outside: File,
    /// The side of the command. Kept open to check the terminal settings after the command has
    /// ended.
    inside: File,
}

impl Terminal {
    pub(crate) fn new() -> Self {
        let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
        let outside = openpt(OpenptFlags::from_bits_retain(flags.bits())).unwrap();
        grantpt(&outside).unwrap();
        unlockpt(&outside).unwrap();
        let inside = open(ptsname(&outside, []).unwrap(), flags, Mode::empty()).unwrap().into();
        Self { outside: outside.into(), inside }
    }

    /// Starts `command` as the only process of this terminal.
    #[expect(unsafe_code, reason = "the standard library cannot start a session")]
    pub(crate) fn run(&self, command: &Command) -> Child {
        let mut within = Command::new(command.get_program());
        within.args(command.get_args());
        let take_terminal = || Ok(setsid().and_then(|_| ioctl_tiocsctty(rustix::stdio::stdin()))?);
        // SAFETY: between fork and exec it only makes system calls.
        unsafe { within.pre_exec(take_terminal) };
        within.current_dir(command.get_current_dir().unwrap());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => within.env(name, value),
                None => within.env_remove(name),
            };
        }
        within.env_remove("TRIPOD_PROGRESS");
        heed_signals(&mut within);
        let inside = || Stdio::from(self.inside.try_clone().unwrap());
        within.stdin(inside()).stdout(inside()).stderr(inside()).spawn().unwrap()
    }

    /// Reads until the command has written `text`, and returns the output up to there.
    pub(crate) fn read_until(&self, text: &'static str) -> String {
        let mut outside = self.outside.try_clone().unwrap();
        within_deadline(move || {
            let mut shown = Vec::new();
            while !String::from_utf8_lossy(&shown).contains(text) {
                let mut byte = [0];
                outside.read_exact(&mut byte).unwrap();
                shown.extend(byte);
            }
            String::from_utf8_lossy(&shown).into_owned()
        })
    }

    pub(crate) fn type_in(&self, text: &str) {
        (&self.outside).write_all(text.as_bytes()).unwrap();
    }

    pub(crate) fn shows_what_is_typed(&self) -> bool {
        tcgetattr(&self.inside).unwrap().local_modes.contains(LocalModes::ECHO)
    }
}
