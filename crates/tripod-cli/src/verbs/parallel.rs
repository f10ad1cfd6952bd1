//! `tripod parallel`: runs the commands that [`tripod_gnu::parallel`] composes, within a memory
//! budget.

use std::ffi::{OsStr, OsString};
use std::io;
use std::num::NonZeroUsize;
use std::ops::ControlFlow::{Break, Continue};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::ExitCode;

use tripod_batch::output::ProgressMode;
use tripod_fleet::engine::Target;
use tripod_fleet::frame::FilePlace;
use tripod_gnu::getopt::GivenOptions;
use tripod_gnu::parallel::{self, Capacity, EXIT_ERROR, logins};
pub(crate) use tripod_gnu::parallel::{NAME, definition};
use tripod_text::failure::Failure;
use tripod_text::units::jobs_for_processors;

use super::front_end;
use super::launch::fleet::{FleetArgs, FleetRequest, WorkDirectory};
use super::launch::{BatchArgs, Launch};
use crate::settings;

/// Runs the verb with the `words` after its name, and returns its exit code.
pub(crate) fn main(words: Vec<OsString>) -> Result<ExitCode, Failure> {
    run(words).map_err(|failure| failure.exit_code(EXIT_ERROR))
}

fn run(words: Vec<OsString>) -> Result<ExitCode, Failure> {
    let invocation = match parallel::read(words, settings::files())? {
        Continue(invocation) => invocation,
        Break(code) => return Ok(code),
    };
    let given = &invocation.given;
    let mut args = front_end::arguments(given, invocation.jobs()?)?;
    let fleet = fleet_request(given, &mut args)?;
    let mut launch = Launch::new(args, fleet)?;
    if let Some(fleet) = &mut launch.fleet {
        fleet.worker_file = invocation.worker_file();
    }
    launch.args.timeout = invocation.duration("timeout")?.filter(|timeout| !timeout.is_zero());
    launch.args.delay = invocation.duration("delay")?;
    if ["bar", "eta", "progress"].iter().any(|name| given.has(name)) {
        launch.args.progress = ProgressMode::Auto;
    }
    let blocks_max = match invocation.block_bytes()? {
        Some(bytes) => launch.reserve_blocks(bytes)?,
        None => NonZeroUsize::MAX,
    };
    let is_remote = launch.fleet.is_some();
    let capacity = Capacity { jobs: launch.limits.jobs, blocks_max, is_remote };
    let (batch, output) = match invocation.compose(&capacity)? {
        Continue(composed) => composed,
        Break(code) => return Ok(code),
    };
    launch.args.output.line_buffer = output.line_buffer;
    launch.args.output.ungroup = output.ungroup;
    launch.args.output.keep_order = output.keep_order;
    front_end::run(launch, batch)
}

/// Builds the request for other machines; `None` for a run on this machine. In a remote run,
/// `--jobs` in `args` is changed to apply to each machine.
fn fleet_request(
    given: &GivenOptions,
    args: &mut BatchArgs,
) -> Result<Option<FleetRequest>, Failure> {
    if !logins::is_remote(given) {
        return Ok(None);
    }
    logins::refuse_local_options(given)?;
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let jobs = given.value("jobs").map(text).or_else(|| given.has("tee").then(|| "0".to_owned()));
    args.jobs = args.jobs.take().zip(jobs).map(|(mut here, jobs)| {
        // If the value is not a number of jobs, it names a file, whose number was already read.
        if jobs_for_processors(&jobs, 1).is_some() {
            here.text = jobs;
        }
        here
    });
    let mut fleet = FleetArgs::default();
    fleet.ssh = given.value("ssh").map(text).or_else(|| std::env::var("PARALLEL_SSH").ok());
    let hosts = logins::host_list(given, fleet.ssh.clone())?;
    let logins = hosts.read().map_err(Failure::usage)?;
    if logins.is_empty() {
        return Err(Failure::usage(io::Error::other(
            "the file of --sshloginfile names no machine",
        )));
    }
    fleet.on = vec![Target::Logins(logins)];
    fleet.send_all = given.all("basefile").map(|name| OsStr::from_bytes(name).into()).collect();
    fleet.env = logins::variables(given)?;
    let files = match given.value("workdir") {
        Some(b"...") => FilePlace::Temporary,
        _ => FilePlace::InPlace { cleans_up: given.has("cleanup") || given.has("trc") },
    };
    let mut request = fleet.request(args, files)?;
    if let Some(request) = request.as_mut().filter(|_| !hosts.files.is_empty()) {
        request.plan.follow(hosts);
    }
    match (&mut request, given.value("workdir")) {
        (Some(request), Some(b".")) => {
            let here = std::env::current_dir()?;
            let home = std::env::home_dir().unwrap_or_default();
            request.directory = WorkDirectory::Created(Path::new(".").join(here.trim_prefix(home)));
        }
        (Some(request), directory) => {
            request.common_root = directory.map(|name| OsStr::from_bytes(name).into())
        }
        (None, _) => {}
    }
    Ok(request)
}
