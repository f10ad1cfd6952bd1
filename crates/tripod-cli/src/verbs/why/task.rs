//! `tripod why` for a task of a server: explains why it is not running.

use std::process::ExitCode;

use tripod_api::{TaskState, WAITS_IN_LINE, Why};
use tripod_text::failure::VerbResult;
use tripod_text::printable::one_line;

use crate::verbs::output::{print, print_json};
use crate::verbs::remote::ServerArgs;
use crate::verbs::remote::display::{describe_end, is_waiting, now, progress_text, task_note};

pub(super) async fn explain(server: &ServerArgs, id: u64, is_json: bool) -> VerbResult {
    let client = server.client()?;
    let why: Why = client.get(&format!("/v1/tasks/{id}/why")).await?;
    if is_json {
        print_json(&why)?;
        return Ok(ExitCode::SUCCESS);
    }
    let text = match (why.state, &why.reasons[..]) {
        (state, []) => {
            let task = client.task(id).await?;
            match state {
                _ if is_waiting(&task) => format!("task {id} is queued: {WAITS_IN_LINE}"),
                TaskState::Running | TaskState::Stopping => {
                    let progress = task.lease.as_ref().and_then(|lease| lease.progress.as_deref());
                    let progress =
                        progress.map(|progress| format!(", {}", progress_text(progress)));
                    let note = task_note(now(), &task);
                    let progress = progress.unwrap_or_default();
                    format!("task {id} is {}: {note}{progress}", state.as_str())
                }
                _ => describe_end(&task),
            }
        }
        (state, reasons) => {
            let reasons: Vec<&str> = reasons.iter().map(|reason| reason.detail.as_str()).collect();
            format!("task {id} is {}: {}", state.as_str(), reasons.join("; "))
        }
    };
    print(|out| writeln!(out, "{}", one_line(&text)))?;
    Ok(ExitCode::SUCCESS)
}
