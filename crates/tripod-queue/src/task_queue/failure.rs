//! The error of a failed attempt.

use std::error::Error;
use std::fmt::Display;
use std::time::Duration;

use crate::command::AfterFailure;
use crate::effect::Refusal;
use crate::error::QueueError;
use crate::task::whole_ms;

/// Why an attempt has failed, and whether to retry.
///
/// Any error converts into a `Failure` by `?` or `into`, and its causes become part of the message.
/// That conversion is the reason why `Failure` does not implement `Error` itself.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_queue::Failure;
///
/// fn fetch(status: u16) -> Result<(), Failure> {
///     match status {
///         200 => Ok(()),
///         404 => Err(Failure::new("there is no such page").never_retry()),
///         503 => Err(Failure::new("the server is busy").retry_after(Duration::from_secs(30))),
///         // Retried after the backoff of the task.
///         _ => Err(std::io::Error::other("the line is dead").into()),
///     }
/// }
/// assert_eq!(fetch(500).unwrap_err().message(), "the line is dead");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    message: String,
    retry: AfterFailure,
}

impl Failure {
    /// Creates a failure after which the task is retried, after its
    /// [backoff](crate::NewTask::backoff), if it has attempts left.
    #[must_use]
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), retry: AfterFailure::Backoff }
    }

    /// Creates a failure from anything that can be printed, such as an `anyhow::Error` with its
    /// causes.
    ///
    /// # Examples
    /// ```
    /// use tripod_queue::Failure;
    ///
    /// fn parse(text: &str) -> Result<u16, String> {
    ///     text.parse().map_err(|_| format!("{text} is no port"))
    /// }
    ///
    /// fn connect(port: &str) -> Result<u16, Failure> {
    ///     parse(port).map_err(Failure::of)
    /// }
    /// assert_eq!(connect("x").unwrap_err().message(), "x is no port");
    /// ```
    #[must_use]
    pub fn of(error: impl Display) -> Self {
        // The alternate form `{:#}` includes all causes, for types that support it.
        Self::new(format!("{error:#}"))
    }

    /// Makes the task [dead](crate::TaskState::Dead) at once, because a retry would not help.
    #[must_use]
    pub fn never_retry(self) -> Self {
        Self { retry: AfterFailure::Never, ..self }
    }

    /// Retries the task after `delay` instead of its backoff, if it has attempts left.
    #[must_use]
    pub fn retry_after(self, delay: Duration) -> Self {
        Self { retry: AfterFailure::After { delay_ms: whole_ms(delay) }, ..self }
    }

    /// Returns the message that is stored with the task.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Creates the failure for data that the queue has not saved; `what` names the data. The task
    /// is not retried if a retry would be refused for the same reason.
    pub(super) fn unsaved(what: &str, error: &QueueError) -> Self {
        let message = match error.to_string() {
            message if message.starts_with("cannot save step") => message,
            cause => format!("cannot save {what}: {cause}"),
        };
        match error {
            QueueError::TooLarge { .. }
            | QueueError::Json { .. }
            | QueueError::Server { status: 413 | 422, .. }
            | QueueError::Refused(
                Refusal::StepTooLarge { .. }
                | Refusal::StepTaken { .. }
                | Refusal::InvalidChild { .. },
            ) => Self::new(message).never_retry(),
            _ => Self::new(message),
        }
    }

    pub(super) fn retry(&self) -> AfterFailure {
        self.retry
    }
}

impl<E: Error> From<E> for Failure {
    fn from(error: E) -> Self {
        let mut message = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            let text = error.to_string();
            // Many errors already include the text of their cause.
            if !message.ends_with(&text) {
                message.push_str(": ");
                message.push_str(&text);
            }
            cause = error.source();
        }
        Self::new(message)
    }
}
