//! The power fails repeatedly while a queue is used, and all acknowledged changes survive.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Mutex;

use fastrand::Rng;

use super::*;

/// The acknowledged changes: the payload of each task, and whether it was completed.
type Promises = Mutex<BTreeMap<TaskId, (Vec<u8>, bool)>>;

/// Opens a queue whose log is on `disk`. Its snapshots are in `directory`, where nothing is ever
/// lost, so a snapshot that is ahead of the log is detected.
pub(super) fn open(directory: &Path, disk: &SimulatedDisk) -> Result<DurableQueue, OpenError> {
    let options = LogOptions { segment_bytes: 16 << 10 };
    let log = SegmentLog::open_on(Arc::new(disk.clone()), Path::new("/log"), options, false)?;
    let builder = DurableQueue::builder(directory).snapshot_after_bytes(4 << 10);
    builder.start(Box::new(log), Box::<SystemWatch>::default())
}

/// Adds and completes tasks until the power fails.
async fn use_until_dark(queue: &DurableQueue, caller: u8, promises: &Promises) -> QueueError {
    let request = request();
    for number in 0_u32.. {
        let payload = [&[caller][..], &number.to_le_bytes().repeat(40)].concat();
        match queue.enqueue(NewTask::new("default", &payload)).await {
            // Another caller may have completed it by now.
            Ok(added) => _ = promises.lock().unwrap().entry(added.id).or_insert((payload, false)),
            Err(error) => return error,
        }
        // Any task: all callers together add as many as they lease.
        let lease = match queue.lease(&request).await {
            Ok(mut leases) => leases.remove(0),
            Err(error) => return error,
        };
        if let Err(error) = queue.complete(lease.claim, "").await {
            return error;
        }
        promises.lock().unwrap().insert(lease.task.id, (lease.task.payload.to_vec(), true));
    }
    unreachable!("the power goes before")
}

fn check(queue: &DurableQueue, promises: &Promises) {
    for (&id, (payload, is_completed)) in &*promises.lock().unwrap() {
        let task = queue.task(id).unwrap_or_else(|| panic!("{id} was acknowledged and is lost"));
        assert!(*task.payload == payload[..], "{id} has another payload");
        assert!(
            !is_completed || task.state == TaskState::Succeeded,
            "{id} was acknowledged as completed and is {}",
            task.state
        );
    }
}

async fn cut_power(seed: u64) {
    let directory = tempfile::tempdir().unwrap();
    let mut random = Rng::with_seed(seed);
    let mut disk = SimulatedDisk::default();
    let promises = Promises::default();
    for _ in 0..4 {
        let queue = open(directory.path(), &disk).unwrap();
        check(&queue, &promises);
        let power_lasts_calls = Some(random.usize(..60));
        disk.set_faults(Faults { power_lasts_calls, ..Faults::default() });
        let caller = |caller| use_until_dark(&queue, caller, &promises);
        let errors: [QueueError; 3] = tokio::join!(caller(1), caller(2), caller(3)).into();
        for error in errors {
            assert_matches!(error, QueueError::Broken(_));
        }
        queue.close().await;
        disk = disk.after_power_cut(&mut random);
    }
    check(&open(directory.path(), &disk).unwrap(), &promises);
}

#[test]
fn what_was_acknowledged_survives_power_cuts() {
    for seed in 0..50 {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let result = std::panic::catch_unwind(|| runtime.block_on(cut_power(seed)));
        assert!(result.is_ok(), "with seed {seed}");
    }
}
