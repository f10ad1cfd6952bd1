//! Slurm: a step on each node of the allocation, or from a login node a job for each worker.
//!
//! Each worker has an `srun` of its own, because one for many nodes copies its input to all and mixes their output. A job
//! waits in its `srun`, so nothing polls.

use std::env;
use std::ffi::OsString;
use std::time::Duration;

use super::tool::ask;
use super::{Carrier, Options, Order, PlanError, Pool};

const PROCESSORS_DEFAULT: usize = 8;
const TIME_DEFAULT: Duration = Duration::from_secs(3600);
/// What every `srun` gets. The variables that it would follow are meant for the user's own steps.
const SRUN: [&str; 15] = [
    "env",
    "-uSLURM_LABELIO",
    "-uSLURM_UNBUFFEREDIO",
    "-uSRUN_CPUS_PER_TASK",
    "-uSLURM_TRES_PER_TASK",
    "-uSLURM_NTASKS_PER_NODE",
    "-uSLURM_STDOUTMODE",
    "-uSLURM_STDINMODE",
    "srun",
    "--nodes=1",
    "--ntasks=1",
    "--cpu-bind=none",
    "--mpi=none",
    // Or an `srun` within a command would wait for the processors of its own worker.
    "--overlap",
    "--export=ALL",
];

#[derive(Debug)]
pub(crate) struct Slurm {
    pub(super) pool: Pool,
    arguments: Vec<OsString>,
}

/// The carriers to the nodes of the job around this process; `None` if there is no such job.
pub(super) fn nodes_of_allocation(options: &Options) -> Result<Option<Vec<Carrier>>, PlanError> {
    let Some(list) = env::var_os("SLURM_JOB_ID").and(env::var_os("SLURM_JOB_NODELIST")) else {
        return Ok(None);
    };
    let names = ask("scontrol", ["scontrol".into(), "show".into(), "hostnames".into(), list], &[])?;
    let carrier = |name: &str| {
        let own =
            ["--whole", "--job-name=tripod", &format!("--nodelist={name}")].map(OsString::from);
        let words =
            SRUN.map(OsString::from).into_iter().chain(own).chain(options.engine_args.clone());
        Carrier { name: Some(name.to_owned()), words: words.collect(), ..Carrier::default() }
    };
    Ok(Some(names.lines().map(carrier).collect()))
}

impl Slurm {
    /// Lets Slurm refuse a request that can never be met.
    pub(super) fn check(options: &Options, tag: &str) -> Result<Self, PlanError> {
        let mut pool = Pool::new(options, PROCESSORS_DEFAULT, largest_node(&options.engine_args));
        pool.lifetime.get_or_insert(TIME_DEFAULT);
        let slurm = Self { pool, arguments: options.engine_args.clone() };
        let order = Order { tag: tag.to_owned(), number: 0, memory_bytes: None };
        ask(
            "srun",
            slurm.words(&order).into_iter().chain(["--test-only".into(), "true".into()]),
            &[],
        )?;
        Ok(slurm)
    }

    pub(super) fn words(&self, order: &Order) -> Vec<OsString> {
        let own = [
            format!("--job-name=tripod-{}", order.tag),
            format!("--cpus-per-task={}", self.pool.processors),
            format!(
                "--mem={}M",
                order.memory_bytes.unwrap_or(self.pool.memory_bytes).div_ceil(1 << 20)
            ),
            format!(
                "--time={}",
                self.pool.lifetime.unwrap_or(TIME_DEFAULT).as_secs().div_ceil(60).max(1)
            ),
        ];
        // Some sites require `--mem-per-cpu` or `--mem-per-gpu`, which exclude `--mem`.
        let has_memory =
            self.arguments.iter().any(|word| word.as_encoded_bytes().starts_with(b"--mem-per-"));
        let own = own.into_iter().filter(|word| !(has_memory && word.starts_with("--mem=")));
        SRUN.map(OsString::from)
            .into_iter()
            .chain(own.map(OsString::from))
            .chain(self.arguments.clone())
            .collect()
    }

    pub(super) fn cleanup(&self, tag: &str) -> Vec<OsString> {
        let own = [
            "scancel".to_owned(),
            format!("--name=tripod-{tag}"),
            format!("--user={}", tripod_os::process::own_user()),
        ];
        let clusters = value_of(&self.arguments, ["-M", "--clusters"])
            .map(|name| format!("--clusters={name}"));
        own.into_iter().chain(clusters).map(OsString::from).collect()
    }
}

/// The last value of an option with a short and a long name.
fn value_of<'a>(arguments: &'a [OsString], [short, long]: [&str; 2]) -> Option<&'a str> {
    arguments.iter().enumerate().rev().find_map(|(at, word)| match word.to_str()? {
        word if word == short || word == long => arguments.get(at + 1)?.to_str(),
        word => word
            .strip_prefix(long)
            .and_then(|rest| rest.strip_prefix('='))
            .or(word.strip_prefix(short)),
    })
}

/// The processors and the memory of the largest node in the partition.
fn largest_node(arguments: &[OsString]) -> Option<(usize, u64)> {
    let partitions = value_of(arguments, ["-p", "--partition"])
        .map(String::from)
        .or(env::var("SLURM_PARTITION").ok());
    let table = ask(
        "sinfo",
        ["sinfo", "--noheader", "--exact", "--format=%P %c %m"].map(OsString::from),
        &[],
    )
    .ok()?;
    let node = |line: &str| {
        let [partition, processors, mebibytes] = Vec::from_iter(line.split(' ')).try_into().ok()?;
        let is_named =
            |names: &String| names.split(',').any(|name| name == partition.trim_end_matches('*'));
        // Where memory is not configured, a node has 1 MiB.
        let bytes = mebibytes.parse::<u64>().ok().filter(|it| *it > 1)?.saturating_mul(1 << 20);
        partitions
            .as_ref()
            .map_or(partition.ends_with('*'), is_named)
            .then_some((processors.parse().ok()?, bytes))
    };
    table.lines().filter_map(node).max_by_key(|(_, bytes)| *bytes)
}
