//! The engines that start workers. Each builds command lines, and explains why a worker has not
//! come.
//!
//! Text from the user is always passed as a word of its own or as a JSON string. A shell interprets
//! only text that the user has written as a command.

use std::cell::Cell;
use std::ffi::OsString;
use std::io;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tripod_os::process::reaper::Reaper;

pub use hosts::{HostList, Login};
use kubernetes::Kubernetes;
use pool::{GrantedResources, RequestObstacle, RequestStatus, Resource, WorkerPool, WorkerSize};
use slurm::Slurm;
use start::NoWorker;

mod arguments;
mod hosts;
mod kubernetes;
pub(crate) mod pool;
pub(crate) mod slurm;
pub(crate) mod start;
pub(crate) mod tool;

/// A value of `--on`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Logins(Vec<Login>),
    Slurm,
    Kubernetes,
    /// A command for the shell, which runs the words that are appended to it.
    Exec(String),
}

/// The user's options for the engines.
#[derive(Debug, Default, Clone)]
pub struct EngineOptions {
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
    /// The value of `--task-mem`. By default, a worker is large enough for such a command.
    pub command_bytes: Option<u64>,
    /// How many GPUs each command needs.
    pub gpus: Option<u8>,
}

#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error("write ssh://HOST,HOST, slurm, k8s or exec:COMMAND")]
    Target,
    #[error("{0:?} is not a host; write for example ssh://a,me@b,4/c:2222")]
    Login(String),
    #[error("cannot read {0}")]
    HostFile(String),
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
    #[error("an --engine-arg names an engine that --on does not have")]
    NoTaker,
    #[error(
        "--engine-arg={0} cannot work, because a worker is one task that talks to Tripod through the standard streams \
         of srun; leave it out, and use --results or --workers if you need them"
    )]
    BreaksWorker(&'static str),
    #[error("cannot find this program, to send it to other machines: {0}")]
    OwnProgram(#[from] io::Error),
}

/// The engines of a run. Those that request jobs or pods have accepted a trial request; no host has
/// been contacted.
#[derive(Debug)]
pub struct EnginePlan {
    pub(crate) engines: Vec<Engine>,
    /// A random text that marks this run's jobs in Slurm or Kubernetes, and names its directory for
    /// the files of failed commands.
    pub(crate) tag: String,
    pub(crate) program: start::OwnProgram,
    /// The hosts, if their list can change during the run.
    pub(crate) host_list: Option<HostList>,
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
    /// The name of the machine; `None` if the worker has to report its own name.
    name: Option<String>,
    /// The command line of the carrier, the local process such as `ssh` that leads to the worker.
    /// It runs the word that is appended to it on the other machine.
    words: Vec<OsString>,
    processors: Option<usize>,
    kind: CarrierKind,
    login: Option<Login>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CarrierKind {
    Login,
    Local,
    /// A command of the user.
    Command,
    /// `srun` or `kubectl`.
    #[default]
    Other,
}

/// One request for a worker.
#[derive(Debug)]
pub(crate) struct WorkerRequest {
    pub(crate) tag: String,
    pub(crate) number: u64,
    /// The size of the worker. It matters only for a pool.
    pub(crate) size: WorkerSize,
}

impl std::str::FromStr for Target {
    type Err = PlanError;

    fn from_str(text: &str) -> Result<Self, PlanError> {
        match text.split_once(':') {
            Some((engine, hosts)) if engine.eq_ignore_ascii_case("ssh") => {
                Ok(Self::Logins(Login::parse_list(hosts.trim_prefix("//"))?))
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

impl EngineOptions {
    /// Whether the user wants new Slurm jobs, even within an allocation.
    fn asks_for_jobs(&self) -> bool {
        let describes_workers = self.workers.is_some()
            || self.processors.is_some()
            || self.memory_bytes.is_some()
            || self.time.is_some();
        describes_workers && !self.targets.contains(&Target::Kubernetes)
    }
}

impl EnginePlan {
    /// Creates the engines, and asks Slurm and Kubernetes whether they would accept jobs with these
    /// `options`.
    pub fn new(options: &EngineOptions) -> Result<Self, PlanError> {
        options.check_arguments()?;
        let tag = start::random_tag()?;
        let mut engines = Vec::new();
        for target in &options.targets {
            match target {
                Target::Logins(logins) => {
                    engines.extend(logins.iter().map(|it| Engine::Fixed(it.carrier(options))))
                }
                Target::Exec(command) => {
                    engines.push(Engine::Fixed(Carrier {
                        words: by_shell(command),
                        kind: CarrierKind::Command,
                        ..Carrier::default()
                    }));
                }
                Target::Slurm if options.asks_for_jobs() => {
                    engines.push(Engine::Slurm(Slurm::check(options, &tag)?))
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
            None => Ok(Self { engines, tag, program: start::OwnProgram::find()?, host_list: None }),
        }
    }

    /// Lets the run follow the changes of a list of hosts.
    pub fn follow(&mut self, host_list: HostList) {
        self.host_list = Some(host_list);
    }

    /// The most workers at a time.
    pub fn workers(&self) -> usize {
        self.engines.iter().map(|engine| engine.pool().map_or(1, |pool| pool.workers)).sum()
    }

    /// The number of processors of each possible worker, where that is known.
    pub fn processors(&self) -> impl Iterator<Item = Option<usize>> {
        let each = |it: &Engine| {
            std::iter::repeat_n(it.processors(), it.pool().map_or(1, |pool| pool.workers))
        };
        self.engines.iter().flat_map(each)
    }

    /// A hint for the user about the requests, if there is one.
    pub fn advice(&self) -> Option<&'static str> {
        self.engines.iter().find_map(|engine| match engine {
            // A login node limits the processes of a user.
            Engine::Slurm(slurm) if slurm.pool.get().workers > 8 => {
                Some("each worker keeps an srun on this machine; for so many, start this line with `sbatch -N NODES --wrap`")
            }
            Engine::Kubernetes(kubernetes) => kubernetes.advice,
            _ => None,
        })
    }
}

/// The command line that runs the shell `command` with any further words as its arguments.
fn by_shell(command: &str) -> Vec<OsString> {
    ["sh", "-c", &format!("{} \"$@\"", command.trim_end()), "sh"].map(OsString::from).into()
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

    /// The name of the worker for `request`, or `None` if the worker has to report its own name.
    pub(crate) fn worker_name(&self, request: &WorkerRequest) -> Option<String> {
        match self {
            Self::Fixed(carrier) => carrier.name.clone(),
            Self::Slurm(_) => None,
            Self::Kubernetes(_) => Some(kubernetes::job_name(request)),
        }
    }

    pub(crate) fn pool(&self) -> Option<WorkerPool> {
        self.pool_cell().map(Cell::get)
    }

    fn pool_cell(&self) -> Option<&Cell<WorkerPool>> {
        match self {
            Self::Fixed(_) => None,
            Self::Slurm(slurm) => Some(&slurm.pool),
            Self::Kubernetes(kubernetes) => Some(&kubernetes.pool),
        }
    }

    pub(crate) fn login(&self) -> Option<&Login> {
        if let Self::Fixed(carrier) = self { carrier.login.as_ref() } else { None }
    }

    fn processors(&self) -> Option<usize> {
        if let Self::Fixed(carrier) = self {
            carrier.processors
        } else {
            Some(self.pool()?.usual.processors)
        }
    }

    pub(crate) fn kind(&self) -> CarrierKind {
        if let Self::Fixed(carrier) = self { carrier.kind } else { CarrierKind::Other }
    }

    /// Creates the Kubernetes Job for a worker. Other engines need no such step: for Slurm, `srun`
    /// makes the request. Do not cancel this future, or [`release`](Self::release) could overtake
    /// the request.
    pub(crate) async fn request(
        &self,
        reaper: &Reaper,
        request: &WorkerRequest,
    ) -> Result<(), String> {
        if let Self::Kubernetes(kubernetes) = self {
            kubernetes.create(reaper, request).await
        } else {
            Ok(())
        }
    }

    /// The state of a request for a worker. `carrier_words` are the messages that its carrier
    /// process, such as `srun`, has printed so far.
    pub(crate) async fn status(
        &self,
        reaper: &Reaper,
        request: &WorkerRequest,
        carrier_words: &str,
    ) -> RequestStatus {
        match self {
            Self::Fixed(_) => RequestStatus::Running(self.expected_grant(request)),
            Self::Slurm(slurm) => slurm.status(reaper, request, carrier_words).await,
            Self::Kubernetes(kubernetes) => kubernetes.status(reaper, request).await,
        }
    }

    /// Gives up a request that cannot get past `obstacle`, and returns the error. If a default size
    /// of Tripod was too large, later requests are smaller.
    pub(crate) fn give_up(
        &self,
        request: &WorkerRequest,
        obstacle: RequestObstacle,
        is_final: bool,
    ) -> NoWorker {
        let reason = tool::in_one_line(obstacle.reason.lines());
        if let Some((pool, excess)) = self.pool_cell().zip(obstacle.excess)
            && let Some(lower) = pool.get().lowered(request.size, excess)
        {
            pool.set(lower);
            return NoWorker::TooLarge(format!(
                "{reason}, so workers get at most {}",
                lower.amount_of(excess)
            ));
        }
        let advice = match (obstacle.excess, self) {
            (Some(excess), _) => format!("ask for less with {}", excess.option()),
            (None, Self::Kubernetes(_)) => {
                "--image, --pod-template and --engine-arg change the pod".to_owned()
            }
            (None, _) => "choose another partition, QOS or account with --engine-arg".to_owned(),
        };
        let reason = format!("{reason}; {advice}");
        if is_final {
            NoWorker::Unfit { reason, lacks_directory: false }
        } else {
            NoWorker::Failed(reason)
        }
    }

    /// Makes later requests smaller than `request`, which finds no room, if the user and a command
    /// of `needed_bytes` allow that. Returns the new amount in words.
    pub(crate) fn shrink(
        &self,
        request: &WorkerRequest,
        scarce: Resource,
        needed_bytes: u64,
    ) -> Option<String> {
        let pool = self.pool_cell()?;
        pool.set(pool.get().shrunk(request.size, scarce, needed_bytes)?);
        Some(pool.get().usual.amount_of(scarce))
    }

    /// The resources that the worker for `request` gets, unless the engine reports something else.
    pub(crate) fn expected_grant(&self, request: &WorkerRequest) -> GrantedResources {
        match self {
            Self::Fixed(carrier) => {
                GrantedResources { processors: carrier.processors, ..GrantedResources::default() }
            }
            Self::Slurm(slurm) => slurm.expected_grant(request.size),
            Self::Kubernetes(_) => GrantedResources {
                place: None,
                processors: Some(request.size.processors),
                memory_bytes: Some(request.size.memory_bytes),
                lifetime: request.size.lifetime,
            },
        }
    }

    /// The command of a carrier that runs `sh` on the worker's machine, or in the job or pod of
    /// `grant`.
    pub(crate) fn carrier(&self, request: &WorkerRequest, grant: &GrantedResources) -> Command {
        let words = match self {
            Self::Fixed(carrier) => carrier.words.clone(),
            Self::Slurm(slurm) => slurm.words(request),
            Self::Kubernetes(kubernetes) => {
                kubernetes.exec(grant.place.as_deref().unwrap_or_default())
            }
        };
        // With `--export=NONE`, `srun` has no `PATH`.
        let is_srun = self.kind() == CarrierKind::Other && !matches!(self, Self::Kubernetes(_));
        let shell = if is_srun { "/bin/sh" } else { "sh" };
        let mut command = tool::command(words.into_iter().chain([shell.into()]));
        if self.kind() != CarrierKind::Local {
            // Slurm passes variables on. With this variable, the worker would consider itself a
            // part of a shared command on the client's machine.
            command.env_remove("TRIPOD_SHARED");
        }
        command
    }

    /// The first line for the shell that starts a worker.
    pub(crate) fn prelude(&self, request: &WorkerRequest) -> String {
        match self {
            Self::Fixed(_) => String::new(),
            Self::Slurm(_) => slurm::PRELUDE.to_owned(),
            Self::Kubernetes(_) => kubernetes::prelude(request),
        }
    }

    /// Whether a worker can outlive its carrier process, such as `ssh`, so that the client can
    /// connect to it again. Slurm ends a step together with its `srun`.
    pub(crate) fn can_attach_again(&self) -> bool {
        match self {
            Self::Fixed(carrier) => {
                matches!(carrier.kind, CarrierKind::Login | CarrierKind::Command)
            }
            Self::Slurm(_) => false,
            Self::Kubernetes(_) => true,
        }
    }

    /// Why the job or pod with the name `place` has ended, if the engine knows of an end.
    pub(crate) async fn cause_of_end(&self, reaper: &Reaper, place: &str) -> Option<String> {
        match self {
            Self::Fixed(_) => None,
            Self::Slurm(slurm) => slurm.cause_of_end(reaper, place).await,
            Self::Kubernetes(kubernetes) => kubernetes.cause_of_end(reaper, place).await,
        }
    }

    pub(crate) async fn release(&self, reaper: &Reaper, request: &WorkerRequest, is_silent: bool) {
        match self {
            Self::Kubernetes(kubernetes) => kubernetes.delete(reaper, request).await,
            // A suspended job outlives its `srun`, and its paused commands keep their locks.
            Self::Slurm(slurm) if is_silent => {
                let words =
                    [slurm.cleanup(&request.tag), vec!["--state=SUSPENDED".into()]].concat();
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
