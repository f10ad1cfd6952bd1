//! Subject `cluster`: three members of `tripod serve` beside three of etcd, all on this machine and
//! all syncing.
//!
//! Each turn has a new cluster. Callers ask the leader through its Unix socket. Only Tripod's
//! members use TLS.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use rustix::process::Signal;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::durable::http::{self, Callers};
use crate::durable::load::{Load, Queue};
use crate::durable::server::{self, Server, free_port};
use crate::error::BenchError;
use crate::series::{Series, until_decided};
use crate::target::Target;
use crate::{machine, map};

mod etcd;

const PATIENCE: Duration = Duration::from_secs(120);
const TURN: Duration = Duration::from_secs(3);

/// Compare a cluster with one of etcd
#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    /// Measure once, and let a member miss a tenth as much; the results are not reliable
    #[arg(long)]
    quick: bool,

    /// The binary to measure [default: the release build, which is built first]
    #[arg(long, value_name = "PATH")]
    tripod: Option<PathBuf>,
}

/// Prints the figures, and returns the targets.
///
/// # Errors
/// If etcd is missing, or a cluster fails or loses a job.
pub(crate) fn run(args: &ClusterArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let (rounds, missed) = if args.quick { (1, 100_000) } else { (6, 1_000_000) };
    let version = server::version(Path::new("etcd"), "etcd-server")?;
    let runtime = Runtime::new().map_err(BenchError::prepare("start a runtime"))?;
    let bench = Bench { tripod: map::find_tripod(args.tripod.as_deref())?, runtime };
    writeln!(
        out,
        "{}\n{version}; median, least and most of {rounds} or more\n",
        machine::describe()
    )
    .map_err(BenchError::Output)?;
    let runtime = &bench.runtime;
    let mut failovers = Vec::new();
    let measure = |contender: usize| {
        let sample = if let Some(load) = [Load::ENQUEUE, Load::WHOLE_LIFE].get(contender) {
            let members = bench.start()?;
            let sample = load.measure(runtime, None, bench.connect(&members[0])?, TURN)?;
            failovers.push(bench.failover(&members)?);
            sample
        } else {
            let members = etcd::start()?;
            Load::ENQUEUE.measure(
                runtime,
                None,
                runtime.block_on(etcd::Callers::connect(&members[0]))?,
                TURN,
            )?
        };
        Ok::<_, BenchError>(sample.jobs as f64 / sample.wall.as_secs_f64())
    };
    let (rates, mut targets) = until_decided(3, rounds, measure, rate_targets)?;
    let all = &[&rates[0], &rates[1], &rates[2], &failovers].map(|own| Series::new(own.clone()));
    for (name, own) in [
        "tripod, enqueues/s",
        "tripod, whole lives/s",
        "etcd, puts/s",
        "tripod, ms to a new leader",
    ]
    .iter()
    .zip(all)
    {
        writeln!(out, "  {name:28}{:8.0}{:8.0}{:8.0}", own.median(), own.min(), own.max())
            .map_err(BenchError::Output)?;
    }
    targets.extend([
        Target::at_most(
            "leader killed: seconds to an acknowledgement",
            Series::new(failovers.iter().map(|ms| ms / 1e3)),
            2.0,
        )
        .guideline(),
        Target::at_most(
            format!("{missed} requests missed: seconds to be level"),
            bench.catch_up(missed)?,
            15.0,
        )
        .guideline(),
    ]);
    Ok(targets)
}

fn rate_targets(rates: &[Vec<f64>]) -> Vec<Target> {
    let [added, lives, puts] = [0, 1, 2].map(|index| Series::new(rates[index].clone()));
    vec![
        Target::at_least("enqueues / puts of etcd", added.over(&puts), 1.0),
        Target::at_least("whole lives / puts of etcd", lives.over(&puts), 1.2),
    ]
}

fn until<T>(command: &str, mut look: impl FnMut() -> Option<T>) -> Result<T, BenchError> {
    let begin = Instant::now();
    while begin.elapsed() < PATIENCE {
        if let Some(found) = look() {
            return Ok(found);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Err(BenchError::Differs {
        command: command.to_owned(),
        how: "its cluster does not become ready".to_owned(),
    })
}

struct Bench {
    tripod: PathBuf,
    runtime: Runtime,
}

impl Bench {
    /// Runs `tripod cluster` in the folder of a member.
    fn verb(&self, folder: &Path, words: &[&str]) -> Result<String, BenchError> {
        let output = Command::new(&self.tripod)
            .arg("cluster")
            .args(words)
            .current_dir(folder)
            .env("TRIPOD_URL", "unix:socket")
            .output();
        let output = output.map_err(BenchError::prepare("run tripod"))?;
        let [text, stderr] = [output.stdout, output.stderr].map(String::from_utf8_lossy_owned);
        output.status.success().then_some(text).ok_or(BenchError::Failed {
            command: "tripod cluster".to_owned(),
            status: output.status,
            stderr,
        })
    }

    /// Returns three members, the leader first.
    fn start(&self) -> Result<Vec<Server>, BenchError> {
        let folder = server::folder()?;
        let first = folder.path().to_owned();
        self.verb(
            &first,
            &["new", "tasks", "--name", "a", "--address", &free_port()?.to_string()],
        )?;
        let mut members = vec![http::start_in(&self.tripod, folder, &[])?.0];
        for name in ["b", "c"] {
            let options = [
                "--join",
                &self.verb(&first, &["invite"])?,
                "--name",
                name,
                "--address",
                &free_port()?.to_string(),
            ];
            members.push(http::start_in(&self.tripod, server::folder()?, &options)?.0);
        }
        until("tripod", || self.verb(&first, &["--json"]).ok()?.find("\"spare\":1"))?;
        Ok(members)
    }

    fn connect(&self, member: &Server) -> Result<Callers, BenchError> {
        self.runtime.block_on(Callers::connect(member))
    }

    /// The milliseconds from killing the leader until another member acknowledges a job.
    fn failover(&self, members: &[Server]) -> Result<f64, BenchError> {
        self.verb(members[0].folder(), &["lead", "a"])?;
        let callers = self.connect(&members[1])?;
        let begin = Instant::now();
        members[0].signal(Signal::KILL);
        until("tripod", || self.runtime.block_on(callers.enqueue(0)).ok())?;
        Ok(begin.elapsed().as_secs_f64() * 1e3)
    }

    /// The seconds until a stopped member has the jobs that were added one by one meanwhile.
    fn catch_up(&self, jobs: u64) -> Result<f64, BenchError> {
        const CALLERS: u64 = 125;
        let members = self.start()?;
        let callers = Arc::new(self.connect(&members[0])?);
        let mut all = JoinSet::new();
        members[2].signal(Signal::STOP);
        for (caller, callers) in std::iter::repeat_n(callers, CALLERS as usize).enumerate() {
            let add = async move {
                for _ in 0..jobs / CALLERS {
                    callers.enqueue(caller).await?;
                }
                Ok(())
            };
            all.spawn_on(add, self.runtime.handle());
        }
        let added: Result<(), BenchError> =
            self.runtime.block_on(all.join_all()).into_iter().collect();
        let begin = Instant::now();
        members[2].signal(Signal::CONT);
        added?;
        let behind = self.connect(&members[2])?;
        until("tripod", || self.runtime.block_on(behind.left()).ok().filter(|left| *left == jobs))?;
        Ok(begin.elapsed().as_secs_f64())
    }
}
