//! `tripod why` for a task of a server: explains why it is not running.

use std::process::ExitCode;

use tripod_api::{TaskState, Why};
use tripod_text::printable::one_line;

use super::address::ServerArgs;
use super::server::Server;
use super::show::progress_text;
use super::table::now;
use super::{Done, list, print, print_json, wait};
use crate::serve::worker::WAITS;

/// Explains a task, and returns the exit code.
pub(crate) fn main(server: &ServerArgs, id: u64, is_json: bool) -> ExitCode {
    super::run(explain(server, id, is_json))
}

async fn explain(server: &ServerArgs, id: u64, is_json: bool) -> Done {
    let server = Server::find(server)?;
    let why: Why = server.get(&format!("/v1/tasks/{id}/why")).await?;
    if is_json {
        print_json(&why)?;
        return Ok(true);
    }
    let text = match (why.state, &why.reasons[..]) {
        (state, []) => {
            let task = server.task(id).await?;
            match state {
                _ if list::is_waiting(&task) => format!("task {id} is queued: {WAITS}"),
                TaskState::Running | TaskState::Stopping => {
                    let progress = task.lease.as_ref().and_then(|lease| lease.progress.as_deref());
                    let progress =
                        progress.map(|progress| format!(", {}", progress_text(progress)));
                    let (note, progress) = (list::note(now(), &task), progress.unwrap_or_default());
                    format!("task {id} is {}: {note}{progress}", state.as_str())
                }
                _ => wait::describe(&task),
            }
        }
        (state, reasons) => {
            let reasons: Vec<&str> = reasons.iter().map(|reason| reason.detail.as_str()).collect();
            format!("task {id} is {}: {}", state.as_str(), reasons.join("; "))
        }
    };
    print(|out| writeln!(out, "{}", one_line(&text)))?;
    Ok(true)
}
