//! A run of `tripod map` or `tripod run`: how far it is, and what has failed.

use tripod_api::{FailedCommand, Run};

use super::parts::{command, figure, meter, verbatim};
use super::{overview, workload};
use crate::app::App;
use crate::format::{count, duration, many};
use crate::output::OutputText;
use crate::view::{Element, Node, block, element, text};

pub(super) fn page(app: &App, run: &Run) -> Vec<Node> {
    let more = if run.is_total_final { "" } else { "+" };
    let running = if app.has_ended() { 0 } else { app.live.running() as u64 };
    let figures = block("dl", "figures")
        .with(figure("Done", format!("{} of {}{more}", count(run.done), count(run.total))))
        .with(figure("Failed", count(run.failed)))
        .with(figure("Running", count(running)))
        .with(figure("Time", duration(run.elapsed_ms)));
    let page = element("div").with(meter(run.done as f64 / run.total.max(1) as f64)).with(figures);
    let page = match run.exit_code {
        Some(code) => page.with(conclusion(code)),
        None => page
            .with(overview::memory(app.live.memory()))
            .with(workload::section(app, &run.workload)),
    };
    let hint =
        "To see arguments and output, open the link that the run has printed, with its token.";
    let page = page.all((!run.has_texts).then(|| block("p", "quiet").text(hint)));
    vec![text("h1", "Run").into(), page.with(overview::curves(app)).all(failures(run)).into()]
}

fn conclusion(exit_code: u8) -> Element {
    block("section", if exit_code == 0 { "attention calm" } else { "attention" })
        .set("role", "status")
        .with(text("h2", format!("The run has ended with exit code {exit_code}")))
        .with(command("Make a page of all its commands: ", "tripod report"))
        .with(command("See what limited it: ", "tripod why"))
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
