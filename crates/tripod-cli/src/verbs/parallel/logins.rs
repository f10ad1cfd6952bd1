//! `--sshlogin` and its related options: the machines of a run, and the directories that commands and files use on them.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use tripod_fleet::engine::{HostList, Login, Target};
use tripod_fleet::frame::FilePlace;
use tripod_os::descriptor::Descriptor;
use tripod_text::failure::Failure;
use tripod_text::printable::one_line;
use tripod_text::text_file;
use tripod_text::units::jobs_for_processors;

use crate::verbs::front_end::getopt::GivenOptions;
use crate::verbs::launch::BatchArgs;
use crate::verbs::launch::fleet::{FleetArgs, FleetRequest, WorkDirectory};

/// The options that cannot work on another machine.
const LOCAL_ONLY: [&str; 8] =
    ["tty", "open-tty", "cat", "fifo", "round-robin", "load", "memfree", "noswap"];

pub(super) fn is_remote(given: &GivenOptions) -> bool {
    (given.has("sshlogin") || given.has("sshloginfile")) && !given.has("dry-run")
}

/// Whether a remote run has `--workdir .` or `--workdir ...`. These values have a special meaning, and are not used as
/// the command's directory.
pub(super) fn has_special_directory(given: &GivenOptions) -> bool {
    is_remote(given) && matches!(given.value("workdir"), Some(b"." | b"..."))
}

/// Builds the request for other machines; `None` for a run on this machine. In a remote run, `--jobs` in `args` is
/// changed to apply to each machine.
pub(super) fn request(
    given: &GivenOptions,
    args: &mut BatchArgs,
) -> Result<Option<FleetRequest>, Failure> {
    if !is_remote(given) {
        return Ok(None);
    }
    if let Some(name) = LOCAL_ONLY.iter().find(|name| given.has(name)) {
        return Err(Failure::usage(io::Error::other(format!(
            "--{name} does not work with --sshlogin here"
        ))));
    }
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
    let hosts = host_list(given, fleet.ssh.clone())?;
    let logins = hosts.read().map_err(Failure::usage)?;
    if logins.is_empty() {
        return Err(Failure::usage(io::Error::other(
            "the file of --sshloginfile names no machine",
        )));
    }
    fleet.on = vec![Target::Logins(logins)];
    fleet.send_all = given.all("basefile").map(|name| OsStr::from_bytes(name).into()).collect();
    let names = given.all("env").flat_map(|names| names.split(|byte| *byte == b','));
    fleet.env = names.map(|name| OsStr::from_bytes(name).to_owned()).collect();
    if fleet.env.iter().any(|name| name == "_") {
        fleet.env.extend(unrecorded_variables()?);
    }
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
            request.directory = WorkDirectory::Created(
                Path::new(".").join(here.strip_prefix(home).unwrap_or(&here)),
            );
        }
        (Some(request), directory) => {
            request.common_root = directory.map(|name| OsStr::from_bytes(name).into())
        }
        (None, _) => {}
    }
    Ok(request)
}

fn own_file(name: &OsStr) -> PathBuf {
    let home = std::env::var_os("PARALLEL_HOME").map(PathBuf::from);
    home.unwrap_or_else(|| std::env::home_dir().unwrap_or_default().join(".parallel")).join(name)
}

fn read(path: &Path) -> Result<String, Failure> {
    let text = if path == "-" {
        text_file::read_from(io::stdin(), HostList::FILE_BYTES_MAX)
    } else {
        text_file::read(path, HostList::FILE_BYTES_MAX)
    };
    let unreadable = |error: text_file::TextFileError| {
        format!("cannot read {}: {}", one_line(path), error.with_remedy("name a readable file"))
    };
    text.map_err(|error| Failure::usage(io::Error::other(unreadable(error))))
}

/// `--env _`: the variables that `parallel --record-env` has not seen.
fn unrecorded_variables() -> Result<Vec<OsString>, Failure> {
    let ignored = read(&own_file("ignored_vars".as_ref()))?;
    Ok(std::env::vars_os()
        .map(|(name, _)| name)
        .filter(|name| ignored.lines().all(|line| name != line))
        .collect())
}

/// Whether a value of `--sshlogin` stands for a file.
fn is_file(login: &[u8]) -> bool {
    matches!(login, b".." | b"-")
}

/// The files with hosts; `-` is standard input.
pub(super) fn files(given: &GivenOptions) -> impl Iterator<Item = PathBuf> {
    let names = given.all("sshloginfile").chain(given.all("sshlogin").filter(|it| is_file(it)));
    names.map(OsStr::from_bytes).map(|name| match name.as_bytes() {
        b".." => own_file("sshloginfile".as_ref()),
        b"." => "/etc/parallel/sshloginfile".into(),
        _ => Some(own_file(name))
            .filter(|own| name != "-" && !Path::new(name).exists() && own.exists())
            .unwrap_or(name.into()),
    })
}

/// Collects the hosts of `--sshlogin` and `--sshloginfile`. Standard input and pipes are read now, since they can be read
/// only once.
fn host_list(given: &GivenOptions, ssh: Option<String>) -> Result<HostList, Failure> {
    let mut list = HostList { ssh, ..HostList::default() };
    for logins in given.all("sshlogin").filter(|it| !is_file(it)) {
        list.fixed
            .extend(Login::parse_list(&String::from_utf8_lossy(logins)).map_err(Failure::usage)?);
    }
    for path in files(given) {
        if path != Path::new("-") && path.is_file() && Descriptor::at(&path).is_none() {
            list.files.push(path);
        } else {
            list.fixed.extend(Login::parse_file(&read(&path)?).map_err(Failure::usage)?);
        }
    }
    Ok(list)
}
