//! `tripod share ls`: which commands run, which wait, why, and until when.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use tripod_machine::ledger::label::{Label, PausedJob};
use tripod_machine::ledger::reason::WaitExplanation;
use tripod_machine::ledger::{Settings, Viewer};
use tripod_machine::rules::{Entry, EntryState, LedgerView};
use tripod_text::failure::{Failure, OutputError, VerbResult};
use tripod_text::table::{Cell, Table};
use tripod_text::units::{Elapsed, Size, plural, whole_ms};

use super::ended;
use super::notice::{VERSION, reason_fields};

/// Show who runs, who waits, why, and until when.
#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Print a line of JSON for the budget, and one for each command
    #[arg(long)]
    json: bool,

    /// Show your latest commands instead: how long they have waited, and what they have used
    #[arg(long)]
    ended: bool,
}

/// The commands that use the budget or wait for it, in the words of `tripod share ls`.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// A line about the budget, and how much of it is taken.
    pub totals: String,
    /// The cells under [`Self::HEAD`]. Control characters are not escaped.
    pub rows: Vec<[String; 7]>,
}

impl Listing {
    /// The names of the columns.
    pub const HEAD: [&str; 7] =
        ["PID", "STATE", "TIME", "MEMORY", "HAS OR NEEDS", "UNTIL", "COMMAND"];

    /// Reads the ledger.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn read(settings: Settings) -> Result<Self, Failure> {
        let (totals, rows) = read(settings)?;
        Ok(Self { totals: totals.to_string(), rows: rows.iter().flat_map(Row::lines).collect() })
    }
}

/// A command, as far as the user may see it.
struct Row {
    entry: Entry,
    label: Option<Label>,
    paused_jobs: Vec<PausedJob>,
    state: &'static str,
    /// How long it has run, or waited.
    elapsed: Duration,
    ends_in: Option<Duration>,
    reason: Option<WaitExplanation>,
}

/// The budget for the commands of this control group, and how much of it is taken.
struct BudgetTotals {
    budget_bytes: u64,
    reserved_bytes: u64,
    used_bytes: u64,
    /// The number of running jobs, and the number of processors that they share.
    jobs: (u32, u16),
    resources: BTreeMap<String, (u32, usize)>,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot read the ledger in {directory}: {error}")]
struct ReadError {
    directory: PathBuf,
    error: io::Error,
}

pub(super) fn main(args: &ListArgs, settings: Settings) -> VerbResult {
    if args.ended {
        return print(|out| ended::print(out, args.json));
    }
    let (totals, rows) = read(settings)?;
    let print_rows = if args.json { print_records } else { print_table };
    print(|out| print_rows(out, &totals, &rows))
}

fn read(settings: Settings) -> Result<(BudgetTotals, Vec<Row>), ReadError> {
    let directory = settings.directory.path().to_owned();
    Viewer::new(settings)
        .view(|viewer, ledger, absent| {
            (BudgetTotals::of(viewer, ledger), rows(viewer, ledger, absent))
        })
        .map_err(|error| ReadError { directory, error })
}

fn print(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> VerbResult {
    let mut out = io::BufWriter::new(io::stdout().lock());
    let printed = write(&mut out).and_then(|()| out.flush());
    printed.map_err(|error| OutputError { context: "cannot write the list", error })?;
    Ok(ExitCode::SUCCESS)
}

fn print_records(out: &mut dyn Write, totals: &BudgetTotals, rows: &[Row]) -> io::Result<()> {
    writeln!(out, "{}", totals.record())?;
    rows.iter().try_for_each(|row| writeln!(out, "{}", row.record()))
}

fn rows(viewer: &Viewer, ledger: &LedgerView, absent: &[Entry]) -> Vec<Row> {
    let now = ledger.readings().now;
    let starts = ledger.starts();
    let row = |entry: &Entry, state, reason| Row {
        entry: *entry,
        label: viewer.label(entry),
        paused_jobs: viewer.paused_jobs(entry),
        state,
        elapsed: now.saturating_sub(if entry.is_holder() { entry.started } else { entry.arrived }),
        ends_in: entry.end().and_then(|end| end.checked_sub(now)).filter(|_| state == "running"),
        reason,
    };
    let holders = ledger.holders().map(|entry| match entry.state {
        _ if entry.active.is_zero() => row(entry, "stopped", None),
        EntryState::Paused | EntryState::Evicted => row(entry, "paused", None),
        _ => row(entry, "running", None),
    });
    let waiters = ledger.queue().map(|(entry, claim)| {
        let reason = |obstacle| {
            WaitExplanation::new(ledger, entry, obstacle, starts.get(&entry.id()).copied())
        };
        row(entry, "waiting", claim.err().map(reason))
    });
    holders.chain(waiters).chain(absent.iter().map(|entry| row(entry, "stopped", None))).collect()
}

fn print_table(out: &mut dyn Write, totals: &BudgetTotals, rows: &[Row]) -> io::Result<()> {
    Table::new(Listing::HEAD)
        .write(out, rows.iter().flat_map(Row::lines).map(|line| line.map(Cell::from)))?;
    writeln!(out, "{totals}")
}

impl Row {
    fn reserved_bytes(&self) -> u64 {
        if self.entry.is_nested { 0 } else { self.entry.held_bytes() }
    }

    /// The cells of the command, and then those of each paused job.
    fn lines(&self) -> Vec<[String; 7]> {
        let of_job = |job: &PausedJob| {
            let [used, expected] =
                [job.used_bytes, job.expected_bytes].map(|it| Size(it).to_string());
            let name = format!("  job: {}", job.name);
            [job.pid.to_string(), "paused".into(), "-".into(), used, expected, "-".into(), name]
        };
        [self.cells()].into_iter().chain(self.paused_jobs.iter().map(of_job)).collect()
    }

    fn cells(&self) -> [String; 7] {
        let Self { entry, reason, .. } = self;
        let uses = entry.uses.iter().map(|used| format!("{}={}", used.name, used.count));
        let jobs = (entry.jobs() > 1).then(|| format!("{} jobs", entry.jobs()));
        let has: Vec<String> =
            [Size(self.reserved_bytes()).to_string()].into_iter().chain(jobs).chain(uses).collect();
        let until = match (self.ends_in, reason.as_ref().and_then(|reason| reason.left)) {
            (Some(left), _) => format!("ends in {}", Elapsed(left)),
            (None, Some(left)) => format!("starts in {}", Elapsed(left)),
            (None, None) => "-".to_owned(),
        };
        let command = match &self.label {
            Some(Label { command, directory }) if entry.number > 0 => {
                format!("#{} of {command}  in {directory}", entry.number)
            }
            Some(Label { command, directory }) => format!("{command}  in {directory}"),
            None => format!("(of user {})", entry.user),
        };
        let state = reason.as_ref().map_or(self.state.to_owned(), |reason| {
            format!("waits for {}", reason.obstacle.subject())
        });
        let used =
            if entry.is_holder() { Size(entry.used_bytes).to_string() } else { "-".to_owned() };
        [
            entry.pid.to_string(),
            state,
            Elapsed(self.elapsed).to_string(),
            used,
            has.join(", "),
            until,
            command,
        ]
    }

    fn record(&self) -> Value {
        let Self { entry, label, .. } = self;
        let uses: BTreeMap<String, u8> =
            entry.uses.iter().map(|used| (used.name.to_string(), used.count)).collect();
        json!({
            "v": VERSION, "type": "command", "pid": entry.pid, "user": entry.user,
            "number": Some(entry.number).filter(|number| *number > 0),
            "command": label.as_ref().map(|label| &label.command),
            "directory": label.as_ref().map(|label| &label.directory),
            "state": self.state, "priority": entry.priority.as_str(), "elapsed_ms": whole_ms(self.elapsed),
            "used_bytes": entry.used_bytes, "reserved_bytes": self.reserved_bytes(),
            "jobs": if entry.is_holder() { entry.jobs() } else { 0 }, "uses": uses,
            "ends_in_ms": self.ends_in.map(whole_ms), "waits": self.reason.as_ref().map(reason_fields),
            "paused_jobs": self.paused_jobs,
        })
    }
}

impl fmt::Display for BudgetTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { budget_bytes, reserved_bytes, used_bytes, jobs, resources } = self;
        let [budget, reserved, used] =
            [budget_bytes, reserved_bytes, used_bytes].map(|bytes| Size(*bytes));
        write!(
            f,
            "memory: {reserved} of {budget} reserved, {used} used; {} running, sharing {}",
            plural(jobs.0 as usize, "job"),
            plural(jobs.1.into(), "processor")
        )?;
        resources
            .iter()
            .try_for_each(|(name, (taken, total))| write!(f, "; {name}: {taken} of {total}"))
    }
}

impl BudgetTotals {
    fn of(viewer: &Viewer, ledger: &LedgerView) -> Self {
        let readings = ledger.readings();
        let uses = || ledger.holders().flat_map(|entry| entry.uses.iter());
        let resources = viewer.settings().resources.totals().map(|(name, total)| {
            let taken = uses()
                .filter(|used| used.name == name && used.depth == 0)
                .map(|used| u32::from(used.count))
                .sum();
            (name.to_string(), (taken, total))
        });
        Self {
            budget_bytes: viewer.budget_bytes(ledger.entries(), readings),
            reserved_bytes: ledger.holders_in(readings.group).map(Entry::held_bytes).sum(),
            used_bytes: ledger.used_bytes(readings.group),
            jobs: (ledger.running_jobs(), readings.jobs),
            resources: resources.collect(),
        }
    }

    fn record(&self) -> Value {
        let resources = self
            .resources
            .iter()
            .map(|(name, (taken, total))| (name, json!({ "taken": taken, "total": total })));
        json!({
            "v": VERSION, "type": "budget",
            "budget_bytes": self.budget_bytes, "reserved_bytes": self.reserved_bytes, "used_bytes": self.used_bytes,
            "jobs": { "taken": self.jobs.0, "total": self.jobs.1 }, "resources": resources.collect::<BTreeMap<_, _>>(),
        })
    }
}
