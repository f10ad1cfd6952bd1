//! Polls the ledger and the server every second, and counts the events of the server in between.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::{Instant, timeout};
use tripod_api::{Filter, Incidents, Queues, TaskState};
use tripod_client::{Client, ClientError, Event};

use super::UiEvent;
use super::state::Snapshot;
use crate::verbs::remote::local_commands;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How many tasks to request for each list: more than fit on most screens.
const RUNNING_MAX: u32 = 30;
const DEAD_MAX: u32 = 100;

/// Polls the server until the receiver is gone.
pub(super) async fn snapshots(client: Client, events: UnboundedSender<UiEvent>) {
    let mut stream = None;
    loop {
        let mut ended = BTreeMap::new();
        // If the timeout interrupts an event, the next iteration reads the rest.
        let _ = timeout(POLL_INTERVAL, count_ended(&client, &mut stream, &mut ended)).await;
        let event = match snapshot(&client).await {
            Ok(snapshot) => UiEvent::Snapshot(Box::new(Snapshot { ended, ..snapshot })),
            Err(error) => UiEvent::PollFailed(error),
        };
        if events.send(event).is_err() {
            return;
        }
    }
}

/// Reads the ledger until the receiver is gone. Blocks its thread.
pub(super) fn commands(events: &UnboundedSender<UiEvent>) {
    while events.send(UiEvent::Commands(local_commands::read())).is_ok() {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Polls for incidents until the receiver is gone. The longer the server takes to answer, the
/// longer the pause.
pub(super) async fn incidents(client: Client, events: UnboundedSender<UiEvent>) {
    loop {
        let started = Instant::now();
        // Errors are ignored, since `snapshots` reports them.
        if let Ok(Incidents { incidents }) = client.get("/v1/incidents").await
            && events.send(UiEvent::Incidents(incidents)).is_err()
        {
            return;
        }
        tokio::time::sleep((100 * started.elapsed()).clamp(2 * POLL_INTERVAL, 30 * POLL_INTERVAL))
            .await;
    }
}

/// Reads the state of the server, without the counts of ended tasks.
pub(super) async fn snapshot(client: &Client) -> Result<Snapshot, ClientError> {
    let of = |states: &[TaskState], limit| Filter {
        states: states.to_vec(),
        limit: Some(limit),
        ..Filter::default()
    };
    let Queues { queues } = client.get("/v1/queues").await?;
    let running = of(&[TaskState::Running, TaskState::Stopping], RUNNING_MAX);
    let running = client.tasks(&running.into()).await?.tasks;
    // Lists do not include the progress of tasks.
    let details = join_all(running.iter().map(|task| client.task(task.id))).await;
    let running = running.into_iter().zip(details).map(|(task, all)| all.unwrap_or(task)).collect();
    let dead = client.tasks(&of(&[TaskState::Dead], DEAD_MAX).into()).await?.tasks;
    Ok(Snapshot { queues, running, dead, ended: BTreeMap::new() })
}

/// Counts the tasks that end, by queue; never completes. Opens the stream of events if the last one
/// has ended.
async fn count_ended(
    client: &Client,
    stream: &mut Option<BoxStream<'static, Result<Event, ClientError>>>,
    ended: &mut BTreeMap<String, u32>,
) {
    if stream.is_none() {
        *stream = client.events().await.ok();
    }
    while let Some(events) = stream {
        match events.next().await {
            Some(Ok(Event::Task(task))) if task.state.is_final() => {
                *ended.entry(task.queue).or_insert(0) += 1
            }
            Some(Ok(_)) => {}
            Some(Err(_)) | None => *stream = None,
        }
    }
    // Without a stream, wait for the next poll.
    std::future::pending().await
}
