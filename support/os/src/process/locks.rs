//! Finds the commands that hold a lock which others want.
//!
//! A program that waits for a lock often polls and soon gives up, as SQLite does, and the kernel
//! lists no such waiter. So a lock counts as wanted if another command has the file open, or if any
//! process opens or reads the file while the holder is paused.
//!
//! The watch holds a descriptor. If a thread has a descriptor table of its own, its [`Locks`] must
//! stay on that thread.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::open_files::{self, HeldLock, OpenFile};
use super::own_id;
use crate::open_watch::OpenWatch;

/// The open files of one command.
#[derive(Debug)]
pub struct CommandFiles<'a> {
    pub open: Vec<&'a OpenFile>,
    /// Whether the command is paused, so that it cannot have used the files itself.
    pub is_still: bool,
}

#[derive(Debug, Default)]
pub struct Locks {
    watch: OpenWatch,
    /// The locked files that some process has used while their holder was paused.
    tried: BTreeSet<PathBuf>,
    /// The files of this process, once a command has held a lock. A Tripod within a command keeps
    /// its part of the ledger locked, and nobody waits for that.
    own: Option<BTreeSet<PathBuf>>,
}

/// How the commands use one file.
#[derive(Default)]
struct Users {
    positions: BTreeSet<usize>,
    strongest: Option<HeldLock>,
}

impl Locks {
    /// Says for each command whether it holds a wanted lock.
    pub fn find_holders(&mut self, commands: &[CommandFiles<'_>]) -> Vec<bool> {
        let mut locked = BTreeMap::<&Path, Users>::new();
        let mut of_paused = BTreeSet::new();
        for command in commands {
            for file in command.open.iter().filter(|it| is_exclusive(it) && !self.is_own(&it.path))
            {
                locked.entry(&file.path).or_default();
                of_paused.extend(command.is_still.then(|| file.path.clone()));
            }
        }
        // After its pause, the holder itself may have used the file.
        let used = self.watch.renew(of_paused.clone());
        self.tried.extend(used.into_iter().filter(|path| of_paused.contains(path)));
        self.tried.retain(|path| locked.contains_key(&**path));
        for (position, command) in commands.iter().enumerate() {
            for file in &command.open {
                if let Some(users) = locked.get_mut(&*file.path) {
                    users.positions.insert(position);
                    users.strongest = users.strongest.max(file.lock);
                }
            }
        }
        let is_wanted = |file: &OpenFile| match file.lock.zip(locked.get(&*file.path)) {
            None => false,
            Some((HeldLock::Shared, users)) => users.strongest == Some(HeldLock::AwaitsReaders),
            Some((_, users)) => users.positions.len() > 1 || self.tried.contains(&file.path),
        };
        commands.iter().map(|command| command.open.iter().copied().any(is_wanted)).collect()
    }

    fn is_own(&mut self, path: &Path) -> bool {
        let read = || open_files::of(own_id()).into_iter().map(|file| file.path).collect();
        self.own.get_or_insert_with(read).contains(path)
    }
}

fn is_exclusive(file: &OpenFile) -> bool {
    file.lock >= Some(HeldLock::Exclusive)
}
