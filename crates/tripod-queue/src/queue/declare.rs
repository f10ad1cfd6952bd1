//! Checks the functions that a worker declares, and logs those that are news.

use std::time::SystemTime;

use super::DurableQueue;
use crate::command::Action;
use crate::error::QueueError;
use crate::function::Function;
use crate::time::Timestamp;

impl DurableQueue {
    /// Declares the options and the schedules of functions. Returns for each whether this version
    /// of it applies.
    ///
    /// A task gets each option of its function that its caller has not given, however it is added.
    /// Tasks that wait already get these options too. The function's schedules replace those of its
    /// earlier versions.
    ///
    /// A worker calls this before it leases tasks, and then every 15 s. A newer version of a
    /// function applies at once. An older version applies only once no worker has repeated the
    /// present one for a minute. A version is the newer one if it was first declared later, unless
    /// its [code](Function::code) was written earlier.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if a queue does not exist, or if another schedule has the name of
    /// one of these; [`QueueError::Recurrence`]; [`QueueError::TooLarge`];
    /// [`QueueError::NotUpgraded`]. After these, nothing has changed. Also the errors of every
    /// call.
    pub async fn declare(&self, functions: Vec<Function>) -> Result<Vec<bool>, QueueError> {
        let now = Timestamp::from(SystemTime::now()).max(self.look(|table| table.now()));
        let mut all = Vec::new();
        for function in functions {
            let scheduled = function.schedules.iter().map(|(_, schedule)| &schedule.task);
            for task in scheduled.chain([&function.options]) {
                self.text_bytes(std::slice::from_ref(task))?;
            }
            all.push(function.declaration(now)?);
        }
        let declarations: Vec<_> =
            self.look(|table| all.iter().filter(|it| table.is_news(it, now)).cloned().collect());
        if !declarations.is_empty() {
            self.act(Action::Declare { declarations }).await?;
        }
        Ok(self.look(|table| all.iter().map(|it| table.applies(it)).collect()))
    }
}
