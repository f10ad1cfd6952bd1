//! Two concurrent syncs of one log.

use std::io;
use std::sync::{Condvar, Mutex};
use std::thread;
use std::time::Duration;

use super::super::syncing::{SyncProgress, Syncing};
use super::*;
use crate::disk::DiskFile;

/// A file that has lost written data and reports that only to the first sync, as on Linux.
#[derive(Debug, Default)]
struct LossyFile {
    syncs: Mutex<u32>,
    more: Condvar,
}

impl DiskFile for LossyFile {
    fn sync_data(&self) -> io::Result<()> {
        let mut syncs = self.syncs.lock().unwrap();
        *syncs += 1;
        if *syncs > 1 {
            self.more.notify_all();
            return Ok(());
        }
        // Long enough for another sync to begin in between.
        let wait = Duration::from_millis(100);
        drop(self.more.wait_timeout_while(syncs, wait, |syncs| *syncs == 1).unwrap());
        Err(io::Error::other("lost"))
    }

    fn len(&self) -> io::Result<u64> {
        unreachable!("it is only synced")
    }

    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        unreachable!("it is only synced")
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        unreachable!("it is only synced")
    }

    fn reserve(&self, _: u64) -> io::Result<()> {
        unreachable!("it is only synced")
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        unreachable!("it is only synced")
    }

    fn forget(&self) -> io::Result<()> {
        unreachable!("it is only synced")
    }
}

#[test]
fn of_two_syncs_at_once_none_succeeds_if_one_has_lost_entries() {
    let file: Arc<dyn DiskFile> = Arc::new(LossyFile::default());
    let progress = Arc::new(SyncProgress::new(Path::new(DIRECTORY), 0));
    let finish = || Syncing::new(Arc::clone(&file), Arc::clone(&progress), 1).finish();
    thread::scope(|scope| {
        let other = scope.spawn(finish);
        assert!(finish().is_err());
        assert!(other.join().unwrap().is_err());
    });
    assert_eq!(progress.durable(), 0);
}
