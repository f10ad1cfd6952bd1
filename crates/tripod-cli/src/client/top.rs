//! `tripod top`: shows queues, running and dead tasks on the whole terminal, with keys to change
//! them.
//!
//! [`state`] holds the displayed data and handles keys, and [`draw`] renders it; both are pure.
//! [`watch`] polls the server, and [`screen`] controls the terminal. This file connects them.

use std::io::{self, IsTerminal};
use std::pin::pin;

use axum::body::Bytes;
use clap::Args;
use futures_util::{Stream, StreamExt};
use ratatui::Terminal;
use ratatui::backend::TermionBackend;
use ratatui::termion::event::Key;
use ratatui::termion::input::TermRead;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tripod_api::{BulkAction, Filter, Incident, TaskState};

use super::address::ServerArgs;
use super::change;
use super::events::{Decoder, Event};
use super::server::Server;
use super::table::now;
use super::{ClientError, Done, print_json};
use screen::Screen;
use state::{Action, Snapshot, Top};

mod draw;
mod screen;
mod state;
#[cfg(test)]
mod tests;
mod watch;

const AFTER_HELP: &str = "\
Keys: Tab selects the next list, the arrows or j and k a line in it. c cancels a running task, r retries a dead one, \
p pauses or resumes a queue, q quits.

Exit codes: 0 done, 2 bad usage, 3 server unreachable.";

/// Watch queues, running tasks and dead tasks live.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct TopArgs {
    /// Print a JSON object for each change of a task instead
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

/// An event for the user interface.
#[derive(Debug)]
enum UiEvent {
    Key(Key),
    Snapshot(Box<Snapshot>),
    /// An error, or the result of an action.
    Note(String),
    Incidents(Vec<Incident>),
    /// The terminal is gone.
    Hangup,
}

/// Runs `tripod top`.
pub(super) async fn run(args: &TopArgs) -> Done {
    let server = Server::find(&args.server)?;
    if args.json {
        return print_events(&server).await;
    }
    if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        let problem = "`tripod top` needs a terminal; `tripod queues` and `tripod ls` do not";
        return Err(ClientError::Usage(problem.to_owned()));
    }
    // If there is no server, report that before the screen changes.
    let first = watch::snapshot(&server).await?;
    show(server, first).await
}

/// With several members, it goes on with the next when a stream ends.
async fn print_events(server: &Server) -> Done {
    let mut parts = server.stream("/v1/events").await?;
    loop {
        match print_stream(parts).await {
            Err(error) if !error.is_outage() => return Err(error),
            ended if !server.has_several() => return ended.map(|()| true),
            _ => {}
        }
        parts = super::wait::patiently(|| server.stream("/v1/events")).await?;
        // Nobody knows how many.
        print_json(&tripod_api::Missed { missed: 0 })?;
    }
}

async fn print_stream(
    mut parts: impl Stream<Item = Result<Bytes, ClientError>> + Unpin,
) -> Result<(), ClientError> {
    let mut decoder = Decoder::default();
    while let Some(part) = parts.next().await {
        for event in decoder.push(&part?) {
            match event {
                Event::Task(task) => print_json(&task)?,
                Event::Missed(missed) => print_json(&missed)?,
            }
        }
    }
    Ok(())
}

/// Shows the server until the user quits.
async fn show(server: Server, first: Snapshot) -> Done {
    let mut end = pin!(end_signal()?);
    let mut resized = signal(SignalKind::window_change())?;
    let (sender, mut events) = unbounded_channel();
    tokio::spawn(watch::watch(server.clone(), sender.clone()));
    tokio::spawn(watch::watch_incidents(server.clone(), sender.clone()));
    let keys = sender.clone();
    std::thread::spawn(move || read_keys(&keys));

    let mut top = Top::new(server.address().to_string(), first);
    let _screen = Screen::take()?;
    let mut terminal = Terminal::new(TermionBackend::new(io::stdout()))?;
    loop {
        terminal.draw(|frame| draw::draw(frame, &top, now()))?;
        let heard = tokio::select! {
            heard = events.recv() => heard,
            _ = resized.recv() => continue,
            () = &mut end => return Ok(true),
        };
        match heard {
            Some(UiEvent::Key(key)) => match top.press(key) {
                Some(Action::Quit) => return Ok(true),
                Some(action) => {
                    drop(tokio::spawn(carry_out(server.clone(), action, sender.clone())))
                }
                None => {}
            },
            Some(UiEvent::Snapshot(snapshot)) => top.update(*snapshot),
            Some(UiEvent::Incidents(incidents)) => top.incidents = incidents,
            Some(UiEvent::Note(note)) => top.note = note,
            Some(UiEvent::Hangup) | None => return Ok(true),
        }
    }
}

/// Completes after a signal to end the process, so that the terminal can be restored first.
fn end_signal() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

fn read_keys(events: &UnboundedSender<UiEvent>) {
    for key in io::stdin().keys().map_while(Result::ok) {
        if events.send(UiEvent::Key(key)).is_err() {
            return;
        }
    }
    let _ = events.send(UiEvent::Hangup);
}

async fn carry_out(server: Server, action: Action, events: UnboundedSender<UiEvent>) {
    let change = async |change, id: u64, states: Vec<TaskState>| {
        let search = Filter { states, ..Filter::default() }.into();
        let answers = change::apply(change, &server, &[id], &search).await?.answers;
        let left = || format!("task {id} has changed meanwhile, and is left alone");
        Ok(if answers.is_empty() { left() } else { action.done() })
    };
    let switch =
        async |queue, verb| change::switch(&server, queue, verb).await.map(|_| action.done());
    let done = match &action {
        Action::Cancel(id) => change(BulkAction::Cancel, *id, BulkAction::Cancel.states()).await,
        Action::Retry(id) => change(BulkAction::Retry, *id, vec![TaskState::Dead]).await,
        Action::Pause(queue) => switch(queue, "pause").await,
        Action::Resume(queue) => switch(queue, "resume").await,
        Action::Quit => return,
    };
    let note = done.unwrap_or_else(|error| error.to_string());
    let _ = events.send(UiEvent::Note(note));
}
