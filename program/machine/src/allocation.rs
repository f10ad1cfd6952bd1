//! The part of this machine that Slurm has given to the job around this process.
//!
//! Not every site enforces the allocation with control groups and CPU affinity. Some sites poll
//! instead, and kill a job that uses too much.

use std::env;
use std::io::read_to_string;
use std::num::NonZeroUsize;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use tripod_os::capacity;

/// The variable that tells the tasks of a job array apart.
pub const ARRAY_TASK: &str = "SLURM_ARRAY_TASK_ID";

/// The index of this job in its array.
pub fn array_task() -> Option<u64> {
    env::var(ARRAY_TASK).ok()?.parse().ok()
}

/// The number of processors that commands may use: all that this process has, limited by the Slurm
/// allocation if there is one.
pub fn processors() -> NonZeroUsize {
    let own = capacity::processors();
    Allocation::own().processors.map_or(own, |given| given.min(own))
}

/// The numbers on this machine of the GPUs that Slurm has given to the job or step around this
/// process, if any.
pub(crate) fn gpus() -> Option<Vec<usize>> {
    let list = env::var("SLURM_STEP_GPUS").or_else(|_| env::var("SLURM_JOB_GPUS")).ok()?;
    list.split(',').map(|number| number.parse().ok()).collect()
}

/// Whether this process is in a Slurm job without GPUs, on a node whose GPUs Slurm hands out to
/// other jobs.
pub(crate) fn lacks_gpus_of_node() -> bool {
    static LACKS: OnceLock<bool> = OnceLock::new();
    let resources = || {
        let node = env::var("SLURMD_NODENAME").ok().filter(|_| gpus().is_none())?;
        ask(Command::new("sinfo").args(["--noheader", "--all", "--format=%G", "--nodes", &node]))
    };
    *LACKS.get_or_init(|| {
        resources().is_some_and(|text| text.split([',', '\n']).any(|it| it.starts_with("gpu")))
    })
}

/// The resources that a Slurm job has on this node. All are unknown outside a job, and on the login
/// node.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Allocation {
    processors: Option<NonZeroUsize>,
    memory_bytes: Option<u64>,
    /// How many Slurm tasks of the job step share the node. The processors and the memory are one
    /// task's part.
    tasks: u64,
    /// The number of other nodes in the job, if this process belongs to the job's batch script. It
    /// is 0 within a job step.
    pub other_nodes: u64,
}

impl Allocation {
    pub fn own() -> Self {
        Self::of(|name| env::var(name).ok())
    }

    /// The default budget within the allocation.
    pub fn budget_bytes(self) -> Option<u64> {
        static ASKED: OnceLock<Option<u64>> = OnceLock::new();
        let asked =
            || Some(self.processors.and_then(|_| *ASKED.get_or_init(ask_for_memory))? / self.tasks);
        self.memory_bytes.or_else(asked).map(capacity::default_budget_of)
    }

    fn of(variable: impl Fn(&str) -> Option<String>) -> Self {
        // A list such as `4(x2),3` begins with the highest number. A memory of 0 means all memory
        // of the node.
        let number = |name: &str| {
            let text = variable(name)?;
            text.split(['(', ',']).next()?.parse::<u64>().ok().filter(|number| *number > 0)
        };
        let Some(processors) = number("SLURM_CPUS_ON_NODE") else { return Self::default() };
        let by_processor = || Some(number("SLURM_MEM_PER_CPU")?.saturating_mul(processors));
        let by_gpu =
            || Some(number("SLURM_MEM_PER_GPU")?.saturating_mul(number("SLURM_GPUS_ON_NODE")?));
        let mebibytes = number("SLURM_MEM_PER_NODE").or_else(by_processor).or_else(by_gpu);
        let tasks = number("SLURM_STEP_TASKS_PER_NODE");
        let nodes = number("SLURM_JOB_NUM_NODES").filter(|_| tasks.is_none());
        let tasks = tasks.unwrap_or(1);
        Self {
            processors: usize::try_from((processors / tasks).max(1))
                .ok()
                .and_then(NonZeroUsize::new),
            memory_bytes: mebibytes.map(|mebibytes| mebibytes.saturating_mul(1 << 20) / tasks),
            tasks,
            other_nodes: nodes.map_or(0, |nodes| nodes - 1),
        }
    }
}

/// Asks `scontrol` for the job's memory. No environment variable gives the memory in a job that
/// `srun` created, or after `--mem=0`.
fn ask_for_memory() -> Option<u64> {
    let job = env::var_os("SLURM_JOB_ID")?;
    least_memory_bytes(&ask(Command::new("scontrol").args(["--details", "show", "job"]).arg(job))?)
}

/// The output of a program of Slurm.
fn ask(program: &mut Command) -> Option<String> {
    let mut child =
        program.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;
    let output = child.stdout.take().map(read_to_string);
    // The wait can fail, because the reaper thread may have collected the child first.
    let _ = child.wait();
    output?.ok()
}

/// The smallest amount of memory that the job has on any node. Where Slurm does not allot memory,
/// it shows 0 or 1 MiB, which is ignored.
fn least_memory_bytes(details: &str) -> Option<u64> {
    let nodes = details.lines().filter(|line| line.trim_start().starts_with("Nodes="));
    let sizes = nodes
        .flat_map(str::split_whitespace)
        .filter_map(|it| it.strip_prefix("Mem=")?.parse::<u64>().ok());
    sizes.filter(|mebibytes| *mebibytes > 1).min()?.checked_mul(1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_details_of_a_job_give_the_memory_of_its_smallest_node() {
        let details = "JobId=1 JobName=Mem=5\n   Nodes=n[1-2] CPU_IDs=0-1 Mem=700 GRES=\n   Nodes=n3 CPU_IDs=0 Mem=350 GRES=\n";
        assert_eq!(least_memory_bytes(details), Some(350 << 20));
        assert_eq!(least_memory_bytes("   Nodes=n1 CPU_IDs=0 Mem=0 GRES=\n"), None);
    }

    #[test]
    fn the_tasks_of_a_step_divide_what_the_job_has_on_a_node() {
        let of = |text: &str| {
            let value = |name: &str| {
                let name = format!("{}=", name.strip_prefix("SLURM_")?);
                text.split(' ').find_map(|pair| pair.strip_prefix(&name)).map(String::from)
            };
            let found = Allocation::of(value);
            let mebibytes = found.memory_bytes.map(|bytes| bytes >> 20);
            (found.processors.map(NonZeroUsize::get), mebibytes, found.other_nodes)
        };
        assert_eq!(of("MEM_PER_NODE=500 JOB_NUM_NODES=2"), (None, None, 0), "salloc");
        assert_eq!(of("CPUS_ON_NODE=4 MEM_PER_NODE=500"), (Some(4), Some(500), 0));
        assert_eq!(of("CPUS_ON_NODE=4 MEM_PER_CPU=100 JOB_NUM_NODES=3"), (Some(4), Some(400), 2));
        assert_eq!(of("CPUS_ON_NODE=4 MEM_PER_GPU=300 GPUS_ON_NODE=2"), (Some(4), Some(600), 0));
        assert_eq!(of("CPUS_ON_NODE=4 MEM_PER_NODE=0"), (Some(4), None, 0));
        let step = "CPUS_ON_NODE=4 MEM_PER_NODE=500 JOB_NUM_NODES=3 STEP_TASKS_PER_NODE=2(x2),1";
        assert_eq!(of(step), (Some(2), Some(250), 0));
    }
}
