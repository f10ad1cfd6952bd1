//! Questions before something that cannot be undone, or that concerns many tasks.

use tripod_api::{Filter, Queue, QueueSettings, Search};

use crate::action::{Change, Target};
use crate::format::{count, many};
use crate::rules;

/// From this number of tasks on, the number has to be typed before they are deleted.
const TYPED_FROM: u64 = 1_000;

/// A question, and what follows if the user agrees.
#[derive(Debug)]
pub(crate) struct Dialog {
    pub(crate) title: String,
    pub(crate) lines: Vec<String>,
    /// The text of the button.
    pub(crate) button: String,
    pub(crate) fields: Vec<Field>,
    pub(crate) order: Order,
}

/// Something to type.
#[derive(Debug)]
pub(crate) struct Field {
    pub(crate) label: String,
    pub(crate) typed: String,
}

/// What a dialog asks for.
#[derive(Debug)]
pub(crate) enum Order {
    /// With the number of tasks.
    Change(Change, Target, u64),
    /// With the rules so far.
    EditRules(String, Box<QueueSettings>),
    RemoveSchedule(String),
}

impl Dialog {
    /// `selected` is the number of selected tasks.
    pub(crate) fn change(change: Change, target: Target, selected: u64) -> Self {
        let (total, which) = match &target {
            Target::One(id) => (1, format!("Task {id}")),
            Target::Selected => (selected, "The tasks that you have selected".to_owned()),
            Target::Matching(query, total) => {
                let filter = Search::from_query(query).map(|filter| in_words(&filter));
                (*total, format!("All tasks that match: {}", filter.unwrap_or_default()))
            }
        };
        let effect = match change {
            Change::Cancel => {
                "Workers that run them are asked to stop. Tasks that need them are cancelled too."
            }
            Change::Retry => "Each gets a fresh set of attempts.",
            Change::StartNow => "They start as soon as their queue allows.",
            Change::Delete => {
                "Their results and errors are gone for good. Tasks that wait for them are cancelled."
            }
        };
        let tasks = many(total, "task");
        let label = format!("Type {} to go on", count(total));
        let is_typed = change == Change::Delete && total >= TYPED_FROM;
        Self {
            title: change.label(&tasks) + "?",
            lines: vec![which, effect.to_owned()],
            button: change.label(&tasks),
            fields: if is_typed { vec![Field { label, typed: String::new() }] } else { Vec::new() },
            order: Order::Change(change, target, total),
        }
    }

    pub(crate) fn remove_schedule(name: String) -> Self {
        Self {
            title: format!("Remove the schedule {name}?"),
            lines: vec!["Tasks that it has added stay.".to_owned()],
            button: "Remove".to_owned(),
            fields: Vec::new(),
            order: Order::RemoveSchedule(name),
        }
    }

    pub(crate) fn edit_rules(queue: &Queue) -> Self {
        Self {
            title: format!("Limits of {}", queue.name),
            lines: vec!["A rate is written like 10/s. An empty field means no limit.".to_owned()],
            button: "Save".to_owned(),
            fields: rules::fields(&queue.settings),
            order: Order::EditRules(queue.name.clone(), Box::new(queue.settings)),
        }
    }

    pub(crate) fn type_into(&mut self, field: usize, text: String) {
        if let Some(field) = self.fields.get_mut(field) {
            field.typed = text;
        }
    }

    /// Whether the user may agree.
    pub(crate) fn is_ready(&self) -> bool {
        match (&self.order, self.fields.first()) {
            (Order::Change(.., total), Some(field)) => {
                field.typed.bytes().filter(u8::is_ascii_digit).eq(total.to_string().bytes())
            }
            _ => self.mistake().is_none(),
        }
    }

    /// How to correct what was typed.
    pub(crate) fn mistake(&self) -> Option<&'static str> {
        let Order::EditRules(_, old) = &self.order else { return None };
        rules::read(old, &self.fields).err()
    }
}

/// A filter as a phrase.
fn in_words(Search { filter, text }: &Search) -> String {
    let Filter { queue, states, kind, labels, added_from, added_before, limit: _, cursor: _ } =
        filter;
    let mut words: Vec<String> = states.iter().map(|state| state.as_str().to_owned()).collect();
    words.extend(queue.iter().map(|queue| format!("in the queue {queue}")));
    words.extend(kind.iter().map(|kind| format!("of the kind {kind}")));
    words.extend(labels.iter().map(|(name, value)| format!("with the label {name}:{value}")));
    words.extend(added_from.iter().map(|time| format!("added since {time}")));
    words.extend(added_before.iter().map(|time| format!("added before {time}")));
    if !text.is_empty() {
        words.push(format!("with the text “{text}”"));
    }
    if words.is_empty() { "every task".to_owned() } else { words.join(", ") }
}

#[cfg(test)]
mod tests {
    use tripod_api::TaskState;

    use super::*;

    #[test]
    fn a_dialog_says_what_will_happen_to_how_many() {
        let filter = Filter {
            queue: Some("mail".into()),
            states: vec![TaskState::Dead],
            ..Filter::default()
        };
        let dialog = Dialog::change(Change::Retry, Target::Matching(filter.to_query(), 47), 0);
        assert_eq!(dialog.title, "Retry 47 tasks?");
        assert_eq!(dialog.lines[0], "All tasks that match: dead, in the queue mail");
        assert!(dialog.is_ready());
    }

    #[test]
    fn the_number_of_many_tasks_is_typed_before_they_are_deleted() {
        let target = Target::Matching(String::new(), 1_204);
        let mut dialog = Dialog::change(Change::Delete, target, 0);
        for (typed, is_ready) in [("", false), ("120", false), ("1204", true), ("1,204", true)] {
            dialog.type_into(0, typed.to_owned());
            assert_eq!(dialog.is_ready(), is_ready, "{typed}");
        }
    }
}
