//! Decides which of Slurm's reasons for a wait go away by themselves. The reasons are listed in
//! <https://slurm.schedmd.com/job_reason_codes.html>.
//!
//! A limit on a *sum* of jobs stops applying when other jobs end: `AssocGrpCpuLimit`,
//! `QOSMaxJobsPerUserLimit`, `MaxCpuPerAccount`. Waits for a turn in the queue, a reservation, a
//! hold or an outage end too. A limit on *one* job never goes away. An unknown reason is shown and
//! waited for, since giving up would lose the job's place in the queue.

use crate::engine::pool::{GrantedResources, RequestObstacle, RequestStatus, Resource};

/// The reasons that mean that the request can never be granted. Slurm prints some of these reasons
/// as sentences.
const FINAL: [&str; 16] = [
    "AccountNotAllowed",
    "BadConstraints",
    "DeadLine",
    "DependencyNeverSatisfied",
    "InvalidAccount",
    "InvalidQOS",
    "Job's QOS not permitted",
    "Job's account not",
    "MaxMemPerLimit",
    "PartitionConfig",
    "PartitionCpuLimit",
    "PartitionNodeLimit",
    "PartitionTimeLimit",
    "QOSMin",
    "QOSNotAllowed",
    "ReservationDeleted",
];
/// The reasons with which Slurm holds a job after a failure. A new job may do better.
const FAILED: [&str; 4] =
    ["BurstBufferOperation", "JobHoldMaxRequeue", "JobLaunchFailure", "launch failed"];

/// The jobs whose sum a `reason` limits, as an option of `squeue`. `None` if the reason is no limit
/// on a sum.
pub(super) fn group_of(reason: &str, account: &str, qos: &str) -> Option<String> {
    if reason.contains("PerUser") {
        Some(super::user_option())
    } else if reason.starts_with("QOSGrp") {
        Some(format!("--qos={qos}"))
    } else {
        (reason.starts_with("AssocGrp") || reason.contains("PerAccount"))
            .then(|| format!("--account={account}"))
    }
}

/// The arguments are fields of `squeue`. `is_alone` says that no job of the reason's
/// [group](group_of) is seen to run.
pub(super) fn status_of(id: &str, state: &str, reason: &str, is_alone: bool) -> RequestStatus {
    match state {
        "PENDING" => status_of_pending(id, reason, is_alone),
        "RUNNING" if reason == "None" => RequestStatus::Running(GrantedResources::default()),
        "RUNNING" => RequestStatus::Waiting(format!("job {id} is starting ({reason})")),
        // If the job has ended, its `srun` ends too.
        _ => RequestStatus::Waiting(format!("job {id} has the state {state}")),
    }
}

fn status_of_pending(id: &str, reason: &str, is_alone: bool) -> RequestStatus {
    // A sentence may have the name of a partition, account or node after its first words.
    let code = reason.split([',', '(', ':']).next().unwrap_or_default();
    let starts_with_any = |starts: &[&str]| starts.iter().any(|start| code.starts_with(start));
    let limit = || RequestObstacle {
        reason: format!("Slurm does not start the job ({reason})"),
        excess: match code {
            "PartitionConfig" => Some(Resource::Processors),
            _ => Resource::named_in(code),
        },
    };
    // These limits count past jobs too, so the allowance of the group is used up and waiting does
    // not help.
    let is_used_up = code.contains("Grp")
        && !code.contains("RunMinutes")
        && (code.contains("Minutes") || code.contains("Wall"));
    if code.contains("PerJob") || code.contains("PerNode") || starts_with_any(&FINAL) {
        RequestStatus::Refused(limit())
    } else if is_used_up {
        RequestStatus::Refused(RequestObstacle::new(format!(
            "the account or QOS has too little time left ({reason})"
        )))
    } else if code.contains("PerUser") && is_alone {
        // With no other job running, the job alone seems to exceed the user's limit. But the reason
        // may also be left over from a job that has just ended.
        RequestStatus::Doubtful(limit())
    } else if let Some(scarce) = Resource::named_in(code).filter(|_| is_alone) {
        // The site may hide the jobs of other users, so the limit may still be in use.
        RequestStatus::Crowded(format!("job {id} is queued ({reason})"), scarce)
    } else if starts_with_any(&FAILED) {
        RequestStatus::Ended(format!("job {id} could not start ({reason})"))
    } else if reason == "None" {
        RequestStatus::Waiting(String::new())
    } else if reason.contains("maintenance") {
        RequestStatus::Waiting(format!(
            "job {id} is queued ({reason}); a job with a shorter --worker-time may start sooner"
        ))
    } else {
        RequestStatus::Waiting(format!("job {id} is queued ({reason})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(reasons: &str, is_alone: bool, expected: &str) {
        for reason in reasons.split(';').map(str::trim) {
            let (kind, text) = match status_of("7", "PENDING", reason, is_alone) {
                RequestStatus::Waiting(text) => ("waits".to_owned(), text),
                RequestStatus::Ended(text) => ("ended".to_owned(), text),
                RequestStatus::Doubtful(it) => (format!("doubtful {:?}", it.excess), it.reason),
                RequestStatus::Refused(it) => (format!("refused {:?}", it.excess), it.reason),
                RequestStatus::Crowded(text, scarce) => (format!("no room {scarce:?}"), text),
                RequestStatus::Running(_) => unreachable!(),
            };
            assert_eq!(kind, expected, "{reason}");
            assert!(text.contains(reason), "{text}");
        }
    }

    #[test]
    fn a_turn_a_hold_an_outage_and_a_limit_on_many_jobs_pass() {
        let turns = "Priority; Resources; BeginTime; Dependency; Licenses; Reservation; Cleaning; FedJobLock; Constraints";
        let outages = "JobHeldAdmin; PartitionDown; NodeDown; ReqNodeNotAvail, Reserved for maintenance; ReqNodeNotAvail, UnavailableNodes:PerJob1";
        let sums = "AssocGrpCpuLimit; QOSGrpCPURunMinutesLimit; AssocMaxJobsLimit; MaxCpuPerAccount; QOSMaxCpuPerUserLimit; QOSJobLimit";
        for reasons in [turns, outages, sums, "AReasonOfALaterVersion"] {
            check(reasons, false, "waits");
        }
    }

    #[test]
    fn a_limit_on_one_job_is_final_and_names_its_resource() {
        check(
            "PartitionTimeLimit; QOSMaxWallDurationPerJobLimit; AssocMaxWallDurationPerJobLimit",
            false,
            "refused Some(Time)",
        );
        check(
            "QOSMaxCpuPerJobLimit; AssocMaxCpuPerNode; QOSMaxBillingPerJob; PartitionConfig; PartitionCpuLimit",
            false,
            "refused Some(Processors)",
        );
        check(
            "QOSMaxMemoryPerJob; AssocMaxMemPerNode; MaxMemPerLimit",
            false,
            "refused Some(Memory)",
        );
        let others = "QOSMinCpuNotSatisfied; QOSMaxGRESPerJob; InvalidAccount; DependencyNeverSatisfied; AssocGrpCPUMinutesLimit; \
            QOSGrpWallLimit; Job's QOS not permitted to use this partition (highmem allows big not normal)";
        check(others, false, "refused None");
        check("QOSMaxCpuPerUserLimit", true, "doubtful Some(Processors)");
        check("QOSGrpCpuLimit; MaxCpuPerAccount", true, "no room Processors");
        check("JobHoldMaxRequeue; launch failed requeued held", false, "ended");
    }
}
