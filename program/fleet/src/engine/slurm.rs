//! Slurm: a step on each node of the allocation, or a job for each worker.
//!
//! Each worker has an `srun` of its own, because one `srun` for many nodes copies its input to all
//! and mixes their output. While a job waits, `squeue` tells why.

use std::cell::Cell;
use std::collections::HashMap;
use std::env;
use std::ffi::{OsStr, OsString};
use std::time::Duration;

use tripod_os::process::reaper::Reaper;

use super::pool::{
    GrantedResources, PROCESSOR_BYTES, RequestStatus, Resource, WorkerPool, WorkerSize,
};
use super::tool::{self, ask};
use super::{Carrier, EngineOptions, PlanError, WorkerRequest};
use arguments::{Arguments, parse_time};

mod arguments;
mod gpus;
mod reasons;

const DEFAULT: WorkerSize = WorkerSize {
    processors: 8,
    memory_bytes: PROCESSOR_BYTES,
    lifetime: Some(Duration::from_secs(3600)),
};
/// The program and the options with which every `srun` begins.
const SRUN: [&str; 6] =
    ["srun", "--nodes=1", "--ntasks=1", "--cpu-bind=none", "--mpi=none", "--export=ALL"];
/// `srun` would follow these variables, but they are meant for the user's own steps.
const STEP_VARIABLES: [&str; 12] = [
    "SLURM_EXACT",
    "SLURM_LABELIO",
    "SLURM_UNBUFFEREDIO",
    "SRUN_CPUS_PER_TASK",
    "SLURM_TRES_PER_TASK",
    "SLURM_NTASKS_PER_NODE",
    "SLURM_STDOUTMODE",
    "SLURM_STDINMODE",
    "SLURM_STDERRMODE",
    "SRUN_OUTPUT",
    "SRUN_INPUT",
    "SRUN_ERROR",
];
/// A line of shell that makes a new job print its ID, and the time that Slurm has really given to
/// it.
pub(super) const PRELUDE: &str = r#"printf '\n@tripod job %s %s\n' "$SLURM_JOB_ID" "$(squeue -h -j "$SLURM_JOB_ID" -o %L 2>/dev/null </dev/null)""#;

#[derive(Debug)]
pub(crate) struct Slurm {
    pub(super) pool: Cell<WorkerPool>,
    arguments: Arguments,
    /// The value of `--worker-cpus`, unless an argument of `srun` overrides it.
    processors: Option<usize>,
    /// Whether requests name an amount of memory. False where the cluster does not allot memory.
    asks_for_memory: bool,
    /// The time limit of the partition.
    lifetime_max: Option<Duration>,
}

/// The beginning of the command line for a worker with the user's `arguments`.
fn srun(arguments: &Arguments) -> impl Iterator<Item = OsString> {
    // Without `--overlap`, an `srun` within a command would wait for the processors of its own
    // worker. But Slurm refuses that option beside `--exclusive`.
    let is_exclusive =
        arguments.words().iter().any(|it| it.as_encoded_bytes().starts_with(b"--exclusive"));
    SRUN.into_iter().chain((!is_exclusive).then_some("--overlap")).map(OsString::from)
}

fn is_inside_job() -> bool {
    env::var_os("SLURM_JOB_ID").is_some()
}

/// The words that run a program of Slurm without the variables that are `unwanted`.
///
/// `srun` refuses to run with a token in `SLURM_JWT`. The other programs log in as `srun` does, so
/// that an expired token cannot keep them from removing its jobs.
fn without_variables(unwanted: impl Fn(&str) -> bool) -> Vec<OsString> {
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let removed = names.filter(|name| name == "SLURM_JWT" || unwanted(name));
    ["env".into()].into_iter().chain(removed.map(|name| format!("-u{name}").into())).collect()
}

fn scontrol(arguments: impl IntoIterator<Item: Into<OsString>>) -> Result<String, PlanError> {
    let words = without_variables(|_| false).into_iter().chain(["scontrol".into()]);
    ask("scontrol", words.chain(arguments.into_iter().map(Into::into)), &[])
}

/// A carrier for each node of the Slurm job in which this process runs; `None` outside of a job.
pub(super) fn nodes_of_allocation(
    options: &EngineOptions,
) -> Result<Option<Vec<Carrier>>, PlanError> {
    let component = |suffix: &str, option: Option<String>| {
        let list = env::var_os(format!("SLURM_JOB_NODELIST{suffix}"))?;
        let id = env::var(format!("SLURM_JOB_ID{suffix}")).ok()?;
        Some((id, list, option))
    };
    // A heterogeneous job has an ID and a list for each of its components.
    let mut components = Vec::from_iter((0u32..).map_while(|index| {
        component(&format!("_HET_GROUP_{index}"), Some(format!("--het-group={index}")))
    }));
    if components.is_empty() {
        components.extend(component("", None));
    }
    if components.is_empty() || !is_inside_job() {
        return Ok(None);
    }
    let given = Arguments::given(options);
    given.check()?;
    let mut carriers = Vec::new();
    for (id, list, option) in components {
        let gpus = if given.has_gpus() { HashMap::new() } else { gpus::options_by_node(&id)? };
        for name in host_names(&list)?.lines() {
            let mut words =
                without_variables(|name| STEP_VARIABLES.contains(&name) || gpus::is_variable(name));
            words.extend(srun(&given));
            words.extend(
                ["--whole", "--job-name=tripod", &format!("--nodelist={name}")].map(OsString::from),
            );
            words.extend(
                option.iter().chain(gpus.get(name).into_iter().flatten()).map(OsString::from),
            );
            words.extend(given.words().iter().cloned());
            carriers.push(Carrier { name: Some(name.to_owned()), words, ..Carrier::default() });
        }
    }
    Ok(Some(carriers))
}

/// The names in a `list` of nodes such as `n[1-3]`, one on each line.
fn host_names(list: &OsStr) -> Result<String, PlanError> {
    scontrol(["show".as_ref(), "hostnames".as_ref(), list])
}

impl Slurm {
    /// Finds a request that Slurm accepts. Only values that the user has not chosen are changed for
    /// that.
    pub(super) fn check(options: &EngineOptions, tag: &str) -> Result<Self, PlanError> {
        let mut arguments = Arguments::new(options, |name| env::var(name).ok());
        arguments.check()?;
        if let Some(count) =
            options.gpus.filter(|_| !arguments.has_gpus() && allots_gpus(&arguments))
        {
            arguments.add_gpus(count);
        }
        let (partition, mut node) = largest_node(&arguments).unzip();
        let mut default = DEFAULT;
        // For more memory than this, Slurm adds processors to a job, and refuses it if the node
        // lacks them.
        if let Some((bytes, node)) = partition
            .and_then(|name| memory_for_each_processor_max(&arguments, &name))
            .zip(node.as_mut())
        {
            default.memory_bytes = default.memory_bytes.min(bytes);
            node.memory_bytes = node.memory_bytes.min(bytes.saturating_mul(node.processors as u64));
        }
        let pool = WorkerPool::new(&arguments.applied_to(options), default, node);
        let mut slurm = Self {
            pool: Cell::new(pool),
            processors: options.processors.filter(|_| !arguments.has_processors()).map(Into::into),
            asks_for_memory: node.is_none_or(|node| node.memory_bytes < u64::MAX),
            lifetime_max: node.and_then(|node| node.lifetime),
            arguments,
        };
        let refusal = slurm.lower_until_accepted(tag).err();
        if refusal.is_some() && slurm.asks_for_memory && !pool.is_memory_given {
            // Some sites refuse every request for memory.
            slurm.pool.set(pool);
            slurm.asks_for_memory = false;
            if slurm.lower_until_accepted(tag).is_ok() {
                return Ok(slurm);
            }
        }
        refusal.map_or(Ok(slurm), Err)
    }

    fn lower_until_accepted(&self, tag: &str) -> Result<(), PlanError> {
        loop {
            let pool = self.pool.get();
            let request = WorkerRequest { tag: tag.to_owned(), number: 0, size: pool.usual };
            let trial =
                self.words(&request).into_iter().chain(["--test-only".into(), "true".into()]);
            let Err(error) = ask("srun", trial, &[]) else { return Ok(()) };
            // A warning before the error may name another resource.
            let message = error.to_string();
            let mut errors = message
                .split("; ")
                .filter(|line| line.contains("error: ") || line.contains("failure: "));
            let excess = errors.find_map(Resource::named_in);
            self.pool.set(excess.and_then(|excess| pool.lowered(pool.usual, excess)).ok_or(error)?);
        }
    }

    pub(super) fn words(&self, request: &WorkerRequest) -> Vec<OsString> {
        // With the variables of a job around this process, `srun` would start a step of that job.
        let is_of_job = |name: &str| {
            (name.starts_with("SLURM") || name.starts_with("SRUN_"))
                && !["SLURM_CONF", "SLURM_CONF_SERVER"].contains(&name)
        };
        let mut words = without_variables(|name| {
            STEP_VARIABLES.contains(&name) || (is_inside_job() && is_of_job(name))
        });
        words.extend(srun(&self.arguments));
        words.push(format!("--job-name=tripod-{}", request.tag).into());
        let WorkerSize { processors, memory_bytes, lifetime } = request.size;
        if !self.arguments.has_processors() {
            words.push(format!("--cpus-per-task={processors}").into());
        }
        if self.asks_for_memory && !self.arguments.has_memory() {
            words.push(format!("--mem={}M", memory_bytes.div_ceil(1 << 20)).into());
        }
        words.extend(
            lifetime.map(|time| format!("--time={}", time.as_secs().div_ceil(60).max(1)).into()),
        );
        words.extend(self.arguments.words().iter().cloned());
        words
    }

    /// The grant for a worker of this `shape`. Values stay `None` where the worker should read them
    /// from its job: the processors by default, and memory that the user's own arguments ask for.
    pub(super) fn expected_grant(&self, size: WorkerSize) -> GrantedResources {
        GrantedResources {
            place: None,
            processors: self.processors,
            memory_bytes: (!self.arguments.has_memory()).then_some(size.memory_bytes),
            lifetime: size.lifetime,
        }
    }

    /// The state of the job for `request`. `srun_words` are the messages of its `srun`.
    pub(super) async fn status(
        &self,
        reaper: &Reaper,
        request: &WorkerRequest,
        srun_words: &str,
    ) -> RequestStatus {
        // `srun --quiet` does not print its job ID. Then look at all pending jobs of this run,
        // which wait for the same reasons.
        let selection = match queued_job(srun_words) {
            Some(id) => [format!("--jobs={id}"), "--states=all".to_owned()],
            None => [format!("--name=tripod-{}", request.tag), "--states=PENDING".to_owned()],
        };
        let jobs = match self.squeue(reaper, &selection, "%i|%T|%a|%q|%r").await {
            Ok(jobs) => jobs,
            // `srun` outlasts an outage of the controller, and the job keeps its place in the
            // queue.
            Err(error) => return RequestStatus::Waiting(error),
        };
        let Some([id, state, account, qos, reason]) = jobs.lines().find_map(fields) else {
            return RequestStatus::Waiting(String::new());
        };
        let mut is_alone = false;
        if let Some(group) = reasons::group_of(reason, account, qos) {
            let own = [group, "--states=RUNNING,COMPLETING,CONFIGURING,SUSPENDED".to_owned()];
            is_alone = self.squeue(reaper, &own, "%i|").await.is_ok_and(|jobs| !jobs.contains('|'));
        }
        // For a job of `srun`, Slurm gives only its general reason, whichever limit of the
        // partition is in the way.
        let is_too_long =
            self.lifetime_max.is_some_and(|limit| request.size.lifetime > Some(limit));
        let reason =
            if is_too_long && reason == "PartitionConfig" { "PartitionTimeLimit" } else { reason };
        reasons::status_of(id, state, reason, is_alone)
    }

    /// How the job with this `id` has ended, if Slurm has ended it.
    pub(super) async fn cause_of_end(&self, reaper: &Reaper, id: &str) -> Option<String> {
        let selection = [format!("--jobs={id}"), "--states=all".to_owned()];
        let jobs = self.squeue(reaper, &selection, "%i|%T|%r").await.ok()?;
        let [id, state, _] = jobs.lines().find_map(fields)?;
        let causes =
            ["OUT_OF_MEMORY", "TIMEOUT", "PREEMPTED", "NODE_FAIL", "BOOT_FAIL", "DEADLINE"];
        causes.contains(&state).then(|| format!("job {id} has the state {state}"))
    }

    async fn squeue(
        &self,
        reaper: &Reaper,
        selection: &[String],
        format: &str,
    ) -> Result<String, String> {
        let mut words = without_variables(|name| name.starts_with("SQUEUE_"));
        words.extend(
            ["squeue", "--noheader", "--all", &format!("--format={format}")].map(OsString::from),
        );
        words
            .extend(selection.iter().cloned().chain(self.arguments.clusters()).map(OsString::from));
        tool::run(reaper, words, &[]).await
    }

    pub(super) fn cleanup(&self, tag: &str) -> Vec<OsString> {
        let own = ["scancel".to_owned(), format!("--name=tripod-{tag}"), user_option()];
        let mut words = without_variables(|_| false);
        words.extend(own.into_iter().chain(self.arguments.clusters()).map(OsString::from));
        words
    }
}

fn user_option() -> String {
    format!("--user={}", tripod_os::process::own_user())
}

fn fields<const N: usize>(line: &str) -> Option<[&str; N]> {
    Vec::from_iter(line.splitn(N, '|')).try_into().ok()
}

/// The ID in `srun: job 12 queued and waiting for resources`.
fn queued_job(srun_words: &str) -> Option<u64> {
    srun_words.split_once(" queued and waiting")?.0.rsplit(' ').next()?.parse().ok()
}

/// Stores the job ID and the time left in `grant`. `line` is the output of the [`PRELUDE`] after
/// the word `job`.
pub(crate) fn note_job(grant: &mut GrantedResources, line: &str) {
    let (id, time_left) = line.split_once(' ').unwrap_or((line, ""));
    grant.place = id.parse::<u64>().ok().map(|id| id.to_string());
    grant.lifetime = parse_time(time_left).unwrap_or(grant.lifetime);
}

/// The name of the partition and the `fields` of `sinfo`, for each kind of node in the partitions
/// that a job would use.
fn nodes(arguments: &Arguments, fields: &str) -> Vec<String> {
    let mut words = without_variables(|name| name.starts_with("SINFO_"));
    words.extend(
        ["sinfo", "--noheader", "--all", "--exact", &format!("--format=%P|{fields}")]
            .map(OsString::from),
    );
    words.extend(arguments.clusters().map(OsString::from));
    let is_chosen = |line: &&str| {
        let partition = line.split('|').next().unwrap_or_default();
        let is_named =
            |names: &str| names.split(',').any(|name| name == partition.trim_end_matches('*'));
        arguments.partitions().map_or(partition.ends_with('*'), is_named)
    };
    ask("sinfo", words, &[])
        .unwrap_or_default()
        .lines()
        .filter(is_chosen)
        .map(str::to_owned)
        .collect()
}

/// Whether Slurm hands out the GPUs of the partition. Some sites have GPUs that Slurm does not
/// know.
fn allots_gpus(arguments: &Arguments) -> bool {
    nodes(arguments, "%G")
        .iter()
        .any(|line| line.split(['|', ',']).skip(1).any(|it| it.starts_with("gpu")))
}

/// The partition's name, and its largest node with the partition's time limit. Memory that Slurm
/// does not allot is unlimited.
fn largest_node(arguments: &Arguments) -> Option<(String, WorkerSize)> {
    let node = |line: &String| {
        let [partition, processors, mebibytes, time] = fields(line)?;
        // Where memory is not configured, a node has 1 MiB.
        let mebibytes = Some(mebibytes.parse::<u64>().ok()?).filter(|mebibytes| *mebibytes > 1);
        let size = WorkerSize {
            processors: processors.parse().ok()?,
            memory_bytes: mebibytes.map_or(u64::MAX, |mebibytes| mebibytes.saturating_mul(1 << 20)),
            lifetime: parse_time(time).flatten(),
        };
        Some((partition.trim_end_matches('*').to_owned(), size))
    };
    nodes(arguments, "%c|%m|%l")
        .iter()
        .filter_map(node)
        .max_by_key(|(_, node)| (node.memory_bytes, node.processors))
}

/// The setting `MaxMemPerCPU` of the `partition`, or else of the cluster.
fn memory_for_each_processor_max(arguments: &Arguments, partition: &str) -> Option<u64> {
    let setting_of = |subject: &[&str]| {
        let show = ["show"].iter().chain(subject).map(ToString::to_string);
        let settings = scontrol(arguments.clusters().into_iter().chain(show)).ok()?;
        let value = settings
            .split_once("MaxMemPerCPU")?
            .1
            .trim_start_matches([' ', '='])
            .split_whitespace()
            .next()?;
        value.parse::<u64>().ok().filter(|mebibytes| *mebibytes > 0)?.checked_mul(1 << 20)
    };
    setting_of(&["partition", partition]).or_else(|| setting_of(&["config"]))
}
