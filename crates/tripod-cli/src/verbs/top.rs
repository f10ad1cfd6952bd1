//! `tripod top`: shows the commands that use the budget of this machine, and a server's queues,
//! running tasks and dead tasks. Keys pause queues, and cancel or retry tasks.
//!
//! [`state`] holds the displayed data and handles keys, and [`draw`] renders it; both are pure.
//! [`poll`] polls the ledger and the server, and [`screen`] controls the terminal. This file
//! connects them.

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::thread;

use clap::Args;
use futures_util::StreamExt;
use ratatui::Terminal;
use ratatui::backend::TermionBackend;
use ratatui::termion::event::Key;
use ratatui::termion::input::TermRead;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tripod_api::{BulkAction, Filter, Incident, Missed, TaskState};
use tripod_client::{Client, ClientError, Event, retry_during_outage};
use tripod_os::signal::{self, SIGHUP, SIGINT, SIGTERM, SIGWINCH};
use tripod_runner::signals::Signals;
use tripod_share::Listing;
use tripod_text::failure::{Failure, OutputError, VerbResult};

use super::output::print_json;
use super::remote::display::now;
use super::remote::{RuntimeError, ServerArgs, client_failure, local_commands};
use screen::RawScreen;
use state::{Snapshot, TopState, UserAction};

mod draw;
mod poll;
mod screen;
mod state;
#[cfg(test)]
mod tests;

const AFTER_HELP: &str = "\
It needs no server if commands of share, map or run use the budget of this machine when it starts.

Keys: Tab selects the next list, the arrows or j and k a line in it. c cancels a running task, r retries a dead one, \
p pauses or resumes a queue, q quits.

Exit codes: 0 done, 2 bad usage, 3 server unreachable.";

/// Watch running commands, queues and tasks live.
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
    Commands(Listing),
    /// Why the server has given no snapshot.
    PollFailed(ClientError),
    /// The result of an action.
    Note(String),
    Incidents(Vec<Incident>),
    /// The terminal is gone.
    Hangup,
}

#[derive(Debug, thiserror::Error)]
#[error("`tripod top` needs a terminal")]
struct NoTerminal;

pub(super) async fn run(args: &TopArgs) -> VerbResult {
    let client = args.server.client_without_waiting()?;
    if args.json {
        return print_events(&client)
            .await
            .map_err(|failure| failure.map_error(local_commands::failure_with_pointer));
    }
    if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        return Err(Failure::usage(NoTerminal)
            .hint("`tripod share ls`, `tripod queues` and `tripod ls` do not"));
    }
    let commands = local_commands::read();
    let needs_server = commands.rows.is_empty() || args.server.named().is_some();
    // Report a failure before the screen changes.
    let first = match poll::snapshot(&client).await {
        Err(ClientError::NoServer(_)) if !needs_server => None,
        first => Some(first?),
    };
    let mut top = TopState::new(client.address().to_string(), first);
    top.commands = commands;
    let inputs = Inputs::start(&client).map_err(RuntimeError)?;
    show(client, top, inputs).await.map_err(OutputError::from)?;
    Ok(ExitCode::SUCCESS)
}

/// Prints events as JSON. With several members, continues with the next member when a stream ends.
async fn print_events(client: &Client) -> VerbResult {
    let mut events = client.events().await?;
    loop {
        match events.next().await {
            Some(Ok(Event::Task(task))) => print_json(&task)?,
            Some(Ok(Event::Missed(missed))) => print_json(&missed)?,
            Some(Err(error)) if !error.is_outage() || !client.has_failover() => {
                return Err(error.into());
            }
            None if !client.has_failover() => return Ok(ExitCode::SUCCESS),
            Some(Err(_)) | None => {
                events = retry_during_outage(|| client.events()).await?;
                // The number of missed events is unknown.
                print_json(&Missed { missed: 0 })?;
            }
        }
    }
}

/// The signals and events that the screen reacts to.
struct Inputs {
    signals: Signals,
    sender: UnboundedSender<UiEvent>,
    events: UnboundedReceiver<UiEvent>,
}

impl Inputs {
    fn start(client: &Client) -> io::Result<Self> {
        // Catch the signals that end the process, so that the terminal is restored first.
        let signals = Signals::listen(signal::pipe::catch(&[SIGINT, SIGTERM, SIGHUP, SIGWINCH])?)?;
        let (sender, events) = unbounded_channel();
        tokio::spawn(poll::snapshots(client.clone(), sender.clone()));
        tokio::spawn(poll::incidents(client.clone(), sender.clone()));
        let listings = sender.clone();
        thread::Builder::new()
            .name("ledger".to_owned())
            .spawn(move || poll::commands(&listings))?;
        let keys = sender.clone();
        thread::Builder::new().name("keys".to_owned()).spawn(move || read_keys(&keys))?;
        Ok(Self { signals, sender, events })
    }
}

/// Updates the screen until the user quits.
async fn show(client: Client, mut top: TopState, inputs: Inputs) -> io::Result<()> {
    let Inputs { mut signals, sender, mut events } = inputs;
    let _screen = RawScreen::enter()?;
    let mut terminal = Terminal::new(TermionBackend::new(io::stdout()))?;
    loop {
        terminal.draw(|frame| draw::draw(frame, &top, now()))?;
        let event = tokio::select! {
            event = events.recv() => event,
            signal = signals.next() => match signal {
                Some(SIGWINCH) => continue,
                _ => return Ok(()),
            },
        };
        match event {
            Some(UiEvent::Key(key)) => match top.press(key) {
                Some(UserAction::Quit) => return Ok(()),
                Some(action) => drop(tokio::spawn(perform(client.clone(), action, sender.clone()))),
                None => {}
            },
            Some(UiEvent::Snapshot(snapshot)) => top.update(*snapshot),
            Some(UiEvent::Commands(commands)) => top.commands = commands,
            Some(UiEvent::PollFailed(ClientError::NoServer(_))) if !top.has_server => {}
            Some(UiEvent::PollFailed(error)) => {
                top.outage = Some(client_failure(error).to_string())
            }
            Some(UiEvent::Incidents(incidents)) => top.incidents = incidents,
            Some(UiEvent::Note(note)) => top.note = note,
            Some(UiEvent::Hangup) | None => return Ok(()),
        }
    }
}

fn read_keys(events: &UnboundedSender<UiEvent>) {
    for key in io::stdin().keys().map_while(Result::ok) {
        if events.send(UiEvent::Key(key)).is_err() {
            return;
        }
    }
    let _ = events.send(UiEvent::Hangup);
}

async fn perform(client: Client, action: UserAction, events: UnboundedSender<UiEvent>) {
    let change = async |change, id: u64, states: Vec<TaskState>, doing: &str| {
        let search = Filter { states, ..Filter::default() }.into();
        if client.apply(change, &[id], &search).await?.answers.is_empty() {
            return Ok(format!("task {id} has changed meanwhile, and is left alone"));
        }
        Ok(format!("{doing} task {id}"))
    };
    let switch = async |queue: &str, verb, done: &str| {
        client.switch_queue(queue, verb).await.map(|_| format!("{done} queue {queue}"))
    };
    let result = match action {
        UserAction::Cancel(id) => {
            change(BulkAction::Cancel, id, BulkAction::Cancel.states(), "cancelling").await
        }
        UserAction::Retry(id) => {
            change(BulkAction::Retry, id, vec![TaskState::Dead], "retrying").await
        }
        UserAction::Pause(queue) => switch(&queue, "pause", "paused").await,
        UserAction::Resume(queue) => switch(&queue, "resume", "resumed").await,
        UserAction::Quit => return,
    };
    let note = result.unwrap_or_else(|error| client_failure(error).to_string());
    let _ = events.send(UiEvent::Note(note));
}
