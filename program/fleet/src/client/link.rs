//! The client's state for one worker, and the handling of that worker's frames.
//!
//! A worker is not trusted. Its figures are capped, its texts are cut and made printable, it can
//! only report on its own tickets, and a frame out of place ends the connection.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tripod_os::process::reaper::ExitStatus;
use tripod_runner::RESERVATION_BYTES_MIN;
use tripod_runner::command::Output;
use tripod_text::printable;
use tripod_text::units::{Elapsed, Size, plural, whole_ms};

use super::attempts::{FIGURE_MAX, send_files};
use super::{Client, FleetEvent, WorkerRecord, WorkerState};
use crate::engine::pool::GrantedResources;
use crate::engine::start::{NoWorker, Sign, unfit};
use crate::engine::tool::in_one_line;
use crate::engine::{CarrierKind, Engine, WorkerRequest, slurm};
use crate::frame::{
    CONFIRM_EVERY_BYTES, Decoder, FromClient, FromWorker, Outbox, PROTOCOL, Setup, WorkerIdentity,
};
use crate::rules::{HealthFinding, Offer, WorkerId, WorkerPhase};

const JOBS_MAX: usize = 4096;
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
const NAME_WIDTH_MAX: usize = 64;
/// How many messages of a worker are shown; later ones are dropped. `LINES_MAX` is how many of the
/// last lines are kept from the standard error of its carrier process, such as `ssh`.
const NOTES_MAX: usize = 10;
const LINES_MAX: usize = 4;
/// A worker may send this much more output for each job than the client has allowed, because a
/// command's output is read once more after the command has ended. A worker that sends still more
/// is disconnected.
const OVERDRAFT_BYTES_MAX: u64 = 4 << 20;
/// A starting worker is given up if it shows no sign of life for this long, or for `--silence` if
/// that is longer.
const START_TIMEOUT_MIN: Duration = Duration::from_secs(30);
const SILENT: &str = "it does not answer";
const ASK_EVERY: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Link {
    pub(super) source: usize,
    pub(super) name: Arc<str>,
    /// Whether `name` is a placeholder, to be replaced by the name that the worker reports.
    lacks_name: bool,
    /// The memory that was requested for the worker, if it belongs to a pool.
    pub(super) memory_bytes: Option<u64>,
    pub(super) grant: GrantedResources,
    /// The memory of the largest command that was waiting when the worker was requested.
    pub(super) wanted_bytes: u64,
    pub(super) ordered: Duration,
    /// When the worker last showed a sign of life during its start; `None` while no time limit
    /// applies, as in the engine's queue.
    pub(super) progress: Option<Duration>,
    /// Tells the worker's task to hang up; `None` once that task has ended.
    hangup: Option<Rc<Notify>>,
    outbox: Option<Arc<Outbox>>,
    identity: Option<WorkerIdentity>,
    pub(super) stage: LinkStage,
    /// The last lines that the worker's carrier process, such as `ssh`, has written to standard
    /// error.
    pub(super) words: VecDeque<String>,
    /// The engine's reason why the request for the worker still waits.
    pub(super) waits_for: Option<String>,
    /// Whether the worker keeps running when its connection is lost, so that the client can connect
    /// to it again.
    is_attachable: bool,
    /// Whether the user has been told that the worker's connection is lost.
    is_outage_told: bool,
    pub(super) budget_bytes: u64,
    pub(super) used_bytes: u64,
    /// How many bytes of output and returned files the worker has sent without getting new credit
    /// for it.
    owed_bytes: u64,
    pub(super) done: u64,
    pub(super) has_worked: bool,
    /// Whether the client has given up on the worker because it did not answer.
    pub(super) is_silent: bool,
    is_loss_told: bool,
    /// Whether the worker's host was taken off the list, so that the worker ends after its
    /// commands.
    pub(super) is_leaving: bool,
    /// Why the worker's last unsuccessful command has failed.
    pub(super) problem: String,
    notes: usize,
    /// The worker's job slots are numbered from this number plus one.
    slots_after: u32,
    /// The most commands that the worker will ever run at once.
    jobs_max: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LinkStage {
    Coming,
    /// The worker will not come any more, with the reason if there is one.
    Abandoned(Option<String>),
    Working,
    Lost,
    /// The worker has ended. The text is the reason from its last frame, which is empty if the
    /// client told it to end. `None` if the worker was lost, and so gave no reason.
    Gone(Option<String>),
}

impl Link {
    pub(super) fn new(
        source: usize,
        engine: &Engine,
        request: &WorkerRequest,
        ordered: Duration,
        hangup: Rc<Notify>,
    ) -> Self {
        let name = engine.worker_name(request);
        Self {
            source,
            lacks_name: name.is_none(),
            name: printable::label(name.unwrap_or_else(|| engine.name()), NAME_WIDTH_MAX).into(),
            memory_bytes: engine.pool().map(|_| request.size.memory_bytes),
            grant: engine.expected_grant(request),
            wanted_bytes: 0,
            ordered,
            progress: None,
            hangup: Some(hangup),
            outbox: None,
            identity: None,
            stage: LinkStage::Coming,
            words: VecDeque::new(),
            waits_for: None,
            is_attachable: false,
            is_outage_told: false,
            budget_bytes: 0,
            used_bytes: 0,
            owed_bytes: 0,
            done: 0,
            has_worked: false,
            is_silent: false,
            is_loss_told: false,
            is_leaving: false,
            problem: String::new(),
            notes: 0,
            slots_after: 0,
            jobs_max: 0,
        }
    }

    pub(super) fn outbox(&self) -> Option<&Arc<Outbox>> {
        self.outbox.as_ref().filter(|_| self.stage == LinkStage::Working)
    }

    /// The worker's identity, if the client could attach to the worker again.
    pub(super) fn attachable(&self) -> Option<&WorkerIdentity> {
        self.identity.as_ref().filter(|_| self.is_attachable && self.stage == LinkStage::Working)
    }

    pub(super) fn is_attended(&self) -> bool {
        self.hangup.is_some()
    }

    pub(super) fn hang_up(&self) {
        self.hangup.iter().for_each(|hangup| hangup.notify_one());
    }

    pub(super) fn last_words(&self) -> String {
        in_one_line(self.words.iter().map(String::as_str))
    }
}

impl<O: Output> Client<O> {
    fn link(&mut self, id: WorkerId) -> &mut Link {
        self.links.get_mut(&id).expect("a link lasts as long as its task and its worker")
    }

    pub(super) fn send(&self, id: WorkerId, frame: &FromClient) {
        self.links.get(&id).and_then(Link::outbox).inspect(|outbox| outbox.send(frame));
    }

    pub(super) fn on_waiting(&mut self, id: WorkerId, reason: &str) {
        // An engine may have no reason for a moment, while it looks at its queue again.
        if !reason.is_empty() {
            self.link(id).waits_for = Some(in_one_line(reason.lines()));
        }
    }

    /// Notes that the worker's Kubernetes pod runs, perhaps with other limits than were requested.
    pub(super) fn on_placed(&mut self, id: WorkerId, actual: GrantedResources) {
        let link = self.link(id);
        link.waits_for = None;
        link.grant = GrantedResources {
            processors: actual.processors.or(link.grant.processors),
            memory_bytes: link.grant.memory_bytes,
            ..actual
        };
    }

    /// Replaces the last messages of the worker's carrier process, such as `srun`, with the `cause`
    /// that Slurm or Kubernetes reports, which explains the worker's end better.
    pub(super) fn on_cause_of_end(&mut self, id: WorkerId, cause: &str) {
        self.link(id).words = [in_one_line(cause.lines())].into();
    }

    pub(super) fn on_sign(&mut self, id: WorkerId, sign: Sign<'_>) {
        let link = self.link(id);
        link.waits_for = None;
        if let (Sign::Job(line), Some(_)) = (sign, link.memory_bytes) {
            slurm::note_job(&mut link.grant, line);
        }
        self.on_progress(id, true);
    }

    /// Notes that the connection has closed. Returns whether the worker waits for a new connection.
    pub(super) fn on_detached(&mut self, id: WorkerId) -> bool {
        let waits = self.links[&id].attachable().is_some();
        self.rules.set_detached(id, waits);
        waits
    }

    pub(super) fn on_attach_failed(&mut self, id: WorkerId) {
        let left =
            Elapsed(self.setup.silence.saturating_sub(self.rules.silent_for(self.now(), id)));
        let is_detached = self.rules.worker(id).is_some_and(|worker| worker.is_detached);
        let link = self.link(id);
        let reason = link.words.back().map_or(SILENT, String::as_str);
        let message = format!(
            "cannot reach {} ({reason}); its commands go on, and Tripod tries again for {left}",
            link.name
        );
        if (is_detached || !link.words.is_empty())
            && !std::mem::replace(&mut link.is_outage_told, true)
            && !self.is_closed
        {
            self.say(message);
        }
    }

    pub(super) fn on_attached(&mut self, id: WorkerId) {
        self.rules.set_detached(id, false);
        let link = self.link(id);
        link.words.clear();
        if std::mem::take(&mut link.is_outage_told) {
            let message = format!("{} is connected again", link.name);
            self.say(message);
        }
    }

    /// The job or pod of a worker that has ended without being asked to, so that its engine can be
    /// asked for the cause.
    pub(super) fn place_of_unexplained_end(&self, id: WorkerId) -> Option<String> {
        let link = &self.links[&id];
        let is_asked_for =
            matches!(&link.stage, LinkStage::Gone(Some(reason)) if reason.is_empty());
        link.grant.place.clone().filter(|_| !is_asked_for && !self.is_closed)
    }

    pub(super) fn on_carrier_line(&mut self, id: WorkerId, line: &str) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.words.extend(Some(in_one_line(line.lines())).filter(|line| !line.is_empty()));
        link.words.drain(..link.words.len().saturating_sub(LINES_MAX));
    }

    /// Notes a sign of life during the start. If `is_timed`, the next sign must come within the
    /// start timeout.
    pub(super) fn on_progress(&mut self, id: WorkerId, is_timed: bool) {
        self.link(id).progress = is_timed.then(|| self.now());
    }

    /// Applies the frames that have arrived. Returns false if no more frames are to be read from
    /// this worker.
    pub(super) fn on_frames(
        &mut self,
        id: WorkerId,
        decoder: &mut Decoder,
        outbox: &Arc<Outbox>,
    ) -> Result<bool, NoWorker> {
        let now = self.now();
        self.rules.record_contact(now, id);
        let mut unconfirmed_bytes_min = CONFIRM_EVERY_BYTES;
        let result = loop {
            let frame = decoder
                .frame()
                .map_err(|error| NoWorker::Failed(in_one_line(error.to_string().lines())));
            let result = match (frame, &self.links[&id].stage) {
                (Err(error), _) => Err(error),
                (Ok(None), _) => break Ok(true),
                (Ok(Some((frame, _))), LinkStage::Coming) => self.on_greeting(id, frame, outbox),
                (Ok(Some((frame, payload))), LinkStage::Working) => {
                    if matches!(frame, FromWorker::Ping { .. }) {
                        unconfirmed_bytes_min = 0;
                    }
                    self.on_frame(now, id, frame, payload)
                }
                _ => break Ok(false),
            };
            if let Err(error) = result {
                break Err(error);
            }
        };
        if self.links[&id].is_attachable
            && !outbox.is_clogged()
            && let Some(position) = decoder.position_to_confirm(unconfirmed_bytes_min)
        {
            self.send(id, &FromClient::Received { position });
        }
        self.give_credit(id);
        self.settle();
        result.map(|is_open| is_open && !matches!(self.links[&id].stage, LinkStage::Gone(_)))
    }

    fn on_greeting(
        &mut self,
        id: WorkerId,
        frame: FromWorker,
        outbox: &Arc<Outbox>,
    ) -> Result<(), NoWorker> {
        let now = self.now();
        let engine = Rc::clone(&self.sources[self.links[&id].source].engine);
        let link = self.links.get_mut(&id).expect("its task runs");
        match frame {
            FromWorker::Hello { protocol: PROTOCOL, name, identity }
                if link.identity.is_none() && identity.space.len() < 200 =>
            {
                if link.lacks_name && !name.is_empty() {
                    link.name = printable::label(name, NAME_WIDTH_MAX).into();
                }
                (link.identity, link.progress) = (Some(identity), Some(now));
                let mut setup = Setup {
                    processors: link.grant.processors,
                    memory_bytes: link.grant.memory_bytes,
                    attaches_again: engine.can_attach_again(),
                    ..self.setup.clone()
                };
                setup.directory.take_if(|_| engine.kind() == CarrierKind::Local);
                if engine.login().is_some() {
                    let host = link.name.rsplit('@').next().unwrap_or_default();
                    let names = [("PARALLEL_SSHLOGIN", &*link.name), ("PARALLEL_SSHHOST", host)];
                    setup.variables.extend(names.map(|(name, value)| (name.into(), value.into())));
                }
                outbox.send(&FromClient::Setup(Box::new(setup)));
            }
            FromWorker::Unfit { reason, lacks_directory } => {
                return Err(NoWorker::Unfit {
                    reason: in_one_line(reason.lines()),
                    lacks_directory,
                });
            }
            FromWorker::Note(text) => self.on_note(id, &text),
            FromWorker::Ready { jobs, budget_bytes, round_trip, is_attachable, jobs_max }
                if link.identity.is_some() =>
            {
                link.is_attachable = is_attachable && engine.can_attach_again();
                if link.is_attachable {
                    outbox.keep_until_confirmed();
                }
                let offer = Offer {
                    jobs: jobs.clamp(1, JOBS_MAX),
                    budget_bytes: budget_bytes.clamp(RESERVATION_BYTES_MIN, FIGURE_MAX),
                    round_trip: round_trip.min(ROUND_TRIP_MAX),
                    lifetime: link.grant.lifetime,
                };
                (link.stage, link.outbox, link.budget_bytes) =
                    (LinkStage::Working, Some(Arc::clone(outbox)), offer.budget_bytes);
                link.words.clear();
                outbox.send(&FromClient::Credit { bytes: self.window_bytes });
                let jobs_max = jobs_max.clamp(offer.jobs, JOBS_MAX);
                let after = self.free_slots(jobs_max);
                (self.link(id).slots_after, self.link(id).jobs_max) = (after, jobs_max);
                outbox.send(&FromClient::Slots { after });
                self.rules.add_worker(now, id, offer);
                self.on_arrival(id, offer);
                self.publish_totals();
                self.send_common_files(id, Arc::clone(outbox));
            }
            _ => return Err(unfit("its program speaks another protocol")),
        }
        Ok(())
    }

    /// The lowest number after which `count` job slots belong to no worker, not even to a lost one.
    fn free_slots(&self, count: usize) -> u32 {
        let taken = self
            .rules
            .workers()
            .map(|(id, _)| (self.links[&id].slots_after as usize, self.links[&id].jobs_max));
        let mut after = 0;
        for (other, jobs) in std::collections::BTreeSet::from_iter(taken) {
            if after + count > other {
                after = other + jobs;
            }
        }
        after.min(i32::MAX as usize) as u32
    }

    /// Sends the files for all commands to the worker, and then lets it take commands.
    fn send_common_files(&mut self, id: WorkerId, outbox: Arc<Outbox>) {
        if self.common_files.is_empty() {
            return self.rules.set_open(id, true);
        }
        let client = self.this.clone();
        let paths = self.common_files.clone();
        let root = self.common_root.clone();
        tokio::task::spawn_local(async move {
            let sent = send_files(&outbox, None, &paths, root).await;
            let Some(client) = client.upgrade() else { return };
            let mut client = client.borrow_mut();
            match sent {
                Ok(()) => client.rules.set_open(id, true),
                Err(error) => client.add_event(FleetEvent::NoUsableWorkers {
                    reasons: format!("cannot send {error}"),
                    lacks_directory: false,
                }),
            }
            client.settle();
        });
    }

    fn on_frame(
        &mut self,
        now: Duration,
        id: WorkerId,
        frame: FromWorker,
        payload: &[u8],
    ) -> Result<(), NoWorker> {
        if !payload.is_empty() {
            let jobs =
                self.rules.worker(id).map_or(0, |worker| worker.offer.jobs.max(worker.commands()));
            let most_bytes = self.window_bytes + jobs as u64 * OVERDRAFT_BYTES_MAX;
            self.link(id).owed_bytes += payload.len() as u64;
            if self.link(id).owed_bytes > most_bytes {
                return Err(NoWorker::Failed("it sends more than it may".to_owned()));
            }
        }
        match frame {
            FromWorker::Ping { sent, usage, paused, used_bytes } => {
                // Do not answer a worker that does not read its frames, since the answers would
                // pile up.
                if !self.links[&id].outbox().is_some_and(|outbox| outbox.is_clogged())
                    && self.rules.answer(now, id)
                {
                    self.send(id, &FromClient::Pong { sent });
                }
                self.link(id).used_bytes = used_bytes.min(FIGURE_MAX);
                for (ticket, used_bytes, reserved_bytes) in usage {
                    let Some(attempt) = self.attempt(id, ticket) else { continue };
                    attempt.used_bytes = used_bytes.min(FIGURE_MAX);
                    attempt.finished.memory_reserved_bytes = reserved_bytes.min(FIGURE_MAX);
                    let paused_for =
                        paused.iter().find(|it| it.0 == ticket).map(|(_, bound)| *bound);
                    self.set_paused(id, ticket, paused_for);
                }
            }
            FromWorker::MayStart { ticket } => self.rules.asks_to_start(id, ticket),
            FromWorker::Started { ticket, reserved_bytes, waited } => {
                let link = self.link(id);
                if !std::mem::replace(&mut link.has_worked, true) {
                    let source = link.source;
                    self.sources[source].note_success();
                }
                self.on_started(id, ticket, reserved_bytes, waited);
            }
            FromWorker::Jobs(jobs) => {
                self.rules.set_jobs(id, jobs.clamp(1, self.links[&id].jobs_max));
                self.publish_totals();
            }
            FromWorker::Slot { ticket, number } => self.on_slot(id, ticket, number),
            FromWorker::Output { ticket, is_error } => {
                self.on_output(id, ticket, is_error, payload)
            }
            FromWorker::File { ticket, piece, is_left_over } => {
                self.on_file(id, ticket, &piece, payload, is_left_over)
            }
            FromWorker::Received { position } => {
                self.links[&id].outbox().inspect(|outbox| outbox.confirm(position));
            }
            FromWorker::Ended(ended) => self.on_ended(id, ended),
            FromWorker::Returned { ticket } => self.rules.returned(now, id, ticket),
            FromWorker::Note(text) => self.on_note(id, &text),
            FromWorker::Gone(other) => self.on_gone(id, &other),
            FromWorker::Bye { reason } => {
                self.link(id).stage = LinkStage::Gone(Some(in_one_line(reason.lines())));
                self.rules.remove_worker(now, id, true);
            }
            FromWorker::Hello { .. }
            | FromWorker::Ready { .. }
            | FromWorker::Attached { .. }
            | FromWorker::Unfit { .. } => {
                return Err(NoWorker::Failed("it has greeted twice".to_owned()));
            }
        }
        Ok(())
    }

    fn on_note(&mut self, id: WorkerId, text: &str) {
        let link = self.link(id);
        link.notes += 1;
        let message = format!("{}: {}", link.name, in_one_line(text.lines()));
        if link.notes <= NOTES_MAX {
            self.say(message);
        }
    }

    /// Handles the report of worker `id` that the worker `other` is gone. The report counts only if
    /// both are on the same machine.
    fn on_gone(&mut self, id: WorkerId, other: &WorkerIdentity) {
        if self.links[&id].identity.as_ref().is_none_or(|own| own.space != other.space) {
            return;
        }
        let is_it = |(_, link): &(&WorkerId, &Link)| {
            link.stage == LinkStage::Lost && link.identity.as_ref() == Some(other)
        };
        if let Some(lost) = self.links.iter().find(is_it).map(|(id, _)| *id) {
            self.rules.remove_worker(self.now(), lost, false);
        }
        for record in self.surroundings.earlier.remove(|identity, _| identity == other) {
            self.add_event(FleetEvent::Worker(record));
        }
    }

    fn give_credit(&mut self, id: WorkerId) {
        let link = self.links.get_mut(&id).filter(|link| link.owed_bytes >= self.window_bytes / 4);
        if let Some(link) = link.filter(|_| (self.surroundings.is_reader_ready)()) {
            let bytes = std::mem::take(&mut link.owed_bytes);
            self.send(id, &FromClient::Credit { bytes });
        }
    }

    pub(super) fn review_links(&mut self, now: Duration) {
        let timeout = self.setup.silence.max(START_TIMEOUT_MIN);
        for id in Vec::from_iter(self.links.keys().copied()) {
            self.give_credit(id);
            let link = self.link(id);
            if link.stage == LinkStage::Coming
                && link.progress.is_some_and(|progress| now >= progress + timeout)
            {
                link.stage = LinkStage::Abandoned(Some(format!(
                    "it has not answered for {}",
                    Elapsed(timeout)
                )));
                link.hang_up();
            }
        }
        self.review_earlier_workers(now);
        if now >= self.asked + ASK_EVERY {
            self.asked = now;
            let lost = self
                .links
                .values()
                .filter(|link| link.stage == LinkStage::Lost)
                .flat_map(|link| &link.identity);
            for other in lost.chain(self.surroundings.earlier.identities()) {
                let neighbours = self
                    .links
                    .values()
                    .filter(|it| it.identity.as_ref().is_some_and(|it| it.space == other.space));
                neighbours
                    .filter_map(Link::outbox)
                    .take(1)
                    .for_each(|it| it.send(&FromClient::Ask(other.clone())));
            }
        }
    }

    pub(super) fn record(&mut self, id: WorkerId, state: WorkerState, reason: Option<String>) {
        let link = &self.links[&id];
        let offer = self.rules.worker(id).map(|worker| worker.offer);
        let is_request = state == WorkerState::Requested;
        let is_arrival = state == WorkerState::Arrived;
        let offer = offer.filter(|_| is_arrival);
        self.add_event(FleetEvent::Worker(WorkerRecord {
            state,
            worker: link.name.to_string(),
            processes: link.identity.clone(),
            jobs: offer.map(|offer| offer.jobs),
            memory_budget_bytes: offer.map(|offer| offer.budget_bytes),
            silence_ms: is_arrival.then(|| whole_ms(self.setup.silence)),
            tag: (is_request && link.memory_bytes.is_some()).then(|| self.tag.clone()),
            reason,
        }));
    }

    /// Marks a worker as lost and closes its connection, after the rules have given up on it.
    pub(super) fn disconnect(&mut self, id: WorkerId) {
        let link = self.link(id);
        if link.stage == LinkStage::Working {
            link.stage = LinkStage::Lost;
            if link.outbox.is_some() {
                (link.words, link.is_silent) = ([SILENT.to_owned()].into(), true);
                link.hang_up();
            }
        }
    }

    /// Handles the end of a worker's connection: the worker counts as lost, or as abandoned if it
    /// was still starting.
    pub(super) fn on_closed(&mut self, id: WorkerId) {
        let link = self.link(id);
        link.outbox = None;
        if link.stage == LinkStage::Coming {
            link.stage = LinkStage::Abandoned(None);
        }
        self.rules.lose(id);
        self.settle();
    }

    /// Handles the end of a worker's carrier. `status` is set if the carrier ended by itself.
    /// `error` is `None` if the client has hung up, or the worker has announced its end.
    pub(super) fn on_carrier_ended(
        &mut self,
        id: WorkerId,
        error: Option<NoWorker>,
        status: Option<ExitStatus>,
    ) {
        let link = &self.links[&id];
        let now = self.now();
        let words = Some(link.last_words()).filter(|words| !words.is_empty());
        let said = || {
            words.clone().unwrap_or_else(|| match status {
                Some(ExitStatus::Code(code)) => {
                    format!("the connection has ended with exit code {code}")
                }
                _ => "the connection has ended".to_owned(),
            })
        };
        let reason = match (&error, &link.stage) {
            (_, LinkStage::Gone(Some(reason))) if reason.is_empty() => None,
            (_, LinkStage::Gone(Some(reason))) => {
                Some(words.clone().unwrap_or_else(|| reason.clone()))
            }
            (_, LinkStage::Abandoned(Some(reason))) => Some(reason.clone()),
            (
                Some(
                    NoWorker::Failed(reason)
                    | NoWorker::TooLarge(reason)
                    | NoWorker::Unfit { reason, .. },
                ),
                _,
            ) => Some(reason.clone()),
            (None, LinkStage::Abandoned(None)) => None,
            _ => Some(said()),
        };
        let name = Arc::clone(&link.name);
        let stage = link.stage.clone();
        match (&stage, &reason) {
            (LinkStage::Lost, Some(reason)) => {
                if link.memory_bytes.is_some() && blames_memory(reason) {
                    self.blame_largest(id);
                }
                self.record(id, WorkerState::Lost, Some(reason.clone()));
                let worker = self.rules.worker(id).filter(|worker| worker.commands() > 0);
                let wait = worker.map(|worker| {
                    let left = Elapsed(self.rules.lease_end(worker).saturating_sub(now));
                    let fate =
                        if worker.would_fail_commands() { "fail or move" } else { "run again" };
                    format!("; {} will {fate} within {left}", plural(worker.commands(), "command"))
                });
                self.tell_loss(id, format!("({reason}){}", wait.unwrap_or_default()));
            }
            (LinkStage::Gone(Some(_)), Some(reason)) if !self.is_closed => {
                self.say(format!("{name} has ended ({reason})"))
            }
            (LinkStage::Abandoned(_), _) => self.record(id, WorkerState::Ended, reason.clone()),
            _ => {}
        }
        self.on_worker_ended(id, reason, error.as_ref());
    }

    /// Says once that a worker is lost: when its carrier has ended, or its commands go elsewhere.
    fn tell_loss(&mut self, id: WorkerId, details: String) {
        if !std::mem::replace(&mut self.link(id).is_loss_told, true) && !self.is_closed {
            self.say(format!("lost {} {details}", self.links[&id].name));
        }
    }

    pub(super) fn on_released(&mut self, id: WorkerId) {
        let link = self.link(id);
        link.hangup = None;
        let source = link.source;
        let is_lost = link.stage == LinkStage::Lost;
        self.sources[source].attended -= 1;
        if !is_lost {
            self.links.remove(&id);
        }
        self.changed.notify_one();
    }

    pub(super) fn forget(&mut self, id: WorkerId) {
        if self.link(id).is_silent {
            self.tell_loss(id, format!("({SILENT})"));
        }
        let link = self.link(id);
        let reason = if let LinkStage::Gone(reason) = &link.stage { reason.clone() } else { None };
        link.stage = LinkStage::Gone(reason.clone());
        self.record(id, WorkerState::Ended, reason.filter(|reason| !reason.is_empty()));
        if !self.link(id).is_attended() {
            self.links.remove(&id);
        }
    }

    pub(super) fn tell(&mut self, id: WorkerId, finding: HealthFinding) {
        let Link { name, problem, budget_bytes, .. } = &self.links[&id];
        self.say(match finding {
            HealthFinding::Suspected => format!(
                "commands keep failing on {name} ({problem}); it gets no more until others show why"
            ),
            HealthFinding::Faulty => format!(
                "commands fail on {name} ({problem}) and succeed elsewhere, so it is avoided, and its latest failed commands run again"
            ),
            HealthFinding::Avoided => format!(
                "commands fail on {name} ({problem}) while others succeed elsewhere, so it is avoided; run the failed ones again with --resume-failed, or pass --rerun if they are safe to repeat"
            ),
            HealthFinding::Cleared => format!(
                "commands kept failing on {name} ({problem}), so the latest of them run a second time elsewhere, where they fail too"
            ),
            HealthFinding::TooSmall { wanted_bytes } => {
                format!(
                    "{name} is too small for commands of {}: its budget is {}",
                    Size(wanted_bytes),
                    Size(*budget_bytes)
                )
            }
        });
    }

    /// Says which workers may still run commands when the client ends.
    pub(super) fn name_silent_workers(&mut self) {
        let lost = self
            .rules
            .workers()
            .filter(|(id, worker)| worker.phase == WorkerPhase::Lost && self.links[id].has_worked);
        let messages = Vec::from_iter(lost.map(|(id, worker)| {
            let left = Elapsed(self.rules.lease_end(worker).saturating_sub(self.now()));
            format!(
                "{} has not confirmed its end; its commands stop by themselves within {left}",
                self.links[&id].name
            )
        }));
        messages.into_iter().for_each(|message| self.say(message));
    }
}

/// Whether the `reason` that an engine gives for the loss of a worker says that memory ran out.
fn blames_memory(reason: &str) -> bool {
    let text = reason.to_lowercase();
    let signs = ["out of memory", "out_of_memory", "oom", "memory limit", "exit code 137"];
    let mut found = signs.iter().flat_map(|sign| text.match_indices(sign));
    found.any(|(start, _)| !text[..start].ends_with(char::is_alphabetic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_of_missing_memory_begins_a_word() {
        assert!(blames_memory("OOMKilled") && blames_memory("Detected 1 oom_kill event"));
        assert!(!blames_memory("node bloom3 has failed"));
    }
}
