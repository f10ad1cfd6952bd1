//! The options for other machines, and their checks.

use std::ffi::{OsStr, OsString};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, io};

use clap::Args;
use tripod_fleet::client::{Config, SharedDirectory};
use tripod_fleet::engine::{EngineOptions, EnginePlan, PlanError, Target};
use tripod_fleet::frame::{Bytes, Directory, FilePlace, LOCALE, Setup};
use tripod_machine::allocation;
use tripod_machine::resources::ResourceRequest;
use tripod_text::console::say;
use tripod_text::failure::Failure;
use tripod_text::units::{jobs_for_processors, parse_duration, parse_size};

use super::BatchArgs;
use tripod_batch::engine::FleetPlan;
use tripod_batch::log::identity::Identity;
use tripod_batch::log::location::PROJECT_DIR;

const HEADING: &str = "Other machines";
const SILENCE_DEFAULT: Duration = Duration::from_secs(120);
const SILENCE_RANGE: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(86_400);

/// None of these can be a setting, so that the file of a project cannot send work elsewhere.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = HEADING)]
pub(crate) struct FleetArgs {
    /// Run the commands on ssh://HOST,HOST, slurm, k8s or exec:COMMAND
    ///
    /// It can be repeated. --jobs, --mem and --use then hold for each worker. A host is
    /// [PROCESSORS/][USER@]HOST[:PORT], or `:` for this machine. COMMAND is one such as
    /// `docker exec -i box`.
    #[arg(long, value_name = "WHERE", conflicts_with = "tty", hide_short_help = true)]
    pub(crate) on: Vec<Target>,

    /// Send FILE, such as {}, and run the command in an empty directory; can be repeated
    #[arg(
        long,
        value_name = "FILE",
        requires = "on",
        conflicts_with = "wd",
        hide_short_help = true
    )]
    pub(crate) send: Vec<OsString>,

    /// Send FILE to each worker once, for all commands; can be repeated
    #[arg(
        long,
        value_name = "FILE",
        requires = "on",
        conflicts_with = "wd",
        hide_short_help = true
    )]
    pub(crate) send_all: Vec<PathBuf>,

    /// Fetch FILE, such as {.}.out or '{.}-*.png'; can be repeated
    ///
    /// The files of a command that has failed go to .tripod/failed instead.
    #[arg(
        long = "return",
        value_name = "FILE",
        requires = "on",
        conflicts_with = "wd",
        hide_short_help = true
    )]
    pub(crate) returns: Vec<OsString>,

    /// Pass the variable NAME to commands on other machines, and compare it for --resume; can be
    /// repeated
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    pub(crate) env: Vec<OsString>,

    /// The most jobs of Slurm or pods at a time [default: 4]
    #[arg(long, value_name = "N", requires = "on", hide_short_help = true)]
    workers: Option<NonZeroUsize>,

    /// The processors of each of them [default: 8 for slurm, 2 for k8s]
    #[arg(long, value_name = "N", requires = "on", hide_short_help = true)]
    worker_cpus: Option<NonZeroUsize>,

    /// The memory of each of them [default: 2G for each processor, or more if commands need it]
    #[arg(long, value_name = "SIZE", value_parser = parse_worker_memory, requires = "on", hide_short_help = true)]
    worker_mem: Option<u64>,

    /// The time limit of each of them [default: 1h for slurm, or the limit of the partition]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "on", hide_short_help = true)]
    worker_time: Option<Duration>,

    /// Keep the files of commands in DIR on each worker [default: its TMPDIR, or another that
    /// allows programs and has room]
    #[arg(long, value_name = "DIR", requires = "on", hide_short_help = true)]
    worker_tmp: Option<PathBuf>,

    /// The image of the pods; it needs sh
    #[arg(long, value_name = "IMAGE", requires = "on", hide_short_help = true)]
    image: Option<String>,

    /// The manifest of a Pod that the pods follow, for volumes and tolerations
    #[arg(long, value_name = "FILE", requires = "on", hide_short_help = true)]
    pub(crate) pod_template: Option<PathBuf>,

    /// One more word for ssh, srun or kubectl, such as --engine-arg=--partition=short; can be
    /// repeated
    ///
    /// With several engines, put ssh:, slurm: or k8s: before an option: --engine-arg=ssh:-Jgateway.
    #[arg(
        long,
        value_name = "WORD",
        allow_hyphen_values = true,
        requires = "on",
        hide_short_help = true
    )]
    engine_arg: Vec<OsString>,

    /// A command that replaces ssh
    #[arg(long, value_name = "COMMAND", requires = "on", hide_short_help = true)]
    pub(crate) ssh: Option<String>,

    /// How long a worker may be cut off before it kills its commands, and counts as lost [default:
    /// 2m]
    #[arg(long, value_name = "TIME", value_parser = parse_silence, requires = "on", hide_short_help = true)]
    silence: Option<Duration>,
}

fn parse_silence(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text).map_err(|error| error.to_string())?;
    Some(time)
        .filter(|time| SILENCE_RANGE.contains(time))
        .ok_or("write a time from 1s to 24h".to_owned())
}

fn parse_worker_memory(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text).map_err(|error| error.to_string())?;
    Some(bytes).filter(|bytes| *bytes >= 64 << 20).ok_or("a worker needs at least 64M".to_owned())
}

/// Where commands run on a worker.
#[derive(Debug, Default)]
pub(crate) enum WorkDirectory {
    /// In the directory where the worker starts.
    #[default]
    Own,
    /// In the directory of the run. If a machine does not share it, commands run where the worker
    /// starts; with `is_required`, that machine is not used. `is_expected` says that `--wd` is
    /// relative to this directory.
    Shared {
        is_required: bool,
        is_expected: bool,
    },
    Created(PathBuf),
}

/// The checked options of a run on other machines. No worker has been requested yet.
#[derive(Debug)]
pub(crate) struct FleetRequest {
    pub(crate) plan: EnginePlan,
    silence: Duration,
    temporary_directory: Option<Bytes>,
    variables: Vec<(Bytes, Bytes)>,
    /// The variables of this process that the command reads.
    pub(crate) read_variables: Vec<String>,
    common_files: Vec<PathBuf>,
    pub(crate) common_root: Option<Bytes>,
    pub(crate) directory: WorkDirectory,
    pub(crate) files: FilePlace,
    pub(crate) worker_file: Option<PathBuf>,
    /// Whether a tag or the name of a result has `{%}`.
    pub(crate) wants_slots: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot send {}: {}", tripod_text::printable::one_line(.0), .1)]
struct CommonFileError(PathBuf, io::Error);

impl FleetArgs {
    /// Adds the options that change the result of a command.
    pub(crate) fn identify(&self, identity: &mut Identity) {
        let Self {
            send,
            send_all,
            returns,
            env,
            image,
            pod_template,
            // These options only choose the machines that do the work. A resumed run may use other
            // machines.
            on: _,
            workers: _,
            worker_cpus: _,
            worker_mem: _,
            worker_time: _,
            worker_tmp: _,
            engine_arg: _,
            ssh: _,
            silence: _,
        } = self;
        identity.add_paths("--send", send);
        identity.add_paths("--send-all", send_all);
        identity.add_paths("--return", returns);
        identity.add_paths("--pod-template", pod_template);
        identity.add("--image", image);
        identity.add("--env", env);
        identity.passed_variables.clone_from(env);
    }

    pub(crate) fn has_files(&self) -> bool {
        !(self.send.is_empty() && self.send_all.is_empty() && self.returns.is_empty())
    }

    /// Checks the options, and builds the request for other machines; `None` for a run on this
    /// machine, and for a dry run.
    pub(crate) fn request(
        &self,
        batch: &BatchArgs,
        files: FilePlace,
    ) -> Result<Option<FleetRequest>, Failure> {
        if self.on.is_empty() || batch.dry_run {
            return Ok(None);
        }
        if self.ssh.is_some() && !self.on.iter().any(|it| matches!(it, Target::Logins(_))) {
            say("--ssh has no effect without --on ssh://HOST");
        }
        for path in &self.send_all {
            tripod_fleet::client::check_common_file(path, files)
                .map_err(|error| Failure::usage(CommonFileError(path.clone(), error)))?;
        }
        let options = EngineOptions {
            targets: self.on.clone(),
            engine_args: self.engine_arg.clone(),
            ssh: self.ssh.clone(),
            workers: self.workers,
            processors: self.worker_cpus,
            memory_bytes: self.worker_mem,
            time: self.worker_time,
            image: self.image.clone(),
            pod_template: self.pod_template.clone(),
            command_bytes: batch.task_mem,
            gpus: batch.uses.iter().rev().find_map(ResourceRequest::gpus),
        };
        options.doubt_of_arguments().into_iter().for_each(say);
        // An exported function of bash is a part of the command.
        let is_passed = |name: &OsStr| {
            name.as_encoded_bytes().starts_with(b"BASH_FUNC_")
                || LOCALE.iter().any(|it| name == *it)
                || self.env.iter().any(|it| name == it)
        };
        Ok(Some(FleetRequest {
            worker_file: None,
            wants_slots: false,
            plan: EnginePlan::new(&options).map_err(plan_failure)?,
            temporary_directory: self.worker_tmp.as_ref().map(Bytes::from),
            silence: self.silence.unwrap_or(SILENCE_DEFAULT),
            variables: env::vars_os()
                .filter(|(name, _)| is_passed(name))
                .map(|(name, value)| (Bytes(name), Bytes(value)))
                .collect(),
            read_variables: Vec::new(),
            common_files: self.send_all.clone(),
            common_root: None,
            directory: WorkDirectory::Own,
            files,
        }))
    }
}

fn plan_failure(error: PlanError) -> Failure {
    match error {
        PlanError::Refused { program: "srun", .. } => Failure::usage(error)
            .hint("--worker-cpus, --worker-mem, --worker-time and --engine-arg change the request"),
        PlanError::Unused(_) => {
            Failure::usage(error).hint("it is for the jobs or pods that Tripod asks for")
        }
        _ => Failure::usage(error),
    }
}

impl FleetRequest {
    pub(super) fn advice(&self) -> Option<&'static str> {
        self.plan.advice()
    }

    pub(super) fn workers(&self) -> usize {
        self.plan.workers()
    }

    /// How many commands will run at once, if machines of unknown size are like this machine.
    pub(super) fn expected_jobs(&self, jobs: Option<&str>) -> NonZeroUsize {
        let each = self.plan.processors().map(|processors| {
            let processors = processors.unwrap_or_else(|| allocation::processors().get());
            jobs.and_then(|text| jobs_for_processors(text, processors))
                .map_or(processors, NonZeroUsize::get)
        });
        NonZeroUsize::new(each.fold(0, usize::saturating_add)).unwrap_or(NonZeroUsize::MIN)
    }

    /// Completes the request with the options of the run. `halts` says whether a failure may end
    /// the run.
    pub(super) fn into_plan(self, args: &BatchArgs, halts: bool) -> io::Result<FleetPlan> {
        let Self {
            plan,
            silence,
            temporary_directory,
            variables,
            read_variables,
            common_files,
            common_root,
            directory,
            files,
            worker_file,
            wants_slots,
        } = self;
        let (marked, directory) = match directory {
            WorkDirectory::Own => (None, None),
            WorkDirectory::Created(path) => (None, Some(Directory::Created(path.into()))),
            WorkDirectory::Shared { is_required, is_expected } => {
                Some(SharedDirectory::mark(Path::new(PROJECT_DIR), is_required, is_expected)?)
                    .unzip()
            }
        };
        let setup = Setup {
            silence,
            jobs: args.jobs.as_ref().map(|jobs| jobs.text.clone()),
            memory: args.mem.as_ref().map(|memory| memory.text.clone()),
            uses: args.uses.iter().map(ToString::to_string).collect(),
            processors: None,
            memory_bytes: None,
            variables,
            read_variables,
            directory,
            files,
            starts_in_order: args.output_timing().is_live(),
            umask: marked.as_ref().map(|_| tripod_os::files::umask()),
            attaches_again: false,
            wants_slots,
            temporary_directory,
            threads: args.threads,
        };
        let delay = args.delay.unwrap_or_default();
        Ok(FleetPlan {
            worker_file,
            config: Config {
                plan,
                setup,
                common_files,
                common_root,
                delay,
                halts,
                failed_root: Path::new(PROJECT_DIR).join("failed"),
            },
            directory: marked,
        })
    }
}
