//! The route that lists incidents, for alerts, the dashboard and `tripod top`.

use std::cmp::Reverse;
use std::time::{Duration, Instant, SystemTime};

use tripod::queue::{QueueInfo, Table, TaskState, Timestamp, Trouble};
use tripod_api::Severity::{Critical, Warning};
use tripod_api::{
    Incident, IncidentKind, RatedIncident, RatedIncidents, Workers, is_command_queue,
};
use tripod_text::units::{Elapsed, Size};

use super::{members, workers};
use crate::access::tokens::Role;
use crate::convert;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::kinds::{KnownKinds, some_of};
use crate::problems::unavailable;
use crate::server::Server;

/// How long tasks may wait while none is running before that counts as an incident.
const STALLED_AFTER: Duration = Duration::from_secs(60);

/// How long a task may wait for a worker that accepts its kind before that counts as an incident. A
/// short wait is normal during a deploy.
const UNKNOWN_AFTER: Duration = Duration::from_secs(30);

pub(crate) fn routes() -> Vec<Route> {
    let route = Route::get("/v1/incidents", Role::Read, list)
        .about("List what needs attention: queues, dead tasks, schedules, members, memory, disk, connections and the certificate.");
    vec![route]
}

async fn list(call: AuthorizedCall) -> ApiResult<RatedIncidents> {
    let mut incidents = of_server(&call.server).await;
    incidents.extend(of_work(&call.server).await?);
    let known = KnownKinds::of(&call.server).await;
    let now = SystemTime::now().into();
    incidents.extend(call.server.queue.look(|table| of_unknown_kinds(now, table, &known)));
    incidents.extend(call.server.queue.look(|table| of_orphaned_schedules(table, &known)));
    incidents.extend(known.refused_schedules().map(|(name, reason)| {
        let detail = format!("cannot be set up as the code of a worker says: {reason}");
        incident(IncidentKind::Schedule, Some(name), detail).rated(Warning)
    }));
    incidents.extend(of_dead_tasks(call.server.queue.queues()));
    // The sort is stable, so the queue with the most dead tasks stays first among the incidents
    // about dead tasks.
    incidents
        .sort_by_key(|rated| (rated.severity, rated.incident.name.is_some(), rated.incident.kind));
    Ok(RatedIncidents { incidents })
}

/// The incidents of the disk, the members, the certificate and the connections.
async fn of_server(server: &Server) -> Vec<RatedIncident> {
    let mut incidents = Vec::new();
    let mut add =
        |kind, severity, detail| incidents.push(incident(kind, None, detail).rated(severity));
    if server.queue.check_disk().await.is_err() {
        let free = server.disk_free_bytes().filter(|_| server.cluster().is_none());
        let free = free.map(|bytes| format!(", with {} free", Size(bytes))).unwrap_or_default();
        let detail = format!(
            "The disk is full{free}: new tasks are refused, so that the others can end. Free space, or cancel and prune tasks"
        );
        add(IncidentKind::DiskFull, Critical, detail);
    }
    if let Some(cluster) = server.cluster() {
        cluster.probe().await;
        for status in cluster.status().members {
            if status.is_short_of_disk && status.trouble.is_none() {
                let name = status.member.name;
                let detail =
                    format!("Member {name}: its disk is nearly full, and it lives on its reserve");
                add(IncidentKind::Member, Warning, detail);
            }
        }
        let cluster = members::describe(cluster);
        let severity = if cluster.spare.is_some() { Warning } else { Critical };
        for member in cluster.members.iter().filter(|member| member.trouble.is_some()) {
            let detail =
                format!("Member {}: {}. {}", member.name, member.health(), cluster.verdict());
            add(IncidentKind::Member, severity, detail);
        }
    }
    if let Some((severity, detail)) = server.certificate.as_ref().and_then(|it| it.warning()) {
        add(IncidentKind::Certificate, severity, detail);
    }
    let max = server.connections.max;
    if server.connections.open() == max {
        let detail = format!("The server has its {max} connections, and refuses more (ulimit -n)");
        add(IncidentKind::Connections, Critical, detail);
    }
    incidents
}

/// The incidents of queues and schedules, and of the memory for their tasks.
async fn of_work(server: &Server) -> ApiResult<Vec<RatedIncident>> {
    let troubles = server.troubles.get(Instant::now(), &server.queue).await.map_err(unavailable)?;
    let workers = workers::all(server).await;
    let now = Timestamp::from(SystemTime::now());
    let command_error = server.command_error.borrow().clone();
    let own = server.command_queue();
    let stalled = server.queue.queues().into_iter().filter_map(|queue| {
        let why = match command_error.as_ref().filter(|_| *queue.name == *own) {
            Some(error) => format!("and the server cannot run commands: {error}"),
            None => describe_stall(now, &queue, &workers)?,
        };
        let detail =
            format!("has {}, {why}", counted(queue.count(TaskState::Queued), "waiting task"));
        Some(incident(IncidentKind::Stalled, Some(&queue.name), detail).rated(Critical))
    });
    let mut incidents: Vec<_> = stalled.collect();
    let stalled: Vec<_> = incidents.iter().map(|rated| rated.incident.name.clone()).collect();
    // A stalled queue also has a growing backlog; report only the stall.
    let is_not_stalled = |RatedIncident { incident, .. }: &RatedIncident| {
        incident.kind != IncidentKind::Growing || !stalled.contains(&incident.name)
    };
    incidents.extend(
        troubles.into_iter().filter_map(|trouble| describe(now, trouble)).filter(is_not_stalled),
    );
    Ok(incidents)
}

/// The incidents of queues that have workers, but also tasks of kinds that none of these workers
/// asks for.
fn of_unknown_kinds(now: Timestamp, table: &Table, known: &KnownKinds) -> Vec<RatedIncident> {
    let of_queue = |queue| {
        let is_neglected = |(kind, due_at): &(&str, Timestamp)| {
            now.since(*due_at) >= UNKNOWN_AFTER && known.lacks(queue, kind)
        };
        let neglected = Vec::from_iter(table.due_kinds(queue, now).filter(is_neglected));
        let waited = Elapsed(now.since(neglected.iter().map(|(_, due_at)| *due_at).min()?));
        let detail = format!(
            "has tasks of a kind that no worker knows, due for {waited}: {}; {}",
            some_of(neglected.iter().map(|(kind, _)| *kind)),
            known.describe(queue)
        );
        Some(incident(IncidentKind::UnknownKind, Some(queue), detail).rated(Critical))
    };
    known.queues().filter_map(of_queue).collect()
}

/// The incidents of schedules from the code of a function that none of the present workers has.
fn of_orphaned_schedules(table: &Table, known: &KnownKinds) -> Vec<RatedIncident> {
    let orphans = table.declared_schedules().filter(|(_, queue, kind)| known.lacks(queue, kind));
    let describe = |(name, _, kind)| {
        let detail = format!(
            "adds tasks for the function {kind:?}, which no worker has any more; remove it, or deploy that function"
        );
        incident(IncidentKind::Schedule, Some(name), detail).rated(Warning)
    };
    orphans.map(describe).collect()
}

/// The queues that have dead tasks, the one with the most first.
fn of_dead_tasks(mut queues: Vec<QueueInfo>) -> impl Iterator<Item = RatedIncident> {
    queues.retain(|queue| queue.count(TaskState::Dead) > 0);
    queues.sort_by_key(|queue| Reverse(queue.count(TaskState::Dead)));
    queues.into_iter().map(|queue| {
        let detail = format!("has {}", counted(queue.count(TaskState::Dead), "dead task"));
        incident(IncidentKind::Dead, Some(&queue.name), detail).rated(Warning)
    })
}

fn incident(kind: IncidentKind, name: Option<&str>, detail: String) -> Incident {
    Incident { kind, name: name.map(str::to_owned), detail, error: None, task: None }
}

fn counted(count: u32, one: &str) -> String {
    format!("{count} {one}{}", if count == 1 { "" } else { "s" })
}

/// Describes a queue whose tasks are ready although none is running; `None` if that is not yet an
/// incident.
fn describe_stall(now: Timestamp, queue: &QueueInfo, workers: &Workers) -> Option<String> {
    let is_idle = queue.count(TaskState::Running) + queue.count(TaskState::Stopping) == 0;
    let waited = now.since(queue.ready_at.filter(|at| is_idle && *at <= now)?);
    // No worker asks for a queue of commands, since the server runs them itself.
    let silence = workers.silent_since(&queue.name).filter(|_| !is_command_queue(&queue.name));
    match silence.map(|since| now.since(convert::time_from_api(since))) {
        Some(silence) if silence >= STALLED_AFTER || workers.of(&queue.name).is_none() => {
            Some(format!("and no worker has asked for {}", Elapsed(silence)))
        }
        _ => (waited >= STALLED_AFTER)
            .then(|| format!("the oldest ready to start for {}", Elapsed(waited))),
    }
}

fn describe(now: Timestamp, trouble: Trouble) -> Option<RatedIncident> {
    let severity = match &trouble {
        Trouble::Hung { tasks, running, .. } if tasks < running => Warning,
        Trouble::Growing { .. }
        | Trouble::DeletedEarly { .. }
        | Trouble::ScheduleRefused { .. }
        | Trouble::ScheduleFails { .. } => Warning,
        _ => Critical,
    };
    let described = match trouble {
        // A command has no way to report progress.
        Trouble::Hung { queue, .. } if is_command_queue(&queue) => return None,
        Trouble::Hung { queue, task, worker, progressed_at, tasks, running, waiting } => {
            let detail = format!(
                "has {}, and worker {worker:?} has held task {task} for {} without progress ({tasks} of {running} \
                 running tasks hang)",
                counted(waiting, "waiting task"),
                Elapsed(now.since(progressed_at))
            );
            Incident {
                task: Some(task.get()),
                ..incident(IncidentKind::Hung, Some(&queue), detail)
            }
        }
        Trouble::Failing { queue, tasks, succeeded_at, error } => {
            let last =
                succeeded_at.map(|at| format!(", last success {} ago", Elapsed(now.since(at))));
            let detail = format!(
                "is failing, with {} to retry{}",
                counted(tasks, "task"),
                last.unwrap_or_default()
            );
            let error = error.as_deref().map(str::to_owned);
            Incident { error, ..incident(IncidentKind::Failing, Some(&queue), detail) }
        }
        Trouble::Growing { queue, tasks, due_at } => {
            let tasks = counted(tasks, "task");
            let waited = Elapsed(now.since(due_at));
            let detail = format!("has a growing backlog of {tasks}, the oldest due for {waited}");
            incident(IncidentKind::Growing, Some(&queue), detail)
        }
        Trouble::QueueFull { queue, tasks_max } => {
            let detail =
                format!("is full with {}, and refuses more", counted(tasks_max, "unfinished task"));
            incident(IncidentKind::QueueFull, Some(&queue), detail)
        }
        Trouble::MemoryFull { bytes, bytes_max } => {
            let used = Size(bytes);
            let limit = Size(bytes_max);
            let detail = format!(
                "The memory for tasks is full, with {used} of {limit}: new tasks are refused if they do not fit (--queue-mem)"
            );
            incident(IncidentKind::MemoryFull, None, detail)
        }
        Trouble::DeletedEarly { at } => {
            let detail = format!(
                "Ended tasks and their results were deleted early {} ago, for lack of memory (--queue-mem) or disk space; add room, or shorten --keep",
                Elapsed(now.since(at))
            );
            incident(IncidentKind::DeletedEarly, None, detail)
        }
        Trouble::ScheduleRefused { schedule, refusal } => incident(
            IncidentKind::Schedule,
            Some(&schedule),
            format!("cannot add its task: {refusal}"),
        ),
        Trouble::ScheduleFails { schedule, task, error } => Incident {
            error: error.as_deref().map(str::to_owned),
            task: Some(task.get()),
            ..incident(
                IncidentKind::Schedule,
                Some(&schedule),
                format!("has failed in task {task}"),
            )
        },
        _ => return None,
    };
    Some(described.rated(severity))
}

#[cfg(test)]
mod tests {
    use tripod::queue::{DurableQueue, NewTask};
    use tripod_api::Demand;

    use super::*;

    #[tokio::test]
    async fn a_queue_is_neglected_if_no_worker_has_ever_asked_or_none_for_a_minute() {
        let directory = tempfile::tempdir().unwrap();
        let queue = DurableQueue::open(directory.path()).unwrap();
        queue.enqueue(NewTask::new("default", "")).await.unwrap();
        let start = queue.queues()[0].ready_at.unwrap();
        let says = |seconds, waiting: Option<u32>| {
            let since = convert::time(start);
            let name = "default".to_owned();
            let demand = waiting.map(|waiting| Demand {
                queue: name,
                waiting,
                asked_at: since,
                workers: Vec::new(),
            });
            let workers = Workers { since, queues: Vec::from_iter(demand) };
            describe_stall(start + Duration::from_secs(seconds), &queue.queues()[0], &workers)
        };
        assert_eq!(says(1, None).unwrap(), "and no worker has asked for 1.0 s");
        assert_eq!(says(59, Some(0)), None);
        assert_eq!(says(60, Some(0)).unwrap(), "and no worker has asked for 1m 00s");
        assert_eq!(says(60, Some(1)).unwrap(), "the oldest ready to start for 1m 00s");
        queue.pause("default", true).await.unwrap();
        assert_eq!(says(60, None), None);
    }
}
