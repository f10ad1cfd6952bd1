//! A run of `tripod map` or `tripod run`: how far it is, and what has failed.

use tripod_api::{FailedCommand, Machine, Run};

use super::parts::{command, figure, meter, number, table, verbatim, wide};
use super::{curves, overview, workload};
use crate::app::App;
use crate::format::{bytes, count, duration, many};
use crate::output::OutputText;
use crate::view::{Element, Node, block, element, text};

pub(super) fn page(app: &App, run: &Run) -> Vec<Node> {
    let more = if run.is_total_final { "" } else { "+" };
    let elsewhere: u64 = run.machines.iter().map(|machine| machine.running).sum();
    let paused = run.workload.paused;
    let running = if app.has_ended() { 0 } else { app.live.running() as u64 + elsewhere };
    let unless_zero = |name, commands: u64| (commands > 0).then(|| figure(name, count(commands)));
    let figures = block("dl", "figures")
        .with(figure("Done", format!("{} of {}{more}", count(run.done), count(run.total))))
        .with(figure("Failed", count(run.failed)))
        .all(unless_zero("Unfinished", run.unfinished))
        .with(figure("Running", count(running.saturating_sub(paused))))
        .all(unless_zero("Paused", paused))
        .with(figure("Time", duration(run.elapsed_ms)));
    let page = element("div").with(meter(run.done as f64 / run.total.max(1) as f64)).with(figures);
    let page = match run.exit_code {
        Some(code) => page.with(conclusion(run, code)),
        None if !run.machines.is_empty() => {
            page.with(machines(run)).with(workload::section(app, &run.workload))
        }
        None => page
            .with(overview::memory(app.live.memory()))
            .with(workload::section(app, &run.workload)),
    };
    let hint =
        "To see arguments and output, open the link that the run has printed, with its token.";
    let page = page.all((!run.has_texts).then(|| block("p", "quiet").text(hint)));
    let other_run = (app.has_token() && !run.has_texts).then(|| {
        let says = "This is not the run whose link you have opened: it has another token.";
        block("p", "attention").set("role", "alert").text(says)
    });
    vec![
        element("div").with(text("h1", "Run")).all(other_run).into(),
        page.all(run.machines.is_empty().then(|| curves::section(app))).all(failures(run)).into(),
    ]
}

fn machines(run: &Run) -> Element {
    let row = |machine: &Machine| {
        let separator = if machine.reason.is_empty() { "" } else { ": " };
        element("tr")
            .with(element("td").with(text("code", &machine.name)))
            .with(text("td", format!("{}{separator}{}", machine.state, machine.reason)))
            .with(number(format!("{} of {}", machine.running, machine.jobs)))
            .with(number(count(machine.done)))
            .with(number(format!(
                "{} of {}",
                bytes(machine.used_bytes as f64),
                bytes(machine.budget_bytes as f64)
            )))
    };
    let columns = table(&["Name", "State", "#Running", "#Done", "#Memory"]);
    let rows = element("tbody").all(run.machines.iter().map(row));
    element("section")
        .key("machines")
        .with(text("h2", "Machines"))
        .with(wide(columns.with(rows), "Machines"))
}

fn conclusion(run: &Run, exit_code: u8) -> Element {
    block("section", if exit_code == 0 { "attention calm" } else { "attention" })
        .set("role", "status")
        .with(text("h2", format!("The run has ended with exit code {exit_code}")))
        .all(run.summary.as_ref().map(|summary| text("p", summary)))
        .all(run.has_log.then(|| command("Make a page of all its commands: ", "tripod report")))
        .all(run.has_log.then(|| command("See what limited it: ", "tripod why")))
}

fn failures(run: &Run) -> Option<Element> {
    let title = match run.failures.len() as u64 {
        0 => return None,
        shown if shown < run.failed => format!("The last {shown} failures"),
        shown => many(shown, "failure"),
    };
    Some(
        element("section")
            .key("failures")
            .with(text("h2", title))
            .all(run.failures.iter().map(failure)),
    )
}

fn failure(failed: &FailedCommand) -> Element {
    let mut output = OutputText::default();
    output.push(failed.output.as_bytes());
    let output = (!output.text().is_empty()).then(|| verbatim(output.text()));
    element("div").with(block("p", "problem").with(text("code", &failed.summary))).all(output)
}
