//! A task in memory: one allocation with its state, its future, and its result.
//!
//! # Ownership
//! The word `state` holds flags and a reference count. Each other part of the cell has one owner at
//! a time:
//!
//! | part | owner |
//! |---|---|
//! | `stage` | before submission, the [`NewTask`]; then the thread that has set `RUNNING`; from `ENDED` on, the thread that finalizes the task; from `FINALIZED` on, the handle, or the finalizing thread if there is none |
//! | `waiter` | the handle while `WAITER` is not set, otherwise the thread that finalizes the task |
//! | `id`, `submitter`, `site`, `location`, `timeout` | written by the [`NewTask`] before others see the cell; read-only afterwards |
//! | `extra` | likewise, but a task that has none can get one later |
//! | `place` | written under the lock of a shard of credit, before the task's token exists; read-only afterwards |
//!
//! In this module, a *reference* is a counted one, as with `Arc`. A *token* is a reference with the
//! right to poll once. It exists while `SCHEDULED` or `RUNNING` is set, and is in exactly one
//! place: with the queue (for a task that waits to start), among the woken tasks, in a run queue,
//! or with the thread that polls. The entry in the queue has a reference of its own. The token's
//! reference and the entry's reference are released when the task is *finalized*, which is when the
//! queue records its end. Each waker, handle and context has a reference as well.
//!
//! # Stopping
//! `STOP` and `ABORT` are only set while `ENDED` is not. If an ended cell has `STOP`, the request
//! came before the end, so the value is discarded. This single atomic step decides the race between
//! a cancellation and the end.
//!
//! The design follows the task states of tokio and async-task, which also keep future and result in
//! one cell behind one atomic word. Using async-task itself would save unsafe code, but its tasks
//! cannot record why they were stopped.
#![allow(
    unsafe_code,
    reason = "a future and its result share memory, and are accessed without their type"
)]

mod handle;
mod in_place;
mod late_extra;
#[cfg(all(test, loom))]
mod model;
mod new_task;
pub(crate) mod storage;
#[cfg(all(test, not(loom)))]
mod tests;
mod timeout;
mod waker;

use std::any::TypeId;
use std::marker::PhantomData;
use std::mem::{ManuallyDrop, MaybeUninit, offset_of};
use std::panic::Location;
use std::pin::Pin;
use std::ptr::NonNull;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tripod_model::Priority;

use crate::admission::Applicant;
use crate::engine::credit::CreditSlot;
use crate::engine::current;
use crate::engine::extra::{DescribeError, Extra};
use crate::engine::kind::Kind;
use crate::engine::panics::{Panic, catch};
use crate::engine::shared::SchedulerCore;
use crate::engine::shared::site::Site;
use crate::engine::variant;
use crate::heap::Light;
use crate::queue::lifecycle::{LifecycleEnd, LifecycleEvent};
use crate::queue::prefetch::prefetch;
use crate::queue::{NEVER, TaskId};
use crate::reports::error::TaskError;
use crate::sync::{AtomicBool, AtomicU8, AtomicU64, Ordering, UnsafeCell};

pub(crate) use handle::HandleRef;
pub(crate) use in_place::PollLock;
pub(crate) use new_task::NewTask;

use late_extra::LateExtra;
use timeout::Timeout;

/// The task needs a poll, and has a token for it. Together with `RUNNING`, the task was woken
/// during its poll.
const SCHEDULED: u64 = 1;
/// A thread polls or drops the future.
const RUNNING: u64 = 1 << 1;
/// The future will not be polled again.
const ENDED: u64 = 1 << 2;
/// The queue has recorded the task's end, so the result now belongs to the handle.
const FINALIZED: u64 = 1 << 3;
/// The task ended with a panic or an error.
const FAILED: u64 = 1 << 4;
/// There is a handle.
const HANDLE: u64 = 1 << 5;
/// The handle waits, and its waker is in `waiter`.
const WAITER: u64 = 1 << 6;
/// The task has to stop because it was cancelled.
const CANCELLED: u64 = 1 << 7;
/// The task has to stop because it took too long.
const TIMED_OUT: u64 = 1 << 8;
const STOP: u64 = CANCELLED | TIMED_OUT;
/// The task has ended with the outcome `Expired`, while it was waiting to start.
const EXPIRED: u64 = 1 << 10;
/// The task's grace period is over, so its future has to be dropped.
const ABORT: u64 = 1 << 9;
/// `waiter` contains a waker, from the current wait or from an earlier wait.
const HAS_WAKER: u64 = 1 << 11;
/// The task is work [in place](in_place), so the future in its cell is never polled.
const IN_PLACE: u64 = 1 << 12;
/// The amount that one reference adds to `state`. The reference count is in the bits from here
/// upward.
const REFERENCE: u64 = 1 << 16;

/// The message of an `Err` whose type the scheduler cannot print.
const UNKNOWN_ERR: &str = "the task returned an `Err`; add `fail_on_err` to see its text";
const ERR_IN_PLACE: &str = "the work returned an `Err` to its caller";

/// The part of a cell that is independent of the type of its future.
#[repr(C)]
pub(crate) struct CellHeader {
    state: AtomicU64,
    vtable: &'static VTable,
    id: UnsafeCell<TaskId>,
    /// The task that has submitted this one, or `TaskId::NONE`.
    submitter: UnsafeCell<TaskId>,
    site: UnsafeCell<Option<Arc<Site>>>,
    extra: UnsafeCell<LateExtra>,
    /// Where the task was submitted.
    location: UnsafeCell<&'static Location<'static>>,
    /// The time limit of one attempt.
    timeout: UnsafeCell<Timeout>,
    /// Where the task was recorded, if it has started on credit. The queue may have adopted it
    /// since.
    place: UnsafeCell<CreditSlot>,
    light: Light,
    /// Whether the timeout has started. Only the thread that has set `RUNNING` may access this
    /// field.
    is_timed: UnsafeCell<bool>,
    priority: AtomicU8,
    is_long: AtomicBool,
}

/// Functions that depend on the type of the future. Each has the safety contract of the function of
/// `Cell` that has the same name.
struct VTable {
    poll: unsafe fn(NonNull<CellHeader>, &mut Context<'_>) -> Result<Poll<bool>, Panic>,
    fail: unsafe fn(NonNull<CellHeader>, Box<TaskError>),
    /// Returns the message of the panic that is stored as the result.
    message: unsafe fn(NonNull<CellHeader>) -> Option<Arc<str>>,
    describe_error: unsafe fn(NonNull<CellHeader>, DescribeError) -> Option<String>,
    clear: unsafe fn(NonNull<CellHeader>),
    /// Moves the result to a `Poll<Result<T, TaskError>>`.
    take: unsafe fn(NonNull<CellHeader>, *mut ()),
    /// The offset of the handle's waker from the header.
    waiter: usize,
    future: TypeId,
    free: unsafe fn(NonNull<CellHeader>),
}

enum Stage<F: Future> {
    Work(F),
    Output(F::Output),
    Failed(Box<TaskError>),
    Gone,
}

#[repr(C)]
struct Cell<F: Future> {
    header: CellHeader,
    stage: UnsafeCell<Stage<F>>,
    /// The waker of the handle. This field comes last, because a task that is not awaited never
    /// touches it.
    waiter: Waiter,
}

/// The waker of the handle; initialised if `HAS_WAKER` is set.
type Waiter = UnsafeCell<MaybeUninit<Waker>>;

impl<F: Future> Drop for Cell<F> {
    fn drop(&mut self) {
        if self.header.state.load(Ordering::Relaxed) & HAS_WAKER != 0 {
            // SAFETY: `HAS_WAKER` is set, so the waker is initialised, and no other thread has the
            // cell.
            unsafe { (*self.waiter.get()).assume_init_drop() };
        }
    }
}

impl<F> Cell<F>
where
    F: Future + 'static,
{
    const VTABLE: VTable = VTable {
        poll: Self::poll,
        fail: Self::fail,
        message: Self::message,
        describe_error: Self::describe_error,
        clear: Self::clear,
        take: Self::take,
        waiter: offset_of!(Self, waiter),
        future: TypeId::of::<F>(),
        free: Self::free,
    };

    /// Returns the stage of a cell.
    ///
    /// # Safety
    /// `header` must belong to a live `Cell<F>`, and the caller must own its stage.
    unsafe fn stage<'a>(header: NonNull<CellHeader>) -> &'a mut Stage<F> {
        // SAFETY: the header is the first field of a `Cell<F>`, which `repr(C)` guarantees.
        let cell = unsafe { header.cast::<Self>().as_ref() };
        // SAFETY: the caller owns the stage.
        unsafe { &mut *cell.stage.get() }
    }

    /// Polls the future. If the future is ready, replaces it with its output, and returns whether
    /// that is an `Err`.
    ///
    /// # Safety
    /// `header` must belong to a live `Cell<F>`, and the caller must own its stage.
    unsafe fn poll(header: NonNull<CellHeader>, cx: &mut Context<'_>) -> Result<Poll<bool>, Panic> {
        // SAFETY: this function has the contract of `stage`.
        let stage = unsafe { Self::stage(header) };
        let Stage::Work(future) = stage else { unreachable!("an ended task is not polled") };
        // SAFETY: the future does not move before it is dropped. The cell stays in place, and its
        // stage is only replaced as a whole.
        let future = unsafe { Pin::new_unchecked(future) };
        match catch(|| future.poll(cx)) {
            Ok(Poll::Pending) => Ok(Poll::Pending),
            Ok(Poll::Ready(value)) => {
                let is_err = variant::is_err(&value);
                Self::replace(stage, Stage::Output(value));
                Ok(Poll::Ready(is_err))
            }
            Err(panic) => {
                Self::replace(stage, Stage::Gone);
                Err(panic)
            }
        }
    }

    /// Drops the current stage in place, then writes `next`. A panic of the destructor is logged.
    fn replace(stage: &mut Stage<F>, next: Stage<F>) {
        let has_nothing = !std::mem::needs_drop::<Stage<F>>() || matches!(stage, Stage::Gone);
        let stage: *mut Stage<F> = stage;
        let outcome = if has_nothing {
            Ok(())
        } else {
            // SAFETY: the stage is valid, and is overwritten before it is read again.
            catch(|| unsafe { std::ptr::drop_in_place(stage) })
        };
        // SAFETY: the old stage was dropped. If its destructor panicked, it must not be dropped
        // again.
        unsafe { std::ptr::write(stage, next) };
        if let Err(panic) = outcome {
            panic.log("the future or the value of a task");
        }
    }

    /// Replaces the future by an error.
    ///
    /// # Safety
    /// `header` must belong to a live `Cell<F>`, and the caller must own its stage.
    unsafe fn fail(header: NonNull<CellHeader>, error: Box<TaskError>) {
        // SAFETY: this function has the contract of `stage`.
        Self::replace(unsafe { Self::stage(header) }, Stage::Failed(error));
    }

    /// Returns the message of the panic, if the task ended with one.
    ///
    /// # Safety
    /// `header` must belong to a live `Cell<F>`, and the caller must own its stage.
    unsafe fn message(header: NonNull<CellHeader>) -> Option<Arc<str>> {
        // SAFETY: this function has the contract of `stage`.
        match unsafe { Self::stage(header) } {
            Stage::Failed(error) => match &**error {
                TaskError::Panicked { message, .. } => Some(message.as_str().into()),
                _ => None,
            },
            _ => None,
        }
    }

    /// Passes the value that the future has returned to `describe`.
    ///
    /// # Safety
    /// `header` must belong to a live `Cell<F>`, and the caller must own its stage.
    unsafe fn describe_error(
        header: NonNull<CellHeader>,
        describe: DescribeError,
    ) -> Option<String> {
        // SAFETY: this function has the contract of `stage`.
        match unsafe { Self::stage(header) } {
            Stage::Output(value) => describe(value),
            _ => None,
        }
    }

    /// Drops the future or the result.
    ///
    /// # Safety
    /// `header` must belong to a live `Cell<F>`, and the caller must own its stage.
    unsafe fn clear(header: NonNull<CellHeader>) {
        // SAFETY: this function has the contract of `stage`.
        Self::replace(unsafe { Self::stage(header) }, Stage::Gone);
    }

    /// Moves the result to `to`.
    ///
    /// # Safety
    /// `header` must belong to a live `Cell<F>`, and the caller must own its stage. `to` must point
    /// to a valid `Poll<Result<F::Output, TaskError>>`.
    unsafe fn take(header: NonNull<CellHeader>, to: *mut ()) {
        // SAFETY: the caller owns the stage of this live cell.
        let stage = unsafe { Self::stage(header) };
        let result = match std::mem::replace(stage, Stage::Gone) {
            Stage::Output(value) => Ok(value),
            Stage::Failed(error) => Err(*error),
            Stage::Work(_) | Stage::Gone => panic!("a `TaskHandle` was polled after it was ready"),
        };
        // SAFETY: the caller guarantees that `to` points to a value of this type.
        unsafe { *to.cast::<Poll<Result<F::Output, TaskError>>>() = Poll::Ready(result) };
    }

    /// Drops the cell, and keeps its memory for another task.
    ///
    /// # Safety
    /// `header` must belong to a `Cell<F>` to which no reference is left.
    unsafe fn free(header: NonNull<CellHeader>) {
        // SAFETY: the caller guarantees that no reference is left.
        let outcome = catch(|| unsafe { storage::discard(header.cast::<Self>()) });
        if let Err(panic) = outcome {
            panic.log("a task");
        }
    }
}

/// Points to a task that the queue knows. Unlike a [`TaskRef`], it does not keep the task alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TaskPtr(NonNull<CellHeader>);

// SAFETY: a cell can be shared between threads: its state is atomic, and each other part has one
// owner. `NewTask` accepts only futures that are `Send`.
unsafe impl Send for TaskPtr {}
// SAFETY: as above.
unsafe impl Sync for TaskPtr {}

impl TaskPtr {
    /// Prefetches a task that is about to be polled.
    #[inline]
    pub(crate) fn prefetch(self) {
        let place = self.0.as_ptr().cast::<u8>();
        prefetch(place);
        prefetch(place.wrapping_add(64));
    }

    /// Notes where a task that starts on credit is recorded.
    ///
    /// # Safety
    /// The caller must start the task, and must not have taken its token yet.
    #[inline]
    pub(crate) unsafe fn set_place(self, place: CreditSlot) {
        // SAFETY: the cell is alive, and only a started task's place is read.
        unsafe { *self.0.as_ref().place.get() = place };
    }

    /// Lends the task that this thread polls to `with`. Only [`current`] may call this: it contains
    /// a task only during its poll, which holds a reference.
    #[inline]
    pub(crate) fn with_current<R>(self, with: impl FnOnce(&TaskRef) -> R) -> R {
        with(&ManuallyDrop::new(TaskRef(self.0)))
    }

    /// Whether `header`, the raw pointer of a token or of an ended task, points to this task.
    pub(crate) fn is(self, header: *mut CellHeader) -> bool {
        std::ptr::eq(self.0.as_ptr(), header)
    }

    /// Creates a new counted reference to the task.
    ///
    /// # Safety
    /// The task must not be finalized, or the caller must hold a counted reference to it.
    pub(crate) unsafe fn share(self) -> TaskRef {
        // SAFETY: the caller guarantees that the cell is alive.
        unsafe { self.0.as_ref() }.state.fetch_add(REFERENCE, Ordering::Relaxed);
        TaskRef(self.0)
    }

    /// Takes the token that the queue held while the task waited.
    ///
    /// # Safety
    /// Only once for each start and each discard that the queue returns.
    pub(crate) unsafe fn token(self) -> Token {
        Token(TaskRef(self.0))
    }
}

/// A counted reference to a task, which keeps the task's cell allocated.
#[derive(Debug)]
pub(crate) struct TaskRef(NonNull<CellHeader>);

// SAFETY: as for `TaskPtr`.
unsafe impl Send for TaskRef {}
// SAFETY: as for `TaskPtr`.
unsafe impl Sync for TaskRef {}

impl Clone for TaskRef {
    fn clone(&self) -> Self {
        // SAFETY: `self` is a counted reference, so the cell is alive.
        unsafe { TaskPtr(self.0).share() }
    }
}

impl Drop for TaskRef {
    #[inline]
    fn drop(&mut self) {
        self.release(1);
    }
}

impl TaskRef {
    #[inline]
    fn header(&self) -> &CellHeader {
        // SAFETY: a reference keeps the cell alive.
        unsafe { self.0.as_ref() }
    }

    /// Lowers the reference count by `count` references that the caller owns, and frees the cell if
    /// none is left.
    #[inline]
    fn release(&self, count: u64) {
        let header = self.header();
        // Pairs with the `Acquire` below, in the thread that releases the last reference.
        let before = header.state.fetch_sub(count * REFERENCE, Ordering::Release);
        if before / REFERENCE == count {
            header.state.load(Ordering::Acquire);
            // SAFETY: this was the last reference.
            unsafe { (header.vtable.free)(self.0) };
        }
    }

    #[inline]
    pub(crate) fn ptr(&self) -> TaskPtr {
        TaskPtr(self.0)
    }

    fn waiter(&self) -> &Waiter {
        let header = self.header();
        // SAFETY: the vtable belongs to this type of cell, so the offset is right.
        unsafe { self.0.byte_add(header.vtable.waiter).cast::<Waiter>().as_ref() }
    }

    #[inline]
    pub(crate) fn id(&self) -> TaskId {
        // SAFETY: written before the cell was shared.
        unsafe { *self.header().id.read() }
    }

    /// The task that has submitted this one, or `TaskId::NONE`.
    pub(crate) fn submitter(&self) -> TaskId {
        // SAFETY: written before the cell was shared.
        unsafe { *self.header().submitter.read() }
    }

    #[inline]
    pub(crate) fn site(&self) -> &Site {
        // SAFETY: written before the cell was shared.
        let site = unsafe { &*self.header().site.read() };
        site.as_ref().expect("a submitted task has a site")
    }

    #[inline]
    pub(crate) fn shared(&self) -> &Arc<SchedulerCore> {
        &self.site().core
    }

    #[inline]
    pub(crate) fn extra(&self) -> Option<&Extra> {
        // SAFETY: written before the cell was shared.
        unsafe { &*self.header().extra.read() }.get()
    }

    /// Like [`extra`](Self::extra), but gives the result of `make` to a task that has none.
    pub(crate) fn extra_or(&self, make: impl FnOnce() -> Extra) -> &Extra {
        // SAFETY: no thread has a mutable reference since the cell was shared.
        unsafe { &*self.header().extra.read() }.get_or_init(make)
    }

    #[inline]
    pub(crate) fn place(&self) -> CreditSlot {
        // SAFETY: written before the task was started, and only a started task is asked.
        unsafe { *self.header().place.read() }
    }

    #[inline]
    pub(crate) fn light(&self) -> &Light {
        &self.header().light
    }

    #[inline]
    pub(crate) fn kind(&self) -> Option<&Arc<Kind>> {
        self.extra().and_then(|extra| extra.kind.as_ref()).or(self.site().kind.as_ref())
    }

    #[inline]
    pub(crate) fn location(&self) -> &'static Location<'static> {
        // SAFETY: written before the cell was shared.
        unsafe { *self.header().location.read() }
    }

    /// The task's kind and place in the source, for the log.
    pub(crate) fn name(&self) -> String {
        match self.kind() {
            Some(kind) => format!("kind `{}` from {}", kind.name(), self.location()),
            None => self.location().to_string(),
        }
    }

    #[inline]
    pub(crate) fn timeout_ns(&self) -> u64 {
        // SAFETY: written before the cell was shared.
        unsafe { *self.header().timeout.read() }.ns()
    }

    #[inline]
    pub(crate) fn priority(&self) -> Priority {
        Priority::ALL[usize::from(self.header().priority.load(Ordering::Relaxed))]
    }

    /// Sets the priority of future polls.
    pub(crate) fn set_priority(&self, priority: Priority) {
        self.header().priority.store(priority.index() as u8, Ordering::Relaxed);
    }

    /// Returns the error message of the latest failed attempt. The message of a panic is in the
    /// task's result instead.
    pub(crate) fn error(&self) -> Option<Arc<str>> {
        self.extra().and_then(Extra::error)
    }

    /// Returns the outcome of an ended task. This is used once the queue has forgotten the task.
    pub(crate) fn outcome(&self) -> LifecycleEnd {
        let state = self.header().state.load(Ordering::Acquire);
        match stop_of(state) {
            _ if state & FAILED != 0 => LifecycleEnd::Failed,
            _ if state & EXPIRED != 0 => LifecycleEnd::Expired,
            Some(outcome) => outcome,
            None => LifecycleEnd::Succeeded,
        }
    }

    /// Returns why the task was told to stop, if it was.
    #[inline]
    pub(crate) fn stop(&self) -> Option<LifecycleEnd> {
        stop_of(self.header().state.load(Ordering::Acquire))
    }

    /// The error of a task that has ended with `outcome` because it was told to stop.
    pub(crate) fn stop_error(&self, outcome: LifecycleEnd) -> TaskError {
        let of_heap = self.extra().and_then(|extra| extra.holdings.heap.as_ref()?.error());
        let is_past_end = self.extra().is_some_and(|it| it.is_past_end.load(Ordering::Relaxed));
        let timeout_ns = if is_past_end { NEVER } else { self.timeout_ns() };
        of_heap.unwrap_or_else(|| TaskError::of_outcome(outcome, timeout_ns))
    }

    /// Whether the task's handle has registered a waker, to wait for the result.
    pub(crate) fn is_awaited(&self) -> bool {
        self.header().state.load(Ordering::SeqCst) & WAITER != 0
    }

    /// Whether the task may be waiting to start, or may have to wait again for a later attempt.
    pub(crate) fn may_need_permits(&self) -> bool {
        self.extra().is_some() || self.header().state.load(Ordering::Relaxed) & SCHEDULED != 0
    }

    /// Whether the last poll took a long time.
    pub(crate) fn is_long(&self) -> bool {
        self.header().is_long.load(Ordering::Relaxed)
    }

    pub(crate) fn set_long(&self, is_long: bool) {
        if self.is_long() != is_long {
            self.header().is_long.store(is_long, Ordering::Relaxed);
        }
    }

    #[inline]
    pub(crate) fn has_ended(&self) -> bool {
        self.header().state.load(Ordering::Acquire) & ENDED != 0
    }

    /// Tells the task to stop. Returns false if it has already ended, and a token if the task needs
    /// a poll. The caller must schedule that token.
    pub(crate) fn request_stop(&self, outcome: LifecycleEnd) -> (bool, Option<Token>) {
        let flag = if outcome == LifecycleEnd::TimedOut { TIMED_OUT } else { CANCELLED };
        if self.is_in_place() && self.extra().is_some_and(Extra::has_grace) {
            return (self.stop_with_grace(flag), None);
        }
        self.signal(flag)
    }

    /// Asks for one more poll, and returns the token that the caller must schedule. Returns `None`
    /// if the task already has a token, has ended, or is polled by its caller.
    pub(crate) fn wake(&self) -> Option<Token> {
        if self.is_in_place() { None } else { self.schedule(|_| 0) }
    }

    /// Ends the grace period of a task that was told to stop, so that its next poll drops the
    /// future. If this returns a token, the caller must schedule it.
    pub(crate) fn abort(&self) -> Option<Token> {
        self.signal(ABORT).1
    }

    fn signal(&self, flag: u64) -> (bool, Option<Token>) {
        let mut is_told = false;
        let token = self.schedule(|state| {
            is_told = state & ENDED == 0;
            flag
        });
        (is_told, token)
    }

    /// Sets `SCHEDULED` and the flags that `flags` returns. Returns a token if there was none.
    fn schedule(&self, mut flags: impl FnMut(u64) -> u64) -> Option<Token> {
        let state = &self.header().state;
        let mut now = state.load(Ordering::Relaxed);
        loop {
            let wanted = flags(now);
            if now & ENDED != 0 {
                return None;
            }
            if now & SCHEDULED != 0 && now & wanted == wanted {
                // Write the unchanged value anyway, so that the next poll sees everything that this
                // thread wrote before.
                match state.compare_exchange_weak(now, now, Ordering::AcqRel, Ordering::Relaxed) {
                    Ok(_) => return None,
                    Err(changed) => now = changed,
                }
                continue;
            }
            let makes_token = now & (SCHEDULED | RUNNING) == 0;
            let next = (now | SCHEDULED | wanted) + if makes_token { REFERENCE } else { 0 };
            match state.compare_exchange_weak(now, next, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) => return makes_token.then(|| Token(Self(self.0))),
                Err(changed) => now = changed,
            }
        }
    }
}

fn stop_of(state: u64) -> Option<LifecycleEnd> {
    match state & STOP {
        0 => None,
        // Both flags may be set. The queue then keeps the reason that reached it first.
        stop if stop & CANCELLED != 0 => Some(LifecycleEnd::Cancelled),
        _ => Some(LifecycleEnd::TimedOut),
    }
}

/// The right to poll a task once.
#[derive(Debug)]
pub(crate) struct Token(TaskRef);

/// How the last poll of a task has ended.
#[derive(Clone, Copy)]
enum Ending {
    /// The future has returned a value, or is dropped.
    Returned,
    /// The future has returned an `Err`. That is a failure unless the task was told to stop, which
    /// is often the very reason for the error.
    ReturnedErr,
    /// The future has panicked, or has used up its attempts.
    Failed,
}

/// The result of a poll.
#[derive(Debug)]
pub(crate) enum PollOutcome {
    /// The task waits for its waker.
    Pending,
    /// The task was woken during the poll.
    Woken(Token),
    /// The task asks to be postponed for the given number of nanoseconds.
    Postponed(Token, u64),
    /// The task has ended and must be finalized. If it has a handle, the extra reference lets the
    /// caller check whether the task is awaited, even after another thread has finalized the task.
    Ended(EndedTask, Option<TaskRef>),
}

impl Token {
    pub(crate) fn task(&self) -> &TaskRef {
        &self.0
    }

    /// Turns the token into a pointer for [`from_raw`](Self::from_raw).
    pub(crate) fn into_raw(self) -> *mut CellHeader {
        let header = self.0.0.as_ptr();
        std::mem::forget(self);
        header
    }

    /// # Safety
    /// Only once for each [`into_raw`](Self::into_raw).
    pub(crate) unsafe fn from_raw(header: *mut CellHeader) -> Option<Self> {
        NonNull::new(header).map(|header| Self(TaskRef(header)))
    }

    /// Starts a poll, and returns the state from before the poll began.
    #[inline]
    fn begin(&self) -> u64 {
        // Pairs with the `Release` of the thread that scheduled the task.
        let before = self.0.header().state.fetch_xor(SCHEDULED | RUNNING, Ordering::Acquire);
        debug_assert!(before & (SCHEDULED | RUNNING | ENDED) == SCHEDULED, "{before:b}");
        before
    }

    /// Polls the task, or ends it if it must stop at once.
    ///
    /// `on_pending` is called if the task has neither ended nor asked to be postponed, before other
    /// threads may poll it again. It gets the flag that says whether the attempt's timeout has
    /// started. Work in place is handed over to its caller instead of being polled.
    pub(crate) fn run(self, on_pending: impl FnOnce(&TaskRef, &mut bool)) -> PollOutcome {
        if self.0.is_in_place() {
            on_pending(&self.0, &mut false);
            let Some(token) = self.hand_over() else { return PollOutcome::Pending };
            token.begin();
            return token.end(Ending::Returned);
        }
        let state = self.begin();
        let task = &self.0;
        if state & (STOP | ABORT) != 0 && self.must_drop(state) {
            return self.end(Ending::Returned);
        }
        let _span = task.extra().and_then(Extra::enter);
        // SAFETY: the waker borrows the reference of the token, which outlives it.
        let waker = unsafe { waker::borrowed(task) };
        let mut cx = Context::from_waker(&waker);
        // SAFETY: this token has set `RUNNING`, so it owns the stage.
        let poll = |cx: &mut Context<'_>| match unsafe { (task.header().vtable.poll)(task.0, cx) } {
            Ok(poll) => poll.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        };
        // A light task gets its `extra` before it ceases to be light, so the order of these checks
        // matters.
        let is_measured = task.light().is_on() || task.task_heap().is_some();
        let polled = if is_measured {
            task.shared().poll_within(task, &mut cx, poll)
        } else {
            current::within(task, || poll(&mut cx))
        };
        match polled {
            Poll::Pending => {
                // SAFETY: this token still has `RUNNING`.
                let is_timed = unsafe { &mut *task.header().is_timed.get() };
                if let Some(delay_ns) = task.extra().and_then(Extra::take_postponement) {
                    *is_timed = false;
                    return self.postpone(delay_ns);
                }
                on_pending(task, is_timed);
                self.pause()
            }
            Poll::Ready(Ok(_)) if task.extra().is_some_and(Extra::has_failed) => {
                self.end(Ending::Failed)
            }
            Poll::Ready(Ok(false)) => self.end(Ending::Returned),
            Poll::Ready(Ok(true)) => {
                self.describe_error();
                self.end(Ending::ReturnedErr)
            }
            Poll::Ready(Err(panic)) => {
                self.fail(TaskError::from(panic));
                self.end(Ending::Failed)
            }
        }
    }

    /// Records the text of the `Err` that the future has returned, if the task knows how.
    #[cold]
    fn describe_error(&self) {
        let Some((extra, describe)) = self.0.extra().and_then(|it| Some((it, it.describe_error?)))
        else {
            return;
        };
        // SAFETY: the caller has set `RUNNING`, so it owns the stage.
        let error =
            catch(|| unsafe { (self.0.header().vtable.describe_error)(self.0.0, describe) });
        // Only the `Display` of an error can panic.
        if let Some(error) = error.unwrap_or_else(|panic| Some(panic.message)) {
            extra.fail(error, true);
        }
    }

    fn must_drop(&self, state: u64) -> bool {
        let grace = self.0.extra().map(Extra::has_grace);
        state & ABORT != 0 || grace != Some(true)
    }

    /// Gives up the right to poll after a pending poll, so that the task sleeps until it is woken.
    /// If the task was woken during the poll, returns the token instead.
    #[inline]
    fn pause(self) -> PollOutcome {
        let state = &self.0.header().state;
        let mut now = state.load(Ordering::Relaxed);
        loop {
            let is_woken = now & SCHEDULED != 0;
            let next = (now & !RUNNING) - if is_woken { 0 } else { REFERENCE };
            match state.compare_exchange_weak(now, next, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) if is_woken => return PollOutcome::Woken(self),
                Ok(_) => {
                    // The exchange above has released the token's reference. The entry in the queue
                    // still has a reference.
                    std::mem::forget(self);
                    return PollOutcome::Pending;
                }
                Err(changed) => now = changed,
            }
        }
    }

    /// Polls a task that a shutdown has given back, and keeps the right to poll until the task has
    /// ended.
    pub(crate) fn run_elsewhere(&self, cx: &mut Context<'_>, has_begun: bool) -> Poll<()> {
        let task = &self.0;
        let begin_attempt = || {
            if let Some(extra) = task.extra() {
                extra.begin_attempt(task.id(), task.priority());
            }
        };
        if !has_begun {
            self.begin();
            begin_attempt();
        }
        let poll = || {
            // SAFETY: this token has set `RUNNING`, and nothing else clears it.
            unsafe { (task.header().vtable.poll)(task.0, cx) }
        };
        match current::within(task, poll) {
            Ok(Poll::Pending) => {
                if let Some(delay_ns) = task.extra().and_then(Extra::take_postponement) {
                    begin_attempt();
                    wake_after(Duration::from_nanos(delay_ns), cx.waker().clone());
                }
                Poll::Pending
            }
            Ok(Poll::Ready(false)) => Poll::Ready(()),
            Ok(Poll::Ready(true)) => {
                self.describe_error();
                task.header().state.fetch_or(FAILED, Ordering::Relaxed);
                Poll::Ready(())
            }
            Err(panic) => {
                self.fail(TaskError::from(panic));
                task.header().state.fetch_or(FAILED, Ordering::Relaxed);
                Poll::Ready(())
            }
        }
    }

    /// Marks a task as ended after [`run_elsewhere`](Self::run_elsewhere) has returned `Ready`.
    pub(crate) fn conclude(self) -> EndedTask {
        self.0.header().state.fetch_or(ENDED, Ordering::AcqRel);
        EndedTask(self.0)
    }

    /// Leaves the token with the queue, which returns it when the task starts.
    pub(crate) fn leave_to_queue(self) {
        std::mem::forget(self);
    }

    /// Whether a shutdown can give the task back: it has its future, and no attempt has begun.
    pub(crate) fn is_new(&self) -> bool {
        !self.0.is_in_place() && self.0.extra().is_none_or(|extra| extra.attempt() == 0)
    }

    /// Keeps the token for the next attempt. Until then the task cannot be woken.
    fn postpone(self, delay_ns: u64) -> PollOutcome {
        let state = &self.0.header().state;
        let mut now = state.load(Ordering::Relaxed);
        loop {
            let next = (now & !RUNNING) | SCHEDULED;
            match state.compare_exchange_weak(now, next, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) if now & STOP != 0 => return PollOutcome::Woken(self),
                Ok(_) => return PollOutcome::Postponed(self, delay_ns),
                Err(changed) => now = changed,
            }
        }
    }

    /// Stores an error in place of the future.
    fn fail(&self, error: TaskError) {
        // SAFETY: the caller has set `RUNNING`, or has the only token of a task that has not
        // started.
        unsafe { (self.0.header().vtable.fail)(self.0.0, Box::new(error)) };
    }

    fn end(self, ending: Ending) -> PollOutcome {
        let (ended, watch) = self.mark_ended(ending, true);
        PollOutcome::Ended(ended, watch)
    }

    /// Marks the task as ended. A value that was returned after a stop request is dropped. A caller
    /// that `watches` also gets a reference, if the task has a handle.
    #[inline]
    fn mark_ended(self, ending: Ending, watches: bool) -> (EndedTask, Option<TaskRef>) {
        let header = self.0.header();
        let flags = |state: u64| match ending {
            Ending::Failed => FAILED,
            Ending::ReturnedErr if state & STOP == 0 => FAILED,
            _ => 0,
        };
        let mut now = header.state.load(Ordering::Relaxed);
        loop {
            let next = (now & !(RUNNING | SCHEDULED)) | ENDED | flags(now);
            let next = next + if watches && now & HANDLE != 0 { REFERENCE } else { 0 };
            match header.state.compare_exchange_weak(now, next, Ordering::AcqRel, Ordering::Relaxed)
            {
                Ok(_) => break,
                Err(changed) => now = changed,
            }
        }
        if flags(now) & FAILED == 0
            && let Some(outcome) = stop_of(now)
        {
            self.fail(self.0.stop_error(outcome));
        }
        let watch = (watches && now & HANDLE != 0).then(|| TaskRef(self.0.0));
        (EndedTask(self.0), watch)
    }

    /// Ends a waiting task without polling it.
    pub(crate) fn discard(self, error: TaskError, outcome: LifecycleEnd) -> EndedTask {
        self.fail(error);
        let flag = match outcome {
            LifecycleEnd::TimedOut => TIMED_OUT,
            LifecycleEnd::Expired => EXPIRED,
            _ => CANCELLED,
        };
        self.0.header().state.fetch_or(ENDED | flag, Ordering::AcqRel);
        EndedTask(self.0)
    }
}

/// A task that has ended, but whose end the queue has not recorded yet. It holds two references:
/// the token's, and the one of the task's entry in the queue.
#[derive(Debug)]
pub(crate) struct EndedTask(TaskRef);

impl EndedTask {
    pub(crate) fn task(&self) -> &TaskRef {
        &self.0
    }

    pub(crate) fn into_raw(self) -> *mut CellHeader {
        let header = self.0.0.as_ptr();
        std::mem::forget(self);
        header
    }

    /// # Safety
    /// Only once for each [`into_raw`](Self::into_raw).
    pub(crate) unsafe fn from_raw(header: *mut CellHeader) -> Option<Self> {
        NonNull::new(header).map(|header| Self(TaskRef(header)))
    }

    /// Returns the message of the panic or error of a failed task.
    pub(crate) fn error(&self) -> Arc<str> {
        // SAFETY: the task is not finalized, so its stage belongs to `self`.
        let message = unsafe { (self.0.header().vtable.message)(self.0.0) };
        let unknown = if self.0.is_in_place() { ERR_IN_PLACE } else { UNKNOWN_ERR };
        message.or_else(|| self.0.error()).unwrap_or_else(|| unknown.into())
    }

    /// Returns how the task has ended.
    pub(crate) fn event(&self) -> LifecycleEvent {
        let state = self.0.header().state.load(Ordering::Relaxed);
        match state {
            _ if state & FAILED != 0 => LifecycleEvent::Failed,
            _ if state & STOP != 0 => LifecycleEvent::Stopped,
            _ => LifecycleEvent::Returned,
        }
    }

    /// Passes the result to the handle. The queue must already have recorded the end. The handle is
    /// woken when the returned value is dropped, which must not happen under the lock of the
    /// scheduler state.
    pub(crate) fn finalize(self) -> Finalized {
        let state = &self.0.header().state;
        let now = state.load(Ordering::Relaxed);
        let error = (now & FAILED != 0).then(|| self.error());
        let has_handle = now & HANDLE != 0;
        // A handle that is gone cannot come back.
        let before = if has_handle { state.fetch_or(FINALIZED, Ordering::AcqRel) } else { 0 };
        let has_handle = before & HANDLE != 0;
        let wakes = before & WAITER != 0;
        Finalized { task: ManuallyDrop::new(self.0), has_handle, wakes, error }
    }
}

/// A finalized task, to which the queue has no reference any more. Dropping it wakes the handle.
#[derive(Debug)]
pub(crate) struct Finalized {
    task: ManuallyDrop<TaskRef>,
    has_handle: bool,
    wakes: bool,
    error: Option<Arc<str>>,
}

impl Finalized {
    /// Returns the message of the panic or error of a failed task.
    pub(crate) fn error(&self) -> Arc<str> {
        self.error.clone().unwrap_or_default()
    }

    pub(crate) fn task(&self) -> &TaskRef {
        &self.task
    }
}

impl Drop for Finalized {
    fn drop(&mut self) {
        let header = self.task.header();
        if self.wakes {
            // SAFETY: `WAITER` was set when the task was finalized, so the waker does not change.
            let waiter = unsafe { (*self.task.waiter().read()).assume_init_ref() };
            if let Err(panic) = catch(|| waiter.wake_by_ref()) {
                panic.log("a waker that waits for a task");
            }
        }
        if !self.has_handle {
            // SAFETY: there is no handle, so the result belongs to `self`.
            unsafe { (header.vtable.clear)(self.task.0) };
        }
        // Release the two references of the token and of the entry in the queue.
        self.task.release(2);
    }
}

/// Wakes a task that a shutdown has given back when its next attempt may begin; at once if there is
/// no runtime.
fn wake_after(delay: Duration, waker: Waker) {
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) => {
            runtime.spawn(async move {
                tokio::time::sleep(delay).await;
                waker.wake();
            });
        }
        Err(_) => waker.wake(),
    }
}

/// Marks the type of a task's result.
type Returns<T> = PhantomData<fn() -> T>;
