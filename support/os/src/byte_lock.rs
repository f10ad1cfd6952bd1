//! Locks on single bytes of a file. The bytes may lie beyond the end of the file.
//!
//! The locks belong to the open file description (fcntl(2)). A forked process shares them, and the
//! kernel releases them when the last process that shares them has ended. FreeBSD and older
//! releases of gVisor lack such locks, so there each lock is a file. No call in this module waits.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use lock_files::LockFiles;

mod lock_files;

/// An open file with its locks.
#[derive(Debug)]
pub struct ByteLocks {
    file: File,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    /// Locks on byte ranges, which are set with this fcntl command.
    Ranges(libc::c_int),
    Files(LockFiles),
}

/// The fcntl command for locks that belong to an open file description, if the system has such
/// locks.
fn description_lock_command(file: &File) -> Option<libc::c_int> {
    let command: Option<libc::c_int> = cfg_select! {
        target_os = "freebsd" => None,
        _ => (cfg!(target_os = "macos") || !crate::portable::is_selected()).then_some(libc::F_OFD_SETLK),
    };
    // No lock is held yet, so releasing one changes nothing.
    let try_out = |command: &libc::c_int| set(file, *command, libc::F_UNLCK as _, 0, 1);
    command
        .filter(|it| !try_out(it).is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput))
}

impl ByteLocks {
    /// Wraps `file`. On a system that needs a file for each lock, the lock files are in `folder`,
    /// and their names begin with `prefix`.
    pub fn new(file: File, folder: &File, prefix: &'static str) -> io::Result<Self> {
        let kind = match description_lock_command(&file) {
            Some(command) => Kind::Ranges(command),
            None => Kind::Files(LockFiles::new(folder.try_clone()?, prefix)),
        };
        Ok(Self { file, kind })
    }

    /// Wraps `file` for a process that opens it only once and shares no locks with a fork. These
    /// locks need no extra descriptors on any system.
    pub fn of_process(file: File) -> Self {
        Self { kind: Kind::Ranges(description_lock_command(&file).unwrap_or(libc::F_SETLK)), file }
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    /// Tries to lock `byte`. Returns false if another open file description holds the lock.
    ///
    /// # Errors
    /// Those of the system, such as on a file system without locks.
    pub fn lock(&self, byte: usize) -> io::Result<bool> {
        match &self.kind {
            Kind::Files(files) => files.lock(&self.file, byte),
            Kind::Ranges(command) => set(&self.file, *command, libc::F_WRLCK as _, byte, 1),
        }
    }

    /// Unlocks `byte`. If that fails, the lock lasts until the file is closed.
    pub fn unlock(&self, byte: usize) {
        match &self.kind {
            Kind::Files(files) => files.unlock(&self.file, byte),
            Kind::Ranges(command) => _ = set(&self.file, *command, libc::F_UNLCK as _, byte, 1),
        }
    }

    /// Runs `work` with all bytes locked, or does nothing if another open file description holds a
    /// lock. `self` must hold no lock when this is called.
    pub fn while_alone(&self, work: impl FnOnce()) {
        const TO_THE_END: usize = 0;
        let Kind::Ranges(command) = &self.kind else {
            return lock_files::while_alone(&self.file, work);
        };
        if set(&self.file, *command, libc::F_WRLCK as _, 0, TO_THE_END).unwrap_or(false) {
            work();
            // Closing is not enough if another process shares the description.
            let _ = set(&self.file, *command, libc::F_UNLCK as _, 0, TO_THE_END);
        }
    }
}

#[allow(unsafe_code, reason = "locks of open file descriptions are not offered by a safe crate")]
fn set(
    file: &File,
    command: libc::c_int,
    kind: libc::c_short,
    first: usize,
    count: usize,
) -> io::Result<bool> {
    // SAFETY: all zeroes is a valid value of this plain C struct.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    (lock.l_type, lock.l_whence) = (kind, libc::SEEK_SET as _);
    (lock.l_start, lock.l_len) = (first as _, count as _);
    // SAFETY: the descriptor is open, and `lock` is valid for reading during the call.
    if unsafe { libc::fcntl(file.as_raw_fd(), command, &raw const lock) } == 0 {
        return Ok(true);
    }
    let error = io::Error::last_os_error();
    if error.kind() == io::ErrorKind::WouldBlock { Ok(false) } else { Err(error) }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::path::Path;
    use std::sync::Mutex;

    use proptest::prelude::*;

    use super::*;

    fn open(folder: &Path, has_files: bool) -> ByteLocks {
        let files = Kind::Files(LockFiles::new(File::open(folder).unwrap(), "lock-"));
        let kind = if has_files { files } else { Kind::Ranges(libc::F_OFD_SETLK) };
        ByteLocks { file: File::create(folder.join("file")).unwrap(), kind }
    }

    #[test]
    fn a_byte_is_locked_by_one_description_at_a_time() {
        for has_files in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let turns = Mutex::new(0);
            let contend = || {
                let locks = open(folder.path(), has_files);
                for _ in (0..300).filter(|_| locks.lock(7).unwrap()) {
                    let mut turns = turns.try_lock().expect("two have the lock");
                    *turns += 1;
                    std::thread::yield_now();
                    drop(turns);
                    locks.unlock(7);
                }
            };
            std::thread::scope(|scope| (0..3).for_each(|_| drop(scope.spawn(contend))));
            assert!(turns.into_inner().unwrap() > 0);
            assert_eq!(folder.path().read_dir().unwrap().count(), 1);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            failure_persistence: None,
            rng_seed: prop::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn files_answer_as_the_locks_of_the_kernel_do(
            steps in prop::collection::vec((0..3, 0..3_usize, 0..3_usize), 0..30),
        ) {
            let [of_kernel, of_files] = [false, true].map(|has_files| {
                let folder = tempfile::tempdir().unwrap();
                let mut answers = Vec::new();
                let all = [(); 3].map(|()| open(folder.path(), has_files));
                for &(step, who, byte) in &steps {
                    match step {
                        0 => answers.push(all[who].lock(byte).unwrap()),
                        1 => all[who].unlock(byte),
                        _ => {
                            (0..3).for_each(|byte| all[who].unlock(byte));
                            all[who].while_alone(|| answers.push(all[(who + 1) % 3].lock(byte).unwrap()));
                        }
                    }
                }
                answers
            });
            prop_assert_eq!(of_kernel, of_files);
        }
    }
}
