//! Shows the incidents that the server reports.

use tripod_api::{Incident, IncidentKind, TaskState};

use super::errors::error_link;
use super::parts::link;
use crate::place::{Place, in_queue};
use crate::view::{Element, element, text};

/// The queue that an incident is about, if any.
pub(super) fn queue(incident: &Incident) -> Option<&str> {
    incident.name.as_deref().filter(|_| incident.kind != IncidentKind::Schedule)
}

pub(super) fn line(incident: &Incident) -> Element {
    let Incident { kind, name, detail, error, task } = incident;
    let subject = name.as_ref().map(|name| match queue(incident) {
        Some(_) => link(name, &Place::Queue(name.clone())),
        None => link(&format!("Schedule {name}"), &Place::Schedules),
    });
    let error = error.as_ref().map(|error| match queue(incident) {
        Some(queue) => {
            error_link(&in_queue(queue, &[TaskState::Queued, TaskState::Running]), error)
        }
        None => text("code", error),
    });
    element("li")
        .key(format!("{} {}", *kind as u8, name.as_deref().unwrap_or(detail)))
        .all(subject.map(|subject| element("b").with(subject)))
        .text(format!(" {detail}{} ", if error.is_some() { ":" } else { "" }))
        .all(error)
        .all(task.map(|id| link("Look", &Place::Task(id)).set("class", "button")))
}
