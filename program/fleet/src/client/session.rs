//! The task that attends to one worker: from the request to its engine until its last carrier has
//! ended.
//!
//! If the connection closes or falls silent, the task starts another carrier and attaches to the
//! same worker again. The [rules](crate::rules) end these tries when the worker has been silent for
//! too long.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::net::unix::pipe;
use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use tripod_os::process::reaper::Reaper;
use tripod_runner::command::Output;

use super::Client;
use super::carrier::Carrier;
use crate::engine::pool::{GrantedResources, RequestStatus, Resource};
use crate::engine::start::{NoWorker, Sign};
use crate::engine::tool::in_one_line;
use crate::engine::{CarrierKind, Engine, WorkerRequest};
use crate::frame::{Decoder, FrameLimits, FromClient, FromWorker, Outbox, WorkerIdentity};
use crate::lease;

/// A login that takes longer than this no longer counts towards the limit on simultaneous logins,
/// so that the next login can begin. A login that reconnects to a worker also waits at most this
/// long for its turn.
const LOGIN_TURN: Duration = Duration::from_secs(3);
/// The longest time for which a request for a worker may be [doubtful](RequestStatus::Doubtful),
/// that is, held up by an obstacle that may not go away. The request is then given up. A request
/// that finds no room in the cluster may be replaced by a smaller one after the same time. A
/// quarter of `--silence` applies if that is shorter.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(30);
/// The shortest and the longest time between two status queries to an engine. The time grows with
/// the wait.
const POLL_EVERY: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(15)];
/// The pause between two tries to attach doubles from the first value to the second.
const ATTACH_PAUSES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(4)];
/// One try to attach may take a quarter of `--silence`, but at least this time.
const ATTACH_TIMEOUT_MIN: Duration = Duration::from_secs(10);

struct Session<O> {
    client: Rc<RefCell<Client<O>>>,
    engine: Rc<Engine>,
    request: WorkerRequest,
    reaper: Reaper,
    silence: Duration,
    /// The carriers (processes such as `ssh`) that have reached the worker, with the current
    /// carrier last. The worker may be a child of the first.
    carriers: RefCell<Vec<Carrier>>,
    /// How far the worker's frames have been read.
    position: Cell<u64>,
    /// Whether the present connection has closed.
    is_detached: Cell<bool>,
    detached: Notify,
}

/// The frames from a carrier.
struct Inbox {
    pipe: pipe::Receiver,
    decoder: Decoder,
}

/// Writes the frames of an outbox until this is dropped.
struct Writer(Arc<Outbox>);

/// A new connection to a worker.
struct Attachment {
    carrier: Carrier,
    inbox: Inbox,
    pipe: pipe::Sender,
    /// How far the worker has read the client's frames.
    position: u64,
}

pub(super) async fn attend<O: Output>(
    client: Rc<RefCell<Client<O>>>,
    engine: Rc<Engine>,
    request: WorkerRequest,
    hangup: Rc<Notify>,
) {
    let reaper = client.borrow().surroundings.reaper.clone();
    let silence = client.borrow().setup.silence;
    let session = Session {
        client,
        engine,
        request,
        reaper,
        silence,
        carriers: RefCell::default(),
        position: Cell::new(0),
        is_detached: Cell::new(false),
        detached: Notify::new(),
    };
    let result = match session.engine.request(&session.reaper, &session.request).await {
        Err(reason) => Some(Err(NoWorker::Failed(reason))),
        Ok(()) => tokio::select! {
            biased;
            () = hangup.notified() => None,
            result = session.run() => Some(result),
        },
    };
    session.finish(result).await;
}

impl Writer {
    fn start(pipe: pipe::Sender) -> Self {
        let outbox = Arc::new(Outbox::new(pipe, i64::MAX));
        let written = Arc::clone(&outbox);
        spawn_local(async move { written.write_all().await });
        Self(outbox)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<O: Output> Session<O> {
    fn id(&self) -> u64 {
        self.request.number
    }

    async fn run(&self) -> Result<(), NoWorker> {
        let (mut inbox, writer) = self.start_worker().await?;
        loop {
            let read = self.read_frames(&mut inbox, &writer.0);
            let Some(attachment) = self.until_replaced(read, &writer.0).await? else {
                return Ok(());
            };
            if !writer.0.attach(attachment.pipe, attachment.position) {
                return Err(NoWorker::Failed(
                    "it asks for frames that it cannot have missed".to_owned(),
                ));
            }
            let mut carriers = self.carriers.borrow_mut();
            carriers.iter_mut().for_each(Carrier::retire);
            carriers.truncate(1);
            carriers.push(attachment.carrier);
            inbox = attachment.inbox;
            self.is_detached.set(false);
            self.client.borrow_mut().on_attached(self.id());
        }
    }

    /// Ends the carriers, reports why the worker has ended, and releases its job or pod. `result`
    /// is `None` if the client has hung up.
    async fn finish(self, result: Option<Result<(), NoWorker>>) {
        let Self { client, engine, request, reaper, carriers, .. } = self;
        let id = request.number;
        client.borrow_mut().on_closed(id);
        let mut status = None;
        for (age, carrier) in carriers.into_inner().into_iter().rev().enumerate() {
            status = status.or(carrier.end(result.is_some() && age == 0).await);
        }
        let unexplained = client.borrow().place_of_unexplained_end(id).filter(|_| result.is_some());
        if let Some(place) = unexplained
            && let Some(cause) = engine.cause_of_end(&reaper, &place).await
        {
            client.borrow_mut().on_cause_of_end(id, &cause);
        }
        client.borrow_mut().on_carrier_ended(id, result.and_then(Result::err), status);
        if !client.borrow().is_closed {
            let is_silent = client.borrow().links[&id].is_silent;
            engine.release(&reaper, &request, is_silent).await;
        }
        client.borrow_mut().on_released(id);
    }

    async fn start_worker(&self) -> Result<(Inbox, Writer), NoWorker> {
        // A Slurm job waits in the queue while its carrier, `srun`, already runs. A pod has to run
        // before its carrier can start.
        let waits_in_carrier = matches!(*self.engine, Engine::Slurm(_));
        if matches!(*self.engine, Engine::Kubernetes(_)) {
            let grant = self.until_placed().await?;
            self.client.borrow_mut().on_placed(self.id(), grant);
        }
        let logins = Rc::clone(&self.client.borrow().logins);
        let is_login = self.engine.kind() == CarrierKind::Login;
        let turn = Cell::new(if is_login { logins.acquire().await.ok() } else { None });
        let (carrier, mut inbox, pipe) = self.start_carrier().await?;
        self.carriers.borrow_mut().push(carrier);
        let writer = Writer::start(pipe);
        self.client.borrow_mut().on_progress(self.id(), !waits_in_carrier);
        let answered = Notify::new();
        let on_sign = |sign: Sign<'_>| {
            turn.take();
            answered.notify_one();
            self.client.borrow_mut().on_sign(self.id(), sign);
        };
        let wait = async {
            if waits_in_carrier {
                self.until_placed().await?;
                self.client.borrow_mut().on_progress(self.id(), true);
            } else {
                sleep(LOGIN_TURN).await;
                turn.take();
            }
            Ok(())
        };
        let wait = async {
            tokio::select! {
                waited = wait => waited,
                () = answered.notified() => Ok(()),
            }
        };
        let program = Rc::clone(&self.client.borrow().program);
        let prelude = self.engine.prelude(&self.request);
        tokio::select! {
            biased;
            started = program.start(&prelude, (&inbox.pipe, &mut inbox.decoder, &writer.0), on_sign) => started?,
            Err(error) = wait => return Err(error),
        }
        Ok((inbox, writer))
    }

    async fn start_carrier(&self) -> Result<(Carrier, Inbox, pipe::Sender), NoWorker> {
        let id = self.id();
        let client = Rc::clone(&self.client);
        let command = self.engine.carrier(&self.request, &client.borrow().links[&id].grant);
        let on_line = move |line: &str| client.borrow_mut().on_carrier_line(id, line);
        let started =
            Carrier::start(&self.reaper, command, self.engine.can_attach_again(), on_line).await;
        let (carrier, pipe, input) = started.map_err(NoWorker::Failed)?;
        Ok((carrier, Inbox { pipe, decoder: Decoder::new(FrameLimits::OF_WORKER) }, input))
    }

    /// Asks the engine about the request until it is granted, or until waiting is of no use.
    async fn until_placed(&self) -> Result<GrantedResources, NoWorker> {
        let patience = (self.silence / 4).min(DOUBT_TIMEOUT);
        let begun = Instant::now();
        let mut doubtful_since = None;
        loop {
            sleep((begun.elapsed() / 4).clamp(POLL_EVERY[0], POLL_EVERY[1])).await;
            let carrier_words = self.client.borrow().links[&self.id()].last_words();
            let status = self.engine.status(&self.reaper, &self.request, &carrier_words).await;
            let is_doubtful =
                matches!(status, RequestStatus::Doubtful(_) | RequestStatus::Crowded(..));
            doubtful_since = is_doubtful.then(|| doubtful_since.unwrap_or_else(Instant::now));
            let is_overdue = doubtful_since.is_some_and(|since| since.elapsed() >= patience);
            let reason = match status {
                RequestStatus::Running(grant) => return Ok(grant),
                RequestStatus::Ended(reason) => {
                    return Err(NoWorker::Failed(in_one_line(reason.lines())));
                }
                RequestStatus::Refused(obstacle) => {
                    return Err(self.engine.give_up(&self.request, obstacle, true));
                }
                RequestStatus::Crowded(reason, scarce) => {
                    self.explain_or_shrink(&reason, scarce, is_overdue)?
                }
                RequestStatus::Doubtful(obstacle) if is_overdue => {
                    return Err(self.engine.give_up(&self.request, obstacle, false));
                }
                RequestStatus::Doubtful(obstacle) => obstacle.reason,
                RequestStatus::Waiting(reason) => reason,
            };
            self.client.borrow_mut().on_waiting(self.id(), &reason);
        }
    }

    /// Returns the message, with advice, for a request that waits because the cluster has no room.
    /// If the wait `is_overdue` and the pool has no worker yet, it makes later requests smaller if
    /// it can, and returns an error to end this request.
    fn explain_or_shrink(
        &self,
        reason: &str,
        scarce: Resource,
        is_overdue: bool,
    ) -> Result<String, NoWorker> {
        let client = self.client.borrow();
        let link = &client.links[&self.id()];
        let has_worker = client
            .links
            .values()
            .any(|other| other.source == link.source && other.outbox().is_some());
        let reason = in_one_line(reason.lines());
        if is_overdue
            && !has_worker
            && let Some(amount) = self.engine.shrink(&self.request, scarce, link.wanted_bytes)
        {
            return Err(NoWorker::TooLarge(format!(
                "there is no room ({reason}), so workers get {amount}"
            )));
        }
        Ok(format!(
            "{reason}; a worker asks for {}, which {} changes",
            self.request.size.amount_of(scarce),
            scarce.option()
        ))
    }

    async fn read_frames(&self, inbox: &mut Inbox, outbox: &Arc<Outbox>) -> Result<(), NoWorker> {
        while self.client.borrow_mut().on_frames(self.id(), &mut inbox.decoder, outbox)? {
            self.position.set(inbox.decoder.position());
            inbox.decoder.read(&inbox.pipe).await.ok_or(NoWorker::Closed)?;
        }
        Ok(())
    }

    /// Lets `read` run until the worker ends, which gives `None`, or until there is a new
    /// connection to it.
    async fn until_replaced(
        &self,
        read: impl Future<Output = Result<(), NoWorker>>,
        outbox: &Outbox,
    ) -> Result<Option<Attachment>, NoWorker> {
        let mut replacement = pin!(self.attach_again());
        let result = tokio::select! {
            biased;
            attachment = &mut replacement => return attachment.map(Some).ok_or(NoWorker::Closed),
            result = read => result,
        };
        if !matches!(result, Err(NoWorker::Closed))
            || !self.client.borrow_mut().on_detached(self.id())
        {
            return result.map(|()| None);
        }
        outbox.detach();
        self.is_detached.set(true);
        self.detached.notify_one();
        replacement.await.map(Some).ok_or(NoWorker::Closed)
    }

    /// Waits until the connection is closed or silent, and then makes a new connection. `None` if
    /// the old connection has closed and the worker is gone.
    async fn attach_again(&self) -> Option<Attachment> {
        let mut pause = ATTACH_PAUSES[0];
        loop {
            let worker = self.until_unreachable().await;
            let tried =
                timeout((self.silence / 4).max(ATTACH_TIMEOUT_MIN), self.attach(worker)).await;
            match tried {
                Ok(Ok(Some(attachment))) => return Some(attachment),
                Ok(Ok(None)) => {}
                Ok(Err(NoWorker::Unfit { .. })) => {
                    // The new carrier has not found the worker, but it may have reached another
                    // machine. So give up only once the old connection has closed.
                    while !self.is_detached.get() {
                        self.detached.notified().await;
                    }
                    return None;
                }
                _ if self.is_detached.get() && self.has_place_ended().await => return None,
                _ => self.client.borrow_mut().on_attach_failed(self.id()),
            }
            sleep(pause).await;
            pause = (2 * pause).min(ATTACH_PAUSES[1]);
        }
    }

    /// Returns the worker's identity once its connection has closed, or has been silent for a
    /// quarter of `--silence`.
    async fn until_unreachable(&self) -> WorkerIdentity {
        loop {
            let patience_left = self.patience_left();
            let worker = self.client.borrow().links[&self.id()].attachable().cloned();
            let time = match worker {
                Some(worker) if patience_left.is_zero() => return worker,
                Some(_) => patience_left,
                None => self.silence / 4,
            };
            let _ = timeout(time, self.detached.notified()).await;
        }
    }

    fn patience_left(&self) -> Duration {
        let client = self.client.borrow();
        let silent_for = client.rules.silent_for(client.now(), self.id());
        let patience = (self.silence / 4).max(2 * lease::ping_interval(self.silence));
        if self.is_detached.get() { Duration::ZERO } else { patience.saturating_sub(silent_for) }
    }

    async fn has_place_ended(&self) -> bool {
        let place = self.client.borrow().links[&self.id()].grant.place.clone();
        let Some(place) = place else { return false };
        self.engine.cause_of_end(&self.reaper, &place).await.is_some()
    }

    /// Reaches the `worker` through a new carrier. `None` if the old connection has recovered
    /// meanwhile.
    async fn attach(&self, worker: WorkerIdentity) -> Result<Option<Attachment>, NoWorker> {
        let logins = Rc::clone(&self.client.borrow().logins);
        let turn = timeout(LOGIN_TURN, logins.acquire()).await;
        let (carrier, mut inbox, pipe) = self.start_carrier().await?;
        let writer = Writer::start(pipe);
        let program = Rc::clone(&self.client.borrow().program);
        program.start("", (&inbox.pipe, &mut inbox.decoder, &writer.0), |_| {}).await?;
        drop(turn);
        let _hello: FromWorker =
            inbox.decoder.next_frame(&inbox.pipe).await.ok_or(NoWorker::Closed)?;
        if !self.patience_left().is_zero() {
            return Ok(None);
        }
        let own_position = self.position.get();
        writer.0.send(&FromClient::Attach { worker, position: own_position });
        match inbox.decoder.next_frame(&inbox.pipe).await.ok_or(NoWorker::Closed)? {
            FromWorker::Attached { position } if self.position.get() == own_position => {
                inbox.decoder.continue_at(own_position);
                let pipe = writer.0.copy_of_pipe().ok_or(NoWorker::Closed)?;
                Ok(Some(Attachment { carrier, inbox, pipe, position }))
            }
            // The old connection has delivered frames meanwhile, and the new connection would
            // repeat them. Keep the old one.
            FromWorker::Attached { .. } => Ok(None),
            _ => Err(crate::engine::start::unfit("the worker is not there")),
        }
    }
}
