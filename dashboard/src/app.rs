//! The state of the page, and how events change it.
//!
//! Nothing here depends on the browser. Events arrive as method calls, and [`App::turn`] returns
//! the requests to send and the changes to make to the page.

mod act;
pub(crate) mod ask;
pub(crate) mod follow;
mod pause;
#[cfg(test)]
pub(crate) mod tests;

use serde::Serialize;
use tripod_api::{Access, Cluster, Session, SignIn};

use crate::bulk::Bulk;
use crate::dialog::{Dialog, Intent};
use crate::escape::escaped;
use crate::fetch::{Answer, Fetched};
use crate::format::Zone;
use crate::json::to_json;
use crate::link::{ConnectionAction, Link};
use crate::list::List;
use crate::live::Live;
use crate::place::Place;
use crate::tree::{self, Tree};
use crate::{pages, query};
use ask::{Data, Outbox};
use follow::TaskOutput;
use pause::Pause;

/// The IDs of the page's two streams: the live metrics, and the output of a task.
const METRICS: u32 = 0;
const OUTPUT: u32 = 1;

/// The prefix of an address that carries a sign-in code.
const CODE: &str = "#code=";
/// The prefix of an address that carries the token for the dashboard of a run, such as
/// `tripod map`.
const TOKEN: &str = "#token=";

/// How long a short message to the user, such as "Copied", stays on the page.
const NOTICE_MS: f64 = 8_000.0;

/// The work that one call of `App::turn` hands to the browser.
#[derive(Debug, Default, Serialize)]
struct Output {
    /// The changes to make to the page's elements.
    changes: Vec<tree::Change>,
    effects: Vec<Effect>,
    /// What to tell the user when this tab shows the page again, if it is left now.
    farewell: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Effect {
    Request {
        request: u32,
        method: &'static str,
        path: String,
        body: Option<String>,
        token: Option<String>,
    },
    /// A `GET` request that is kept up across outages. All tabs with this token share its answer.
    /// It replaces the previous `Wait` request.
    Wait {
        request: u32,
        path: &'static str,
        token: String,
    },
    /// Aborts a request, so that the server stops working on it.
    Abort {
        request: u32,
    },
    Reload,
    Open {
        stream: u32,
        path: String,
        token: Option<String>,
    },
    Close {
        stream: u32,
    },
    /// Changes the address. If `is_new` is true, the browser adds an entry to its history, so that
    /// Back returns to the current page.
    Go {
        place: String,
        is_new: bool,
    },
    /// Stores the token for this tab. If `is_lasting` is true, the browser also remembers it after
    /// the tab is closed.
    Keep {
        token: String,
        is_lasting: bool,
    },
    /// Forgets this token. If another tab has stored a different token since, the browser keeps
    /// that token and passes it to [`App::fall_back`].
    Forget {
        token: String,
    },
    /// Signs out all tabs of this server. The browser calls [`App::sign_out`] in each tab.
    SignOut,
    Copy {
        text: String,
    },
    Title {
        title: String,
    },
    ScrollToTop,
}

/// The state of the form into which the user types a token.
#[derive(Debug, Default)]
pub(crate) struct TokenForm {
    pub(crate) is_needed: bool,
    pub(crate) draft: String,
    pub(crate) is_lasting: bool,
    /// The token to remember once the server has accepted it. A mistyped token must not replace a
    /// valid token.
    on_trial: Option<String>,
}

/// The whole state of the page.
#[derive(Debug)]
pub struct App {
    pub(crate) now_ms: f64,
    pub(crate) place: Place,
    /// The last place that was not the page of a single task. The list of tasks keeps this place's
    /// filter.
    listed: Place,
    pub(crate) zone: Zone,
    pause: Option<Pause>,
    pub(crate) link: Link,
    pub(crate) live: Live,
    pub(crate) data: Data,
    pub(crate) token: TokenForm,
    pub(crate) selected: Vec<u64>,
    /// The change that the user has chosen, and the ID of the request that finds its tasks. The
    /// dialog opens when the answer arrives.
    pub(crate) intent: Option<(u32, Intent)>,
    pub(crate) dialog: Option<Dialog>,
    pub(crate) bulk: Option<Bulk>,
    /// A short message to the user, and the time at which it appeared.
    pub(crate) notice: Option<(String, f64)>,
    pub(crate) output: Option<TaskOutput>,
    /// The query that is being typed.
    pub(crate) draft: String,
    /// Where the pointer is on a plot, in thousandths of its width. All plots of a page show that
    /// time.
    pub(crate) pointer: Option<u32>,
    /// The ID of the request that exchanges the code in a link from `tripod dashboard` for a token.
    signing_in: Option<u32>,
    /// The ID of the request that the last click sent, and the notice to show if it succeeds.
    asked: Option<(u32, String)>,
    /// The checksum of the files that this page was loaded from, as the server first reported it.
    own_page: Option<String>,
    /// How far the server's clock is ahead of the browser's clock.
    ahead_ms: f64,
    outbox: Outbox,
    tree: Tree,
}

impl App {
    /// Creates the page. `offset` returns the minutes between UTC and local time, for a time in
    /// milliseconds since 1970.
    #[must_use]
    pub fn new(offset: fn(f64) -> i32) -> Self {
        Self {
            now_ms: 0.0,
            place: Place::default(),
            listed: Place::default(),
            zone: Zone { offset, is_utc: false },
            pause: None,
            link: Link::default(),
            live: Live::default(),
            data: Data::default(),
            token: TokenForm::default(),
            selected: Vec::new(),
            intent: None,
            dialog: None,
            bulk: None,
            notice: None,
            output: None,
            draft: String::new(),
            pointer: None,
            signing_in: None,
            asked: None,
            own_page: None,
            ahead_ms: 0.0,
            outbox: Outbox::default(),
            tree: Tree::default(),
        }
    }

    /// Starts the page at `address`, with the token that the browser has stored, if any.
    pub fn start(&mut self, now_ms: f64, address: &str, token: Option<&str>) {
        (self.now_ms, self.outbox.token) = (now_ms, token.map(str::to_owned));
        self.go_to(address);
    }

    /// Notes that a second has passed.
    pub fn tick(&mut self, now_ms: f64) {
        self.now_ms = now_ms;
        self.refresh();
    }

    /// Shows another address.
    pub fn go_to(&mut self, address: &str) {
        if let Some(code) = address.strip_prefix(CODE) {
            self.sign_in(code);
            self.hide_address();
        } else if let Some(token) = address.strip_prefix(TOKEN) {
            self.use_token(token.to_owned(), false);
            self.hide_address();
        } else {
            self.go(Place::parse(address));
        }
        self.refresh();
    }

    /// Runs the action of the node that the user has clicked or typed into. `value` is the node's
    /// current value.
    pub fn act_on(&mut self, node: u32, value: String) {
        if let Some(action) = self.tree.action(node) {
            self.act(action.clone(), value);
        }
        self.refresh();
    }

    /// Continues without a token, since the user has signed out in this tab or another.
    pub fn sign_out(&mut self) {
        if self.outbox.replace_token(None).is_some() {
            self.restart();
            // A running change of many tasks must not continue with the rights of the next user who
            // signs in.
            self.bulk.iter_mut().for_each(Bulk::stop);
            self.notify("You are signed out");
            self.refresh();
        }
    }

    /// Continues with the token that the browser remembers, after the server has refused another
    /// token. A reload would do the same.
    pub fn fall_back(&mut self, token: String) {
        self.outbox.replace_token(Some(token));
        self.restart();
        self.notify("The token is not valid, so the remembered one is used");
        self.refresh();
    }

    /// Handles the answer to a request. The status is 0 if no answer arrived.
    pub fn answer(&mut self, request: u32, status: u16, body: &str, took_ms: f64) {
        let is_in_pause = self.is_paused();
        self.take(&Answer { request, status, body: body.to_owned(), took_ms, is_in_pause });
        self.refresh();
    }

    /// Notes where the pointer is on a plot, in thousandths of the plot's width. A negative `place`
    /// means that it is not on any plot.
    pub fn point(&mut self, place: i32) {
        self.pointer = place.try_into().ok();
    }

    /// Notes the end of a stream; the status is 0 if its connection was lost.
    pub fn end_stream(&mut self, stream: u32, status: u16) {
        if !self.outbox.replaces(stream) {
            self.close(stream, status);
            self.refresh();
        }
    }

    /// Notes whether the page is visible to the user.
    pub fn set_visible(&mut self, now_ms: f64, is_visible: bool) {
        self.link.set_visible(is_visible);
        if self.now_ms > 0.0 {
            self.tick(now_ms);
        }
    }

    /// Notes whether this window has to give up its connections, because other windows need them.
    pub fn set_crowded_out(&mut self, is_crowded_out: bool) {
        self.link.is_crowded_out = is_crowded_out;
        self.refresh();
    }

    /// Handles the next bytes of a stream.
    pub fn take_chunk(&mut self, stream: u32, chunk: &[u8]) {
        if self.outbox.replaces(stream) {
            return;
        }
        if stream == OUTPUT {
            self.output.iter_mut().for_each(|output| output.push(chunk));
            return;
        }
        if !self.wants_frames() {
            return;
        }
        let is_back = self.live.is_new() && self.live.time_ms() != 0;
        match self.live.take(chunk) {
            Ok(false) => self.link.note_bytes(self.now_ms, false),
            Ok(true) => self.take_frame(is_back),
            Err(_) => {
                self.outbox.effects.push(Effect::Close { stream });
                self.link.lose(self.now_ms);
                self.live.restart();
            }
        }
    }

    fn take_frame(&mut self, is_back: bool) {
        self.link.note_bytes(self.now_ms, true);
        self.note_token_accepted();
        self.ahead_ms = self.live.time_ms() as f64 - self.now_ms;
        if is_back {
            // After a reconnect, the server may be another process, even of another version.
            self.data.host.expire();
            self.data.access.expire();
            self.data.earlier.expire();
            self.data.expire();
        }
        self.note_caught_up();
        self.refresh();
    }

    /// Returns the work for the browser as JSON: the changes to the page, and other effects such as
    /// requests.
    #[must_use]
    pub fn turn(&mut self) -> Vec<u8> {
        let rows = pages::followed(self);
        self.live.follow(&rows);
        let changes = self.tree.show(pages::page(self));
        let farewell = self.bulk.as_ref().and_then(Bulk::report_after_reload);
        let output =
            Output { changes, effects: std::mem::take(&mut self.outbox.effects), farewell };
        to_json(&output).into_bytes()
    }

    /// The server's time as the page shows it, which stands still while updates are paused. Ages
    /// and estimates count from this time.
    pub(crate) fn server_ms(&self) -> u64 {
        self.pause.map_or_else(|| self.server_now_ms(), |pause| pause.shown_ms)
    }

    /// The current time at the server, which may differ from the browser's clock.
    fn server_now_ms(&self) -> u64 {
        match self.link.is_live(self.now_ms) {
            true => self.live.time_ms().unsigned_abs(),
            false => (self.now_ms + self.ahead_ms) as u64,
        }
    }

    /// The rights of the user. There are none while the rights are unknown, or while the server
    /// does not answer.
    pub(crate) fn access(&self) -> Access {
        self.data
            .access
            .value()
            .filter(|_| !self.link.is_lost(self.now_ms))
            .cloned()
            .unwrap_or_default()
    }

    /// Whether the process is a task server, rather than offering only metrics.
    pub(crate) fn has_tasks(&self) -> bool {
        self.data.host.value().is_some_and(|host| host.has_tasks)
    }

    pub(crate) fn has_queries(&self) -> bool {
        self.data.host.value().is_some_and(|host| host.has_queries)
    }

    pub(crate) fn has_token(&self) -> bool {
        self.outbox.token.is_some()
    }

    /// Whether the server now has a different version of the page than the one that is loaded.
    pub(crate) fn is_outdated(&self) -> bool {
        self.data.host.value().is_some_and(|host| self.own_page.as_ref() != Some(&host.page))
    }

    /// The cluster, if the member that serves the page reaches no majority of it.
    pub(crate) fn lacks_majority(&self) -> Option<&Cluster> {
        self.data.cluster.value().filter(|it| it.spare.is_none() && !self.link.is_lost(self.now_ms))
    }

    /// Whether this is the page of a run that has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.data.run.value().is_some_and(|run| run.exit_code.is_some())
    }

    fn go(&mut self, place: Place) {
        // Opening a single task leaves the list unchanged, so that the user finds it again on going
        // back.
        if !matches!(place, Place::Task(_)) {
            if !place.has_same_tasks(&self.listed) {
                self.selected.clear();
                self.data.list = List::default();
                self.data.renew_list();
            }
            self.listed = place.clone();
        }
        if let Place::Metrics(parameters) = &place
            && !matches!(&self.place, Place::Metrics(last) if last.query == parameters.query)
        {
            parameters.query.clone_into(&mut self.draft);
            self.stop_query();
        }
        (self.place, self.pointer) = (place, None);
        self.catch_up();
        self.drop_dialog();
        let title = escaped(format!("{} · Tripod", self.place.title()), false);
        self.outbox.effects.push(Effect::Title { title });
    }

    fn stop_query(&mut self) {
        self.outbox
            .effects
            .extend(self.data.query.request().map(|request| Effect::Abort { request }));
        (self.data.query, self.data.present) = (Fetched::default(), Fetched::default());
    }

    /// Asks the browser to change the address. The browser reports the new address, which then
    /// leads to [`go`](Self::go).
    fn navigate_to(&mut self, place: &Place) {
        let is_new = !place.has_same_question(&self.place);
        self.outbox.effects.push(Effect::Go { place: place.address(), is_new });
    }

    fn sign_in(&mut self, code: &str) {
        let body = to_json(&SignIn { code: code.to_owned() });
        // Send this request without the old token. The link is meant to replace that token, and a
        // proxy may refuse every request that carries it.
        let token = self.outbox.token.take();
        self.signing_in = Some(self.outbox.send("POST", "v1/access/tokens", Some(body)));
        self.outbox.token = token;
    }

    /// Replaces an address that contains a secret, so that the user does not bookmark or share the
    /// secret.
    fn hide_address(&mut self) {
        let place = Place::default().address();
        self.outbox.effects.push(Effect::Go { place, is_new: false });
    }

    fn use_token(&mut self, token: String, is_lasting: bool) {
        self.outbox.replace_token(Some(token.clone()));
        self.outbox.effects.push(Effect::Keep { token: token.clone(), is_lasting: false });
        self.notice = None;
        self.restart();
        self.token.on_trial = is_lasting.then_some(token);
    }

    fn note_token_accepted(&mut self) {
        if let Some(token) = self.token.on_trial.take() {
            self.outbox.effects.push(Effect::Keep { token, is_lasting: true });
        }
    }

    /// Closes the dialog. If the tasks for a dialog are still being counted, that dialog will not
    /// open.
    fn drop_dialog(&mut self) {
        (self.intent, self.dialog) = (None, None);
    }

    /// Resets the data and the connection, as if the page had just been opened.
    fn restart(&mut self) {
        self.token = TokenForm { is_lasting: self.token.is_lasting, ..TokenForm::default() };
        self.data = Data::default();
        self.drop_dialog();
        self.link.reset();
        self.catch_up();
    }

    /// Handles a request that the server refused as unauthorized. If the page has a token, it
    /// forgets the token and tries again without one. Otherwise it asks the user for a token.
    fn need_token(&mut self) {
        if let Some(token) = self.outbox.replace_token(None) {
            self.outbox.effects.push(Effect::Forget { token });
            self.restart();
            self.notify("The token is not valid; \"tripod dashboard\" in a terminal signs you in");
            return;
        }
        self.token.is_needed = true;
        self.drop_dialog();
        self.link.close();
    }

    /// Shows a short message to the user.
    pub fn notify(&mut self, text: impl Into<String>) {
        self.notice = Some((text.into(), self.now_ms));
    }

    fn close(&mut self, stream: u32, status: u16) {
        if stream == OUTPUT {
            self.output.iter_mut().for_each(|output| output.end(status));
            return;
        }
        self.live.restart();
        match status {
            401 => self.need_token(),
            // A server without a stream will not have one later.
            400..500 => self.link.close(),
            _ => self.link.lose(self.now_ms),
        }
    }

    fn take(&mut self, answer: &Answer) {
        if self.signing_in.take_if(|request| *request == answer.request).is_some() {
            return match answer.read::<Session>() {
                Ok(Session { token, .. }) => self.use_token(token, false),
                Err(problem) => self.notify(problem.detail),
            };
        }
        self.data.take(answer);
        self.take_preview(answer);
        self.save_rules(answer);
        if self.data.access.value().is_some() {
            self.note_token_accepted();
        }
        if let Some(host) = self.data.host.value() {
            self.own_page.get_or_insert_with(|| host.page.clone());
        }
        if let (Place::Tasks(search), Some(page)) = (&self.listed, self.data.tasks.take_value()) {
            self.data.list.take(page, ask::rows_max(search) as usize);
        }
        if let Place::Tasks(search) = &self.listed
            && let Some(groups) = self.data.summary(search).map(|summary| summary.errors.len())
        {
            self.data.list.error_groups.get_or_insert(groups);
        }
        if self.data.earlier.take(answer) {
            let earlier = self.data.earlier.value().map(query::moments).unwrap_or_default();
            self.live.add_earlier(earlier);
        }
        if self.bulk.as_mut().is_some_and(|bulk| bulk.take(answer)) {
            self.catch_up();
            if let Some(bulk) = self.bulk.take_if(|bulk| bulk.is_complete_success()) {
                self.notify(bulk.report());
                self.data.expire();
                self.data.renew_list();
            } else if self.bulk.as_ref().is_some_and(Bulk::is_over) {
                self.data.expire();
                self.data.renew_list();
            }
        }
        if let Some((_, done)) = self.asked.take_if(|(request, _)| *request == answer.request) {
            let notice = answer.problem().map_or(done, |problem| match answer.is_lost() {
                true => format!("{}; it may have made the change", problem.detail),
                false => problem.detail,
            });
            if !notice.is_empty() {
                self.notify(notice);
            }
            self.catch_up();
            self.data.expire();
        }
        if answer.status == 401 && self.outbox.had_token(answer.request) {
            self.need_token();
        }
    }

    /// Does the work that is due: sends requests, opens or closes streams, and sends the next batch
    /// of a change of many tasks.
    fn refresh(&mut self) {
        if self.token.is_needed || self.signing_in.is_some() {
            return;
        }
        if self.notice.as_ref().is_some_and(|(_, since)| self.now_ms - since > NOTICE_MS) {
            self.notice = None;
        }
        if !self.is_paused() && self.data.run_end.value().is_some() {
            self.data.run = std::mem::take(&mut self.data.run_end);
        }
        if self.has_ended() {
            self.link.close();
            return self.outbox.effects.push(Effect::Close { stream: METRICS });
        }
        if self.wants_frames() {
            match self.link.tick(self.now_ms) {
                Some(ConnectionAction::Open) => {
                    self.live.restart();
                    self.outbox.open(METRICS, "metrics/live".to_owned());
                }
                Some(ConnectionAction::Close) => {
                    self.outbox.effects.push(Effect::Close { stream: METRICS })
                }
                None => {}
            }
        }
        self.ask();
        self.follow_output();
        let next = self.outbox.last_request + 1;
        if let Some((path, body)) = self.bulk.as_mut().and_then(|bulk| bulk.next_request(next)) {
            self.outbox.send("POST", &path, Some(body));
        }
    }
}
