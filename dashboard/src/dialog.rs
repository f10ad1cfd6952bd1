//! Dialogs that edit the limits of a queue, or confirm an action that cannot be undone or affects
//! many tasks.

use tripod_api::{Filter, Preview, Queue, TaskQuery};

use crate::action::{Change, Target};
use crate::bulk::Bulk;
use crate::format::{count, many};
use crate::rules::{self, Edit};

/// To delete at least this many tasks, the user has to type their number.
const TYPED_CONFIRMATION_MIN: u64 = 1_000;

/// A question to the user, and the action that is carried out if the user agrees.
#[derive(Debug)]
pub(crate) struct Dialog {
    pub(crate) title: String,
    pub(crate) lines: Vec<String>,
    /// The text of the button that confirms the dialog.
    pub(crate) button: String,
    pub(crate) is_destructive: bool,
    pub(crate) fields: Vec<Field>,
    pub(crate) order: ConfirmedAction,
}

/// An input field of a dialog.
#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) label: String,
    pub(crate) typed: String,
}

/// The action that follows when the user confirms a dialog.
#[derive(Debug)]
pub(crate) enum ConfirmedAction {
    Change(Bulk),
    EditRules(Box<Edit>),
    RemoveSchedule(String),
}

/// A change that the user has chosen. It is kept here while the server finds the tasks that it
/// would affect.
#[derive(Debug)]
pub(crate) struct Intent {
    pub(crate) change: Change,
    pub(crate) target: Target,
    /// The query that the tasks have to match.
    pub(crate) query: TaskQuery,
    /// The number of tasks that the clicked button showed.
    pub(crate) shown: u64,
}

impl Dialog {
    /// Creates the dialog that confirms a change of exactly the tasks in `preview`.
    pub(crate) fn change(
        Intent { change, target, query, shown }: Intent,
        preview: Preview,
    ) -> Self {
        let total = preview.tasks.len() as u64;
        let mut lines = vec![match target {
            Target::One(id) => format!("Task {id}"),
            Target::Selected => "The tasks that you have selected".to_owned(),
            Target::Matching(..) if preview.has_more => {
                format!("The newest tasks that match: {}", in_words(&query))
            }
            Target::Matching(..) => format!("All tasks that match now: {}", in_words(&query)),
        }];
        if total != shown && !preview.has_more {
            lines.push(format!(
                "The page showed {}; tasks have come or changed since.",
                count(shown)
            ));
        }
        lines.extend(preview.warnings(change.to_bulk_action(), |tasks| many(tasks.into(), "task")));
        let mut bulk = Bulk::new(change, preview.tasks, &query);
        let mut button = change.label(&many(total, "task"));
        if change == Change::Retry && !preview.dead_parents.is_empty() {
            let parents = match preview.dead_parents[..] {
                [id] => format!("the dead parent, task {id}"),
                ref all => format!("{} dead parents", count(all.len() as u64)),
            };
            lines.push(format!(
                "The family continues only with a retry of {parents}. That retries the other dead children too."
            ));
            button += ", and continue the family";
            bulk.set_parents(preview.dead_parents);
        }
        let tasks = many(total, "task");
        let label = format!("Type {} to go on", count(total));
        let is_typed = change == Change::Delete && total >= TYPED_CONFIRMATION_MIN;
        Self {
            title: change.label(&tasks) + "?",
            lines,
            button,
            is_destructive: change.is_destructive(),
            fields: if is_typed { vec![Field { label, typed: String::new() }] } else { Vec::new() },
            order: ConfirmedAction::Change(bulk),
        }
    }

    pub(crate) fn remove_schedule(name: String) -> Self {
        Self {
            title: format!("Remove the schedule {name}?"),
            lines: vec!["That cannot be undone. Tasks that it has added stay.".to_owned()],
            button: "Remove".to_owned(),
            is_destructive: true,
            fields: Vec::new(),
            order: ConfirmedAction::RemoveSchedule(name),
        }
    }

    pub(crate) fn edit_rules(queue: &Queue) -> Self {
        Self {
            title: format!("Limits of {}", queue.name),
            lines: vec!["A rate is written like 10/s. An empty field means no limit.".to_owned()],
            button: "Save".to_owned(),
            is_destructive: false,
            fields: rules::fields(&queue.settings),
            order: ConfirmedAction::EditRules(Box::new(Edit::of(queue))),
        }
    }

    pub(crate) fn type_into(&mut self, field: usize, text: String) {
        if let Some(field) = self.fields.get_mut(field) {
            field.typed = text;
        }
    }

    /// Whether the fields are filled in correctly, so that the user may confirm the dialog.
    pub(crate) fn is_ready(&self) -> bool {
        match (&self.order, self.fields.first()) {
            (ConfirmedAction::Change(bulk), Some(field)) => {
                field.typed.bytes().filter(u8::is_ascii_digit).eq(bulk.total().to_string().bytes())
            }
            _ => self.mistake().is_none(),
        }
    }

    /// If a field has invalid text, a hint on how to correct it.
    pub(crate) fn mistake(&self) -> Option<&'static str> {
        let ConfirmedAction::EditRules(edit) = &self.order else { return None };
        rules::read(&edit.shown, &self.fields).err()
    }

    /// What the user should know about the text in the fields, although it is valid.
    pub(crate) fn warning(&self) -> Option<&'static str> {
        let ConfirmedAction::EditRules(edit) = &self.order else { return None };
        let new = rules::read(&edit.shown, &self.fields).ok()?;
        [new.concurrency, new.key_concurrency]
            .contains(&Some(0))
            .then_some("With a limit of 0, no task starts. An empty field means no limit.")
    }

    /// Whether the dialog retries dead parents too.
    pub(crate) fn has_parents(&self) -> bool {
        matches!(&self.order, ConfirmedAction::Change(bulk) if bulk.has_parents())
    }

    /// Why the dialog is still open, although the user has agreed.
    pub(crate) fn refusal(&self) -> Option<&str> {
        let ConfirmedAction::EditRules(edit) = &self.order else { return None };
        edit.refusal.as_deref()
    }
}

/// Describes a filter in words, such as "dead, in the queue mail".
fn in_words(TaskQuery { filter, text, error, parent, .. }: &TaskQuery) -> String {
    let Filter { queue, states, kind, labels, added_from, added_before, limit: _, cursor: _ } =
        filter;
    let mut words: Vec<String> = states.iter().map(|state| state.as_str().to_owned()).collect();
    words.extend(queue.iter().map(|queue| format!("in the queue {queue}")));
    words.extend(kind.iter().map(|kind| format!("of the kind {kind}")));
    words.extend(labels.iter().map(|(name, value)| format!("with the label {name}={value}")));
    words.extend(added_from.iter().map(|time| format!("added since {time}")));
    words.extend(added_before.iter().map(|time| format!("added before {time}")));
    if !text.is_empty() {
        words.push(format!("with the text “{text}”"));
    }
    words.extend(error.iter().map(|error| format!("with an error like “{error}”")));
    words.extend(parent.iter().map(|id| format!("children of task {id}")));
    if words.is_empty() { "every task".to_owned() } else { words.join(", ") }
}

#[cfg(test)]
mod tests {
    use tripod_api::Overflow;

    use super::*;

    fn dialog(change: Change, query: &str, shown: u64, preview: Preview) -> Dialog {
        let query = TaskQuery::from_query(query).unwrap();
        let target = Target::Matching(Box::new(query.clone()), shown);
        Dialog::change(Intent { change, target, query, shown }, preview)
    }

    #[test]
    fn a_dialog_says_what_will_happen_to_how_many_and_what_is_lost() {
        let overflow = Overflow { queue: "mail".into(), tasks_max: 40, earlier: 3, cancelled: 9 };
        let tasks = vec![1; 47];
        let overflows = vec![overflow];
        let preview = Preview { tasks, dependents: 2, overflows, ..Preview::default() };
        let dialog = dialog(Change::Cancel, "queue=mail&state=queued&error=x", 45, preview);
        assert_eq!(dialog.title, "Cancel 47 tasks?");
        let [which, shown, _, dependents, lost] = &dialog.lines[..] else { panic!("{dialog:?}") };
        assert_eq!(
            which,
            "All tasks that match now: queued, in the queue mail, with an error like “x”"
        );
        assert_eq!(shown, "The page showed 45; tasks have come or changed since.");
        assert_eq!(dependents, "This also cancels 2 tasks waiting for them.");
        assert!(
            lost.contains("3 tasks that ended earlier, results included, and 9 tasks that you")
        );
        assert!(dialog.is_ready());
    }

    #[test]
    fn the_number_of_many_tasks_is_typed_before_they_are_deleted() {
        let preview = Preview { tasks: vec![1; 1_204], ..Preview::default() };
        let mut dialog = dialog(Change::Delete, "", 1_204, preview);
        for (typed, is_ready) in [("", false), ("120", false), ("1204", true), ("1,204", true)] {
            dialog.type_into(0, typed.to_owned());
            assert_eq!(dialog.is_ready(), is_ready, "{typed}");
        }
    }
}
