//! The state of `tripod top`, and how keys change it.

use std::collections::{BTreeMap, VecDeque};

use ratatui::termion::event::Key;
use tripod_api::{Incident, Queue, Task};
use tripod_share::Listing;

/// The maximum length of the plot, in seconds.
const HISTORY_SECONDS: usize = 600;

/// The time over which to average the speed of a queue.
const SPEED_SECONDS: usize = 10;

/// The queues and tasks of the server at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshot {
    pub(super) queues: Vec<Queue>,
    pub(super) running: Vec<Task>,
    pub(super) dead: Vec<Task>,
    /// For each queue, how many tasks have ended since the last poll, a second ago.
    pub(super) ended: BTreeMap<String, u32>,
}

/// One of the lists on the screen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pane {
    #[default]
    Queues,
    Running,
    Dead,
}

/// A request for the server, or to quit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UserAction {
    Cancel(u64),
    Retry(u64),
    Pause(String),
    Resume(String),
    Quit,
}

/// The data on the screen, and the user's selection.
#[derive(Clone, Debug, Default)]
pub(super) struct TopState {
    /// The address of the server.
    pub(super) address: String,
    /// Whether the server has ever answered.
    pub(super) has_server: bool,
    pub(super) snapshot: Snapshot,
    /// The commands that use the budget of this machine.
    pub(super) commands: Listing,
    pub(super) incidents: Vec<Incident>,
    /// The list that reacts to keys.
    pub(super) pane: Pane,
    /// The selected line of each list.
    selected: [usize; 3],
    /// The number of tasks that ended in each of the last seconds, the newest last.
    history: VecDeque<BTreeMap<String, u32>>,
    /// The task to cancel if the next key confirms it.
    pub(super) to_cancel: Option<u64>,
    /// The result of the latest action or an error, until the next key.
    pub(super) note: String,
    /// Why the server does not answer, until it answers again.
    pub(super) outage: Option<String>,
}

impl TopState {
    pub(super) fn new(address: String, snapshot: Option<Snapshot>) -> Self {
        Self {
            address,
            has_server: snapshot.is_some(),
            snapshot: snapshot.unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Updates the data. The selected tasks and queue stay selected, even if their lines have
    /// moved.
    pub(super) fn update(&mut self, mut snapshot: Snapshot) {
        self.history.push_back(std::mem::take(&mut snapshot.ended));
        if self.history.len() > HISTORY_SECONDS {
            self.history.pop_front();
        }
        let [queue, running, dead] = &mut self.selected;
        keep_selection(queue, &self.snapshot.queues, &snapshot.queues, |queue| queue.name.clone());
        keep_selection(running, &self.snapshot.running, &snapshot.running, |task| task.id);
        keep_selection(dead, &self.snapshot.dead, &snapshot.dead, |task| task.id);
        self.snapshot = snapshot;
        self.has_server = true;
        self.outage = None;
    }

    /// Handles a key; returns the resulting action.
    pub(super) fn press(&mut self, key: Key) -> Option<UserAction> {
        self.note.clear();
        if let Some(id) = self.to_cancel.take() {
            return matches!(key, Key::Char('y' | 'Y')).then_some(UserAction::Cancel(id));
        }
        match key {
            Key::Char('q') | Key::Esc | Key::Ctrl('c') => return Some(UserAction::Quit),
            _ if !self.has_server => {}
            Key::Char('\t') | Key::Right => self.pane = self.pane.next(),
            Key::BackTab | Key::Left => self.pane = self.pane.next().next(),
            Key::Down | Key::Char('j') => self.select(self.selected(self.pane) + 1),
            Key::Up | Key::Char('k') => self.select(self.selected(self.pane).saturating_sub(1)),
            Key::Char('c') => self.to_cancel = self.selected_task(Pane::Running, "running"),
            Key::Char('r') => return self.selected_task(Pane::Dead, "dead").map(UserAction::Retry),
            Key::Char('p') => return self.pause(),
            _ => {}
        }
        None
    }

    /// The index of the selected line.
    pub(super) fn selected(&self, pane: Pane) -> usize {
        self.selected[pane as usize]
    }

    fn select(&mut self, line: usize) {
        let len = match self.pane {
            Pane::Queues => self.snapshot.queues.len(),
            Pane::Running => self.snapshot.running.len(),
            Pane::Dead => self.snapshot.dead.len(),
        };
        self.selected[self.pane as usize] = line.min(len.saturating_sub(1));
    }

    /// The selected task, if `pane` is active: keys must not change tasks in another list.
    fn selected_task(&mut self, pane: Pane, name: &str) -> Option<u64> {
        let tasks = if pane == Pane::Dead { &self.snapshot.dead } else { &self.snapshot.running };
        let selected =
            tasks.get(self.selected(pane)).filter(|_| self.pane == pane).map(|task| task.id);
        if selected.is_none() {
            self.note = format!("select a {name} task first, with Tab and the arrows");
        }
        selected
    }

    fn pause(&mut self) -> Option<UserAction> {
        let queue = self.snapshot.queues.get(self.selected(Pane::Queues));
        let Some(queue) = queue.filter(|_| self.pane == Pane::Queues) else {
            "select a queue first, with Tab and the arrows".clone_into(&mut self.note);
            return None;
        };
        let name = queue.name.clone();
        Some(if queue.is_paused { UserAction::Resume(name) } else { UserAction::Pause(name) })
    }

    /// How many tasks have ended in each of the last seconds, the newest last.
    pub(super) fn ended(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.history.iter().map(|second| second.values().map(|count| u64::from(*count)).sum())
    }

    /// The tasks per second that end in a queue, or in all queues.
    pub(super) fn per_second(&self, queue: Option<&str>) -> f64 {
        let recent = self.history.iter().rev().take(SPEED_SECONDS);
        let seconds = recent.len().max(1);
        let of = |second: &BTreeMap<String, u32>| match queue {
            Some(queue) => second.get(queue).copied().unwrap_or(0),
            None => second.values().sum(),
        };
        f64::from(recent.map(of).sum::<u32>()) / seconds as f64
    }
}

impl Pane {
    const fn next(self) -> Self {
        match self {
            Self::Queues => Self::Running,
            Self::Running => Self::Dead,
            Self::Dead => Self::Queues,
        }
    }
}

/// Keeps the selection on the same item, or on the same line if the item is gone.
fn keep_selection<T, K: PartialEq>(line: &mut usize, old: &[T], new: &[T], key: impl Fn(&T) -> K) {
    let selected = old.get(*line).map(&key);
    let index = new.iter().position(|item| Some(key(item)) == selected);
    *line = index.unwrap_or(*line).min(new.len().saturating_sub(1));
}
