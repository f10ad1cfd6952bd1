//! The options with which a worker's step gets all GPUs that its job has on a node.
//!
//! A step that names no GPUs repeats the request of its job. For a step with one task on one node,
//! `--gpus=4` can then be too much, and `--gpus-per-task=1` too little. So each step names the
//! share of its node, which `scontrol` tells.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;

use super::{host_names, scontrol};
use crate::engine::PlanError;

/// The beginnings of the variables by which `srun` would repeat the job's request, or bind a task
/// to some of the GPUs.
const VARIABLES: [&str; 8] = [
    "SLURM_GPUS",
    "SLURM_NTASKS_PER_GPU",
    "SLURM_NTASKS_PER_TRES",
    "SLURM_CPUS_PER_GPU",
    "SLURM_GPU_BIND",
    "SLURM_TRES_BIND",
    "SLURM_GRES",
    "SLURM_TRES_PER_TASK",
];

pub(super) fn is_variable(name: &str) -> bool {
    VARIABLES.iter().any(|start| name.starts_with(start))
}

/// The options of `srun` for each node on which the job with this `id` has GPUs.
pub(super) fn options_by_node(id: &str) -> Result<HashMap<String, Vec<String>>, PlanError> {
    let jobs = scontrol(["--details", "show", "job", id])?;
    let job = details_of(id, &jobs);
    let mut by_node = HashMap::new();
    for (count, lists) in nodes_by_count(job) {
        // Slurm refuses `--gres=gpu:N` above the smallest share of any node, and a type that the
        // job has not asked for.
        let options = [format!("--gpus={count}")].into_iter().chain(other_resources(job));
        let options = Vec::from_iter(options);
        let names = host_names(OsStr::new(&lists.join(",")))?;
        by_node.extend(names.lines().map(|name| (name.to_owned(), options.clone())));
    }
    Ok(by_node)
}

/// The part of `jobs` that is about the job with this `id`. With the first job of an array or of a
/// heterogeneous job, `scontrol` also shows the others.
fn details_of<'a>(id: &str, jobs: &'a str) -> &'a str {
    let start = format!("JobId={id} ");
    jobs.split("\n\n").find(|job| job.trim_start().starts_with(&start)).unwrap_or_default()
}

/// The lists of the nodes that have GPUs, by the number of GPUs on each.
fn nodes_by_count(job: &str) -> BTreeMap<u64, Vec<&str>> {
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for line in job.lines().filter_map(|line| line.trim_start().strip_prefix("Nodes=")) {
        let Some((list, rest)) = line.split_once(' ') else { continue };
        if let Some(count @ 1..) = rest.split_once("GRES=").map(|(_, it)| gpu_count(it)) {
            lists.entry(count).or_default().push(list);
        }
    }
    lists
}

/// The number of GPUs in a list such as `gpu:a100:2(IDX:0,2),gpu:t4:1(IDX:3),ssd(CNT:100)`.
fn gpu_count(resources: &str) -> u64 {
    let count = |resource: &str| {
        let (name, details) = resource.trim_start_matches(',').split_once('(')?;
        let count = details.strip_prefix("CNT:").or(name.rsplit(':').next())?;
        count.parse::<u64>().ok().filter(|_| is_gpu(name))
    };
    resources.split(')').filter_map(count).sum()
}

/// The option for the job's other generic resources. A step that names GPUs no longer inherits
/// them.
fn other_resources(job: &str) -> Option<String> {
    let list = job.lines().find_map(|line| line.trim().strip_prefix("TresPerNode="))?;
    // Depending on its version, Slurm writes `gres:ssd:100`, `gres/ssd:100` or `gres/ssd=100`.
    let resources = list.split(',').map(|it| {
        it.strip_prefix("gres:").or(it.strip_prefix("gres/")).unwrap_or(it).replace('=', ":")
    });
    let others = Vec::from_iter(resources.filter(|it| !is_gpu(it)));
    (!others.is_empty()).then(|| format!("--gres={}", others.join(",")))
}

fn is_gpu(resource: &str) -> bool {
    resource.split(':').next() == Some("gpu")
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOBS: &str = "\
JobId=12 ArrayJobId=1 ArrayTaskId=0 JobName=job
     Nodes=n1 CPU_IDs=1 Mem=200 GRES=gpu:1(IDX:3)
   TresPerNode=gres:gpu:1

JobId=1 ArrayJobId=1 ArrayTaskId=1 JobName=job
   NumNodes=6 NumCPUs=6
     Nodes=n[1-2] CPU_IDs=0 Mem=200 GRES=gpu:a:2(IDX:0,2),ssd(CNT:9)
     Nodes=n3 CPU_IDs=0 Mem=200 GRES=ssd(CNT:9),gpu:a:1(IDX:0),gpu:3090:1(IDX:1)
     Nodes=n4 CPU_IDs=0 Mem=200 GRES=gpu:3090(CNT:1)
     Nodes=n5 CPU_IDs=0 Mem=200 GRES=gpumem(CNT:5)
     Nodes=n6 CPU_IDs=0 Mem=200 GRES=
   TresPerNode=gres:ssd:9,gres/gpu:a:1,gres/gpumem=5

";

    #[test]
    fn each_node_has_its_own_share_of_all_types() {
        let lists = Vec::from_iter(nodes_by_count(details_of("1", JOBS)));
        assert_eq!(lists, [(1, vec!["n4"]), (2, vec!["n[1-2]", "n3"])]);
    }

    #[test]
    fn other_generic_resources_are_asked_for_again() {
        let others = |id| other_resources(details_of(id, JOBS));
        assert_eq!(others("1").as_deref(), Some("--gres=ssd:9,gpumem:5"));
        assert_eq!(others("12"), None);
    }
}
