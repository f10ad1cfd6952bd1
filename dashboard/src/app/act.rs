//! Carries out the actions of the user.

use tripod_api::{Preview, PreviewRequest, Queue, Task, TaskQuery, TaskState};

use super::ask::{ROWS_MAX, rows_max};
use super::{App, Effect};
use crate::action::{Action, Change, Target};
use crate::bulk::Bulk;
use crate::dialog::{ConfirmedAction, Dialog, Intent};
use crate::fetch::Answer;
use crate::json::to_json;
use crate::place::{PageParameters, Place, all_of};
use crate::rules;

impl App {
    pub(super) fn act(&mut self, action: Action, value: String) {
        match action {
            Action::TypeToken => self.token.draft = value,
            Action::RememberToken => self.token.is_lasting = value == "true",
            Action::SendToken => self.send_token(),
            Action::SignOut => self.outbox.effects.push(Effect::SignOut),
            Action::Reload => self.outbox.effects.push(Effect::Reload),
            Action::Reconnect => self.link.reset(),
            Action::SwitchZone => self.zone.is_utc ^= true,
            Action::SwitchPause => self.switch_pause(),
            Action::FilterQueue => self.search(|search| search.filter.queue = unless_empty(value)),
            Action::FilterKind => self.search(|search| search.filter.kind = unless_empty(value)),
            Action::SearchTasks => self.search(|search| search.text = value.trim().to_owned()),
            Action::ShowMore => self
                .search(|search| search.filter.limit = Some((rows_max(search) * 2).min(ROWS_MAX))),
            Action::ShowNew => self.data.renew_list(),
            Action::Select(id) if self.selected.contains(&id) => {
                self.selected.retain(|own| *own != id)
            }
            Action::Select(id) => self.selected.push(id),
            Action::SelectAll => self.select_all(),
            Action::SelectNone => self.selected.clear(),
            Action::Change(change, target) => self.ask_to_change(change, target),
            Action::Confirm => {
                if let Some(dialog) = self.dialog.take_if(|dialog| dialog.is_ready()) {
                    self.begin(dialog);
                }
            }
            Action::ConfirmAlone => {
                if let Some(Dialog { order: ConfirmedAction::Change(bulk), .. }) = &mut self.dialog
                {
                    bulk.set_parents(Vec::new());
                }
                self.act(Action::Confirm, value);
            }
            Action::Type(field) => {
                self.dialog.iter_mut().for_each(|dialog| dialog.type_into(field, value.clone()));
            }
            Action::CloseDialog => self.dialog = None,
            Action::StopBulk => self.bulk.iter_mut().for_each(Bulk::stop),
            Action::CloseBulk => self.bulk = None,
            Action::SwitchQueue(name, verb) => self.switch("queues", &name, verb),
            Action::SwitchSchedule(name, verb) => self.switch("schedules", &name, verb),
            Action::EditRules(name) => self.dialog = self.data.queue(&name).map(Dialog::edit_rules),
            Action::RunSchedule(name) => {
                let path = format!("v1/schedules/{}/run", segment(&name));
                self.send("POST", &path, None, format!("{name} has added its task"));
            }
            Action::RemoveSchedule(name) => self.dialog = Some(Dialog::remove_schedule(name)),
            Action::TypeQuery => self.draft = value,
            Action::SendQuery => self.set_query(self.draft.clone()),
            Action::TakeQuery(query) => {
                self.set_query(query);
                self.outbox.effects.push(Effect::ScrollToTop);
            }
            Action::SetMinutes(minutes) if matches!(self.place, Place::Overview(_)) => {
                self.navigate_to(&Place::Overview(minutes));
            }
            Action::SetMinutes(minutes) => {
                self.parameters(|parameters| parameters.minutes = minutes)
            }
            Action::SearchNames => self.parameters(|parameters| parameters.search = value),
            Action::Copy(text) => {
                self.outbox.effects.push(Effect::Copy { text });
                self.notify("Copied");
            }
            Action::CloseNotice => self.notice = None,
        }
    }

    fn send_token(&mut self) {
        let token = self.token.draft.trim().to_owned();
        if !token.is_empty() {
            self.use_token(token, self.token.is_lasting);
        }
    }

    fn switch(&mut self, what: &str, name: &str, verb: &str) {
        self.send("POST", &format!("v1/{what}/{}/{verb}", segment(name)), None, String::new());
    }

    fn search(&mut self, change: impl FnOnce(&mut TaskQuery)) {
        if let Place::Tasks(search) = &self.place {
            let mut search = search.clone();
            change(&mut search);
            self.navigate_to(&Place::Tasks(search));
        }
    }

    fn parameters(&mut self, change: impl FnOnce(&mut PageParameters)) {
        let mut place = self.place.clone();
        if let Place::Kinds(parameters) | Place::Metrics(parameters) = &mut place {
            change(parameters);
            self.navigate_to(&place);
        }
    }

    fn set_query(&mut self, query: String) {
        if matches!(&self.place, Place::Metrics(last) if last.query == query.trim()) {
            self.stop_query();
        }
        query.clone_into(&mut self.draft);
        self.parameters(|parameters| parameters.query = query.trim().to_owned());
    }

    fn select_all(&mut self) {
        let shown: Vec<u64> =
            self.data.list.rows().unwrap_or_default().iter().map(|row| row.task.id).collect();
        self.selected =
            if shown.iter().all(|id| self.selected.contains(id)) { Vec::new() } else { shown };
    }

    /// The selected tasks that are shown in the list and that `change` applies to.
    pub(crate) fn selected_for(&self, change: Change) -> Vec<&Task> {
        let shown = self
            .data
            .list
            .rows()
            .unwrap_or_default()
            .iter()
            .filter(|row| !row.is_gone && change.applies_to(row.task.state));
        shown.map(|row| &row.task).filter(|task| self.selected.contains(&task.id)).collect()
    }

    /// Starts a harmless change of one task at once. For any other change, asks the server which
    /// tasks it would affect, so that the user can confirm it.
    fn ask_to_change(&mut self, change: Change, target: Target) {
        if self.bulk.as_ref().is_some_and(|bulk| !bulk.is_over()) {
            return self.notify("Another change is still under way; stop it, or wait for its end");
        }
        self.intent = None;
        let (mut query, tasks) = self.tasks_of(change, &target);
        let shown = match target {
            Target::One(id) if self.is_harmless(change, id) => {
                // It would not be harmless to stop a task that has just started.
                query.filter.states.retain(|state| *state != TaskState::Running);
                self.bulk = Some(Bulk::new(change, vec![id], &query));
                return;
            }
            Target::Matching(_, shown) => shown,
            _ => tasks.as_ref().map_or(0, Vec::len) as u64,
        };
        let path = format!("v1/tasks/preview?{}", query.to_query());
        let request = self.outbox.send("POST", &path, Some(to_json(&PreviewRequest { tasks })));
        self.intent = Some((request, Intent { change, target, query, shown }));
    }

    /// Returns the query that the tasks of `target` must match, and their IDs if the user has
    /// chosen them one by one.
    fn tasks_of(&self, change: Change, target: &Target) -> (TaskQuery, Option<Vec<u64>>) {
        let (mut query, tasks) = match (target, &self.place) {
            (Target::Matching(query, _), _) => return (TaskQuery::clone(query), None),
            (Target::One(id), _) => {
                let state = self.data.task(*id).map(|task| task.state);
                let state = state.or_else(|| Some(self.data.relative(*id)?.task.state));
                (TaskQuery::default(), Vec::from_iter(state.map(|state| (*id, state))))
            }
            (Target::Selected, Place::Tasks(query)) => {
                let tasks = self.selected_for(change).into_iter();
                (all_of(query), tasks.map(|task| (task.id, task.state)).collect())
            }
            (Target::Selected, _) => (TaskQuery::default(), Vec::new()),
        };
        let (ids, shown): (Vec<_>, Vec<_>) = tasks.into_iter().unzip();
        let listed = std::mem::replace(&mut query.filter.states, change.required_states(&shown));
        query.filter.states.retain(|state| listed.is_empty() || listed.contains(state));
        (query, Some(ids))
    }

    /// If `answer` lists the tasks for the change that the user has chosen, opens the dialog that
    /// asks for confirmation.
    pub(super) fn take_preview(&mut self, answer: &Answer) {
        let Some((_, intent)) = self.intent.take_if(|(request, _)| *request == answer.request)
        else {
            return;
        };
        match answer.read::<Preview>() {
            Ok(preview) if preview.tasks.is_empty() => {
                self.notify("Nothing is left to change; the tasks have changed meanwhile");
                self.data.expire();
            }
            // A retry of one task needs no question, unless its parent is dead.
            Ok(preview)
                if matches!((intent.change, &intent.target), (Change::Retry, Target::One(_)))
                    && preview.dead_parents.is_empty() =>
            {
                self.bulk = Some(Bulk::new(intent.change, preview.tasks, &intent.query));
            }
            Ok(preview) => self.dialog = Some(Dialog::change(intent, preview)),
            Err(problem) => self.notify(problem.detail),
        }
    }

    /// Whether a change of one task is harmless enough to need no confirmation.
    fn is_harmless(&self, change: Change, id: u64) -> bool {
        // A change of a child concerns its parent too.
        let is_no_child = self.data.relative(id).is_some_and(|it| it.parent.is_none());
        match change {
            Change::StartNow => true,
            Change::Retry => is_no_child,
            Change::Cancel => {
                let waiting = self.data.task(id).filter(|task| task.state == TaskState::Queued);
                let queue = waiting.and_then(|task| self.data.queue(&task.queue));
                let history = queue.map(|queue| queue.settings.history);
                // If the queue keeps finished tasks, the cancelled task can be retried.
                let is_kept = history.is_some_and(|kept| kept.tasks_max > 0 && kept.age_ms > 0);
                // Tasks that depend on this task would be cancelled with it.
                let is_alone = self.data.dependents(id).is_some_and(|found| found.tasks.is_empty());
                is_kept && is_alone && is_no_child
            }
            Change::Delete => false,
        }
    }

    /// Carries out the action of a dialog that the user has confirmed.
    fn begin(&mut self, mut dialog: Dialog) {
        match dialog.order {
            ConfirmedAction::Change(bulk) => {
                self.selected.clear();
                self.bulk = Some(bulk);
            }
            ConfirmedAction::EditRules(ref mut edit) => {
                // A PUT replaces all settings, so the current settings have to be read first.
                edit.reading = Some(self.outbox.send("GET", &queue_path(&edit.queue), None));
                edit.refusal = None;
                self.dialog = Some(dialog);
            }
            ConfirmedAction::RemoveSchedule(name) => {
                let path = format!("v1/schedules/{}", segment(&name));
                self.send("DELETE", &path, None, format!("{name} is removed"));
            }
        }
    }

    /// If `answer` has the current settings of the queue that is being edited, saves the edited
    /// limits.
    pub(super) fn save_rules(&mut self, answer: &Answer) {
        const CHANGED: &str = "the limits were changed elsewhere. Check them, and save again.";
        let Some(Dialog { order: ConfirmedAction::EditRules(edit), fields, .. }) = &mut self.dialog
        else {
            return;
        };
        if edit.reading != Some(answer.request) {
            return;
        }
        let new = match answer.read::<Queue>() {
            Ok(queue) if edit.catch_up(fields, queue.settings) => Err(CHANGED.to_owned()),
            Ok(queue) => rules::read(&queue.settings, fields).map_err(str::to_owned),
            Err(problem) => Err(problem.detail),
        };
        match new {
            Ok(new) => {
                let path = queue_path(&edit.queue);
                let done = format!("The limits of {} are saved", edit.queue);
                self.send("PUT", &path, Some(to_json(&new)), done);
                self.dialog = None;
            }
            Err(reason) => edit.refusal = Some(format!("Nothing was saved: {reason}")),
        }
    }

    /// Sends a request for an action of the user. The page then shows the notice `done` if the
    /// request succeeds, and otherwise the reason for its failure.
    fn send(&mut self, method: &'static str, path: &str, body: Option<String>, done: String) {
        self.asked = Some((self.outbox.send(method, path, body), done));
    }
}

fn unless_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

fn queue_path(name: &str) -> String {
    format!("v1/queues/{}", segment(name))
}

/// Percent-encodes `text` as one segment of a URL path.
fn segment(text: &str) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
    let parts = text.bytes().map(|byte| match is_plain(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    });
    parts.collect()
}
