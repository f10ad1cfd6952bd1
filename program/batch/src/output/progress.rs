//! Shows progress on standard error: as a bar with the running commands below it, or as a line
//! every few seconds.

use std::fmt;
use std::io::IsTerminal;
use std::os::unix::fs::FileTypeExt;
use std::time::Duration;

use console::truncate_str;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_os::files;
use tripod_runner::eta::Eta;
use tripod_runner::monitor::Shortage;
use tripod_text::units::{Elapsed, Size};

use super::console_writer::ConsoleWriter;
use bar_screen::{BarScreen, MARGIN};

mod bar_screen;

/// How often the bar is redrawn. `LINE_EVERY` is how often a progress line is written instead.
const BAR_EVERY: Duration = Duration::from_millis(100);
const LINE_EVERY: Duration = Duration::from_secs(10);
const RUNNING_LINES_MAX: usize = 8;
const BAR_WIDTH: usize = 20;
const DRAWS_PER_SECOND: u8 = 20;

/// How progress is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ProgressMode {
    /// A bar on a terminal, otherwise lines.
    Auto,
    /// A bar with the running commands below it.
    Bar,
    /// A line every 10 seconds.
    Lines,
    /// Nothing.
    None,
}

/// A snapshot of a run.
#[derive(Debug, Clone, Default)]
pub struct ProgressSnapshot {
    /// The number of commands known so far. `is_total_final` says that no more will come.
    pub total: u64,
    pub(crate) is_total_final: bool,
    pub done: u64,
    pub failed: u64,
    pub elapsed: Duration,
    pub eta: Option<Eta>,
    pub memory_used_bytes: u64,
    pub memory_budget_bytes: u64,
    /// Why no command starts, if the system is short of memory.
    pub(crate) shortage: Option<Shortage>,
    pub running: Vec<RunningLine>,
    /// For a run on other machines: how many commands run besides those in `running`, and the
    /// number of workers.
    pub(crate) elsewhere: Option<(usize, usize)>,
}

/// A running command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningLine {
    /// The number of the command; `None` if the label is the name of the command.
    pub number: Option<u64>,
    pub label: String,
    pub elapsed: Duration,
    pub used_bytes: u64,
    pub paused_for: Option<Bound>,
}

/// Shows the progress of a run.
#[derive(Debug)]
pub enum Progress {
    None,
    Lines,
    Bar(Bar),
}

#[derive(Debug)]
pub struct Bar {
    multi: MultiProgress,
    main: ProgressBar,
    running: Vec<ProgressBar>,
}

impl Progress {
    pub fn new(mode: ProgressMode) -> Self {
        match mode {
            ProgressMode::None => Self::None,
            ProgressMode::Bar => Self::Bar(Bar::new()),
            ProgressMode::Auto if has_terminal_for_itself() => Self::Bar(Bar::new()),
            ProgressMode::Auto | ProgressMode::Lines => Self::Lines,
        }
    }

    /// The time between two updates; `None` if nothing is shown.
    pub(crate) fn interval(&self) -> Option<Duration> {
        match self {
            Self::None => None,
            Self::Lines => Some(LINE_EVERY),
            Self::Bar(_) => Some(BAR_EVERY),
        }
    }

    /// The longest label of a running command that still fits on a line of the terminal.
    pub(crate) fn label_width_max(&self) -> usize {
        const BEFORE: usize = 30;
        const LEAST: usize = 20;
        const MOST: usize = 100;
        let Self::Bar(_) = self else { return MOST };
        let (_, columns) = console::Term::stderr().size();
        usize::from(columns).saturating_sub(BEFORE).clamp(LEAST, MOST)
    }

    /// The bar, for the writer of other messages.
    pub fn bar(&self) -> Option<MultiProgress> {
        if let Self::Bar(bar) = self { Some(bar.multi.clone()) } else { None }
    }

    pub fn update(&mut self, view: &ProgressSnapshot, stderr: &ConsoleWriter) {
        match self {
            Self::Lines => stderr.printable(format!("tripod: {view}")),
            // A process in the background must not draw on the terminal.
            Self::Bar(bar) if is_in_foreground() => bar.draw(view),
            Self::Bar(_) | Self::None => {}
        }
    }

    /// Takes the bar away until the next update, so that others can write in its place.
    pub fn suspend(&self) {
        if let Self::Bar(bar) = self {
            // A terminal that is gone needs no clearing.
            let _ = bar.multi.clear();
        }
    }

    /// Takes the bar away.
    pub fn finish(&mut self) {
        if let Self::Bar(bar) = self {
            for line in bar.running.drain(..) {
                line.finish_and_clear();
            }
            bar.main.finish_and_clear();
        }
    }
}

/// Whether standard error is a terminal that no other program writes on. The reader of a pipe, such
/// as `tee`, may do so, and the bar would hide its lines.
fn has_terminal_for_itself() -> bool {
    let is_pipe =
        files::file_type(std::io::stdout()).is_some_and(|kind| kind.is_fifo() || kind.is_socket());
    std::io::stderr().is_terminal() && !is_pipe
}

/// Whether this program is in the foreground of its terminal.
fn is_in_foreground() -> bool {
    tripod_os::process::groups::is_in_foreground(std::io::stderr()).unwrap_or(true)
}

impl Bar {
    fn new() -> Self {
        let target = if std::io::stderr().is_terminal() {
            ProgressDrawTarget::term_like_with_hz(Box::<BarScreen>::default(), DRAWS_PER_SECOND)
        } else {
            ProgressDrawTarget::hidden()
        };
        let multi = MultiProgress::with_draw_target(target);
        let main = multi.add(ProgressBar::new(0));
        let style = ProgressStyle::with_template(&format!("{{bar:{BAR_WIDTH}.green/dim}} {{msg}}"));
        let style =
            style.expect("the template is valid").progress_chars("\u{2501}\u{2578}\u{2500}");
        main.set_style(style);
        Self { multi, main, running: Vec::new() }
    }

    fn draw(&mut self, view: &ProgressSnapshot) {
        self.main.set_length(view.total.max(1));
        self.main.set_position(view.done);
        let (_, columns) = console::Term::stderr().size();
        // A line that wraps would leave a part of itself behind.
        let width = usize::from(columns).saturating_sub(MARGIN);
        self.main.set_message(view.fitting(width.saturating_sub(BAR_WIDTH + 1)));
        let shown = view.running.len().min(RUNNING_LINES_MAX);
        for line in self.running.drain(shown.min(self.running.len())..).rev() {
            line.finish_and_clear();
            self.multi.remove(&line);
        }
        while self.running.len() < shown {
            let line = self.multi.add(ProgressBar::new_spinner());
            let style = ProgressStyle::with_template("  {msg:.dim}");
            line.set_style(style.expect("the template is valid"));
            self.running.push(line);
        }
        for (line, command) in self.running.iter().zip(&view.running) {
            let text = command.to_string();
            line.set_message(truncate_str(&text, width.saturating_sub(2), "\u{2026}").into_owned());
        }
    }
}

impl ProgressSnapshot {
    /// The parts of the status line, the most useful first.
    fn parts(&self) -> Vec<String> {
        let open = if self.is_total_final { "" } else { "+" };
        let elapsed = Elapsed(self.elapsed);
        let pauses: Vec<Bound> = self.running.iter().filter_map(|line| line.paused_for).collect();
        let running = self.running.len() - pauses.len();
        let mut parts = vec![
            format!("{}/{}{open} done in {elapsed}", self.done, self.total),
            match self.elsewhere {
                None => format!("{running} running"),
                Some((more, workers)) => format!(
                    "{} running on {}",
                    running + more,
                    tripod_text::units::plural(workers, "worker")
                ),
            },
        ];
        if self.failed > 0 {
            let failed = console::style(format!("{} failed", self.failed)).red().for_stderr();
            parts.push(failed.to_string());
        }
        if let Some(bound) = pauses.iter().max() {
            parts.push(format!("{} paused for {}", pauses.len(), bound.subject()));
        }
        if let Some(shortage) = self.shortage {
            parts.push(format!("system memory is low: nothing starts {shortage}"));
        }
        if let Some(Eta { earliest, latest }) = self.eta {
            let [earliest, latest] = [earliest, latest].map(|time| Elapsed(time).to_string());
            parts.push(if earliest == latest {
                format!("ETA {latest}")
            } else {
                format!("ETA {earliest} to {latest}")
            });
        }
        let used = Size(self.memory_used_bytes);
        let budget = Size(self.memory_budget_bytes);
        let of_budget = if used.0 > budget.0 { String::new() } else { format!(" of {budget}") };
        parts.push(format!("memory {used}{of_budget}"));
        parts
    }

    /// As many whole parts as fit into `width`. A part is never cut, because half a number would be
    /// a wrong number.
    fn fitting(&self, width: usize) -> String {
        let mut text = String::new();
        for part in self.parts() {
            let separator = if text.is_empty() { "" } else { ", " };
            let longer = format!("{text}{separator}{part}");
            if !text.is_empty() && console::measure_text_width(&longer) > width {
                break;
            }
            text = longer;
        }
        text
    }
}

impl fmt::Display for ProgressSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.parts().join(", "))?;
        let named = self.running.iter().filter(|line| line.number.is_none());
        let names: Vec<&str> = named.map(|line| line.label.as_str()).collect();
        match names.split_at_checked(RUNNING_LINES_MAX) {
            _ if names.is_empty() => Ok(()),
            Some((shown, rest @ [_, ..])) => {
                write!(f, "; running: {} and {} more", shown.join(", "), rest.len())
            }
            _ => write!(f, "; running: {}", names.join(", ")),
        }
    }
}

impl fmt::Display for RunningLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, label, elapsed, used_bytes, paused_for } = self;
        if let Some(number) = number {
            write!(f, "#{number} ")?;
        }
        let pause = paused_for
            .map(|bound| format!("(paused for {}) ", bound.subject()))
            .unwrap_or_default();
        write!(f, "{} {} {pause}{label}", Elapsed(*elapsed), Size(*used_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view() -> ProgressSnapshot {
        ProgressSnapshot {
            total: 200,
            is_total_final: true,
            done: 50,
            elapsed: Duration::from_secs(20),
            memory_used_bytes: 300 << 20,
            memory_budget_bytes: 1 << 30,
            ..ProgressSnapshot::default()
        }
    }

    #[test]
    fn the_end_is_expected_within_a_range() {
        let eta = |earliest, latest| {
            let [earliest, latest] = [earliest, latest].map(Duration::from_secs);
            ProgressSnapshot { eta: Some(Eta { earliest, latest }), ..view() }.to_string()
        };
        let done = "50/200 done in 20.0 s, 0 running, ETA";
        let memory = "memory 300 MiB of 1 GiB";
        assert_eq!(eta(30, 75), format!("{done} 30.0 s to 1m 15s, {memory}"));
        assert_eq!(eta(75, 75), format!("{done} 1m 15s, {memory}"));
        let unread = ProgressSnapshot { is_total_final: false, ..view() };
        assert_eq!(
            unread.to_string(),
            "50/200+ done in 20.0 s, 0 running, memory 300 MiB of 1 GiB"
        );
    }

    #[test]
    fn a_narrow_terminal_shows_fewer_numbers_and_each_whole() {
        assert_eq!(view().fitting(100), view().to_string());
        assert_eq!(view().fitting(40), "50/200 done in 20.0 s, 0 running");
        assert_eq!(view().fitting(10), "50/200 done in 20.0 s");
    }

    #[test]
    fn a_line_names_the_tasks_that_run() {
        let line = |count, number| {
            let elapsed = Duration::ZERO;
            let used_bytes = 0;
            let running = |label: char| RunningLine {
                number,
                label: label.into(),
                elapsed,
                used_bytes,
                paused_for: None,
            };
            ProgressSnapshot { running: ('a'..).take(count).map(running).collect(), ..view() }
                .to_string()
        };
        assert!(line(2, None).ends_with("1 GiB; running: a, b"));
        assert!(line(10, None).ends_with("g, h and 2 more"));
        assert!(line(2, Some(1)).ends_with("1 GiB"), "arguments of `map` are no names");
    }

    #[test]
    fn a_running_command_shows_its_age_and_memory() {
        let line = RunningLine {
            number: Some(7),
            label: "big.iso".to_owned(),
            elapsed: Duration::from_secs(75),
            used_bytes: 96 << 20,
            paused_for: None,
        };
        assert_eq!(line.to_string(), "#7 1m 15s 96 MiB big.iso");
        let paused = RunningLine { paused_for: Some(Bound::Machine), ..line.clone() };
        assert_eq!(paused.to_string(), "#7 1m 15s 96 MiB (paused for system memory) big.iso");
        let status = ProgressSnapshot { running: vec![line, paused], ..view() }.to_string();
        assert!(status.contains(", 1 running, 1 paused for system memory, "), "{status}");
    }
}
