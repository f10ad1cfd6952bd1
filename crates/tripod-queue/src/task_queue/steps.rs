//! The parts of a task that later attempts do not repeat: steps, children and sleep.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::attempt::Attempt;
use super::failure::Failure;
use super::items;
use super::leased::{AttemptEnding, ResumeCondition};
use crate::effect::Refusal;
use crate::error::QueueError;
use crate::task::{NewTask, TaskState, whole_ms};
use crate::typed::to_json;

/// The maximum number of children of one step. A step with more is refused. A server has the same
/// limit, so a handler can move to a server unchanged.
const CHILDREN_MAX: usize = 10_000;

impl Attempt {
    /// Runs `code` and saves its result, unless an earlier attempt has saved one under `name`.
    /// Either way, returns the result as read back from JSON.
    ///
    /// The process can die just before it saves, so `code` gets an idempotency key for other
    /// services, which no other step and no other task has. If `code` itself waits by
    /// [`map`](Self::map) or [`sleep`](Self::sleep), it runs again afterwards.
    ///
    /// The handler is dropped here if the task was cancelled, or the result cannot be saved. The
    /// task is dead at once if this attempt has used `name` before, or the result is beyond [a
    /// limit](crate::DurableQueue::save) or cannot be read back as a `T`. Earlier steps stay.
    ///
    /// # Errors
    /// The error of `code`; nothing is saved then.
    ///
    /// # Examples
    /// ```
    /// use tripod_queue::{Attempt, Failure};
    ///
    /// # async fn charge(cents: u32, key: String) -> std::io::Result<String> { Ok(key) }
    /// async fn order(attempt: Attempt, cents: u32) -> Result<String, Failure> {
    ///     attempt.step("charge", async |key| Ok(charge(cents, key).await?)).await
    /// }
    /// ```
    pub async fn step<T, W>(&self, name: &str, code: impl FnOnce(String) -> W) -> Result<T, Failure>
    where
        T: Serialize + DeserializeOwned,
        W: Future<Output = Result<T, Failure>>,
    {
        let held = &*self.held;
        held.run.take_name(name).await?;
        let result = match held.lease.steps.get(name) {
            Some(saved) => read_back(name, saved),
            None => {
                held.run.go_on().await?;
                let (result, _running) =
                    held.run.step(code(format!("{}:{name}", held.lease.idempotency_key))).await?;
                self.save(name, result).await
            }
        };
        match result {
            Ok(result) => Ok(result),
            Err(ending) => held.run.end(ending).await,
        }
    }

    async fn save<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        result: T,
    ) -> Result<T, AttemptEnding> {
        let json = to_json("its result", &result).map_err(|error| unsaved(name, &error))?;
        drop(result);
        // Read the result back before saving it, so that nothing is saved that later attempts could
        // not read.
        let result = read_back(name, &json)?;
        let claim = self.claim();
        let step = name.to_owned();
        let lease = self.held.duration;
        match self
            .held
            .write(async move |source| source.save(claim, &step, &json, lease).await)
            .await
        {
            Ok(TaskState::Stopping) => Err(AttemptEnding::GivenBack),
            Ok(_) => Ok(result),
            Err(error) => Err(unsaved(name, &error)),
        }
    }

    /// Adds a child task for each of up to 10,000 items, waits for all, and returns their results
    /// in the order of the items.
    ///
    /// `handler` is the children's kind in this task's queue, if this task's handler has a
    /// [kind](crate::Registration::kind). Otherwise `handler` is the name of their queue. The
    /// children inherit the priority, key and labels.
    ///
    /// The task waits as in [`sleep`](Self::sleep), unless there are no items. Later attempts must
    /// come with the same items, in any order, and get each result in the place of its item. With
    /// other items the task is dead at once, so produce items that could change inside a step.
    /// Names and limits are as for a [`step`](Self::step).
    ///
    /// # Errors
    /// A failure that names the first child that is dead or cancelled, or whose result cannot be
    /// read as an `R`. If the handler returns this failure, the task is dead at once.
    ///
    /// # Examples
    /// ```
    /// use tripod_queue::{Attempt, DurableQueue, Failure, TaskQueue};
    /// use tripod_scheduler::TaskScheduler;
    ///
    /// async fn sum(attempt: Attempt, last: u32) -> Result<u32, Failure> {
    ///     let squares: Vec<u32> = attempt.map("squares", "square", 1..=last).await?;
    ///     Ok(squares.iter().sum())
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let scheduler = TaskScheduler::builder().build()?;
    /// let queue = TaskQueue::new(DurableQueue::open(directory.path())?, &scheduler)?;
    /// queue.register("square", async |_, side: u32| Ok(side * side)).await?;
    /// queue.register("sum", sum).await?;
    /// let added = queue.enqueue("sum", &3).await?;
    /// assert_eq!(queue.durable().wait(added.id).await.expect("it is kept").result::<u32>()?, 14);
    /// # Ok(())
    /// # }
    /// ```
    pub fn map<R: DeserializeOwned>(
        &self,
        name: &str,
        handler: &str,
        items: impl IntoIterator<Item: Serialize>,
    ) -> Children<R> {
        let parent = self.task();
        let kind = Arc::<str>::from(handler);
        let queue = if self.held.has_kind { &parent.queue } else { &kind };
        let items = items.into_iter().take(CHILDREN_MAX + 1);
        let tasks = items.map(|item| {
            let task = NewTask::json(Arc::clone(queue), &item)?;
            Ok(task.kind(Arc::clone(&kind)).priority(parent.priority))
        });
        Children {
            attempt: self.clone(),
            name: name.into(),
            tasks: tasks.collect(),
            result: PhantomData,
        }
    }

    /// Sleeps for `duration`, unless an earlier attempt has slept under `name`.
    ///
    /// The handler is dropped, so the task holds no worker and no memory, and uses up no attempt.
    /// Afterwards the handler runs again from the top, perhaps in another process. A sleep takes
    /// effect once it is polled, and joined sleeps run concurrently. A step that is running at the
    /// same time has 30 s to finish. The handler must await the sleep rather than block its thread
    /// on it.
    ///
    /// # Errors
    /// Fails only when it is called from code that outlives the handler, such as a spawned task.
    /// The attempt has then ended.
    pub async fn sleep(&self, name: &str, duration: Duration) -> Result<(), Failure> {
        self.held.run.take_name(name).await?;
        if self.held.lease.steps.contains_key(name) {
            return Ok(());
        }
        let wait = ResumeCondition {
            sleeps: vec![name.into()],
            delay_ms: whole_ms(duration),
            ..ResumeCondition::default()
        };
        self.held.run.end(AttemptEnding::Waits(wait)).await
    }
}

/// The children of a step, which are added when this is awaited; created by [`Attempt::map`].
#[must_use = "no child is added before this is awaited"]
pub struct Children<R> {
    attempt: Attempt,
    name: Arc<str>,
    tasks: Result<Vec<NewTask>, QueueError>,
    result: PhantomData<fn() -> R>,
}

impl<R: DeserializeOwned> Children<R> {
    /// Sets the options of each child, such as its attempts. A child can have no unique key and no
    /// dependencies.
    pub fn each(self, options: impl FnMut(NewTask) -> NewTask) -> Self {
        Self { tasks: self.tasks.map(|tasks| tasks.into_iter().map(options).collect()), ..self }
    }

    /// Waits for the children, and returns the result or the failure of each.
    ///
    /// # Errors
    /// As [`Attempt::sleep`].
    pub async fn outcomes(self) -> Result<Vec<Result<R, Failure>>, Failure> {
        let Self { attempt: Attempt { held, .. }, name, tasks, .. } = self;
        held.run.take_name(&name).await?;
        if let Some(outcomes) = held.lease.outcomes.children.get(&name) {
            let role = format!("a child in step {name:?}");
            let note = held.lease.steps.get(&items::note_name(&name)).map(|json| &**json);
            let tasks = tasks.unwrap_or_default();
            if let Some(places) = items::places(note, &tasks, outcomes.len()) {
                return Ok(places.into_iter().map(|place| outcomes[place].parse(&role)).collect());
            }
            let message = format!(
                "step {name:?} has other items than when it added its children ({} now, {} then); get the items from a \
                 step of their own",
                tasks.len(),
                outcomes.len()
            );
            return held.run.end(AttemptEnding::Failed(Failure::new(message).never_retry())).await;
        }
        let ending = match tasks.and_then(|tasks| Ok(checked(&name, tasks)?)) {
            Ok(tasks) if tasks.is_empty() => return Ok(Vec::new()),
            Ok(tasks) => {
                let notes = vec![(items::note_name(&name), items::note(&tasks))];
                AttemptEnding::Waits(ResumeCondition {
                    children: vec![(name, tasks)],
                    notes,
                    ..ResumeCondition::default()
                })
            }
            Err(error) => unsaved(&name, &error),
        };
        held.run.end(ending).await
    }
}

impl<R: DeserializeOwned + 'static> IntoFuture for Children<R> {
    type Output = Result<Vec<R>, Failure>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.outcomes().await?.into_iter().collect() })
    }
}

impl<R> fmt::Debug for Children<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Children").field("name", &self.name).finish_non_exhaustive()
    }
}

fn checked(name: &Arc<str>, children: Vec<NewTask>) -> Result<Vec<NewTask>, Refusal> {
    let step = Arc::clone(name);
    if children.len() > CHILDREN_MAX {
        let reason = format!("it has too many children, and the limit is {CHILDREN_MAX}").into();
        return Err(Refusal::StepTooLarge { step, reason });
    }
    if children.iter().any(|child| child.unique.is_some() || !child.after.is_empty()) {
        return Err(Refusal::InvalidChild { step });
    }
    Ok(children)
}

fn read_back<T: DeserializeOwned>(name: &str, json: &[u8]) -> Result<T, AttemptEnding> {
    serde_json::from_slice(json).map_err(|error| {
        let message = format!("cannot read the result of step {name:?} back from JSON: {error}");
        AttemptEnding::Failed(Failure::new(message).never_retry())
    })
}

fn unsaved(name: &str, error: &QueueError) -> AttemptEnding {
    AttemptEnding::Failed(Failure::unsaved(&format!("step {name:?}"), error))
}
