//! The options of a batch on the command line.

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tripod_machine::allocation;
use tripod_machine::ledger::settings::priority_parser;
use tripod_machine::resources::ResourceRequest;
use tripod_text::units::{
    DurationError, JobsError, SizeError, is_auto_jobs, jobs_for_processors, parse_duration,
    parse_jobs, parse_memory, parse_size,
};

use super::output_args::OutputArgs;
use crate::settings::HEADING;
use tripod_batch::engine::halt::Halt;
use tripod_batch::engine::{BatchOptions, OutputTiming};
use tripod_batch::log::identity::Identity;
use tripod_batch::log::journal::Resume;
use tripod_batch::log::location::LogLocation;
use tripod_batch::output::ProgressMode;
use tripod_batch::template::Shell;

pub(crate) const RUN_HEADING: &str = "This run";

/// The options that `tripod map` and `tripod run` share. `tripod parallel` and `tripod xargs` take
/// some of them.
#[derive(Debug, Args)]
#[command(next_help_heading = RUN_HEADING)]
pub(crate) struct BatchArgs {
    /// Memory budget for all commands together, such as 2G
    ///
    /// The default is 80% of the available memory. All runs on the machine share that, whatever
    /// this says.
    #[arg(long, value_name = "SIZE", value_parser = PerMachine::memory, help_heading = HEADING)]
    pub(crate) mem: Option<PerMachine<u64>>,

    /// Memory to reserve per command; a command can exceed it while the budget has room
    /// [default: estimated from the commands that have run]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, help_heading = HEADING, hide_short_help = true)]
    pub(crate) task_mem: Option<u64>,

    /// Number of commands to run at once, or `auto`
    ///
    /// `auto` keeps the processors just busy: commands that wait make room for more, and each
    /// command is told its share of threads. Otherwise write a number, a part of the processors
    /// such as 50%, so many more than processors such as +2, or 0 for as many as fit into memory.
    /// By default, one command runs for each processor, or fewer while their threads fill the
    /// processors.
    #[arg(
        short = 'j',
        short_alias = 'P',
        long,
        value_name = "N",
        value_parser = PerMachine::jobs,
        allow_negative_numbers = true,
        help_heading = HEADING
    )]
    pub(crate) jobs: Option<PerMachine<NonZeroUsize>>,

    /// Give each command N threads, which count against the processors
    ///
    /// Libraries such as OpenMP are told the number. A command can pass it on as $TRIPOD_THREADS.
    #[arg(long, value_name = "N", hide_short_help = true)]
    pub(crate) threads: Option<NonZeroU32>,

    /// Give each command N units of a resource from the settings, such as gpu=1; can be repeated
    #[arg(long = "use", value_name = "NAME=N", hide_short_help = true)]
    pub(crate) uses: Vec<ResourceRequest>,

    /// The shell for commands of one word, such as bash [default: bash, or sh if that surely does
    /// the same or there is no bash]
    #[arg(long, value_name = "SHELL", value_parser = Shell::parse, help_heading = HEADING, hide_short_help = true)]
    pub(crate) shell: Option<Shell>,

    /// Time limit per command, such as 90s or 5m
    ///
    /// Then it receives SIGTERM, and a second later SIGKILL.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = HEADING)]
    pub(crate) timeout: Option<Duration>,

    /// Retry a failed command up to N times
    #[arg(long, value_name = "N", default_value_t = 0, help_heading = HEADING)]
    pub(crate) retries: u32,

    /// Commands are safe to repeat: run one again if it is killed for memory or loses its worker
    ///
    /// With --resume, commands also run again if their files have changed or their output is
    /// missing.
    #[arg(long, help_heading = HEADING, hide_short_help = true)]
    pub(crate) rerun: bool,

    /// Never start a command twice, not even for --retries
    #[arg(long, overrides_with = "rerun", hide_short_help = true)]
    pub(crate) no_rerun: bool,

    /// Priority of the commands
    #[arg(
        long,
        value_name = "LEVEL",
        default_value = "normal",
        value_parser = priority_parser(),
        help_heading = HEADING,
        hide_short_help = true
    )]
    pub(crate) priority: tripod_scheduler::Priority,

    /// Let commands ask on the terminal, such as ssh for a password; one runs at a time, and its
    /// output is printed as it comes
    #[arg(long, conflicts_with = "dry_run", hide_short_help = true)]
    pub(crate) tty: bool,

    /// Print the commands instead of running them
    #[arg(long)]
    pub(crate) dry_run: bool,

    /// Start no new commands after the first failure
    ///
    /// Running ones finish.
    #[arg(long, help_heading = HEADING)]
    pub(crate) fail_fast: bool,

    /// When to end the run early, such as soon,fail=3 or now,success=1; with `now`, running
    /// commands are killed [default: never]
    #[arg(
        long,
        value_name = "WHEN",
        allow_negative_numbers = true,
        help_heading = HEADING,
        hide_short_help = true
    )]
    halt: Option<Halt>,

    /// Time between the starts of two commands, such as 0.5s
    #[arg(long, value_name = "TIME", value_parser = parse_delay, help_heading = HEADING, hide_short_help = true)]
    pub(crate) delay: Option<Duration>,

    /// Time before the first retry of a command; it doubles with each further one
    #[arg(long, value_name = "TIME", value_parser = parse_delay, help_heading = HEADING, hide_short_help = true)]
    pub(crate) retry_delay: Option<Duration>,

    /// Run the commands with this niceness, from 0 to 19
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(..=19), help_heading = HEADING, hide_short_help = true)]
    pub(crate) nice: Option<u8>,

    /// Resume an earlier run of this command in this directory
    ///
    /// Finished commands are skipped, and their saved output is printed. A run that succeeds
    /// saves its output only with this option or --log.
    #[arg(long, conflicts_with = "dry_run")]
    resume: bool,

    /// Like --resume, but also rerun failed commands
    #[arg(long, conflicts_with = "dry_run", hide_short_help = true)]
    resume_failed: bool,

    /// Resume even if the variable NAME has changed, such as a renewed token; can be repeated
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    ignore_env: Vec<String>,

    /// Resume even if PATH, or anything below it, has changed; can be repeated
    #[arg(long, value_name = "PATH", hide_short_help = true)]
    ignore_file: Vec<PathBuf>,

    /// Write the run log to DIR, and keep the output there [default: a new directory, see --logs]
    #[arg(long, value_name = "DIR", hide_short_help = true)]
    pub(crate) log: Option<PathBuf>,

    /// Where new run logs and the records of tasks go [default: home, but here for records]
    #[arg(long, value_name = "WHERE", help_heading = HEADING, hide_short_help = true)]
    pub(crate) logs: Option<LogLocation>,

    /// Remove the oldest run logs of this directory beyond SIZE; the latest two always stay
    #[arg(long, value_name = "SIZE", default_value = "1G", value_parser = parse_size, help_heading = HEADING, hide_short_help = true)]
    pub(crate) logs_max: u64,

    /// Do not use or update the estimates learned from earlier runs
    #[arg(long, help_heading = HEADING, hide_short_help = true)]
    pub(crate) no_learn: bool,

    /// Do not write a run log
    #[arg(long, conflicts_with_all = ["log", "resume", "resume_failed"], hide_short_help = true)]
    pub(crate) no_log: bool,

    /// How to show progress on standard error
    #[arg(long, value_name = "HOW", default_value = "auto", help_heading = HEADING, hide_short_help = true)]
    pub(crate) progress: ProgressMode,

    /// Do not print the summary; failures are still printed
    #[arg(short = 'q', long, help_heading = HEADING, hide_short_help = true)]
    pub(crate) quiet: bool,

    /// Show the run live in a browser at http://ADDR/, and serve Prometheus metrics at
    /// http://ADDR/metrics
    #[arg(long, value_name = "ADDR", help_heading = HEADING, hide_short_help = true)]
    pub(crate) metrics_addr: Option<SocketAddr>,

    /// Allow --metrics-addr to serve other machines and any host name, without TLS or tokens
    #[arg(long, help_heading = HEADING, hide_short_help = true)]
    pub(crate) allow_insecure: bool,

    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// A limit that may depend on the machine, such as `50%`.
#[derive(Debug, Clone)]
pub(crate) struct PerMachine<T> {
    pub(crate) here: T,
    pub(crate) text: String,
}

impl PerMachine<u64> {
    fn memory(text: &str) -> Result<Self, SizeError> {
        Ok(Self { here: parse_memory(text)?, text: text.to_owned() })
    }
}

impl PerMachine<NonZeroUsize> {
    fn jobs(text: &str) -> Result<Self, JobsError> {
        let own = if is_auto_jobs(text) { allocation::processors() } else { parse_jobs(text)? };
        let text = text.trim().to_owned();
        let here = jobs_for_processors(&text, allocation::processors().get()).unwrap_or(own);
        Ok(Self { here, text })
    }
}

impl BatchArgs {
    /// Whether `-j auto` applies. Commands that get the terminal run one by one.
    pub(crate) fn has_auto_jobs(&self) -> bool {
        !self.tty && self.jobs.as_ref().is_some_and(|jobs| is_auto_jobs(&jobs.text))
    }

    /// Adds the options that change the result of a command.
    pub(crate) fn identify(&self, identity: &mut Identity) {
        let Self {
            shell,
            log,
            ignore_env,
            ignore_file,
            output,
            // These options only decide when and whether a command runs. If a command has failed at
            // a limit, `--resume-failed` repeats it.
            mem: _,
            task_mem: _,
            jobs: _,
            threads: _,
            uses: _,
            timeout: _,
            retries: _,
            rerun: _,
            no_rerun: _,
            priority: _,
            dry_run: _,
            fail_fast: _,
            halt: _,
            delay: _,
            retry_delay: _,
            nice: _,
            no_learn: _,
            // These options only decide how the run is shown and recorded.
            tty: _,
            resume: _,
            resume_failed: _,
            logs: _,
            logs_max: _,
            no_log: _,
            progress: _,
            quiet: _,
            metrics_addr: _,
            allow_insecure: _,
        } = self;
        identity.add("--shell", shell.as_ref().map(Shell::name));
        identity.named_log.clone_from(log);
        identity.ignored_variables.clone_from(ignore_env);
        identity.ignored_files.clone_from(ignore_file);
        output.identify(identity);
    }

    pub(crate) fn resume(&self) -> Resume {
        match (self.resume_failed, self.resume) {
            (true, _) => Resume::Failed,
            (false, true) => Resume::Unfinished,
            (false, false) => Resume::No,
        }
    }

    pub(super) fn options(&self) -> BatchOptions {
        BatchOptions {
            lends_terminal: self.tty,
            learns: !self.no_learn,
            delay: self.delay.unwrap_or_default(),
            retry_delay: self.retry_delay,
            niceness: self.nice,
            halt: self.halt.or_else(|| self.fail_fast.then_some(Halt::FIRST_FAILURE)),
        }
    }

    pub(super) fn output_timing(&self) -> OutputTiming {
        let output = &self.output;
        // With --tty, a question has to be seen before it is answered. One command runs at a time,
        // so the output stays in order.
        if output.keep_order && !self.tty {
            OutputTiming::InOrder
        } else if output.json || output.results.is_some() {
            OutputTiming::AtEnd
        } else if output.ungroup || self.tty {
            OutputTiming::AtOnce
        } else if output.line_buffer {
            OutputTiming::ByLine
        } else {
            OutputTiming::AtEnd
        }
    }
}

/// Like [`parse_duration`], but also accepts zero, and a number of seconds without a unit, as GNU
/// parallel does.
fn parse_delay(text: &str) -> Result<Duration, DurationError> {
    match text.parse::<f64>().map(Duration::try_from_secs_f64) {
        Ok(Ok(seconds)) => Ok(seconds),
        _ => parse_duration(text),
    }
}
