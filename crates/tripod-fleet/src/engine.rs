//! The engines that start workers. Each builds command lines, and explains why a worker has not come.
//!
//! Users' text is always a word of its own or a JSON string. Only what the user has written as a command goes to a shell.

use std::ffi::OsString;
use std::io;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tripod_os::process::reaper::Reaper;

pub use hosts::Login;
use kubernetes::Kubernetes;
use slurm::Slurm;

mod hosts;
mod kubernetes;
mod slurm;
pub(crate) mod start;
pub(crate) mod tool;

const WORKERS_DEFAULT: usize = 4;
/// The default memory of a worker for each processor.
const PROCESSOR_BYTES: u64 = 2 << 30;
/// A command that outgrows the workers gets one that is up to so many times as large.
const GROWTH_MAX: u64 = 4;

/// A value of `--on`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Logins(Vec<Login>),
    Slurm,
    Kubernetes,
    /// A command for the shell, which runs the words that are appended to it.
    Exec(String),
}

/// What the user has asked of the engines.
#[derive(Debug, Default, Clone)]
pub struct Options {
    pub targets: Vec<Target>,
    pub engine_args: Vec<OsString>,
    /// A command for the shell that replaces `ssh`.
    pub ssh: Option<String>,
    pub workers: Option<NonZeroUsize>,
    pub processors: Option<NonZeroUsize>,
    pub memory_bytes: Option<u64>,
    pub time: Option<Duration>,
    pub image: Option<String>,
    pub pod_template: Option<PathBuf>,
    /// `--task-mem`, for which a worker has room by default.
    pub command_bytes: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error("write ssh://HOST,HOST, slurm, k8s or exec:COMMAND")]
    Target,
    #[error("{0:?} is not a host; write for example ssh://a,me@b,4/c:2222")]
    Login(String),
    #[error("cannot start {program}: {error}")]
    Start { program: &'static str, error: io::Error },
    #[error("{program} says: {words}")]
    Refused { program: &'static str, words: String },
    #[error("--on k8s needs --image, or a --pod-template with one")]
    NoImage,
    #[error("the --pod-template must be one Pod, with a container")]
    NoPod,
    #[error("{0} has no effect here")]
    Unused(&'static str),
    #[error("cannot find this program, to send it to other machines: {0}")]
    OwnProgram(#[from] io::Error),
}

/// The engines of a run, which have accepted its requests.
#[derive(Debug)]
pub struct Plan {
    pub(crate) engines: Vec<Engine>,
    /// Marks the jobs of this run.
    pub(crate) tag: String,
    pub(crate) program: start::OwnProgram,
}

#[derive(Debug)]
pub(crate) enum Engine {
    /// One machine, which is there all the time.
    Fixed(Carrier),
    Slurm(Slurm),
    Kubernetes(Kubernetes),
}

#[derive(Debug, Default)]
pub(crate) struct Carrier {
    /// `None` if the worker's own name has to do.
    name: Option<String>,
    /// They run the word that is appended.
    words: Vec<OsString>,
    processors: Option<usize>,
    kind: CarrierKind,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CarrierKind {
    Login,
    Local,
    #[default]
    Other,
}

/// The workers that an engine starts on request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pool {
    pub(crate) workers: usize,
    pub(crate) processors: usize,
    /// The memory of a worker while nothing is known of the commands, and the most.
    pub(crate) memory_bytes: u64,
    pub(crate) largest_bytes: u64,
    pub(crate) is_memory_given: bool,
    pub(crate) lifetime: Option<Duration>,
}

/// One request for a worker.
#[derive(Debug)]
pub(crate) struct Order {
    pub(crate) tag: String,
    pub(crate) number: u64,
    pub(crate) memory_bytes: Option<u64>,
}

impl std::str::FromStr for Target {
    type Err = PlanError;

    fn from_str(text: &str) -> Result<Self, PlanError> {
        match text.split_once(':') {
            Some((engine, hosts)) if engine.eq_ignore_ascii_case("ssh") => {
                Ok(Self::Logins(Login::parse_list(hosts.strip_prefix("//").unwrap_or(hosts))?))
            }
            Some(("exec", command)) if !command.trim().is_empty() => {
                Ok(Self::Exec(command.to_owned()))
            }
            _ => match text.to_ascii_lowercase().as_str() {
                "slurm" => Ok(Self::Slurm),
                "k8s" | "kubernetes" => Ok(Self::Kubernetes),
                _ => Err(PlanError::Target),
            },
        }
    }
}

impl Plan {
    /// Asks the engines whether they would accept the `options`.
    pub fn new(options: &Options) -> Result<Self, PlanError> {
        let (tag, mut engines) = (start::random_tag()?, Vec::new());
        for target in &options.targets {
            match target {
                Target::Logins(logins) => {
                    engines.extend(logins.iter().map(|it| Engine::Fixed(it.carrier(options))))
                }
                Target::Exec(command) => {
                    engines.push(Engine::Fixed(Carrier {
                        words: by_shell(command),
                        ..Carrier::default()
                    }));
                }
                Target::Slurm => match slurm::nodes_of_allocation(options)? {
                    Some(nodes) => engines.extend(nodes.into_iter().map(Engine::Fixed)),
                    None => engines.push(Engine::Slurm(Slurm::check(options, &tag)?)),
                },
                Target::Kubernetes => {
                    engines.push(Engine::Kubernetes(Kubernetes::check(options, &tag)?))
                }
            }
        }
        let has_pool = engines.iter().any(|engine| engine.pool().is_some());
        let has_pods = options.targets.contains(&Target::Kubernetes);
        let unused = [
            ("--workers", options.workers.is_some() && !has_pool),
            ("--worker-cpus", options.processors.is_some() && !has_pool),
            ("--worker-mem", options.memory_bytes.is_some() && !has_pool),
            ("--worker-time", options.time.is_some() && !has_pool),
            ("--image", options.image.is_some() && !has_pods),
            ("--pod-template", options.pod_template.is_some() && !has_pods),
        ];
        match unused.into_iter().find(|(_, is_unused)| *is_unused) {
            Some((option, _)) => Err(PlanError::Unused(option)),
            None => Ok(Self { engines, tag, program: start::OwnProgram::find()? }),
        }
    }

    /// The most workers at a time.
    pub fn workers(&self) -> usize {
        self.engines.iter().map(|engine| engine.pool().map_or(1, |pool| pool.workers)).sum()
    }

    /// The processors of each of them, where that is known.
    pub fn processors(&self) -> impl Iterator<Item = Option<usize>> {
        let each = |it: &Engine| {
            std::iter::repeat_n(it.processors(), it.pool().map_or(1, |pool| pool.workers))
        };
        self.engines.iter().flat_map(each)
    }

    /// Advice for a login node, which limits the processes of a user.
    pub fn advice(&self) -> Option<&'static str> {
        let is_many =
            |engine: &Engine| matches!(engine, Engine::Slurm(slurm) if slurm.pool.workers > 8);
        let advice = "each worker keeps an srun on this machine; for so many, start this line with `sbatch -N NODES --wrap`";
        self.engines.iter().any(is_many).then_some(advice)
    }
}

/// The words that run `command` with those that follow.
fn by_shell(command: &str) -> Vec<OsString> {
    ["sh", "-c", &format!("{} \"$@\"", command.trim_end()), "sh"].map(OsString::from).into()
}

impl Pool {
    /// `node` has the processors and the memory of the largest machine, if that is known.
    fn new(options: &Options, processors: usize, node: Option<(usize, u64)>) -> Self {
        let (node_processors, node_bytes) = node.unwrap_or((usize::MAX, u64::MAX));
        let processors =
            options.processors.map_or(processors.min(node_processors), NonZeroUsize::get);
        let usual_bytes = PROCESSOR_BYTES.saturating_mul(processors as u64);
        let usual_bytes = usual_bytes.max(Self::bytes_for(options.command_bytes.unwrap_or(0)));
        Self {
            workers: options.workers.map_or(WORKERS_DEFAULT, NonZeroUsize::get),
            processors,
            memory_bytes: options.memory_bytes.unwrap_or(usual_bytes.min(node_bytes)),
            largest_bytes: options
                .memory_bytes
                .unwrap_or(usual_bytes.saturating_mul(GROWTH_MAX).min(node_bytes)),
            is_memory_given: options.memory_bytes.is_some(),
            lifetime: options.time,
        }
    }

    /// The memory of a worker whose budget has room for so much.
    pub(crate) fn bytes_for(budget_bytes: u64) -> u64 {
        budget_bytes.saturating_add(budget_bytes / 4).saturating_add(128 << 20)
    }
}

impl Engine {
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Fixed(Carrier { name: Some(name), .. }) => name.clone(),
            Self::Fixed(Carrier { words, .. }) => {
                format!("exec:{}", words[2].to_string_lossy().trim_end_matches(" \"$@\""))
            }
            Self::Slurm(_) => "slurm".to_owned(),
            Self::Kubernetes(_) => "k8s".to_owned(),
        }
    }

    /// The name of the worker for `order`, unless it has to tell that itself.
    pub(crate) fn worker_name(&self, order: &Order) -> Option<String> {
        match self {
            Self::Fixed(carrier) => carrier.name.clone(),
            Self::Slurm(_) => None,
            Self::Kubernetes(_) => Some(kubernetes::job_name(order)),
        }
    }

    pub(crate) fn pool(&self) -> Option<Pool> {
        match self {
            Self::Fixed(_) => None,
            Self::Slurm(slurm) => Some(slurm.pool),
            Self::Kubernetes(kubernetes) => Some(kubernetes.pool),
        }
    }

    pub(crate) fn processors(&self) -> Option<usize> {
        if let Self::Fixed(carrier) = self {
            carrier.processors
        } else {
            Some(self.pool()?.processors)
        }
    }

    pub(crate) fn kind(&self) -> CarrierKind {
        if let Self::Fixed(carrier) = self { carrier.kind } else { CarrierKind::Other }
    }

    /// Asks for a place for a worker. This must run to its end, so that [`release`](Self::release) comes after it.
    pub(crate) async fn request(&self, reaper: &Reaper, order: &Order) -> Result<(), String> {
        if let Self::Kubernetes(kubernetes) = self {
            kubernetes.create(reaper, order).await
        } else {
            Ok(())
        }
    }

    /// Waits for that place, and says why. Returns a carrier that runs `sh` there, and the first line for that.
    pub(crate) async fn carrier(
        &self,
        reaper: &Reaper,
        order: &Order,
        patience: Duration,
        explain: impl Fn(String),
    ) -> Result<(Command, String), String> {
        let (words, prelude) = match self {
            Self::Fixed(carrier) => (carrier.words.clone(), String::new()),
            Self::Slurm(slurm) => (slurm.words(order), String::new()),
            Self::Kubernetes(kubernetes) => {
                kubernetes.until_running(reaper, order, patience, explain).await?
            }
        };
        let mut command = tool::command(words.into_iter().chain(["sh".into()]));
        if self.kind() != CarrierKind::Local {
            // Slurm passes variables on, and this one would make the worker a part of a command of this machine.
            command.env_remove("TRIPOD_SHARED");
        }
        Ok((command, prelude))
    }

    pub(crate) async fn release(&self, reaper: &Reaper, order: &Order, is_silent: bool) {
        match self {
            Self::Kubernetes(kubernetes) => kubernetes.delete(reaper, order).await,
            // A suspended job outlives its `srun`, and its stopped commands keep their locks.
            Self::Slurm(slurm) if is_silent => {
                let words = [slurm.cleanup(&order.tag), vec!["--state=SUSPENDED".into()]].concat();
                let _ = tool::run(reaper, words, &[]).await;
            }
            Self::Slurm(_) | Self::Fixed(_) => {}
        }
    }

    /// The command that removes all jobs with this `tag`.
    pub(crate) fn cleanup(&self, tag: &str) -> Option<Vec<OsString>> {
        match self {
            Self::Fixed(_) => None,
            Self::Slurm(slurm) => Some(slurm.cleanup(tag)),
            Self::Kubernetes(kubernetes) => Some(kubernetes.cleanup(tag)),
        }
    }
}
