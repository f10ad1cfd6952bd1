//! The rules of a queue beyond its limits: whether keys take turns, and which queues get notices of
//! dead and late tasks.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};

use crate::codec::{record, variants};
use crate::task::whole_ms;

/// Whether the keys of a queue take turns, and which queues get notices of its dead and late tasks.
///
/// A *notice* is a task of the highest priority, with the kind `on_dead` or `on_late`. Its payload
/// is a JSON object:
///
/// | field | |
/// |---|---|
/// | `queue` | the queue of the dead or late tasks |
/// | `count` | their number; late ones are counted up to 100,000 |
/// | `tasks` | the IDs of the first 100 |
/// | `errors` | the five most frequent errors of those, each as `error` and `count` |
/// | `text` | a sentence for people |
///
/// The next notice of the same kind follows after a minute at the earliest, and not before a worker
/// has taken this one. It covers all tasks that died in between. Notices and their children have
/// the label `tripod.notice`, and cause no notices.
///
/// # Examples
/// ```
/// use tripod_queue::{Policy, Recipient};
///
/// let policy = Policy::default().fair(true).on_dead(Recipient::new("alerts"));
/// assert_eq!(policy.on_dead(None), Policy::default().fair(true));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    /// Whether keys take turns.
    pub fair: bool,
    /// The queue that gets notices of dead tasks.
    pub on_dead: Option<Recipient>,
    /// The queue that gets notices of late tasks.
    pub on_late: Option<Recipient>,
    /// How long a task can wait before it is late, in milliseconds.
    pub late_after_ms: u64,
}

record!(Policy { fair, on_dead, on_late, late_after_ms });

impl Default for Policy {
    fn default() -> Self {
        Self { fair: false, on_dead: None, on_late: None, late_after_ms: 300_000 }
    }
}

impl Policy {
    /// Lets [keys](crate::NewTask::key) take turns; default: the oldest task starts first.
    ///
    /// Within a priority, the key with the fewest running tasks goes first, and among equals the
    /// one whose tasks have held workers for the least time. Tasks without a key share one turn.
    #[must_use]
    pub fn fair(self, fair: bool) -> Self {
        Self { fair, ..self }
    }

    /// Sets who gets a notice when tasks die; default: nobody.
    #[must_use]
    pub fn on_dead(self, recipient: impl Into<Option<Recipient>>) -> Self {
        Self { on_dead: recipient.into(), ..self }
    }

    /// Sets who gets notices while tasks are late and the queue is not paused; default: nobody.
    #[must_use]
    pub fn on_late(self, recipient: impl Into<Option<Recipient>>) -> Self {
        Self { on_late: recipient.into(), ..self }
    }

    /// Sets how long a task can wait for a worker or a limit before it is late; default: 5 minutes.
    #[must_use]
    pub fn late_after(self, age: Duration) -> Self {
        Self { late_after_ms: whole_ms(age), ..self }
    }

    /// Returns the recipients of both kinds of notices.
    pub fn recipients(&self) -> impl Iterator<Item = &Recipient> {
        self.on_dead.iter().chain(&self.on_late)
    }

    pub(crate) fn recipient(&self, topic: Topic) -> Option<&Recipient> {
        match topic {
            Topic::Dead => self.on_dead.as_ref(),
            Topic::Late => self.on_late.as_ref(),
        }
    }
}

/// The queue that gets the notices of a [`Policy`]. It takes them even if it is closed or full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient {
    pub(crate) queue: Arc<str>,
    /// The extra fields for the payload of each notice, as the text of a JSON object.
    pub(crate) fields: Arc<str>,
}

record!(Recipient { queue, fields });

impl Recipient {
    /// Sends notices to `queue`. That may be the same queue that the notices are about.
    pub fn new(queue: impl Into<Arc<str>>) -> Self {
        Self::with_fields(queue, Map::new())
    }

    /// Sends notices to `queue`, and adds `fields` to the payload of each. They cannot replace the
    /// standard fields of a notice.
    pub fn with_fields(queue: impl Into<Arc<str>>, fields: Map<String, Value>) -> Self {
        Self { queue: queue.into(), fields: Value::Object(fields).to_string().into() }
    }

    /// Returns the name of the queue.
    #[must_use]
    pub fn queue(&self) -> &str {
        &self.queue
    }

    /// Returns the extra fields that are added to the payload of each notice.
    #[must_use]
    pub fn fields(&self) -> Map<String, Value> {
        serde_json::from_str(&self.fields).unwrap_or_default()
    }
}

/// What a notice is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    Dead,
    Late,
}

variants!(Topic { 0 => Dead {}, 1 => Late {} });

impl Topic {
    pub(crate) const ALL: [Self; 2] = [Self::Dead, Self::Late];

    /// The task kind of the notices about this topic.
    pub(crate) const fn kind(self) -> &'static str {
        match self {
            Self::Dead => "on_dead",
            Self::Late => "on_late",
        }
    }
}
