//! The file `lock`, which says whether a process of a run is alive.
//!
//! It is locked by `flock`. Some cluster file systems have no such locks, or only within one node.
//! So the run also writes its process ID into the file, and touches the file every few seconds.

use std::fs::{File, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use tripod_os::process::table;
use tripod_os::{files, private};

use super::location::LOCK;

pub(crate) const TOUCH_EVERY: Duration = Duration::from_secs(5);
/// A run on another machine has ended if it has not touched the file for this long.
const STALE_AFTER: Duration = Duration::from_secs(20);
const POLL_EVERY: Duration = Duration::from_millis(200);

/// The open lock file. Its `flock` lasts while this process or a fork of it has the file open.
#[derive(Debug)]
pub struct RunLock(Arc<File>);

/// The run that last held the lock, as it has described itself in the file.
#[derive(Debug, Default)]
pub struct Holder {
    pid: Option<i32>,
    /// The machine and namespace in which `pid` is valid; `None` after an orderly end.
    space: Option<String>,
    /// The time since the file was last touched.
    pub(crate) silent_for: Duration,
}

impl RunLock {
    pub fn open(folder: &Path) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        Ok(Self(Arc::new(private::open_own(&folder.join(LOCK), &mut options)?)))
    }

    /// Takes the lock of the log in `folder`, unless another run has it.
    pub(crate) fn try_take(&self, folder: &Path) -> io::Result<bool> {
        Ok(!is_held(self.0.try_lock(), folder)?)
    }

    pub fn take(&self, folder: &Path) -> io::Result<()> {
        files::lock_if_possible(&self.0)?;
        while !self.try_take(folder)? {
            std::thread::sleep(POLL_EVERY);
        }
        Ok(())
    }

    /// Writes the ID of this process into the file, and keeps touching the file for as long as this
    /// lock exists.
    pub fn hold(&self) -> io::Result<()> {
        self.write(&format!("{}\n{}\n", std::process::id(), tripod_os::process::id_space()))?;
        let touch = |file: Weak<File>| {
            std::thread::sleep(TOUCH_EVERY);
            // Keep trying after an error, because the file system may work again later.
            file.upgrade().map(|file| files::touch(&file)).is_some()
        };
        let file = Arc::downgrade(&self.0);
        let thread = std::thread::Builder::new().name("lock".to_owned());
        thread.spawn(move || while touch(file.clone()) {}).map(drop)
    }

    /// Tells other machines that the run has ended.
    pub fn release(&self) -> io::Result<()> {
        self.write(&format!("{}\n", std::process::id()))
    }

    fn write(&self, text: &str) -> io::Result<()> {
        self.0.write_all_at(text.as_bytes(), 0)?;
        self.0.set_len(text.len() as u64)
    }
}

impl Holder {
    /// Reads the lock file in `folder`. The file is opened again each time, since NFS may otherwise
    /// answer from its cache.
    pub fn of(folder: &Path) -> io::Result<Self> {
        let file = File::open(folder.join(LOCK))?;
        let mut holder = Self::named_in(&file)?;
        if holder.pid.is_some() {
            // The clocks of machines differ, so read the file system's clock from a new file.
            let now = tempfile::tempfile_in(folder).and_then(|new| new.metadata()?.modified());
            let now = now.unwrap_or_else(|_| SystemTime::now());
            holder.silent_for =
                now.duration_since(file.metadata()?.modified()?).unwrap_or_default();
        }
        Ok(holder)
    }

    fn named_in(file: &File) -> io::Result<Self> {
        let mut text = Vec::new();
        file.take(200).read_to_end(&mut text)?;
        let text = String::from_utf8_lossy(&text);
        let mut lines = text.lines();
        let pid = lines.next().and_then(|line| line.trim().parse().ok());
        Ok(Self { pid, space: pid.and(lines.next()).map(String::from), ..Self::default() })
    }

    /// The process that ran the commands, unless it ran on another machine or has ended in order.
    pub(crate) fn local_pid(&self) -> Option<i32> {
        self.pid.filter(|_| self.space == Some(tripod_os::process::id_space()))
    }
}

/// The IDs of the runner processes of those runs in `folders` that ran on this machine and were
/// killed. The search ends at the first run with an orderly end.
pub fn killed(folders: impl Iterator<Item = PathBuf>) -> impl Iterator<Item = i32> {
    folders
        .flat_map(|folder| File::open(folder.join(LOCK)))
        .flat_map(|file| Holder::named_in(&file).map(|holder| (holder, file)))
        .take_while(|(holder, _)| holder.pid.is_none() || holder.space.is_some())
        .filter_map(|(holder, file)| {
            holder
                .local_pid()
                .filter(|pid| table::is_exiting(*pid) || !table::has_open(*pid, &file))
        })
}

/// Locks the directory of all runs. Returns false if the file system has no locks, or if the run
/// that holds the lock is stuck.
pub(crate) fn take_turn(runs: &File) -> bool {
    const BEGINS_WITHIN: Duration = Duration::from_secs(5);
    const RETRY_EVERY: Duration = Duration::from_millis(5);
    let start = Instant::now();
    loop {
        match runs.try_lock() {
            Err(TryLockError::WouldBlock) if start.elapsed() < BEGINS_WITHIN => {
                std::thread::sleep(RETRY_EVERY)
            }
            tried => return tried.is_ok(),
        }
    }
}

/// Whether a process of the run in `folder` is alive.
pub fn is_live(folder: &Path) -> bool {
    let held =
        File::open(folder.join(LOCK)).and_then(|lock| is_held(lock.try_lock_shared(), folder));
    held.unwrap_or(false)
}

fn is_held(tried: Result<(), TryLockError>, folder: &Path) -> io::Result<bool> {
    let has_locks = match tried {
        Err(TryLockError::WouldBlock) => return Ok(true),
        Err(TryLockError::Error(error)) if !files::lacks_locks(&error) => return Err(error),
        tried => tried.is_ok(),
    };
    let Holder { pid: Some(pid), space: Some(space), silent_for } = Holder::of(folder)? else {
        return Ok(false);
    };
    let own = tripod_os::process::id_space();
    Ok(if has_locks && space.split('/').next() == own.split('/').next() {
        false
    } else if space == own {
        table::has_open(pid, &File::open(folder.join(LOCK))?)
    } else {
        silent_for < STALE_AFTER
    })
}
