//! Single faults, after which the cluster must go on without a repair.

use std::assert_matches;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::clients::all_tasks;
use super::world::{World, ms, simulate, until};
use crate::cluster::Member;
use crate::disk::simulated::Faults;
use crate::task_queue::source::await_leases;
use crate::{
    AfterFailure, AfterSave, LeaseRequest, NewTask, Policy, QueueError, QueueSettings, Recipient,
    TaskId,
};

pub(super) fn with_three(test: impl AsyncFn(&World)) {
    for seed in 0..if cfg!(debug_assertions) { 3 } else { 20 } {
        eprintln!("seed {seed}");
        simulate(seed, async {
            let world = World::of(3, seed).await;
            test(&world).await;
            world.check();
        });
    }
}

pub(super) async fn add(world: &World, at: usize) -> Result<TaskId, QueueError> {
    Ok(world.process(at).queue.enqueue(NewTask::new("default", [0; 500])).await?.id)
}

#[test]
fn a_request_outlasts_its_leader() {
    let faults: [fn(&World); 4] = [
        |world| world.kill(0),
        |world| world.isolate(0),
        |world| world.state().cuts.extend([(0, 1), (0, 2)]),
        |world| world.state().cuts.extend([(1, 0), (2, 0)]),
    ];
    for fault in faults {
        with_three(async |world| {
            fault(world);
            add(world, 1).await.unwrap();
            assert_eq!(all_tasks(&world.process(1).queue).len(), 1);
        });
    }
}

#[test]
fn callers_that_soon_ask_again_share_a_round() {
    with_three(async |world| {
        let entries = || *world.process(1).cluster.node.replica.applied.borrow();
        let before = entries();
        let caller = async |number| {
            sleep(ms(number)).await;
            for _ in 0..20 {
                add(world, 1).await.unwrap();
                sleep(ms(1)).await;
            }
        };
        join_all((0..4).map(caller)).await;
        // Two groups that take turns need 40.
        assert!(entries() - before < 30, "{} rounds", entries() - before);
    });
}

#[test]
fn a_leader_with_a_full_disk_hands_over_and_catches_up_later() {
    with_three(async |world| {
        world.state().servers[0].disk.set_faults(Faults { is_full: true, ..Faults::default() });
        for _ in 0..60 {
            add(world, 1).await.unwrap();
        }
        sleep(ms(2_000)).await;
        assert_eq!(
            world.process(1).cluster.status().members[0].trouble.as_deref(),
            Some("its disk is full")
        );
        world.kill(0);
        world.start(0).await;
        until("it is level", async || all_tasks(&world.process(0).queue).len() == 60).await;
    });
}

#[test]
fn a_deposed_leader_does_not_read_from_its_own_copy() {
    with_three(async |world| {
        world.isolate(0);
        add(world, 1).await.unwrap();
        let outage = world
            .process(0)
            .cluster
            .catch_up()
            .await
            .expect_err("a read has gone back")
            .to_string();
        assert!(outage.contains("reaches 1 of 3 members\n  1  no answer for"), "{outage}");
    });
}

#[test]
fn a_lease_outlasts_an_outage_and_a_leader_whose_clock_is_ahead() {
    with_three(async |world| {
        add(world, 0).await.unwrap();
        let queue = world.process(1).queue;
        let lease =
            queue.lease(&LeaseRequest::new(["default"], "w", ms(3_000))).await.unwrap().remove(0);
        [0, 2].into_iter().for_each(|at| world.kill(at));
        world
            .state()
            .servers
            .iter()
            .for_each(|server| server.hardware.clock_ahead_ms.store(3_600_000, Relaxed));
        sleep(ms(20_000)).await;
        assert_matches!(
            add(world, 1).await,
            Err(QueueError::NoMajority(_) | QueueError::Unconfirmed)
        );
        world.start(2).await;
        queue.complete(lease.claim, "").await.expect("a lease has ended early");
    });
}

#[test]
fn a_member_far_behind_gets_a_snapshot_and_wakes_who_waits() {
    with_three(async |world| {
        let id = add(world, 2).await.unwrap();
        let behind = world.process(2);
        let gaps = behind.cluster.gaps();
        let rest = async {
            world.isolate(2);
            world.process(0).cluster.change_settings(b"", b"new").await.unwrap();
            world.process(0).queue.cancel(&[id]).await.unwrap();
            for _ in 0..100 {
                add(world, 1).await.unwrap();
                sleep(ms(50)).await;
            }
            world.state().cuts.clear();
        };
        let ended = tokio::join!(tokio::time::timeout(ms(30_000), behind.queue.wait(id)), rest).0;
        assert!(ended.unwrap().unwrap().state.is_final() && gaps.has_changed().unwrap());
        assert_eq!(*behind.cluster.settings(), *b"new");
        add(world, 2).await.unwrap();
    });
}

#[test]
fn a_waiting_worker_gets_a_delayed_task_of_another_member_on_time() {
    with_three(async |world| {
        let begin = Instant::now();
        world.process(1).queue.enqueue(NewTask::new("default", "").delay(ms(7_000))).await.unwrap();
        world
            .process(2)
            .queue
            .lease(&LeaseRequest::new(["default"], "w", ms(1_000)))
            .await
            .unwrap();
        assert!((ms(7_000)..ms(7_100)).contains(&begin.elapsed()), "{:?}", begin.elapsed());
    });
}

#[test]
fn only_an_invited_key_joins_and_a_removed_one_never_again() {
    with_three(async |world| {
        let cluster = world.process(1).cluster;
        let new = world.member(world.buy());
        assert!(cluster.admit(b"guess", new.clone()).await.is_err());
        assert!(cluster.answer(&new.key, &[1, 9]).await.is_err());
        assert!(cluster.answer(&[0], &[1, 9]).await.is_ok());
        cluster.remove("0").await.unwrap();
        add(world, 1).await.unwrap();
        assert!(cluster.answer(&[0], &[1, 9]).await.is_err());
        cluster.invite(b"secret").await.unwrap();
        cluster.admit(b"secret", world.member(0)).await.expect_err("a number was used again");
        let heir = Member { name: "0".into(), ..new };
        cluster.admit(b"secret", heir).await.unwrap();
        sleep(ms(1_000)).await;
        cluster.remove_member(world.member(0)).await.expect_err("its heir was removed");
        assert!(cluster.admit(b"secret", world.member(world.buy())).await.is_err());
    });
}

#[test]
fn a_removal_that_would_leave_no_majority_is_refused() {
    with_three(async |world| {
        world.kill(2);
        let cluster = world.process(0).cluster;
        assert!(cluster.remove("1").await.unwrap_err().to_string().contains("no majority"));
        cluster.remove("2").await.unwrap();
    });
}

#[test]
fn what_was_not_committed_is_not_applied_at_a_start() {
    with_three(async |world| {
        add(world, 0).await.unwrap();
        world.isolate(0);
        assert_matches!(add(world, 0).await, Err(QueueError::Unconfirmed));
        world.kill(0);
        world.start(0).await;
        assert!(all_tasks(&world.process(0).queue).len() < 2, "it has a task that no majority has");
    });
}

#[test]
fn a_leader_that_returns_does_not_go_on_with_its_old_time() {
    with_three(async |world| {
        world.state().servers[1].hardware.clock_ahead_ms.store(-3_600_000, Relaxed);
        let own = world.process(2);
        // The first leader commits a round, but adds no task, which would keep the table from
        // following the next clock.
        own.queue.configure("default", QueueSettings::default()).await.unwrap();
        own.cluster.lead("1").await.unwrap();
        add(world, 2).await.unwrap();
        let lease = own
            .queue
            .lease(&LeaseRequest::new(["default"], "w", ms(9_000)))
            .await
            .unwrap()
            .remove(0);
        own.cluster.lead("0").await.unwrap();
        own.queue.complete(lease.claim, "").await.expect("a lease has ended early");
    });
}

#[test]
fn a_worker_hears_that_its_queue_does_not_exist() {
    with_three(async |world| {
        let leased =
            world.process(1).queue.lease(&LeaseRequest::new(["none"], "w", ms(1_000))).await;
        assert_matches!(leased, Err(QueueError::Refused(_)));
    });
}

#[test]
fn members_agree_on_the_newest_rules_and_remember_them() {
    with_three(async |world| {
        world.kill(2);
        world.kill(1);
        world.start(1).await;
        let queue = world.process(1).queue;
        let mut settings = QueueSettings::default();
        settings.history.tasks_max = 0;
        queue.configure("default", settings).await.unwrap();
        let first = add(world, 1).await.unwrap();
        queue.enqueue(NewTask::new("default", "").after(first)).await.unwrap();
        let leases = queue.lease(&LeaseRequest::new(["default"], "w", ms(9_000))).await.unwrap();
        queue.complete(leases[0].claim, "").await.unwrap();
        sleep(ms(3_000)).await;
        assert!(queue.task(first).is_some(), "a result that a task needs is gone");
    });
}

#[test]
fn a_family_outlasts_its_leader_and_wakes_a_worker_of_another_member() {
    with_three(async |world| {
        let request = |kind| LeaseRequest::new(["default"], "w", ms(600_000)).kinds([kind]);
        let [first, second] = [1, 2].map(|at| world.process(at).queue);
        add(world, 0).await.unwrap();
        let parent = first.lease(&request("default")).await.unwrap().remove(0);
        let children = vec![("pages".into(), vec![NewTask::new("default", "").kind("ocr")])];
        let wait = AfterSave::Release { delay_ms: 50, children };
        first.save(parent.claim, &[("split", b"1")], wait).await.unwrap();
        world.kill(0);
        let (woken, child) =
            tokio::join!(async { second.lease(&request("default")).await }, async {
                let child = first.lease(&request("ocr")).await.unwrap().remove(0).claim;
                first.complete(child, "").await.map(|_| child.task)
            });
        let steps = woken.unwrap().remove(0).steps;
        assert_eq!(steps[0].result(), Some(&b"1"[..]));
        assert!(steps[1].children().eq([child.unwrap()]));
    });
}

#[test]
#[ignore = "slow"]
fn the_turns_and_deaths_of_a_policy_outlast_the_leader() {
    with_three(async |world| {
        let member = world.process(1);
        let queue = &member.queue;
        let policy = Policy::default().fair(true).on_dead(Recipient::new("default"));
        queue.set_policy("default", policy).await.unwrap();

        let tasks = ["a", "a", "b", "c"].map(|key| NewTask::new("default", "").key(key));
        queue.enqueue_all(tasks.into()).await.unwrap();
        let kill_after = async |kind, held_ms| {
            let request = LeaseRequest::new(["default"], "w", ms(600_000)).kinds([kind]);
            let lease = timeout(ms(90_000), queue.lease(&request))
                .await
                .expect("no task")
                .unwrap()
                .remove(0);
            sleep(ms(held_ms)).await;
            queue.fail(lease.claim, "", AfterFailure::Never).await.unwrap();
            lease.task.payload
        };
        let kill_next = async |kind| kill_after(kind, 0).await;
        let reported = async || {
            let notice: serde_json::Value =
                serde_json::from_slice(&kill_next("on_dead").await).unwrap();
            notice["tasks"].to_string()
        };
        // A lead of milliseconds would be forgotten while the next task runs.
        kill_after("default", 1_000).await;
        assert_eq!(reported().await, "[1]");
        kill_next("default").await;
        world.kill(0);
        kill_next("default").await;
        assert_eq!(reported().await, "[3,4]");
    });
}

#[test]
fn a_declined_lease_gets_its_rate_back() {
    with_three(async |world| {
        let member = world.process(1);
        let queue = &member.queue;
        let key_rate = Some(crate::Rate::new(1, ms(3_600_000)));
        queue
            .configure("default", QueueSettings { key_rate, ..QueueSettings::default() })
            .await
            .unwrap();
        let request = LeaseRequest::new(["default"], "w", ms(600_000));
        queue.enqueue(NewTask::new("default", "").key("a")).await.unwrap();
        let claim = queue.lease(&request).await.unwrap()[0].claim;
        assert_eq!(queue.decline(&[claim]).await.unwrap(), [Ok(crate::TaskState::Queued)]);
        assert_eq!(queue.try_lease(&request).await.unwrap().len(), 1);
    });
}

#[test]
fn the_handlers_in_a_member_lease_under_its_own_name_and_go_on_after_an_outage() {
    with_three(async |world| {
        let queue = world.process(1).queue;
        assert_ne!(queue.own_worker(), world.process(0).queue.own_worker());
        let request = LeaseRequest::new(["default"], queue.own_worker(), ms(600_000));
        let id = add(world, 1).await.unwrap();
        let second = add(world, 1).await.unwrap();
        [0, 2].into_iter().for_each(|at| world.kill(at));
        let restart = async {
            sleep(ms(60_000)).await;
            world.start(2).await;
        };
        let (leases, ()) = tokio::join!(await_leases(&queue, &request), restart);
        // A request whose answer was lost may hold the first task.
        assert!([id, second].contains(&leases.expect("it has given up")[0].claim.task));
    });
}
