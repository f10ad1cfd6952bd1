//! Decides which requests the page sends to the server, and when.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tripod_api::{
    Access, Cluster, Dependents, Family, History, Incidents, KindHistory, LastRuns, Queue, Queues,
    Relative, Run, ScheduleStates, Summary, Task, TaskList, TaskQuery, TaskState, Why,
    WorkerStates, Workers, Workload, is_command_queue,
};

use super::{App, Effect};
use crate::fetch::{Answer, Fetched};
use crate::list::List;
use crate::place::{MINUTES, PageParameters, Place, all_of, in_queue};
use crate::query::{self, QueryResult, Range};

/// How many tasks to list at first, and at most.
pub(crate) const ROWS: u32 = 100;
pub(crate) const ROWS_MAX: u32 = 1_000;

/// The features that the process offers besides live metrics.
#[derive(Debug, Deserialize)]
pub(crate) struct Host {
    /// A checksum of the page's files, as the server has them.
    pub(crate) page: String,
    pub(crate) has_tasks: bool,
    pub(crate) has_run: bool,
    pub(crate) has_queries: bool,
}

/// The latest answers of the server.
#[derive(Debug, Default)]
pub(crate) struct Data {
    pub(crate) host: Fetched<Host>,
    pub(crate) run: Fetched<Run>,
    /// The answer to the request that waits for the end of the run. It is moved to `run` once
    /// updates are not paused.
    pub(super) run_end: Fetched<Run>,
    pub(crate) workload: Fetched<Workload>,
    pub(crate) workers: Fetched<Workers>,
    pub(crate) roster: Fetched<WorkerStates>,
    pub(crate) access: Fetched<Access>,
    pub(crate) cluster: Fetched<Cluster>,
    pub(crate) queues: Fetched<Queues>,
    pub(crate) incidents: Fetched<Incidents>,
    /// The dead tasks of all queues.
    pub(crate) dead: Fetched<Summary>,
    /// The latest page of tasks, until it is merged into `list`.
    pub(crate) tasks: Fetched<TaskList>,
    pub(crate) list: List,
    /// The newest matching tasks, with which the list would begin if it were renewed.
    pub(crate) newest: Fetched<TaskList>,
    /// The summary of all tasks that match the list's filter, or of all tasks in the shown queue.
    pub(crate) summary: Fetched<Summary>,
    /// The tasks of the shown queue that workers hold.
    held: Fetched<TaskList>,
    pub(crate) task: Fetched<Task>,
    history: Fetched<History>,
    pub(crate) why: Fetched<Why>,
    /// The tasks that depend on the shown task.
    pub(crate) dependents: Fetched<Dependents>,
    pub(crate) schedules: Fetched<ScheduleStates>,
    pub(crate) last_runs: Fetched<LastRuns>,
    pub(crate) family: Fetched<Family>,
    pub(crate) kinds: Fetched<KindHistory>,
    /// The totals of the last minutes before the page was opened.
    pub(crate) earlier: Fetched<QueryResult>,
    /// The totals from the history for a longer time range than the page keeps in memory.
    pub(crate) longer: Fetched<QueryResult>,
    pub(crate) query: Fetched<QueryResult>,
    /// The present values of the series in `query`.
    pub(crate) present: Fetched<QueryResult>,
}

impl Data {
    /// Stores `answer` in the field whose request it answers, if there is one.
    pub(super) fn take(&mut self, answer: &Answer) {
        let _is_taken = self.access.take(answer)
            || self.host.take(answer)
            || self.cluster.take(answer)
            || self.run.take(answer)
            || self.run_end.take(answer)
            || self.workload.take(answer)
            || self.workers.take(answer)
            || self.roster.take(answer)
            || self.history.take(answer)
            || self.newest.take(answer)
            || self.queues.take(answer)
            || self.incidents.take(answer)
            || self.dead.take(answer)
            || self.tasks.take(answer)
            || self.summary.take(answer)
            || self.held.take(answer)
            || self.task.take(answer)
            || self.why.take(answer)
            || self.dependents.take(answer)
            || self.schedules.take(answer)
            || self.last_runs.take(answer)
            || self.family.take(answer)
            || self.kinds.take(answer)
            || self.longer.take(answer)
            || self.query.take(answer)
            || self.present.take(answer);
    }

    /// Marks all data that a change of tasks or queues may affect as outdated, so that it is
    /// requested again at once.
    pub(super) fn expire(&mut self) {
        self.queues.expire();
        self.incidents.expire();
        self.dead.expire();
        self.tasks.expire();
        self.newest.expire();
        self.workload.expire();
        self.workers.expire();
        self.roster.expire();
        self.history.expire();
        self.summary.expire();
        self.held.expire();
        self.task.expire();
        self.why.expire();
        self.dependents.expire();
        self.schedules.expire();
        self.last_runs.expire();
        self.family.expire();
    }

    /// The task with this ID, once the server has sent it.
    pub(crate) fn task(&self, id: u64) -> Option<&Task> {
        self.task.answer_to(&task_path(id))
    }

    /// Makes the next answer replace the list with the tasks that match now.
    pub(super) fn renew_list(&mut self) {
        self.list.unpin();
        self.tasks.expire();
        self.newest = Fetched::default();
    }

    pub(crate) fn all_queues(&self) -> &[Queue] {
        self.queues.value().map_or(&[], |all| &all.queues)
    }

    pub(crate) fn queue(&self, name: &str) -> Option<&Queue> {
        self.all_queues().iter().find(|queue| queue.name == name)
    }

    pub(crate) fn history(&self, id: u64) -> Option<&History> {
        self.history.answer_to(&format!("{}/history", task_path(id)))
    }

    /// The summary of the tasks that match `filter`. `None` while only the summary for another
    /// filter is known.
    pub(crate) fn summary(&self, filter: &TaskQuery) -> Option<&Summary> {
        self.summary.answer_to(&summary_path(filter))
    }

    pub(crate) fn kinds(&self, minutes: u32) -> Option<&KindHistory> {
        self.kinds.answer_to(&kinds_path(minutes))
    }

    /// The line of a task in the family that is shown.
    pub(crate) fn relative(&self, id: u64) -> Option<&Relative> {
        self.family.value()?.relatives.iter().find(|relative| relative.task.id == id)
    }

    pub(crate) fn held(&self, queue: &str) -> Option<&TaskList> {
        self.held.answer_to(&held_path(queue))
    }

    pub(crate) fn why(&self, id: u64) -> Option<&Why> {
        self.why.answer_to(&format!("{}/why", task_path(id)))
    }

    pub(crate) fn family(&self, id: u64) -> Option<&Family> {
        self.family.answer_to(&format!("{}/family", task_path(id)))
    }

    pub(crate) fn dependents(&self, id: u64) -> Option<&Dependents> {
        self.dependents.answer_to(&format!("{}/dependents", task_path(id)))
    }
}

fn task_path(id: u64) -> String {
    format!("v1/tasks/{id}")
}

fn kinds_path(minutes: u32) -> String {
    format!("v1/kinds?minutes={minutes}")
}

fn held_path(queue: &str) -> String {
    let mut held = in_queue(queue, &[TaskState::Running, TaskState::Stopping]);
    held.filter.limit = Some(ROWS_MAX);
    format!("v1/tasks?{}", held.to_query())
}

fn summary_path(filter: &TaskQuery) -> String {
    format!("v1/tasks/summary?{}", all_of(filter).to_query())
}

/// Requests and other effects to hand to the browser.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) effects: Vec<Effect>,
    pub(super) last_request: u32,
    pub(super) token: Option<String>,
    /// The last request that was sent before the token changed.
    last_of_other_token: u32,
}

impl Outbox {
    /// Uses this token from now on, and returns the previous one.
    pub(super) fn replace_token(&mut self, token: Option<String>) -> Option<String> {
        if token != self.token {
            self.last_of_other_token = self.last_request;
        }
        std::mem::replace(&mut self.token, token)
    }

    /// Whether this request was sent with the current token.
    pub(super) fn had_token(&self, request: u32) -> bool {
        request > self.last_of_other_token
    }

    /// Whether the effect that reopens `stream` has yet to reach the browser. Until it does, the
    /// browser's events belong to the old connection.
    pub(super) fn replaces(&self, stream: u32) -> bool {
        let opens =
            |effect: &Effect| matches!(effect, Effect::Open { stream: new, .. } if *new == stream);
        self.effects.iter().any(opens)
    }

    pub(super) fn send(&mut self, method: &'static str, path: &str, body: Option<String>) -> u32 {
        self.last_request += 1;
        let request = self.last_request;
        let path = path.to_owned();
        let token = self.token.clone();
        self.effects.push(Effect::Request { request, method, path, body, token });
        request
    }

    fn wait(&mut self, path: &'static str, token: String) -> u32 {
        self.last_request += 1;
        let request = self.last_request;
        self.effects.push(Effect::Wait { request, path, token });
        request
    }

    pub(super) fn open(&mut self, stream: u32, path: String) {
        self.effects.push(Effect::Open { stream, path, token: self.token.clone() });
    }
}

/// Sends the requests that are due.
struct RequestSender<'a> {
    outbox: &'a mut Outbox,
    now_ms: f64,
    stamp: u64,
    /// Whether to request only data that the page has not requested yet. This is set while the page
    /// is paused, hidden or disconnected.
    only_new: bool,
}

impl RequestSender<'_> {
    fn ask<T: DeserializeOwned>(&mut self, fetched: &mut Fetched<T>, path: &str) {
        self.ask_at(fetched, path, path, self.stamp);
    }

    /// Requests `path` if the answer is due. `question` identifies the data, because the path
    /// itself may change with the time.
    fn ask_at<T: DeserializeOwned>(
        &mut self,
        fetched: &mut Fetched<T>,
        question: &str,
        path: &str,
        stamp: u64,
    ) {
        if fetched.is_due(question, self.now_ms, stamp)
            && (!self.only_new || fetched.is_new(question))
        {
            let request = self.outbox.send("GET", path, None);
            fetched.ask(question, request, self.now_ms, stamp);
        }
    }

    /// Requests `path` every `period_ms`, and also when the numbers of tasks change. This is for
    /// data that can change while those numbers stay the same.
    fn every<T: DeserializeOwned>(&mut self, period_ms: f64, fetched: &mut Fetched<T>, path: &str) {
        self.ask_at(fetched, path, path, (self.now_ms / period_ms) as u64 ^ self.stamp << 40);
    }

    /// Requests the data that the current page needs from a task server.
    fn ask_server(&mut self, data: &mut Data, place: &Place, has_commands: bool) {
        self.once(&mut data.access, "v1/access");
        if matches!(place, Place::Overview(_) | Place::Queue(_)) {
            self.every(5_000.0, &mut data.incidents, "v1/incidents");
        }
        if data.access.value().is_some_and(|access| access.member.is_some()) {
            self.every(2_000.0, &mut data.cluster, "v1/cluster");
        }
        if matches!(place, Place::Overview(_) | Place::Kinds(_)) {
            self.every(5_000.0, &mut data.kinds, &kinds_path(place.minutes()));
        }
        match place {
            Place::Overview(_) => self.ask(&mut data.dead, "v1/tasks/summary?state=dead"),
            Place::Queues => {}
            Place::Queue(name) => {
                self.ask(&mut data.summary, &summary_path(&in_queue(name, &[])));
                if !is_command_queue(name) {
                    self.every(5_000.0, &mut data.held, &held_path(name));
                }
            }
            Place::Tasks(search) => {
                self.ask_workload(data, has_commands);
                return self.ask_list(data, search);
            }
            Place::Task(id) => {
                let path = task_path(*id);
                // A worker may report progress.
                self.every(2_000.0, &mut data.task, &path);
                self.every(2_000.0, &mut data.why, &format!("{path}/why"));
                self.every(2_000.0, &mut data.family, &format!("{path}/family"));
                self.ask(&mut data.dependents, &format!("{path}/dependents"));
                self.every(2_000.0, &mut data.history, &format!("{path}/history"));
            }
            Place::Workers => return self.every(2_000.0, &mut data.roster, "v1/workers/status"),
            Place::Schedules => {
                self.ask(&mut data.last_runs, "v1/last-runs");
                return self.every(5_000.0, &mut data.schedules, "v1/schedules");
            }
            Place::Kinds(_) | Place::Metrics(_) | Place::Unreadable { .. } => return,
        }
        match place {
            // These pages show the limits of queues, and the metrics do not reveal a change of a
            // limit.
            Place::Queues | Place::Queue(_) => self.every(5_000.0, &mut data.queues, "v1/queues"),
            // Nor do they reveal that a leased command has got its memory.
            _ if has_commands => self.every(2_000.0, &mut data.queues, "v1/queues"),
            _ => self.ask(&mut data.queues, "v1/queues"),
        }
        self.every(5_000.0, &mut data.workers, "v1/workers");
        self.ask_workload(data, has_commands);
    }

    fn ask_workload(&mut self, data: &mut Data, has_commands: bool) {
        match has_commands {
            true => self.every(2_000.0, &mut data.workload, "v1/commands"),
            false => data.workload = Fetched::default(),
        }
    }

    fn ask_list(&mut self, data: &mut Data, search: &TaskQuery) {
        let path = |limit, cursor| {
            let mut page = search.clone();
            (page.filter.limit, page.filter.cursor) = (Some(limit), cursor);
            format!("v1/tasks?{}", page.to_query())
        };
        let limit = rows_max(search);
        let cursor = data.list.cursor();
        self.ask_at(&mut data.tasks, &path(limit, None), &path(limit, cursor), self.stamp);
        if cursor.is_some() {
            self.ask(&mut data.newest, &path(ROWS, None));
        }
        self.ask(&mut data.summary, &summary_path(search));
        self.ask(&mut data.queues, "v1/queues");
    }

    fn ask_run(&mut self, data: &mut Data) {
        const STATE: &str = "v1/run";
        const END: &str = "v1/run/end";
        // A run answers requests only for a moment after its end, and a hidden or busy page would
        // miss that moment. So one request waits for the end.
        let end = &mut data.run_end;
        if !end.is_settled()
            && end.is_due(END, self.now_ms, 0)
            && let Some(token) = self.outbox.token.clone()
        {
            end.ask(END, self.outbox.wait(END, token), self.now_ms, 0);
        }
        if data.run.is_new(STATE) || (!self.only_new && data.run.is_older_than(self.now_ms)) {
            data.run.ask(STATE, self.outbox.send("GET", STATE, None), self.now_ms, 0);
        }
    }

    /// Requests `path` until the server has answered or refused the request, and then not again.
    fn once<T: DeserializeOwned>(&mut self, fetched: &mut Fetched<T>, path: &str) {
        if !fetched.is_settled() {
            self.ask(fetched, path);
        }
    }
}

pub(super) fn rows_max(search: &TaskQuery) -> u32 {
    search.filter.limit.unwrap_or(ROWS).clamp(1, ROWS_MAX)
}

impl App {
    /// Requests the data that the page shows, if that data may have changed.
    pub(super) fn ask(&mut self) {
        let now_ms = self.now_ms;
        let server_ms = self.server_now_ms() as f64;
        let only_new = self.is_paused() || self.link.is_suspended() || self.link.is_lost(now_ms);
        let Self { data, outbox, place, live, .. } = self;
        let mut sender = RequestSender { outbox, now_ms, stamp: live.stamp(), only_new };
        sender.once(&mut data.host, "dashboard/host.json");
        let Some(&Host { has_tasks, has_run, has_queries, .. }) = data.host.value() else { return };
        // Queries wait for the first frame, which gives the server's time.
        if has_queries && live.time_ms() != 0 {
            match place {
                Place::Overview(minutes) => {
                    sender.once(&mut data.earlier, &query::earlier(MINUTES, server_ms).path);
                    if *minutes > MINUTES {
                        let Range { path, stamp } = query::earlier(*minutes, server_ms);
                        sender.ask_at(&mut data.longer, &minutes.to_string(), &path, stamp);
                    }
                }
                Place::Metrics(PageParameters { query, minutes, .. }) if !query.is_empty() => {
                    let Range { path, stamp } = query::range(query, *minutes, server_ms);
                    sender.ask_at(&mut data.query, &format!("{minutes} {query}"), &path, stamp);
                    if data.query.value().is_some() {
                        let path = query::present(query, server_ms);
                        sender.ask_at(&mut data.present, query, &path, server_ms as u64);
                    }
                }
                _ => {}
            }
        }
        if has_run {
            sender.ask_run(data);
        }
        if has_tasks {
            sender.ask_server(data, place, live.running() + live.waiting() > 0.0);
        }
    }
}
