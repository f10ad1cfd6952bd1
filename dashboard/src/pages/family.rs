//! The family of a task as a tree: tasks, their steps, and the child tasks of each step.

use tripod_api::{Relative, StepOutline, TaskQuery, TaskState};

use super::parts::{button, error_line, link, state, task_link, time};
use crate::action::{Action, Change, Target};
use crate::app::App;
use crate::format::{count, many};
use crate::json;
use crate::place::Place;
use crate::view::{Element, block, element, text};

struct Tree<'a> {
    app: &'a App,
    relatives: &'a [Relative],
    /// The ID of the task whose page is shown.
    current: u64,
}

/// The section with the family of a task. `None` for a task that has neither a parent nor steps.
pub(super) fn section(app: &App, id: u64) -> Option<Element> {
    let relatives = &app.data.family(id)?.relatives;
    let top = relatives.first().filter(|top| top.parent.is_some() || !top.steps.is_empty())?;
    let is_alone = relatives.len() == 1 && top.parent.is_none();
    Some(
        block("section", "family")
            .key("family")
            .with(text("h2", if is_alone { "Steps" } else { "Family" }))
            .all(repair(app, id))
            .all(top.parent.map(|id| block("p", "quiet").text("Below task ").with(task_link(id))))
            .with(element("ul").with(Tree { app, relatives, current: id }.task(top))),
    )
}

/// The button that continues the family of a task, if a task above it is dead.
fn repair(app: &App, id: u64) -> Option<Element> {
    let above = |it: &&Relative| app.data.relative(it.parent?);
    let ancestors = std::iter::successors(app.data.relative(id), above).skip(1);
    let dead = ancestors.filter(|it| it.task.state == TaskState::Dead).last()?.task.id;
    let retry = Action::Change(Change::Retry, Target::One(dead));
    let says = " is dead. A retry continues it, and retries its dead children. ";
    Some(
        block("p", "repair")
            .with(link(&format!("Task {dead}"), &Place::Task(dead)))
            .text(says)
            .all(app.access().submits.then(|| button(&format!("Retry task {dead}"), retry))),
    )
}

impl Tree<'_> {
    fn task(&self, relative: &Relative) -> Element {
        let Relative { task, steps, steps_omitted, .. } = relative;
        let name = format!("Task {}", task.id);
        let line = match task.id == self.current {
            true => element("p").set("aria-current", "true").with(text("b", name)),
            false => element("p").with(link(&name, &Place::Task(task.id))),
        };
        let omitted = |what| (*steps_omitted > 0).then(|| many((*steps_omitted).into(), what));
        let folded = omitted("step").filter(|_| steps.is_empty()).map(quiet);
        let line = line.with(text("bdi", &task.kind)).with(state(task.state)).all(folded);
        let steps = (!steps.is_empty()).then(|| {
            let list = element("ul").all(omitted("earlier step").map(remark));
            list.all(steps.iter().map(|step| self.step(task.id, step)))
        });
        element("li").key(task.id).with(line.all(error_line(task))).all(steps)
    }

    fn step(&self, parent: u64, step: &StepOutline) -> Element {
        let item = element("li").key(&step.name);
        let line = element("p").with(block("bdi", "step").text(&step.name));
        let saved = time(self.app, step.saved_at);
        if let Some(result) = &step.result {
            let result = json::result(result).unwrap_or(result);
            return item.with(line.with(saved).with(block("code", "result").text(result)));
        }
        let mut line = line.with(saved);
        let mut gone = step.children;
        for own in TaskState::ALL.into_iter().filter(|own| step.counts.of(*own) > 0) {
            let mut children = TaskQuery::default();
            (children.parent, children.filter.states) = (Some(parent), vec![own]);
            let badge = state(own).text(format!(" {}", count(step.counts.of(own).into())));
            line = line.with(link("", &Place::Tasks(children)).with(badge));
            gone -= step.counts.of(own);
        }
        let line = line
            .all((gone > 0).then(|| quiet(format!("{} no longer kept", count(gone.into())))))
            .all((step.children == 0).then(|| quiet("no children".to_owned())));
        let listed = self.relatives.iter().filter(|own| step.listed.contains(&own.task.id));
        let more = u64::from(step.children - gone) - step.listed.len() as u64;
        let more = (more > 0).then(|| remark(format!("and {} more", count(more))));
        let children = element("ul").all(listed.map(|child| self.task(child))).all(more);
        item.with(line).all((!step.listed.is_empty()).then_some(children))
    }
}

fn quiet(says: String) -> Element {
    block("span", "quiet").text(says)
}

fn remark(says: String) -> Element {
    element("li").with(element("p").with(quiet(says)))
}
