//! An observer that records what a queue has acknowledged, and checks the queue against it.
//!
//! It only knows the responses to callers, as [`Event`]s, which can also be sent through a pipe as
//! text, and the tasks that the queue returns, as [`Seen`]. So it works for a handle, a process
//! that is killed, and a server. The order of events from different callers does not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// A response to a caller, or a request about to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Added {
        task: u64,
    },
    Leased {
        task: u64,
        token: u64,
    },
    /// Sent before the request, since there may be no response.
    Completing {
        task: u64,
        token: u64,
    },
    Completed {
        task: u64,
        token: u64,
    },
    /// Sent before the request. A released lease does not count as an attempt.
    Releasing {
        task: u64,
        token: u64,
    },
    /// Sent before the request.
    Cancelling {
        task: u64,
    },
}

impl fmt::Display for Event {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, task, token) = match *self {
            Self::Added { task } => ("added", task, 0),
            Self::Leased { task, token } => ("leased", task, token),
            Self::Completing { task, token } => ("completing", task, token),
            Self::Completed { task, token } => ("completed", task, token),
            Self::Releasing { task, token } => ("releasing", task, token),
            Self::Cancelling { task } => ("cancelling", task, 0),
        };
        write!(formatter, "{name} {task} {token}")
    }
}

impl FromStr for Event {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let words: Vec<_> = line.split(' ').collect();
        let [name, task, token] = words[..] else { return Err(format!("{line:?} is no event")) };
        let number = |word: &str| word.parse().map_err(|_| format!("{line:?} has no number"));
        let task = number(task)?;
        let token = number(token)?;
        match name {
            "added" => Ok(Self::Added { task }),
            "leased" => Ok(Self::Leased { task, token }),
            "completing" => Ok(Self::Completing { task, token }),
            "completed" => Ok(Self::Completed { task, token }),
            "releasing" => Ok(Self::Releasing { task, token }),
            "cancelling" => Ok(Self::Cancelling { task }),
            _ => Err(format!("{line:?} is no event")),
        }
    }
}

/// A task as returned by the queue.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    /// In lower case.
    pub(crate) state: String,
    pub(crate) attempts: u32,
    /// The token of its last ended attempt; 0 if there is none.
    pub(crate) end_token: u64,
}

#[derive(Debug, Default)]
struct Account {
    is_added: bool,
    leases: BTreeSet<u64>,
    completing: BTreeSet<u64>,
    completed: BTreeSet<u64>,
    releasing: BTreeSet<u64>,
    is_cancelling: bool,
}

/// Everything recorded about a queue that keeps its tasks and never retries ended ones.
#[derive(Debug, Default)]
pub(crate) struct Book {
    accounts: BTreeMap<u64, Account>,
    token_max: u64,
    /// Every lease from now on must have a larger token.
    token_floor: u64,
}

impl Book {
    /// Records an event.
    ///
    /// # Errors
    /// If it contradicts earlier events.
    pub(crate) fn record_event(&mut self, event: Event) -> Result<(), String> {
        let (Event::Added { task }
        | Event::Leased { task, .. }
        | Event::Completing { task, .. }
        | Event::Completed { task, .. }
        | Event::Releasing { task, .. }
        | Event::Cancelling { task }) = event;
        let account = self.accounts.entry(task).or_default();
        let is_new = match event {
            Event::Added { .. } => !std::mem::replace(&mut account.is_added, true),
            Event::Leased { token, .. } => {
                self.token_max = self.token_max.max(token);
                token > self.token_floor && account.leases.insert(token)
            }
            Event::Completing { token, .. } => {
                account.leases.contains(&token) && {
                    account.completing.insert(token);
                    true
                }
            }
            Event::Completed { token, .. } => {
                account.completed.insert(token);
                account.completed.len() == 1
            }
            Event::Releasing { token, .. } => {
                account.releasing.insert(token);
                true
            }
            Event::Cancelling { .. } => {
                account.is_cancelling = true;
                true
            }
        };
        if is_new { Ok(()) } else { Err(format!("{event} cannot be, after {account:?}")) }
    }

    /// Records that the queue was reopened, so no more responses to earlier requests will come.
    pub(crate) fn turn_page(&mut self) {
        self.token_floor = self.token_max;
    }

    /// The number of tasks that were added, according to the events.
    pub(crate) fn len(&self) -> usize {
        self.accounts.values().filter(|account| account.is_added).count()
    }

    /// Checks the queue against all events; `look` returns a task.
    ///
    /// # Errors
    /// The first contradiction.
    pub(crate) fn check(&self, look: impl Fn(u64) -> Option<Seen>) -> Result<(), String> {
        for (task, account) in &self.accounts {
            let Some(seen) = look(*task) else {
                return Err(format!("task {task} is lost: {account:?}"));
            };
            account
                .check(&seen)
                .map_err(|what| format!("task {task} {what}: {seen:?} {account:?}"))?;
        }
        Ok(())
    }
}

impl Account {
    fn check(&self, seen: &Seen) -> Result<(), &'static str> {
        let has_succeeded = seen.state == "succeeded";
        let runs = self.leases.difference(&self.releasing).count();
        if (seen.attempts as usize) < runs {
            return Err("was run more often than it was leased");
        }
        let is_undone = |token: &u64| !has_succeeded || seen.end_token != *token;
        if self.completed.first().is_some_and(is_undone) {
            return Err("was completed, and is not any more");
        }
        if has_succeeded && !self.completing.contains(&seen.end_token) {
            return Err("was completed by nobody");
        }
        if has_succeeded && self.leases.last() != Some(&seen.end_token) {
            return Err("was completed by who had lost it");
        }
        if seen.state == "cancelled" && !self.is_cancelling {
            return Err("was cancelled by nobody");
        }
        Ok(())
    }
}

#[test]
fn a_contradiction_is_found() {
    let (task, leased) = (7, |token| Event::Leased { task: 7, token });
    let seen = |state: &'static str, attempts, end_token| {
        move |_| Some(Seen { state: state.to_owned(), attempts, end_token })
    };
    let mut book = Book::default();
    book.record_event(Event::Added { task }).unwrap();
    assert!(book.record_event(Event::Added { task }).is_err());
    assert!(book.check(|_| None).unwrap_err().contains("lost"));
    book.record_event(leased(3)).unwrap();
    assert!(book.check(seen("queued", 0, 0)).unwrap_err().contains("more often"));
    assert!(book.check(seen("succeeded", 1, 3)).unwrap_err().contains("nobody"));
    book.record_event(Event::Completing { task, token: 3 }).unwrap();
    book.check(seen("succeeded", 1, 3)).unwrap();
    book.record_event(Event::Completed { task, token: 3 }).unwrap();
    assert!(book.check(seen("queued", 1, 0)).unwrap_err().contains("not any more"));
    book.record_event(leased(5)).unwrap();
    assert!(book.check(seen("succeeded", 2, 3)).unwrap_err().contains("who had lost it"));
    book.turn_page();
    assert!(book.record_event(leased(4)).is_err());
    assert_eq!(leased(4).to_string().parse(), Ok(leased(4)));
}
