//! Schedules, which add tasks again and again.

use tripod_api::{ScheduleState, is_command_queue};

use super::parts::{button, command, loading, problem, table, time, wide};
use super::queues::{may_manage, queue_link};
use crate::action::Action;
use crate::app::App;
use crate::view::{Element, Node, block, element, text};

pub(super) fn page(app: &App) -> Vec<Node> {
    let mut page = vec![text("h1", "Schedules").into()];
    match (app.data.schedules.value(), app.data.schedules.problem()) {
        (Some(all), _) if all.schedules.is_empty() => {
            let line = "tripod add --schedule backup --cron '30 2 * * *' -- make backup";
            let says = "There are none. A schedule adds a task at each time of a cron expression:";
            page.push(block("p", "quiet").text(says).into());
            page.push(command("", line).into());
        }
        (Some(all), _) => {
            let rows = all.schedules.iter().map(|schedule| row(app, schedule));
            let table = table(&["Schedule", "Cron", "Zone", "Queue", "Next", ""]);
            page.push(wide(table.with(element("tbody").all(rows)), "Schedules").into());
        }
        (None, Some(error)) => page.push(problem(error).into()),
        (None, None) => page.push(loading().into()),
    }
    page
}

fn row(app: &App, schedule: &ScheduleState) -> Element {
    let remove = button("Remove…", Action::RemoveSchedule(schedule.name.clone()))
        .set("aria-label", format!("Remove {}", schedule.name));
    let run = button("Run now", Action::RunSchedule(schedule.name.clone()))
        .set("aria-label", format!("Run now: {}", schedule.name));
    let (label, verb) = if schedule.is_paused { ("Resume", "resume") } else { ("Pause", "pause") };
    let pause = button(label, Action::SwitchSchedule(schedule.name.clone(), verb))
        .set("aria-label", format!("{label} {}", schedule.name));
    let may_manage = may_manage(app, &schedule.queue);
    let may_run = app.access().submits && (may_manage || !is_command_queue(&schedule.queue));
    element("tr")
        .key(&schedule.name)
        .with(text("th", &schedule.name).set("scope", "row"))
        .with(element("td").with(text("code", &schedule.cron)))
        .with(text("td", &schedule.zone))
        .with(element("td").with(queue_link(&schedule.queue)))
        .with(element("td").with(times(app, schedule)))
        .with(
            block("td", "actions")
                .all(may_run.then_some(run))
                .all(may_manage.then_some(pause))
                .all(may_manage.then_some(remove)),
        )
}

/// The next time, which unfolds to the next five.
fn times(app: &App, schedule: &ScheduleState) -> Element {
    if schedule.is_paused {
        return text("em", "paused");
    }
    let times = std::iter::once(&schedule.next).chain(&schedule.later);
    element("details")
        .with(element("summary").with(time(app, schedule.next)))
        .all(times.map(|time| text("div", app.zone.exact(time.as_ms()))))
}
