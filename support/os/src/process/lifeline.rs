//! Lets the kernel kill process groups when this process dies, even by SIGKILL.
//!
//! For each group, this process holds both ends of a pair of sockets. Whichever end the kernel
//! closes first, it signals the owner of the other, since that has `O_ASYNC` (fcntl(2)). Only Linux
//! lets that signal be SIGKILL; elsewhere a lifeline does nothing.
#![allow(unsafe_code, reason = "no safe crate sets the owner and the signal of a descriptor")]

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;

use super::groups::{group_of, own_group};

const F_SETSIG: i32 = 10;

/// The process groups that die with this process. Dropping it lets them live.
#[derive(Debug, Default)]
pub struct Lifelines(BTreeMap<i32, Lifeline>);

impl Lifelines {
    /// Ties the groups of `pids` to this process, instead of the earlier ones.
    pub fn tie(&mut self, pids: &[i32]) {
        if crate::portable::is_selected() {
            return;
        }
        let own = own_group();
        let groups = pids.iter().filter_map(|pid| group_of(*pid));
        let groups = BTreeSet::from_iter(groups.filter(|group| Some(*group) != own));
        self.0.retain(|group, _| groups.contains(group));
        for group in groups {
            // For lack of descriptors, the next call tries again.
            if !self.0.contains_key(&group)
                && let Ok(lifeline) = Lifeline::new(group)
            {
                self.0.insert(group, lifeline);
            }
        }
    }
}

#[derive(Debug)]
struct Lifeline([UnixStream; 2]);

impl Lifeline {
    fn new(group: i32) -> io::Result<Self> {
        let lifeline = Self(UnixStream::pair()?.into());
        lifeline.set(libc::F_SETOWN, -group)?;
        lifeline.set(F_SETSIG, libc::SIGKILL)?;
        lifeline.set(libc::F_SETFL, libc::O_ASYNC)?;
        Ok(lifeline)
    }

    fn set(&self, command: i32, value: i32) -> io::Result<()> {
        self.0.iter().try_for_each(|end| {
            // SAFETY: the descriptor is open, and each command of this file takes a plain number.
            match unsafe { libc::fcntl(end.as_raw_fd(), command, value) } {
                0 => Ok(()),
                _ => Err(io::Error::last_os_error()),
            }
        })
    }
}

impl Drop for Lifeline {
    fn drop(&mut self) {
        // This fails only for a closed descriptor.
        let _ = self.set(libc::F_SETFL, 0);
    }
}
