//! The page of a task: why it waits, its details, its starts, and its result.

use tripod_api::{ReasonKind, Task};

use super::parts::{button, command, loading, problem, task_link, time, verbatim, worker_name};
use super::queues::{queue_link, silence};
use super::tasks::{may_change, shown_state, state_badge};
use super::workload::running;
use super::{family, history};
use crate::action::{Action, Change, Target};
use crate::app::App;
use crate::app::follow::Flow;
use crate::format::{bytes, duration, is_future};
use crate::json::{self, indented};
use crate::output::OutputText;
use crate::view::{Element, Node, block, element, text};

pub(super) fn page(app: &App, id: u64) -> Vec<Node> {
    let title = text("h1", format!("Task {id} "));
    let Some(task) = app.data.task(id) else {
        let rest = app.data.task.problem().map_or_else(loading, problem);
        return vec![title.into(), rest.into()];
    };
    let mut page = vec![title.with(state_badge(app, task)).into()];
    if may_change(app, task) {
        page.push(actions(app, task).into());
    } else if task.command.is_some() && app.access().submits {
        let hint = block("p", "quiet").with(text("code", "tripod dashboard"));
        page.push(
            hint.text(" in a terminal opens this page signed in, to change commands.").into(),
        );
    }
    page.extend(reasons(app, task).map(Into::into));
    page.push(facts(app, task).into());
    let history = app.data.history(id);
    if history.is_some_and(|history| history.is_forgotten) {
        let says = "Its queue no longer keeps the payload, the result and the starts of this task.";
        page.push(block("p", "quiet").key("forgotten").text(says).into());
    }
    page.extend(history.and_then(|history| history::section(app, task, history)).map(Into::into));
    let last_error = task.end.as_ref().and_then(|end| end.error.as_ref());
    page.extend(last_error.map(|last| error("Error", last).into()));
    page.extend(family::section(app, id).map(Into::into));
    page.extend(task.command.as_ref().map(|command| section("Command", command.line()).into()));
    // Some workers send no output, so there may be no telling whether a task has printed.
    let output =
        app.output.as_ref().filter(|it| task.command.is_some() || !it.text.text().is_empty());
    page.extend(output.map(|output| shown_output(output.flow, &output.text).into()));
    // A command gets no section for its progress, since the list of facts already shows how it is
    // doing.
    let lease = task
        .lease
        .as_ref()
        .filter(|_| task.command.is_none())
        .and_then(|lease| lease.progress.as_ref());
    page.extend(lease.map(|json| section("Progress", indented(json.get())).into()));
    page.extend(task.end.as_ref().and_then(|end| end.result.as_ref()).map(|result| {
        match json::result(result.get()) {
            Ok(value) => section("Result", indented(value)).into(),
            Err(why) => error("The result could not be saved", &why).into(),
        }
    }));
    let payload = task.payload.as_ref();
    page.extend(payload.map(|json| section("Payload", indented(json.get())).into()));
    page.push(command("In a terminal: ", &format!("tripod show {id}")).key("terminal").into());
    page
}

/// The buttons that change a task. Starting it has the first place and ending it the second, so
/// that neither ever appears where the user has just seen the other.
fn actions(app: &App, task: &Task) -> Element {
    let (starts, ends) = match task.state.is_final() {
        true => (Change::Retry, Change::Delete),
        false => (Change::StartNow, Change::Cancel),
    };
    // "Start now" would not help a task that waits for anything but its start time.
    let helps =
        |change| change != Change::StartNow || is_future(task.run_at.as_ms(), app.server_ms());
    block("p", "actions fixed").all([starts, ends].map(|change| {
        button(&change.label(""), Action::Change(change, Target::One(task.id)))
            .key(change.done())
            .flag("disabled", !(change.applies_to(task.state) && helps(change)))
    }))
}

fn section(name: &str, content: String) -> Element {
    element("section").key(name).with(text("h2", name)).with(verbatim(&content))
}

/// The section that explains why the task is not running.
fn reasons(app: &App, task: &Task) -> Option<Element> {
    let known = app.data.why(task.id).map(|why| &why.reasons[..]).unwrap_or_default();
    let mut reasons: Vec<Element> = known.iter().map(|reason| text("li", &reason.detail)).collect();
    if shown_state(task) != task.state {
        let limit = app.data.workload.value().and_then(|workload| workload.limit.as_ref());
        let limit = limit.map(|limit| format!("; for the next command, {limit}"));
        reasons.push(text("li", "waits for memory or a processor of the server").all(limit));
    }
    let paused = running(app, task.id).and_then(|it| it.paused_because.as_ref());
    reasons.extend(paused.map(|because| text("li", format!("it is paused, because {because}"))));
    if known.iter().any(|reason| reason.kind == ReasonKind::InLine)
        && let Some(ms) = silence(app, &task.queue)
    {
        reasons.push(text("li", format!("no worker has asked for {}", duration(ms))));
    }
    if reasons.is_empty() {
        return None;
    }
    Some(
        block("section", "attention")
            .with(text("h2", "Why it is not running"))
            .with(element("ul").all(reasons)),
    )
}

fn error(name: &str, error: &str) -> Element {
    element("section").key(name).with(text("h2", name)).with(verbatim(error).set("class", "error"))
}

fn facts(app: &App, task: &Task) -> Element {
    let mut facts = element("dl").set("class", "facts paired");
    let mut add = |name: &str, value: Element| {
        let facts_so_far = std::mem::replace(&mut facts, element("dl"));
        facts = facts_so_far.with(text("dt", name)).with(element("dd").with(value));
    };
    let plain = |value: String| text("span", value);
    add("Queue", queue_link(&task.queue));
    add("Kind", plain(task.kind.clone()));
    add("Priority", plain(task.priority.as_str().to_owned()));
    let waits_in_line = shown_state(task) != task.state;
    let attempts = task.attempts.saturating_sub(waits_in_line.into());
    add("Attempts", plain(format!("{attempts} of {}", task.attempts_max)));
    add("Added", time(app, task.added_at));
    if task.run_at > task.added_at {
        add("Earliest start", time(app, task.run_at));
    }
    let history = app.data.history(task.id);
    if let Some(expires_at) = history.and_then(|history| history.expires_at) {
        add("Expires", time(app, expires_at));
    }
    let starts = history.map(|history| &history.starts[..]).unwrap_or_default();
    let lease = task.lease.as_ref().filter(|_| !waits_in_line);
    let lease = lease.map(|lease| (&lease.worker, lease.started_at));
    if let Some((worker, at)) =
        lease.or_else(|| starts.last().map(|it| (&it.worker, it.started_at)))
    {
        let is_repeated = starts.len() > 1;
        add(
            if is_repeated { "Last worker" } else { "Worker" },
            plain(worker_name(worker).to_owned()),
        );
        add(if is_repeated { "Last started" } else { "Started" }, time(app, at));
    }
    if history.is_some_and(|history| history.omitted == 0) && !starts.is_empty() {
        let ran = duration(starts.iter().map(|start| history::took_ms(app, start)).sum());
        let times = (starts.len() > 1).then(|| format!(" in {} starts", starts.len()));
        add("Ran for", plain(ran).all(times));
    }
    if let Some(peak) = starts.iter().filter_map(|start| start.memory_peak_bytes).max() {
        add("Peak memory", plain(bytes(peak as f64)));
    }
    if let Some(running) = running(app, task.id) {
        let [used, reserved] =
            [running.used_bytes, running.reserved_bytes].map(|own| bytes(own as f64));
        add("Memory", plain(format!("{used} of {reserved} reserved")));
        if let Some(expected_ms) = running.expected_ms {
            add("Usually takes", plain(duration(expected_ms)));
        }
    }
    if let Some(end) = &task.end {
        add(if task.state.is_final() { "Ended" } else { "Last attempt ended" }, time(app, end.at));
    }
    if let Some(timeout_ms) = task.timeout_ms {
        add("Time limit", plain(duration(timeout_ms)));
    }
    if let Some(key) = &task.key {
        add("Key", plain(key.clone()));
    }
    if !task.after.is_empty() {
        let links = task.after.iter().map(|id| element("span").with(task_link(*id)).text(" "));
        add("After", element("span").all(links));
    }
    let dependents = app.data.dependents(task.id).map(|found| &found.tasks[..]).unwrap_or_default();
    if !dependents.is_empty() {
        let links = dependents.iter().map(|id| element("span").with(task_link(*id)).text(" "));
        add("Needed by", element("span").all(links));
    }
    for (name, value) in &task.labels {
        add("Label", plain(format!("{name}: {value}")));
    }
    facts
}

fn shown_output(flow: Flow, output: &OutputText) -> Element {
    let name = match flow {
        Flow::Opening | Flow::Open => "Output, live",
        Flow::Interrupted => "Output so far",
        Flow::Ended => "Output",
    };
    let content = match output.text() {
        "" if flow == Flow::Ended => "(none)",
        text => text,
    };
    let cut = output.is_cut().then(|| {
        block("p", "quiet").text("Only the end is shown; `tripod log` has all that is stored.")
    });
    element("section")
        .key("output")
        .with(text("h2", name))
        .all(cut)
        .with(verbatim(content).set("data-follow", ""))
}
