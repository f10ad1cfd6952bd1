//! The messages of `tripod share` to its caller on standard error, as text or as JSON
//! (`docs/formats/share.md`).
//!
//! A command that starts at once and is never paused causes no text at all.

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tripod_machine::ledger::Viewer;
use tripod_machine::ledger::reason::{WaitExplanation, describe_yield};
use tripod_machine::rules::{Entry, LedgerView};
use tripod_machine::tuning::NEGLIGIBLE_BYTES;
use tripod_os::process::reaper::ExitStatus;
use tripod_os::process::runtime::Runtime;
use tripod_text::console::say;
use tripod_text::units::{Elapsed, Size, plural, whole_ms};

use crate::jobs::{JobSize, JobsSummary};

/// The version of the records.
pub(super) const VERSION: u32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NoticeFormat {
    Text,
    Json,
    Quiet,
}

#[derive(Debug)]
pub(super) struct Notices {
    form: NoticeFormat,
    /// When the current wait began.
    since: Instant,
    has_told: bool,
    /// Whether the terminal shows an unfinished line about the wait.
    has_line: bool,
    has_exceeded_budget: bool,
    /// Whether the command's jobs take turns if need be, so that its total size is no cause for a
    /// message.
    pub(super) is_build: bool,
    /// The runtime of the command's largest process, whose own setting may prevent the next kill.
    pub(super) runtime: Option<Runtime>,
    /// The tool that runs several of the command's jobs at once, and its option for fewer of them.
    pub(super) fewer_workers: Option<(&'static str, &'static str)>,
}

impl Notices {
    pub(super) fn new(is_json: bool, is_quiet: bool) -> Self {
        let form = match (is_json, is_quiet) {
            (true, _) => NoticeFormat::Json,
            (false, true) => NoticeFormat::Quiet,
            (false, false) => NoticeFormat::Text,
        };
        Self {
            form,
            since: Instant::now(),
            has_told: false,
            has_line: false,
            has_exceeded_budget: false,
            is_build: false,
            runtime: None,
            fewer_workers: None,
        }
    }

    /// Whether [`waiting`](Self::waiting) would print something.
    pub(super) fn wants_reason(&self) -> bool {
        self.form != NoticeFormat::Quiet && (!self.has_told || self.has_line)
    }

    /// Reports why the command waits. On a terminal, the line is kept up to date, and removed when
    /// the command starts.
    pub(super) fn waiting(&mut self, viewer: &Viewer, reason: &WaitExplanation) {
        let has_told = std::mem::replace(&mut self.has_told, true);
        if self.form == NoticeFormat::Text && is_on_screen() {
            let width = usize::from(console::Term::stderr().size().1).saturating_sub(1);
            let line = format!("tripod: {}", reason.describe(viewer));
            let _ = write!(io::stderr(), "\r{}\x1b[K", console::truncate_str(&line, width, "..."));
            self.has_line = true;
        } else if !has_told {
            self.tell("waiting", reason_fields(reason), Some(reason.describe(viewer)));
        }
    }

    /// Says that `--max-wait` has run out, while the command waits to start or to run again, for
    /// this `reason`.
    pub(super) fn gave_up(
        &mut self,
        viewer: &Viewer,
        reason: Option<&WaitExplanation>,
        waited: Duration,
    ) {
        self.give_up(&format!("gave up after {}", Elapsed(waited)), viewer, reason, waited);
    }

    pub(super) fn deadlocked(
        &mut self,
        viewer: &Viewer,
        reason: Option<&WaitExplanation>,
        waited: Duration,
    ) {
        let text = "gave up, because nested commands take locks or resources in opposite orders";
        self.give_up(text, viewer, reason, waited);
    }

    fn give_up(
        &mut self,
        text: &str,
        viewer: &Viewer,
        reason: Option<&WaitExplanation>,
        waited: Duration,
    ) {
        let mut fields = reason.map_or_else(|| json!({}), reason_fields);
        fields["waited_ms"] = whole_ms(waited).into();
        let why =
            reason.map(|reason| format!("; it {}", reason.describe(viewer))).unwrap_or_default();
        self.warn("gave_up", fields, format!("{text}{why}"));
    }

    pub(super) fn unusable(&mut self, directory: &Path, error: &io::Error) {
        let text = format!(
            "cannot use the ledger in {}: {error}; nothing is shared (TRIPOD_SHARE_DIR names another directory)",
            directory.display()
        );
        self.warn("unshared", json!({ "error": error.to_string() }), text);
    }

    pub(super) fn started(&mut self, entry: &Entry, pid: i32) {
        let exceeds_budget = !entry.is_guess && (1..entry.need_bytes).contains(&entry.budget_bytes);
        self.has_exceeded_budget = exceeds_budget;
        let need = Size(entry.need_bytes);
        let budget = Size(entry.budget_bytes);
        let text = (exceeds_budget && !self.is_build)
            .then(|| format!("needs {need}, more than the budget of {budget}, so it runs alone"));
        let waited_ms = whole_ms(self.since.elapsed());
        self.tell(
            "started",
            json!({ "pid": pid, "waited_ms": waited_ms, "reserved_bytes": entry.share_bytes() }),
            text,
        );
    }

    /// Removes the line about the wait, before the command writes.
    pub(super) fn clear(&mut self) {
        if std::mem::take(&mut self.has_line) && is_on_screen() {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }

    pub(super) fn paused(&mut self, viewer: &Viewer, ledger: &LedgerView, entry: &Entry) {
        let text = format!("paused {}", describe_yield(viewer, ledger, entry));
        self.tell("paused", json!({ "used_bytes": entry.used_bytes }), Some(text));
    }

    pub(super) fn resumed(&mut self, paused: Duration) {
        let text = format!("resumed after {}", Elapsed(paused));
        self.tell("resumed", json!({ "paused_ms": whole_ms(paused) }), Some(text));
    }

    pub(super) fn failed_after_pause(&self) {
        if self.form == NoticeFormat::Text {
            say(
                "if a timeout of the command has expired in its pause, run it again; --no-pause prevents pauses",
            );
        }
    }

    pub(super) fn evicted(&mut self, viewer: &Viewer, ledger: &LedgerView, entry: &Entry) {
        let text = format!("killed {}; it will run again", describe_yield(viewer, ledger, entry));
        self.warn("rerun", json!({ "used_bytes": entry.used_bytes }), text);
        (self.since, self.has_told) = (Instant::now(), false);
    }

    /// Says once that the command alone uses more than the whole budget.
    pub(super) fn check_budget(&mut self, entry: &Entry, used_bytes: u64) {
        let budget_bytes = entry.budget_bytes;
        if entry.is_nested
            || !(1..used_bytes).contains(&budget_bytes)
            || std::mem::replace(&mut self.has_exceeded_budget, true)
        {
            return;
        }
        let text = format!(
            "the command uses more than the whole budget of {}; it may while the machine has memory (--max-mem sets a limit)",
            Size(budget_bytes)
        );
        self.tell(
            "over_budget",
            json!({ "used_bytes": used_bytes, "budget_bytes": budget_bytes }),
            (!self.is_build).then_some(text),
        );
    }

    pub(super) fn killed_at_limit(&mut self, used_bytes: u64, limit_bytes: u64) {
        let text = format!(
            "killed the command, because it needs more than --max-mem {}",
            Size(limit_bytes)
        );
        self.warn(
            "out_of_memory",
            json!({ "used_bytes": used_bytes, "limit_bytes": limit_bytes }),
            text,
        );
    }

    pub(super) fn killed_after_cut(&mut self, used_bytes: u64, reruns: bool) {
        let next = if reruns { "it runs again" } else { "run it again, with a larger --mem" };
        let text = format!(
            "killed the command, because a pause for memory has cut one of its reads or writes short; {next}"
        );
        self.warn("out_of_memory", json!({ "used_bytes": used_bytes }), text);
    }

    pub(super) fn killed_as_runaway(&mut self, used_bytes: u64, available_bytes: u64) {
        let text = format!(
            "killed the command for lack of memory: it has grown to {}, and only {} are left (look for a leak, or run fewer jobs; a command within its --mem is spared)",
            Size(used_bytes),
            Size(available_bytes)
        );
        self.warn("out_of_memory", json!({ "used_bytes": used_bytes }), text);
    }

    /// Says that a command, which was killed at `used_bytes` in order to run again, has already
    /// read from a pipe.
    pub(super) fn lost_input(&mut self, used_bytes: u64) {
        let text = "the command does not run again, because the input that it has read from a pipe is gone";
        self.warn("out_of_memory", json!({ "used_bytes": used_bytes }), text.to_owned());
    }

    pub(super) fn killed_by_system(&mut self, used_bytes: u64, reruns: bool) {
        let end = if reruns { "; it will run again" } else { "" };
        let text = format!(
            "the system has killed a process of the command for lack of memory, at {}{end}",
            Size(used_bytes)
        );
        self.warn(
            if reruns { "rerun" } else { "out_of_memory" },
            json!({ "used_bytes": used_bytes }),
            text,
        );
        (self.since, self.has_told) = (Instant::now(), false);
    }

    /// Says that Tripod or the system has killed one job, while the whole command had `used_bytes`.
    pub(super) fn killed_job(&mut self, job: &JobSize, used_bytes: u64, is_by_system: bool) {
        let rest_bytes = used_bytes.saturating_sub(job.peak_bytes);
        let advice = match rest_bytes > NEGLIGIBLE_BYTES {
            true => "the next build gives this job more room",
            false => "it does not fit even alone",
        };
        let text = format!(
            "{}killed the job `{}` for lack of memory: it needs more than {}, and the rest of the build held {} ({advice})",
            if is_by_system { "the system has " } else { "" },
            job.name,
            Size(job.peak_bytes),
            Size(rest_bytes)
        );
        // A limit for the heap is no help to a job that others have crowded out.
        self.runtime.take_if(|_| rest_bytes > job.peak_bytes);
        self.warn("out_of_memory", json!({ "used_bytes": used_bytes, "job": job }), text);
    }

    pub(super) fn restarted_build(&mut self, peak_bytes: u64) {
        let text = "its jobs did not fit together, so the command runs again, with fewer at once";
        self.warn("rerun", json!({ "used_bytes": peak_bytes }), text.to_owned());
        (self.since, self.has_told) = (Instant::now(), false);
    }

    pub(super) fn did_not_repeat(&mut self, jobs: &[&str], used_bytes: u64) {
        let text = format!(
            "the build has failed, because half-written outputs may have been taken for finished; remove the outputs of these killed jobs, which were not seen again in the same form: `{}`",
            jobs.join("`, `")
        );
        (self.runtime, self.fewer_workers) = (None, None);
        self.warn("out_of_memory", json!({ "used_bytes": used_bytes }), text);
    }

    pub(super) fn ended_stuck_build(&mut self, used_bytes: u64) {
        let text = "ended the rest of the build, which has stood still since that kill".to_owned();
        self.warn("out_of_memory", json!({ "used_bytes": used_bytes }), text);
    }

    /// Says that jobs have had to take turns, if they have.
    pub(super) fn slowed(&mut self, summary: &JobsSummary) {
        let JobsSummary { budget_bytes: Some(bytes), paused_jobs, largest, .. } = summary else {
            return;
        };
        let text = format!(
            "slowed the build to fit into {}, by pausing {}; the largest were {}",
            Size(*bytes),
            plural(*paused_jobs, "job"),
            Vec::from_iter(largest.iter().map(JobSize::to_string)).join(", ")
        );
        let fields =
            json!({ "budget_bytes": bytes, "paused_jobs": paused_jobs, "largest": largest });
        self.tell("slowed", fields, Some(text));
    }

    pub(super) fn unmeasured(&mut self, problem: &str) {
        self.warn("unmeasured", json!({ "error": problem }), problem.to_owned());
    }

    pub(super) fn ended(&mut self, status: ExitStatus, ran: Duration, peak_bytes: u64) {
        let (exit_code, signal) = match status {
            ExitStatus::Code(code) => (Some(code), None),
            ExitStatus::Signal(signal) => (None, Some(signal)),
        };
        let fields = json!({
            "exit_code": exit_code, "signal": signal, "ran_ms": whole_ms(ran), "memory_peak_bytes": peak_bytes,
        });
        self.tell("ended", fields, None);
    }

    fn tell(&mut self, event: &str, fields: Value, text: Option<String>) {
        match (self.form, text) {
            (NoticeFormat::Json, _) => write_record(event, fields),
            (NoticeFormat::Text, Some(text)) => say(text),
            _ => {}
        }
    }

    /// Prints a message even with `--quiet`.
    fn warn(&mut self, event: &str, fields: Value, mut text: String) {
        self.clear();
        let is_kill = event == "out_of_memory";
        if let Some((tool, option)) = self.fewer_workers.filter(|_| is_kill) {
            text = format!("{text}; give {tool} fewer workers with `{option}`");
        } else if let Some(runtime) = self.runtime.take_if(|_| is_kill) {
            let bytes = fields["limit_bytes"].as_u64().or(fields["used_bytes"].as_u64());
            text = format!("{text}; {}", runtime.advice(bytes.unwrap_or(0)));
        }
        if self.form == NoticeFormat::Json { write_record(event, fields) } else { say(text) }
    }
}

/// The fields that say why a command waits.
pub(super) fn reason_fields(reason: &WaitExplanation) -> Value {
    let behind: Vec<u32> = reason.blockers.iter().take(100).map(|rival| rival.pid).collect();
    json!({ "reason": reason.obstacle.name(), "behind": behind, "starts_in_ms": reason.left.map(whole_ms) })
}

fn write_record(event: &str, fields: Value) {
    let rest = fields.to_string();
    let rest = rest.strip_prefix('{').unwrap_or_default();
    // Write the line in one call, since the command writes to standard error as well.
    let line = format!("{{\"v\":{VERSION},\"type\":\"share\",\"event\":\"{event}\",{rest}\n");
    let _ = io::stderr().write_all(line.as_bytes());
}

/// Whether standard error is a terminal that can redraw a line, and this job is in its foreground.
fn is_on_screen() -> bool {
    let is_dumb = std::env::var_os("TERM").is_none_or(|name| name == "dumb");
    !is_dumb
        && io::stderr().is_terminal()
        && tripod_os::process::groups::is_in_foreground(io::stderr()) == Some(true)
}
