//! The store on its own.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftLogReader, StorageError};

use super::world::{World, simulate};
use crate::cluster::confirmed::VoteRestriction;
use crate::cluster::image::Image;
use crate::cluster::raft::{Entry, LogId, NOBODY, Types, Vote};
use crate::cluster::replica::Replica;
use crate::cluster::salvage;
use crate::cluster::store::Store;
use crate::log::LogOptions;

fn open(world: &World, at: usize) -> Arc<Store> {
    salvage::open(&world.host(at), &LogOptions { segment_bytes: 8 << 10 }, 0).unwrap().store
}

fn entries(count: u64) -> impl Iterator<Item = Entry> {
    (0..count).map(|index| Entry {
        log_id: LogId::new_term_index(1, index),
        payload: EntryPayload::Blank,
    })
}

impl StoreBuilder<Types, Arc<Store>, Arc<Replica>> for World {
    async fn build(&self) -> Result<((), Arc<Store>, Arc<Replica>), StorageError<Types>> {
        let at = self.buy();
        Ok(((), open(self, at), Arc::new(Replica::new(self.host(at), Image::default(), u64::MAX))))
    }
}

#[test]
fn passes_the_suite_of_openraft() {
    simulate(0, async { Suite::test_all(World::new(0)).await.unwrap() });
}

/// What a start makes of entries of term 1 without a vote.
fn no_vote() -> Vote {
    Vote::new(1, NOBODY)
}

/// Cuts the power after `write`, and expects so many entries and this vote.
fn survives(count: usize, vote: Vote, write: impl AsyncFn(&mut Arc<Store>)) {
    for seed in 0..30 {
        simulate(seed, async {
            let world = World::new(seed);
            let mut store = open(&world, world.buy());
            world.state().servers[0].hardware.latency_ms.store(100, Relaxed);
            write(&mut store).await;
            world.kill(0);
            let mut store = open(&world, 0);
            assert_eq!(
                store.try_get_log_entries(..).await.unwrap().len(),
                count,
                "other entries after a power cut"
            );
            assert_eq!(store.read_vote().await.unwrap(), Some(vote), "it has forgotten its vote");
        });
    }
}

#[test]
fn confirmed_entries_survive_a_power_cut() {
    survives(5, no_vote(), async |store| store.blocking_append(entries(5)).await.unwrap());
}

#[test]
fn a_vote_and_the_entries_before_it_survive_a_power_cut() {
    survives(5, Vote::new(2, 7), async |store| {
        store.append(entries(5), IOFlushed::noop()).await.unwrap();
        store.save_vote(&Vote::new(2, 7)).await.unwrap();
    });
}

#[test]
fn a_truncated_tail_does_not_come_back() {
    survives(2, no_vote(), async |store| {
        store.append(entries(5), IOFlushed::noop()).await.unwrap();
        store.truncate_after(Some(LogId::new_term_index(1, 1))).await.unwrap();
    });
}

/// The bytes of a member's files, which later versions must read.
#[test]
fn released_promises_are_read() {
    simulate(0, async {
        let world = World::new(0);
        let host = world.host(world.buy());
        // Member 0, no time of birth, a committed vote for 7 in term 2, entry 300 of term 2,
        // nothing forgotten, level 2.
        let mut bytes = vec![0, 0, 1, 2, 7, 1, 1, 2, 0xac, 2, 0, 2];
        bytes.resize(124, 0);
        let slot = [&crc32c::crc32c(&bytes).to_le_bytes()[..], &bytes].concat();
        host.disk.create(&host.folder.join("confirmed")).unwrap().write_at(&slot, 0).unwrap();
        let store = open(&world, 0);
        assert_eq!(store.doubt(), Some(VoteRestriction::Lacks(LogId::new_term_index(2, 300))));
        assert_eq!(
            (store.vote(), store.confirmed.promises().level),
            (Some(Vote::new_committed(2, 7)), 2)
        );
    });
}
