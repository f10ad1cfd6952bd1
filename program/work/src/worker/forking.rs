//! With `--fork`, the program is loaded once, as a *template*. It takes no tasks, and forks the
//! processes that do.
//!
//! The template's memory counts once, and a fork counts with what it has written since. For
//! example, a model of 300 MiB in a budget of 560 MiB leaves 260 MiB to all tasks. The rules for
//! tasks see only that smaller budget.

use std::sync::Arc;
use std::time::Instant;

use tripod::Priority;
use tripod_os::process::template::Template;
use tripod_runner::RESERVATION_BYTES_MIN;
use tripod_text::units::{Elapsed, Size};

use super::Worker;
use super::processes::READY_WITHIN;
use crate::WorkError;
use crate::process::{Channel, ProcessEvent, ProcessOrigin};
use crate::protocol::ProcessMessage;

#[derive(Debug)]
pub(super) struct TemplateProcess {
    pub(super) number: u64,
    channel: Channel,
    since: Instant,
    /// Set once the program is ready.
    loaded: Option<Loaded>,
    is_ending: bool,
}

#[derive(Debug)]
struct Loaded {
    template: Arc<Template>,
    /// The part of the budget that the template takes.
    bytes: u64,
}

impl Worker {
    /// How the next process is to be started; `None` while the template is loading. Starts the
    /// template if there is none.
    pub(super) fn next_origin(&mut self, now: Instant) -> Option<ProcessOrigin> {
        if !self.options.forks {
            return Some(ProcessOrigin::Program);
        }
        match &self.template {
            Some(TemplateProcess { loaded: Some(loaded), .. }) => {
                return Some(ProcessOrigin::ForkOf(Arc::clone(&loaded.template)));
            }
            Some(loading) if now - loading.since >= READY_WITHIN => {
                self.give_up(WorkError::Program(format!(
                    "it was not ready after {}",
                    Elapsed(READY_WITHIN)
                )));
            }
            // The forks of an earlier template hold its memory until they end.
            None if self.processes.is_empty() => self.start_template(now),
            Some(_) | None => {}
        }
        None
    }

    fn start_template(&mut self, now: Instant) {
        let start = (RESERVATION_BYTES_MIN, Priority::Normal);
        if let Some((number, channel)) = self.open_channel(ProcessOrigin::ProgramAsTemplate, start)
        {
            let (loaded, is_ending) = (None, false);
            self.template =
                Some(TemplateProcess { number, channel, since: now, loaded, is_ending });
        }
    }

    /// Ends the template like an idle process, so that it removes what its imports have made.
    pub(super) fn stop_template(&mut self) {
        if let Some(template) = self.template.as_mut().filter(|it| !it.is_ending) {
            template.is_ending = true;
            template.channel.close();
            self.runner.cancel(template.number);
        }
    }

    pub(super) fn on_template(&mut self, number: u64, event: ProcessEvent) {
        let problem = match event {
            ProcessEvent::Line(Ok(ProcessMessage::Ready(ready))) if ready.forks => {
                match self.on_loaded(number) {
                    Ok(()) => return,
                    Err(problem) => problem,
                }
            }
            ProcessEvent::Line(Ok(_)) => {
                "it cannot fork; upgrade the Python package, or leave out --fork".to_owned()
            }
            ProcessEvent::Line(Err(failure)) => failure.error,
            ProcessEvent::Printed(_) | ProcessEvent::LastWords(_) => return,
            ProcessEvent::Ended { result, .. } => {
                let loaded = self.template.take().and_then(|template| template.loaded);
                self.options.limits.budget_bytes += loaded.map_or(0, |it| it.bytes);
                self.runner.release(number);
                self.processes.values_mut().for_each(|process| process.is_outdated = true);
                if self.drain.is_none() {
                    self.on_failed_start(self.reason_of_end(&result));
                }
                return;
            }
        };
        self.give_up(WorkError::Program(problem));
    }

    fn on_loaded(&mut self, number: u64) -> Result<(), String> {
        let Some(process) = self.template.as_mut().filter(|it| it.loaded.is_none()) else {
            return Err("it has sent `ready` twice".to_owned());
        };
        let used_bytes = self.runner.rest(number, None).used_bytes;
        let budget_bytes = &mut self.options.limits.budget_bytes;
        let bytes = used_bytes + RESERVATION_BYTES_MIN;
        if bytes + RESERVATION_BYTES_MIN > *budget_bytes {
            return Err(format!(
                "it takes {} of {}; raise --mem",
                Size(used_bytes),
                Size(*budget_bytes)
            ));
        }
        let template = Arc::new(process.channel.as_template().map_err(|error| error.to_string())?);
        *budget_bytes -= bytes;
        process.loaded = Some(Loaded { template, bytes });
        self.runner.keep_for_good(number, used_bytes);
        tracing::info!("loaded {} for all processes to share", Size(used_bytes));
        Ok(())
    }
}
