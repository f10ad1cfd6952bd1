//! Applies the client's setup to this machine: the directory, the limits, and the programs.

use std::ffi::{OsStr, OsString};
use std::num::NonZeroUsize;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use std::{env, fmt};

use tripod_machine::resources::{ResourceRequest, Uses};
use tripod_machine::{allocation, ledger};
use tripod_os::{capacity, files};
use tripod_runner::command::Program;
use tripod_runner::{Cap, RESERVATION_BYTES_MIN, RunnerLimits};
use tripod_text::printable::one_line;
use tripod_text::units::{is_auto_jobs, jobs_for_processors, parse_memory};

use crate::frame::{Bytes, Directory, ProgramCall, Setup};

/// How long to wait for the client's marker file, since a network file system may show a new file
/// late. After that, the directory counts as not shared.
const MARKER_TIMEOUT: Duration = Duration::from_secs(5);
const MARKER_POLL_EVERY: Duration = Duration::from_millis(100);

/// The path of bash, if the login has exported bash functions such as `module`. Other shells would
/// drop these functions.
static BASH_FOR_FUNCTIONS: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let has_functions = env::vars_os().any(|(name, _)| name.as_bytes().starts_with(b"BASH_FUNC_"));
    find_in_path("bash".as_ref()).filter(|path| has_functions && path.is_absolute())
});

/// Why this machine cannot work for the client.
#[derive(Debug)]
pub(super) struct UnfitMachine {
    pub(super) reason: String,
    pub(super) lacks_directory: bool,
}

impl<E: fmt::Display> From<E> for UnfitMachine {
    fn from(error: E) -> Self {
        Self { reason: error.to_string(), lacks_directory: false }
    }
}

/// Changes to the `directory` of the commands. Calls `note` with a message if the worker stays
/// where it has started instead, and the user may not expect that.
pub(super) async fn enter(
    directory: &Directory,
    note: impl FnOnce(String),
) -> Result<(), UnfitMachine> {
    let (path, marker, is_required, is_expected) = match directory {
        Directory::Shared { path, marker, is_required, is_expected } => {
            (path.path(), marker, *is_required, *is_expected)
        }
        Directory::Created(path) => {
            let entered = std::fs::create_dir_all(path.path())
                .and_then(|()| env::set_current_dir(path.path()));
            return Ok(entered
                .map_err(|error| format!("cannot use {}: {error}", one_line(path.path())))?);
        }
    };
    let is_shared = || match marker {
        // Listing a directory makes NFS forget that a name was missing.
        Ok(marker) => {
            let marker = path.join(marker.path());
            marker.exists()
                || marker.parent().is_some_and(|it| it.read_dir().is_ok() && marker.exists())
        }
        Err(inode) => path.metadata().is_ok_and(|found| found.ino() == *inode),
    };
    let deadline = Instant::now() + MARKER_TIMEOUT;
    let may_appear = || path.exists() && (is_required || is_expected || files::is_on_network(path));
    while !is_shared() {
        if may_appear() && Instant::now() < deadline {
            tokio::time::sleep(MARKER_POLL_EVERY).await;
            continue;
        }
        let reason = format!("it does not share the directory {}", one_line(path));
        if is_required {
            return Err(UnfitMachine { reason, lacks_directory: true });
        }
        if is_expected {
            note(format!("{reason}, so --wd begins in {}", one_line(env::current_dir()?)));
        }
        return Ok(());
    }
    Ok(env::set_current_dir(path)?)
}

pub(super) fn limits(
    setup: &Setup,
    settings: &ledger::Settings,
) -> Result<RunnerLimits, UnfitMachine> {
    let processors = setup.processors.unwrap_or_else(|| allocation::processors().get());
    let jobs = setup.jobs.as_deref().and_then(|text| jobs_for_processors(text, processors));
    let jobs = jobs.or(NonZeroUsize::new(processors)).unwrap_or(NonZeroUsize::MIN);
    let default = RunnerLimits::of_machine(jobs, settings)
        .ok_or("it cannot tell how much memory is available")?;
    let allotted_bytes = setup.memory_bytes.map(capacity::default_budget_of);
    // The same `--mem` applies to all workers, and may be more than a small worker has.
    let given_bytes = setup.memory.as_deref().map(parse_memory).transpose()?;
    let mut limits = default.at_most(allotted_bytes).at_most(given_bytes);
    if given_bytes == Some(limits.budget_bytes) {
        limits.cap = Cap::Strict;
    }
    limits.budget_bytes = limits.budget_bytes.max(RESERVATION_BYTES_MIN);
    limits.processors.count = processors.max(1) as u32;
    if let Some(threads) = setup.threads {
        // The client then sends no more commands than can start.
        let fitting = NonZeroUsize::new(processors / threads.get() as usize);
        limits.jobs = jobs.min(fitting.unwrap_or(NonZeroUsize::MIN));
    } else if setup.jobs.as_deref().is_some_and(is_auto_jobs) {
        limits = limits.with_auto_jobs();
    }
    // Soften the limits for `tripod parallel`. Only its workers spare the processes that a command
    // leaves behind.
    Ok(if tripod_os::process::follows_gnu() { limits.softened() } else { limits })
}

pub(super) fn uses(setup: &Setup, settings: &ledger::Settings) -> Result<Uses, UnfitMachine> {
    let requests =
        setup.uses.iter().map(|text| text.parse()).collect::<Result<Vec<ResourceRequest>, _>>()?;
    Ok(settings.uses(&requests)?)
}

/// The client's `variables` for commands, without the exported shell functions that load software,
/// such as `module`, if this machine has its own. Such a function is specific to its machine.
pub(super) fn variables(variables: Vec<(Bytes, Bytes)>) -> Vec<(OsString, OsString)> {
    const LOADERS: [&str; 6] = ["module", "ml", "_module_raw", "switchml", "scl", "spack"];
    let is_own_loader = |name: &OsStr| {
        let function =
            name.to_str().and_then(|name| name.strip_prefix("BASH_FUNC_")).unwrap_or_default();
        let function = function.trim_end_matches(['%', '(', ')']);
        LOADERS.contains(&function) && is_function(function.as_ref())
    };
    variables
        .into_iter()
        .map(|(name, value)| (name.0, value.0))
        .filter(|(name, _)| !is_own_loader(name))
        .collect()
}

/// Fails if commands would lack one of the `names`: the client has not `passed` it, and this
/// machine has no value of its own.
pub(super) fn check_variables(
    names: &[String],
    passed: &[(OsString, OsString)],
) -> Result<(), String> {
    let is_passed = |name: &str| passed.iter().any(|(passed, _)| passed == name);
    let missing = names.iter().filter(|name| !is_passed(name) && env::var_os(name).is_none());
    let (names, options): (Vec<_>, Vec<_>) =
        missing.map(|name| (format!("${name}"), format!("--env {name}"))).unzip();
    if names.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the command uses {}, which the worker lacks; pass {}",
        names.join(" and "),
        options.join(" ")
    ))
}

fn find_in_path(name: &OsStr) -> Option<PathBuf> {
    let folders = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| path.is_file())
}

/// Whether the login has exported a function with this `name`. The bash of Red Hat 7 ends its
/// variable with `()`.
fn is_function(name: &OsStr) -> bool {
    ["%%", "()"]
        .iter()
        .any(|end| env::var_os(format!("BASH_FUNC_{}{end}", name.display())).is_some())
}

/// The program to run for `call` on this machine, where the shell may have another path than on the
/// client.
pub(super) fn program(call: ProgramCall) -> Program {
    let all = |texts: Vec<Bytes>| -> Vec<_> { texts.into_iter().map(|text| text.0).collect() };
    let (shell, text, parameters, for_sh) = match call {
        ProgramCall::Words { name, arguments }
            if let Some(bash) = BASH_FOR_FUNCTIONS.as_ref().filter(|_| is_function(&name.0)) =>
        {
            let parameters = [name.0].into_iter().chain(all(arguments)).collect();
            return Program::Script {
                shell: bash.as_os_str().into(),
                text: "\"$@\"".into(),
                parameters,
            };
        }
        ProgramCall::Words { name, arguments } => {
            return Program::Words { name: name.0, found: None, arguments: all(arguments) };
        }
        ProgramCall::Script { shell, text, parameters, for_sh } => {
            (shell, text.0, all(parameters), for_sh)
        }
    };
    if let Some(bash) = BASH_FOR_FUNCTIONS.as_ref().filter(|_| for_sh.is_some()) {
        return Program::Script { shell: bash.as_os_str().into(), text, parameters };
    }
    let name = if shell.path().is_absolute() && shell.path().exists() {
        &shell.0
    } else {
        shell.path().file_name().unwrap_or(&shell.0)
    };
    let is_installed = || Path::new(name).is_absolute() || find_in_path(name).is_some();
    match for_sh.and_then(|start| text.as_bytes().get(start..)).filter(|_| !is_installed()) {
        Some(rest) => Program::Script {
            shell: OsString::from("sh").into(),
            text: OsString::from_vec(rest.into()),
            parameters,
        },
        None => Program::Script { shell: name.into(), text, parameters },
    }
}
