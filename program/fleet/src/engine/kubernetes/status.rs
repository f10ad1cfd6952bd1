//! Reads from a Job, its pod and their events whether the pod runs, and why not.

use std::time::Duration;

use serde_json::Value;

use crate::engine::pool::{GrantedResources, RequestObstacle, RequestStatus, Resource};

/// A container that waits for one of these reasons is starting normally.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];
/// The reasons that no retry can change. The kubelet retries all others, such as `ErrImagePull`.
const FINAL: [&str; 2] = ["InvalidImageName", "ErrImageNeverPull"];

/// The status according to a Job and its pod. `None` if the events have to be read: the pod's
/// events if there is a pod, and otherwise the Job's.
pub(super) fn of_objects(job: Option<&Value>, pod: Option<&Value>) -> Option<RequestStatus> {
    if let Some(pod) = pod {
        return of_pod(pod);
    }
    let Some(job) = job else {
        return Some(RequestStatus::Ended("the Job was deleted".to_owned()));
    };
    let failure =
        conditions(job, "True").find(|it| it["type"] == "Failed" || it["type"] == "FailureTarget");
    if failure.is_some()
        || ["failed", "succeeded"].iter().any(|count| job["status"][count].as_u64() > Some(0))
    {
        let reason =
            failure.map(|condition| format!(" ({})", in_words(condition))).unwrap_or_default();
        return Some(RequestStatus::Ended(format!("the pod was removed before it ran{reason}")));
    }
    (job["spec"]["suspend"] == true).then(|| {
        RequestStatus::Waiting("the Job is suspended, as by a queue of the cluster".to_owned())
    })
}

fn of_pod(pod: &Value) -> Option<RequestStatus> {
    if let Some(cause) = cause_of_end(pod) {
        return Some(RequestStatus::Ended(cause));
    }
    if pod["status"]["phase"] == "Running" {
        return Some(RequestStatus::Running(grant_of(pod)));
    }
    let is_fault =
        |state: &&Value| state["reason"].as_str().is_some_and(|it| !STARTING.contains(&it));
    if let Some(fault) = container_states(pod, "waiting").find(is_fault) {
        let obstacle = RequestObstacle::new(in_words(fault));
        let is_final = FINAL.iter().any(|reason| fault["reason"] == *reason);
        return Some(if is_final {
            RequestStatus::Refused(obstacle)
        } else {
            RequestStatus::Doubtful(obstacle)
        });
    }
    if pod["status"]["phase"] == "Unknown" {
        return Some(RequestStatus::Doubtful(RequestObstacle::new(
            "the node of the pod does not answer".to_owned(),
        )));
    }
    let unscheduled =
        conditions(pod, "False").find(|condition| condition["type"] == "PodScheduled");
    unscheduled.map(|condition| of_delay(in_words(condition)))
}

/// The status according to the latest warning among the `events` of a Job or its `pod`.
pub(super) fn of_events(events: &[Value], pod: Option<&Value>) -> RequestStatus {
    let time = |event: &&Value| {
        event["lastTimestamp"].as_str().or(event["eventTime"].as_str()).map(str::to_owned)
    };
    // Once the pod has a node, the scheduler's warnings are outdated.
    let warnings = events
        .iter()
        .filter(|event| event["type"] == "Warning" && event["reason"] != "FailedScheduling");
    match warnings.max_by_key(time) {
        Some(event) if event["reason"] == "FailedCreate" => of_refused_pod(in_words(event)),
        Some(event) => of_delay(in_words(event)),
        None => RequestStatus::Waiting(
            pod.into_iter()
                .flat_map(|pod| container_states(pod, "waiting"))
                .map(in_words)
                .next()
                .unwrap_or_default(),
        ),
    }
}

/// The status of a delayed pod. It keeps waiting for room on a node or for a volume, but a missing
/// claim or secret is unlikely to appear.
fn of_delay(reason: String) -> RequestStatus {
    if reason.contains("not found") {
        RequestStatus::Doubtful(RequestObstacle::new(reason))
    } else if reason.contains("Insufficient cpu") {
        RequestStatus::Crowded(reason, Resource::Processors)
    } else if reason.contains("Insufficient memory") {
        RequestStatus::Crowded(reason, Resource::Memory)
    } else {
        RequestStatus::Waiting(reason)
    }
}

/// The status of a Job that the API server has accepted, but whose pod it refuses for `reason`.
pub(super) fn of_refused_pod(reason: String) -> RequestStatus {
    if let Some((_, quota)) = reason.split_once("exceeded quota") {
        // For example `: q, requested: limits.cpu=2, used: limits.cpu=0, limited: limits.cpu=1`.
        let used = quota
            .split_once("used: ")
            .and_then(|(_, rest)| rest.split(", ").next())
            .unwrap_or_default();
        let is_too_large = used
            .split(',')
            .filter_map(|amount| amount.strip_suffix("=0"))
            .find_map(Resource::named_in);
        return match (is_too_large, Resource::named_in(used)) {
            (Some(excess), _) => {
                RequestStatus::Refused(RequestObstacle { reason, excess: Some(excess) })
            }
            (None, Some(scarce)) => RequestStatus::Crowded(reason, scarce),
            (None, None) => RequestStatus::Waiting(reason),
        };
    }
    let is_final = ["forbidden", "denied", "invalid"].iter().any(|word| reason.contains(word));
    // The service account and the quota of a new namespace take a moment.
    if !is_final || reason.contains("not found") || reason.contains("status unknown for quota") {
        return RequestStatus::Doubtful(RequestObstacle::new(reason));
    }
    // A LimitRange says `maximum cpu usage per Container is 1, but limit is 2`.
    let excess = reason
        .split_once("maximum ")
        .and_then(|(_, rest)| Resource::named_in(rest.split(' ').next()?));
    RequestStatus::Refused(RequestObstacle { reason, excess })
}

/// Why a pod has ended or is being removed. `None` if it has not.
pub(super) fn cause_of_end(pod: &Value) -> Option<String> {
    let status = &pod["status"];
    let has_ended = status["phase"] == "Failed" || status["phase"] == "Succeeded";
    let disruption =
        conditions(pod, "True").filter(|condition| condition["type"] == "DisruptionTarget");
    let failures =
        container_states(pod, "terminated").filter(|state| state["reason"] != "Completed");
    let reason = [status]
        .into_iter()
        .chain(disruption)
        .chain(failures)
        .map(in_words)
        .find(|it| !it.is_empty());
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    if has_ended {
        Some(format!("the pod has ended{reason}"))
    } else {
        pod["metadata"]["deletionTimestamp"]
            .is_string()
            .then(|| format!("the pod was deleted{reason}"))
    }
}

/// The limits of the pod as it runs, which the cluster may have changed.
fn grant_of(pod: &Value) -> GrantedResources {
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let own = containers.into_iter().find(|container| container["command"][2] == super::KEEPER);
    let cpu = own
        .and_then(|container| container["resources"]["limits"]["cpu"].as_str())
        .unwrap_or_default();
    let thousandths = || Some(cpu.strip_suffix('m')?.parse::<usize>().ok()?.div_ceil(1000));
    GrantedResources {
        place: pod["metadata"]["name"].as_str().map(str::to_owned),
        processors: cpu.parse().ok().or_else(thousandths),
        memory_bytes: None,
        lifetime: pod["spec"]["activeDeadlineSeconds"].as_u64().map(Duration::from_secs),
    }
}

fn conditions<'a>(object: &'a Value, status: &'a str) -> impl Iterator<Item = &'a Value> {
    let all = object["status"]["conditions"].as_array().into_iter().flatten();
    all.filter(move |condition| condition["status"] == status)
}

fn container_states<'a>(pod: &'a Value, state: &'a str) -> impl Iterator<Item = &'a Value> {
    let lists =
        ["initContainerStatuses", "containerStatuses"].map(|list| pod["status"][list].as_array());
    lists
        .into_iter()
        .flatten()
        .flatten()
        .map(move |container| &container["state"][state])
        .filter(|it| it.is_object())
}

fn in_words(state: &Value) -> String {
    Vec::from_iter(["reason", "message"].into_iter().filter_map(|field| state[field].as_str()))
        .join(": ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn kind(status: Option<RequestStatus>) -> String {
        match status {
            None => "ask events".to_owned(),
            Some(RequestStatus::Waiting(_)) => "waits".to_owned(),
            Some(RequestStatus::Crowded(_, scarce)) => format!("no room {scarce:?}"),
            Some(RequestStatus::Doubtful(_)) => "doubtful".to_owned(),
            Some(RequestStatus::Refused(obstacle)) => format!("refused {:?}", obstacle.excess),
            Some(RequestStatus::Ended(reason)) => reason,
            Some(RequestStatus::Running(grant)) => format!("runs {:?}", grant.processors),
        }
    }

    #[test]
    fn each_state_of_a_pod_has_an_end_or_a_reason() {
        let waiting = |reason| json!({ "status": { "phase": "Pending", "containerStatuses": [{ "state": { "waiting": { "reason": reason } } }] } });
        let unscheduled = |message| json!({ "status": { "conditions": [{ "type": "PodScheduled", "status": "False", "message": message }] } });
        let container = json!({ "command": ["sh", "-c", super::super::KEEPER], "resources": { "limits": { "cpu": "500m" } } });
        for (pod, expected) in [
            (waiting("ContainerCreating"), "ask events"),
            (waiting("ImagePullBackOff"), "doubtful"),
            (waiting("RunContainerError"), "doubtful"),
            (waiting("InvalidImageName"), "refused None"),
            (unscheduled("0/3 nodes are available: 3 Insufficient cpu"), "no room Processors"),
            (unscheduled("0/3 nodes are available: 3 node(s) were unschedulable"), "waits"),
            (unscheduled("persistentvolumeclaim \"data\" not found"), "doubtful"),
            (
                json!({ "status": { "phase": "Failed", "reason": "Evicted" } }),
                "the pod has ended: Evicted",
            ),
            (
                json!({ "metadata": { "deletionTimestamp": "now" }, "status": { "phase": "Running" } }),
                "the pod was deleted",
            ),
            (
                json!({ "spec": { "containers": [{ "name": "proxy" }, container] }, "status": { "phase": "Running" } }),
                "runs Some(1)",
            ),
        ] {
            assert_eq!(kind(of_objects(None, Some(&pod))), expected, "{pod}");
        }
    }

    #[test]
    fn a_job_without_a_pod_tells_whether_one_will_come() {
        for (job, expected) in [
            (None, "the Job was deleted"),
            (Some(json!({ "status": { "failed": 1 } })), "the pod was removed before it ran"),
            (Some(json!({ "spec": { "suspend": true } })), "waits"),
            (Some(json!({})), "ask events"),
        ] {
            assert_eq!(kind(of_objects(job.as_ref(), None)), expected);
        }
        for (message, expected) in [
            (
                "forbidden: exceeded quota: q, requested: limits.cpu=2, used: limits.cpu=2, limited: limits.cpu=3",
                "no room Processors",
            ),
            (
                "forbidden: exceeded quota: q, requested: limits.cpu=2, used: limits.cpu=0, limited: limits.cpu=1",
                "refused Some(Processors)",
            ),
            (
                "forbidden: maximum memory usage per Container is 1Gi, but limit is 4Gi",
                "refused Some(Memory)",
            ),
            ("admission webhook \"policy\" denied the request: image cpu-tools", "refused None"),
            (
                "forbidden: error looking up service account a/b: serviceaccount \"b\" not found",
                "doubtful",
            ),
            ("Internal error occurred: failed calling webhook", "doubtful"),
        ] {
            let event = json!({ "type": "Warning", "reason": "FailedCreate", "message": message });
            assert_eq!(kind(Some(of_events(&[event], None))), expected, "{message}");
        }
    }
}
