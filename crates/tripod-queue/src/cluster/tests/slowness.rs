//! A majority lives, but its disks or lines are slow, or work only in part. The cluster goes on, or
//! says that it does not.

use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::scenes::{add, with_three};
use super::world::{World, ms, simulate, until};
use crate::NewTask;

fn term(world: &World) -> u64 {
    world.process(1).cluster.status().term
}

fn trouble(world: &World, seen_by: usize, of: usize) -> String {
    world.process(seen_by).cluster.status().members[of].trouble.clone().unwrap_or_default()
}

#[test]
#[ignore = "slow"]
fn a_large_request_crosses_a_slow_line_once() {
    for at in [0, 1] {
        with_three(async |world| {
            let before = term(world);
            let begin = Instant::now();
            world.state().bytes_per_ms = Some(5);
            let queue = world.process(at).queue;
            let large = queue.enqueue(NewTask::new("default", vec![7; 100_000]));
            let (large, small) = tokio::join!(large, async {
                sleep(ms(1_000)).await;
                add(world, 2).await
            });
            assert!(large.is_ok() && small.is_ok(), "a slow line stops requests: {small:?}");
            // To the leader, and from there to both others.
            assert!(begin.elapsed() < ms(22_000 * (at + 1)), "{:?}", begin.elapsed());
            assert_eq!(term(world), before);
        });
    }
}

#[test]
fn members_with_slow_disks_keep_their_leader_and_elect_the_next() {
    for sync_ms in [250, 1_000] {
        with_three(async |world| {
            let before = term(world);
            for server in &world.state().servers {
                server.hardware.latency_ms_min.store(2 * sync_ms, Relaxed);
            }
            until("a task is added", async || add(world, 1).await.is_ok()).await;
            assert_eq!(term(world), before);
            world.kill(0);
            until("slow members elect", async || add(world, 1).await.is_ok()).await;
            assert!(term(world) <= before + 2, "{} elections", term(world) - before);
        });
    }
}

#[test]
fn members_find_each_other_on_a_line_that_is_longer_than_their_timeouts() {
    with_three(async |world| {
        (0..3).for_each(|at| world.kill(at));
        world.state().distance_ms = 900;
        join_all((0..3).map(|at| world.start(at))).await;
        // The members measure the line, wait for their old leader, and then need one round of
        // pre-votes and one of votes.
        sleep(ms(16_000)).await;
        assert!(world.leader().is_some(), "the candidates give way to each other");
        until("a task is added", async || add(world, 1).await.is_ok()).await;
    });
}

#[test]
fn a_long_election_timeout_keeps_a_leader_but_does_not_delay_the_truth() {
    with_three(async |world| {
        (0..3).for_each(|at| world.kill(at));
        world.state().election_timeout = ms(15_000);
        join_all((0..3).map(|at| world.start(at))).await;
        until("a task is added", async || add(world, 1).await.is_ok()).await;
        let leader = world.leader().unwrap();
        let before = term(world);
        world.isolate(leader);
        sleep(ms(5_000)).await;
        let cluster = world.process(leader).cluster;
        assert!(cluster.check().is_err() && cluster.status().spare().is_none());
        assert_eq!(term(world), before);
        add(world, (leader + 1) % 3).await.unwrap();
    });
}

#[test]
fn a_leader_that_nobody_can_connect_to_is_replaced() {
    with_three(async |world| {
        world.state().passes_answers = true;
        world.state().cuts.extend([(1, 0), (2, 0)]);
        until("the others go on", async || add(world, 1).await.is_ok()).await;
        let elected = term(world);
        sleep(ms(8_000)).await;
        assert_eq!((term(world), world.process(1).cluster.status().spare()), (elected, Some(0)));
        let own = trouble(world, 0, 0);
        assert!(
            own.contains("does not reach the leader") || own.contains("saved no changes"),
            "{own}"
        );
    });
}

#[test]
#[ignore = "slow"]
fn a_member_whose_disk_hangs_is_no_spare_and_does_not_lead() {
    for at in [0, 2] {
        with_three(async |world| {
            world.state().servers[at].hardware.latency_ms_min.store(1_000_000, Relaxed);
            until("a task is added", async || add(world, 1).await.is_ok()).await;
            sleep(ms(12_000)).await;
            assert!(trouble(world, 1, at).contains("saved no changes"), "a hung disk looks well");
            assert_eq!(world.process(1).cluster.status().spare(), Some(0));
            assert!(world.process(at).cluster.check().is_err());
            assert!(!world.process(1).cluster.status().members[at].leads);
            add(world, 1).await.unwrap();
        });
    }
}

/// As with a wrong MTU.
#[test]
fn a_cluster_that_passes_only_short_messages_says_that_it_stands_still() {
    with_three(async |world| {
        world.state().message_bytes_max = Some(400);
        assert!(add(world, 0).await.is_err());
        sleep(ms(2_000)).await;
        for cluster in (0..3).map(|at| world.process(at).cluster) {
            assert!(cluster.status().spare().is_none() && cluster.check().is_err());
        }
        world.state().message_bytes_max = None;
        until("it works", async || world.process(2).cluster.status().spare() == Some(1)).await;
    });
}

#[test]
fn a_member_that_is_cut_off_tells_who_waits_and_an_election_does_not() {
    with_three(async |world| {
        let cluster = world.process(2).cluster;
        world.kill(0);
        assert!(timeout(ms(10_000), cluster.cut_off()).await.is_err());
        world.isolate(2);
        let outage = timeout(ms(8_000), cluster.cut_off()).await.unwrap().to_string();
        assert!(outage.contains("reaches 1 of 3"), "{outage}");
    });
}

#[test]
fn removals_at_the_same_time_leave_a_majority() {
    for seed in 0..2 {
        simulate(seed, async {
            let world = &World::of(5, seed).await;
            world.kill(4);
            let remove = async |at: usize| {
                let by = if seed == 0 { 0 } else { at };
                world.process(by).cluster.remove(&at.to_string()).await.map_err(|e| e.to_string())
            };
            let ends = join_all([1, 2, 3].map(remove)).await;
            let refused = ends.iter().flat_map(|end| end.as_ref().err());
            let refused = refused.filter(|why| why.contains("no majority would be left")).count();
            assert_eq!(refused, 1, "removals have passed each other: {ends:?}");
            until("a task is added", async || add(world, 0).await.is_ok()).await;
        });
    }
}
