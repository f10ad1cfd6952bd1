//! Files that are cut, flipped, removed or set back, on a minority of the members.

use std::path::{Path, PathBuf};

use tokio::time::sleep;

use super::clients::all_tasks;
use super::scenes::{add, with_three};
use super::world::{World, ms, simulate, until};
use crate::NewTask;
use crate::cluster::doubt::CONTRADICTED;
use crate::cluster::node::LOST;
use crate::disk::Disk;
use crate::disk::simulated::SimulatedDisk;

pub(super) const CONFIRMED: &str = "/cluster/confirmed";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Harm {
    Cut,
    Flip,
    Remove,
    /// The old content, in the same file.
    Overwrite,
    /// The old content, in a new file.
    Replace,
    /// The same for the whole directory.
    Restore,
}

pub(super) const HARMS: [Harm; 6] =
    [Harm::Cut, Harm::Flip, Harm::Remove, Harm::Overwrite, Harm::Replace, Harm::Restore];

impl Harm {
    /// Harms a file of the server `at`, of whose disk `old` is an earlier copy. `place` chooses
    /// among the bytes in use.
    pub(super) fn apply(
        self,
        world: &World,
        at: usize,
        (path, old): (&Path, &SimulatedDisk),
        place: impl Fn(&[u8]) -> usize,
    ) {
        let disk = world.disk(at);
        world.state().servers[at].is_harmed = true;
        let place = |bytes: &[u8]| {
            bytes.iter().rposition(|byte| *byte != 0).map(|last| place(&bytes[..=last]))
        };
        let mut earlier = None;
        if old.paths().iter().any(|own| own == path) {
            old.tamper(path, |bytes| earlier = Some(bytes.clone()));
        }
        match (self, earlier) {
            (Self::Cut, _) => disk.tamper(path, |bytes| bytes.truncate(place(bytes).unwrap_or(0))),
            (Self::Flip, _) => {
                disk.tamper(path, |bytes| place(bytes).into_iter().for_each(|at| bytes[at] ^= 4))
            }
            (Self::Restore, _) => {
                disk.paths().iter().for_each(|path| disk.remove(path).unwrap());
                old.paths().iter().for_each(|path| disk.adopt(old, path));
            }
            (Self::Remove, _) | (_, None) => disk.remove(path).unwrap(),
            (Self::Overwrite, Some(earlier)) => disk.tamper(path, |bytes| *bytes = earlier),
            (Self::Replace, Some(_)) => disk.adopt(old, path),
        }
        disk.settle_names();
    }
}

/// The files of a server, without those that were set aside or are not in use yet.
pub(super) fn files(world: &World, at: usize) -> Vec<PathBuf> {
    let is_used = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        !name.starts_with("spare")
            && path.extension().is_none_or(|end| end == "tql" || end == "tqs")
    };
    world.disk(at).paths().into_iter().filter(is_used).collect()
}

fn newest(world: &World, at: usize, kind: &str) -> PathBuf {
    files(world, at).into_iter().rfind(|path| path.to_str().unwrap().contains(kind)).unwrap()
}

fn count(world: &World, at: usize) -> usize {
    all_tasks(&world.process(at).queue).len()
}

const LAST: &[u8] = b"the last task";

async fn add_last(world: &World) {
    world.process(0).queue.enqueue(NewTask::new("default", LAST)).await.unwrap();
}

/// A place in the last task, or else the first byte.
fn in_last(bytes: &[u8]) -> usize {
    bytes.windows(LAST.len()).position(|part| part == LAST).unwrap_or(0)
}

/// Lets 0 and 1 acknowledge `tasks` without 2, and cuts their power. Returns the disk of 1 from
/// before.
async fn acknowledge_by_two(world: &World, tasks: usize) -> SimulatedDisk {
    world.kill(2);
    let old = world.disk(1).copy();
    for _ in 1..tasks {
        add(world, 0).await.unwrap();
    }
    add_last(world).await;
    sleep(ms(500)).await;
    [0, 1].into_iter().for_each(|at| world.kill(at));
    old
}

async fn until_all_have(world: &World, tasks: usize) {
    let is_well = |at| world.process(at).cluster.check().is_ok() && count(world, at) == tasks;
    until("all have every task", async || {
        world.check();
        world.running().into_iter().all(is_well)
    })
    .await;
}

#[test]
#[ignore = "slow"]
fn a_member_that_has_lost_something_elects_nobody_who_lacks_it() {
    // With one task lost, its log is as short as that of 2, which stands. With one of two, it could
    // stand itself.
    let cases = [("log", 1), ("log", 2), ("snapshot", 2), ("marks", 2), ("confirmed", 2)]
        .map(|(kind, tasks)| HARMS.map(|harm| (kind, tasks, harm)));
    for (seed, (kind, tasks, harm)) in (0..).zip(cases.into_iter().flatten()) {
        if harm == Harm::Restore && kind != "log" {
            continue;
        }
        simulate(seed, async {
            let world = &World::of(3, seed).await;
            let old = acknowledge_by_two(world, tasks).await;
            harm.apply(world, 1, (&newest(world, 1, kind), &old), in_last);
            for at in [1, 2] {
                world.start(at).await;
            }
            sleep(ms(2_000)).await;
            let has_all = world.leader().is_none_or(|leader| count(world, leader) == tasks);
            assert!(has_all, "acknowledged tasks are lost: {harm:?} of {kind}");
            world.start(0).await;
            until_all_have(world, tasks).await;
            // It counts again.
            world.kill(0);
            add(world, 1).await.unwrap();
        });
    }
}

#[test]
fn a_member_that_knows_what_it_lacks_gets_it_from_the_only_other() {
    for kind in ["log", "snapshot", "marks"] {
        with_three(async |world| {
            acknowledge_by_two(world, 20).await;
            for path in files(world, 1).iter().filter(|path| path.to_str().unwrap().contains(kind))
            {
                Harm::Remove.apply(world, 1, (path, &world.disk(2)), |_| 0);
            }
            for at in [0, 1] {
                world.start(at).await;
            }
            until_all_have(world, 20).await;
        });
    }
}

#[test]
fn members_that_were_all_moved_go_on_once_all_answer() {
    with_three(async |world| {
        acknowledge_by_two(world, 3).await;
        for at in [1, 2, 0] {
            assert!(world.leader().is_none());
            Harm::Restore.apply(world, at, (CONFIRMED.as_ref(), &world.disk(at).copy()), |_| 0);
            world.start(at).await;
            sleep(ms(3_000)).await;
        }
        until_all_have(world, 3).await;
    });
}

#[test]
fn a_loss_on_all_who_had_it_stops_the_cluster_with_the_reason() {
    with_three(async |world| {
        let old = acknowledge_by_two(world, 2).await;
        for at in [0, 1] {
            for path in files(world, at).iter().filter(|path| path.extension().is_some()) {
                Harm::Remove.apply(world, at, (path, &old), in_last);
            }
        }
        for at in 0..3 {
            world.start(at).await;
        }
        sleep(ms(10_000)).await;
        let outage = world.process(2).cluster.catch_up().await.unwrap_err().to_string();
        assert!(outage.contains("0  it has lost changes"), "{outage}");
    });
}

#[test]
fn the_only_member_does_not_start_without_what_it_has_acknowledged() {
    simulate(0, async {
        let world = &World::of(1, 0).await;
        add_last(world).await;
        sleep(ms(500)).await;
        world.kill(0);
        Harm::Flip.apply(world, 0, (&newest(world, 0, "log"), &world.disk(0)), in_last);
        assert!(world.try_start(0).await.unwrap_err().to_string().contains(LOST));
    });
}

/// A disk that is set back as a whole, below the file system, shows no sign of it.
#[test]
fn a_member_that_a_leader_contradicts_stops_and_keeps_its_tasks() {
    with_three(async |world| {
        let old = acknowledge_by_two(world, 5).await;
        world.state().servers[1].disk = old;
        for at in [1, 2] {
            world.start(at).await;
        }
        until("they elect", async || world.leader().is_some()).await;
        for _ in 0..2 {
            world.start(0).await;
            let cluster = world.process(0).cluster;
            sleep(ms(3_000)).await;
            let failure = cluster.failure().map(|failure| failure.to_string());
            assert!(failure.is_some_and(|text| text.contains(CONTRADICTED)), "it has not stopped");
            assert_eq!(count(world, 0), 5);
            world.state().servers[0].process = None;
            world.kill(0);
        }
        [1, 2].into_iter().for_each(|at| world.state().servers[at].process = None);
    });
}

#[test]
fn a_leader_replaces_a_snapshot_that_it_cannot_send() {
    for harm in [Harm::Flip, Harm::Remove] {
        simulate(0, async {
            let world = &World::of(1, 0).await;
            harm.apply(world, 0, (&newest(world, 0, "snapshot"), &world.disk(0)), |bytes| {
                bytes.len() / 2
            });
            assert!(world.join(world.buy(), 0).await);
            until("the new member votes", async || world.all_vote()).await;
        });
    }
}
