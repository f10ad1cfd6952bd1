//! Random faults under load. Afterwards everything is repaired, and all tasks must end. With odd
//! seeds, the files of a minority are harmed too.
//!
//! `TRIPOD_CLUSTER_SEEDS=0..5000` chooses the seeds. The default is 300 with
//! `--profile simulation`, and 6 without.

use std::cell::RefCell;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;

use futures_util::future::{join, join_all};
use tokio::time::sleep;

use super::clients::{Clients, all_tasks};
use super::damage::{CONFIRMED, HARMS, Harm, files};
use super::world::{World, ms, simulate, until};
use crate::disk::simulated::{Faults, SimulatedDisk};
use crate::{QueueError, QueueSettings};

/// The faults and repairs of a run, about one a second.
const STEPS: usize = 16;

struct Run {
    world: World,
    /// Members without power.
    dark: RefCell<Vec<usize>>,
    /// The minority whose files are harmed, with earlier copies of their disks.
    victims: RefCell<Vec<(usize, Vec<SimulatedDisk>)>>,
}

impl Run {
    fn kill(&self, at: usize) {
        if self.world.running().contains(&at) {
            self.world.kill(at);
            self.dark.borrow_mut().push(at);
        }
    }

    async fn repair(&self) {
        {
            let mut state = self.world.state();
            state.cuts.clear();
            state.noise = 0;
            for server in &state.servers {
                server.disk.set_faults(Faults::default());
                server.hardware.latency_ms.store(4, Relaxed);
            }
        }
        for at in self.dark.take() {
            self.world.start(at).await;
        }
    }

    async fn harm(&self) {
        let world = &self.world;
        let at = world.leader().filter(|_| world.below(2) == 0).unwrap_or_else(|| world.any());
        let others = world.running().into_iter();
        let other = world.any();
        let dice = world.below(3);
        world.state().passes_answers = dice == 0;
        match world.below(16) {
            0 | 1 => self.kill(at),
            2 => {
                others.for_each(|at| self.kill(at));
                self.repair().await;
            }
            3 => world.isolate(at),
            4 => world.state().cuts.extend(others.map(|other| (at, other))),
            5 => world.state().cuts.extend(others.map(|other| (other, at))),
            6 => world.state().cuts.extend([(at, other), (other, at)]),
            7 => world.state().noise = 5 + 5 * dice,
            8 => world.state().servers[at]
                .disk
                .set_faults(Faults { is_full: true, ..Faults::default() }),
            9 => others.for_each(|own| {
                world.state().servers[own]
                    .hardware
                    .latency_ms
                    .store(if own == at { 900 } else { 200 }, Relaxed)
            }),
            10 => {
                _ = world.state().servers[at]
                    .hardware
                    .clock_ahead_ms
                    .fetch_add([-3_600_000, 10_000, 3_600_000][dice], Relaxed)
            }
            11 => {
                let leading = world.ask(at, async |own| own.cluster.lead(&other.to_string()).await);
                let _ = tokio::time::timeout(ms(200), leading).await;
            }
            _ => self.repair().await,
        }
    }

    /// Harms a file of a victim, whether it runs or not.
    fn harm_file(&self, victim: usize) {
        let (world, (at, copies)) = (&self.world, &self.victims.borrow()[victim]);
        let files = files(world, *at);
        let harm = HARMS[world.below(HARMS.len())];
        let logs = files.iter().rfind(|path| path.extension().is_some_and(|end| end == "tql"));
        let any = files.get(world.below(files.len().max(1)));
        let Some(path) = logs.filter(|_| world.below(3) == 0).or(any) else { return };
        // With another harm, that is a disk that is set back as a whole. `damage` has a test for
        // each.
        let harm = if harm == Harm::Overwrite && path == CONFIRMED { Harm::Replace } else { harm };
        let old = &copies[world.below(copies.len())];
        let dice = world.below(usize::MAX);
        world.disk(*at).set_faults(Faults::default());
        let place =
            |all: &[u8]| all.len() - 1 - dice / 2 % all.len().min([usize::MAX, 200][dice % 2]);
        harm.apply(world, *at, (path, old), place);
    }

    /// The worst moment for that: only the leader and the victims have the last changes, and the
    /// leader is gone.
    async fn ambush(&self) {
        self.repair().await;
        sleep(ms(2_000)).await;
        let victims = Vec::from_iter(self.victims.borrow().iter().map(|(at, _)| *at));
        let Some(leader) = self.world.leader().filter(|at| !victims.contains(at)) else { return };
        let others = self.world.running().into_iter().filter(|at| *at != leader);
        others.filter(|at| !victims.contains(at)).for_each(|at| self.kill(at));
        sleep(ms(1_500)).await;
        victims.iter().for_each(|at| self.world.state().servers[*at].is_harmed = true);
        self.world.running().into_iter().for_each(|at| self.kill(at));
        (0..victims.len()).for_each(|victim| self.harm_file(victim));
        self.dark.borrow_mut().retain(|at| *at != leader);
        self.repair().await;
        self.dark.borrow_mut().push(leader);
        sleep(ms(2_500)).await;
    }

    async fn harm_victims(&self) {
        let count = self.victims.borrow().len();
        for (at, copies) in &mut *self.victims.borrow_mut() {
            copies.push(self.world.disk(*at).copy());
        }
        match self.world.below(8) {
            _ if count == 0 => {}
            0 => self.ambush().await,
            1 | 2 => self.harm_file(self.world.below(count)),
            _ => {}
        }
    }

    /// Starts the members again that have stopped at a harmed file, as systemd would.
    async fn supervise(&self) {
        self.world.check();
        for at in self.world.running() {
            if self.world.running().contains(&at)
                && self.world.process(at).cluster.failure().is_some()
            {
                self.world.kill(at);
                self.world.start(at).await;
            }
        }
    }

    async fn storm(&self) {
        for _ in 0..STEPS {
            sleep(ms(self.world.below(2_000))).await;
            self.harm_victims().await;
            self.harm().await;
        }
        self.repair().await;
    }

    /// Adds a member and removes another in the midst of it; returns that one.
    async fn replace(&self) -> usize {
        let world = &self.world;
        let old = world.any();
        let new = world.buy();
        sleep(ms(world.below(8_000))).await;
        until("a server joins", async || world.join(new, world.any()).await).await;
        sleep(ms(world.below(2_000))).await;
        let remove = async || match world
            .ask(new, async |own| own.cluster.remove(&old.to_string()).await)
            .await
        {
            Err(QueueError::Refused(why)) => why.to_string().contains("no member"),
            removed => removed.is_ok(),
        };
        until("a member is removed", remove).await;
        old
    }
}

/// Returns the numbers of acknowledged tasks, of leaders, and of snapshots that were sent.
async fn run(seed: u64) -> [usize; 3] {
    let members = if seed % 5 == 4 { 5 } else { 3 };
    let world = World::of(members, seed).await;
    let first = world.below(members);
    let victims =
        (0..members / 2 * (seed as usize % 2)).map(|n| ((first + n) % members, Vec::new()));
    let run = Run { world, dark: RefCell::default(), victims: RefCell::new(victims.collect()) };
    let world = &run.world;
    let clients = Clients::default();
    let mut settings = QueueSettings::default();
    settings.history.age_ms = u64::MAX;
    world.process(0).queue.configure("default", settings).await.unwrap();
    let script = async {
        let replace =
            async { if seed.is_multiple_of(3) { Some(run.replace().await) } else { None } };
        tokio::select! {
            biased;
            ((), old) = join(run.storm(), replace) => old.into_iter().for_each(|old| world.kill(old)),
            _ = join_all([(); 3].map(|()| clients.produce(world))) => {}
        }
        until("all vote", async || world.all_vote()).await;
        // What waits for a time must come due, although the clock may have gone back.
        world
            .state()
            .servers
            .iter()
            .for_each(|server| server.hardware.clock_ahead_ms.store(100_000_000, Relaxed));
        let tasks = |at| all_tasks(&world.process(at).queue);
        until("all tasks end, on all members", async || {
            let at = world.any();
            world.process(at).cluster.catch_up().await.is_ok()
                && tasks(at).iter().all(|task| task.state.is_final())
                && world.running().into_iter().all(|other| tasks(other) == tasks(at))
        })
        .await;
    };
    let watch = async {
        loop {
            sleep(ms(100)).await;
            run.supervise().await;
        }
    };
    tokio::select! {
        biased;
        () = script => {}
        _ = join(join(watch, clients.read(world)), join_all([(); 3].map(|()| clients.work(world)))) => {}
    }
    let tasks = clients.check(&world.process(world.any()).queue);
    world.running().into_iter().for_each(|at| world.kill(at));
    let state = world.state();
    [tasks, state.leaders.len(), state.snapshots_sent]
}

#[test]
fn what_a_cluster_has_answered_holds() {
    let seeds = std::env::var("TRIPOD_CLUSTER_SEEDS")
        .unwrap_or_else(|_| if cfg!(debug_assertions) { "0..6" } else { "0..300" }.to_owned());
    let [first, end]: [u64; 2] =
        <[_; 2]>::from(seeds.split_once("..").unwrap()).map(|seed| seed.parse().unwrap());
    let next = AtomicU64::new(first);
    let totals = [0; 3].map(AtomicU64::new);
    let work = || {
        for seed in
            std::iter::repeat_with(|| next.fetch_add(1, Relaxed)).take_while(|seed| *seed < end)
        {
            let Ok(counts) = std::panic::catch_unwind(|| simulate(seed, run(seed))) else {
                next.store(end, Relaxed);
                panic!("seed {seed} has failed");
            };
            totals
                .iter()
                .zip(counts)
                .for_each(|(total, count)| _ = total.fetch_add(count as u64, Relaxed));
        }
    };
    let threads = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    let ([tasks, leaders, snapshots], runs) = (totals.map(AtomicU64::into_inner), end - first);
    eprintln!(
        "{runs} runs: {tasks} acknowledged tasks, {leaders} leaders, {snapshots} snapshots sent"
    );
    assert!(
        runs < 50 || (tasks > 20 * runs && leaders > 2 * runs && snapshots > 2 * runs),
        "the runs are too tame"
    );
}
