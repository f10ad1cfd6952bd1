//! What the user does.

use tripod_api::{Search, TaskState};

use super::ask::{ROWS_MAX, rows_max};
use super::{App, Effect, METRICS};
use crate::action::{Action, Change, Target};
use crate::bulk::Bulk;
use crate::dialog::{Dialog, Order};
use crate::json::to_json;
use crate::place::{Place, Question};
use crate::rules;

impl App {
    pub(super) fn act(&mut self, action: Action, value: String) {
        match action {
            Action::TypeToken => self.token.draft = value,
            Action::RememberToken => self.token.is_lasting = value == "true",
            Action::SendToken => self.send_token(),
            Action::SignOut => self.need_token(),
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
            Action::Change(change, target) => self.ask_to_change(change, target),
            Action::Confirm => {
                if let Some(dialog) = self.dialog.take_if(|dialog| dialog.is_ready()) {
                    self.begin(dialog);
                }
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
            Action::TakeQuery(query) => self.set_query(query),
            Action::SetMinutes(minutes) => self.question(|question| question.minutes = minutes),
            Action::SearchMetrics => self.question(|question| question.search = value),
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

    fn switch_pause(&mut self) {
        self.is_paused ^= true;
        if self.is_paused {
            self.outbox.effects.push(Effect::Close { stream: METRICS });
        }
        self.link.reset();
    }

    fn switch(&mut self, what: &str, name: &str, verb: &str) {
        self.send("POST", &format!("v1/{what}/{}/{verb}", segment(name)), None, String::new());
    }

    fn search(&mut self, change: impl FnOnce(&mut Search)) {
        if let Place::Tasks(search) = &self.place {
            let mut search = search.clone();
            change(&mut search);
            self.lead(&Place::Tasks(search));
        }
    }

    fn question(&mut self, change: impl FnOnce(&mut Question)) {
        if let Place::Metrics(question) = &self.place {
            let mut question = question.clone();
            change(&mut question);
            self.lead(&Place::Metrics(question));
        }
    }

    fn set_query(&mut self, query: String) {
        if matches!(&self.place, Place::Metrics(last) if last.query == query.trim()) {
            self.stop_query();
        }
        query.clone_into(&mut self.draft);
        self.question(|question| question.query = query.trim().to_owned());
    }

    fn select_all(&mut self) {
        let shown: Vec<u64> =
            self.data.list.rows().unwrap_or_default().iter().map(|row| row.task.id).collect();
        self.selected =
            if shown.iter().all(|id| self.selected.contains(id)) { Vec::new() } else { shown };
    }

    /// The selected tasks that a change applies to, as far as they are shown.
    pub(crate) fn selected_for(&self, change: Change) -> Vec<u64> {
        let shown = self
            .data
            .list
            .rows()
            .unwrap_or_default()
            .iter()
            .filter(|row| !row.is_gone && change.applies_to(row.task.state));
        shown.map(|row| row.task.id).filter(|id| self.selected.contains(id)).collect()
    }

    /// Changes tasks at once, or asks first.
    fn ask_to_change(&mut self, change: Change, target: Target) {
        let dialog = Dialog::change(change, target.clone(), self.selected_for(change).len() as u64);
        match target {
            Target::One(id) if self.is_harmless(change, id) => self.begin(dialog),
            _ => self.dialog = Some(dialog),
        }
    }

    /// Whether a change of one task affects nothing else, and can be undone.
    fn is_harmless(&self, change: Change, id: u64) -> bool {
        match change {
            Change::Retry | Change::StartNow => true,
            Change::Cancel => {
                let is_waiting =
                    self.data.task(id).is_some_and(|task| task.state == TaskState::Queued);
                // Those are cancelled with it.
                let is_alone = self.data.dependents(id).is_some_and(|found| found.tasks.is_empty());
                is_waiting && is_alone
            }
            Change::Delete => false,
        }
    }

    /// Does what a dialog has asked for.
    fn begin(&mut self, dialog: Dialog) {
        let (change, target) = match dialog.order {
            Order::Change(change, target, _) => (change, target),
            Order::EditRules(name, old) => {
                let Ok(new) = rules::read(&old, &dialog.fields) else { return };
                let done = format!("The limits of {name} are saved");
                return self.send(
                    "PUT",
                    &format!("v1/queues/{}", segment(&name)),
                    Some(to_json(&new)),
                    done,
                );
            }
            Order::RemoveSchedule(name) => {
                let done = format!("{name} is removed");
                return self.send(
                    "DELETE",
                    &format!("v1/schedules/{}", segment(&name)),
                    None,
                    done,
                );
            }
        };
        if self.bulk.as_ref().is_some_and(|bulk| !bulk.is_over()) {
            return self.notify("Another change is still under way; stop it, or wait for its end");
        }
        let bulk = match target {
            Target::One(id) => Bulk::of_tasks(change, vec![id]),
            Target::Selected => {
                let tasks = self.selected_for(change);
                self.selected.clear();
                Bulk::of_tasks(change, tasks)
            }
            Target::Matching(query, total) => {
                // Without its filter, it would be a change of every task.
                let Ok(filter) = Search::from_query(&query) else { return };
                Bulk::of_matching(change, filter, total)
            }
        };
        self.bulk = Some(bulk);
    }

    /// Sends a request for the user, who hears that it was refused, or what it has `done`.
    fn send(&mut self, method: &'static str, path: &str, body: Option<String>, done: String) {
        self.asked = Some((self.outbox.send(method, path, body), done));
    }
}

fn unless_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// A text as a part of a path.
fn segment(text: &str) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
    let parts = text.bytes().map(|byte| match is_plain(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    });
    parts.collect()
}
