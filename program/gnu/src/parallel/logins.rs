//! `--sshlogin` and its related options: the machines of a run, and the variables that they get.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use tripod_fleet::engine::{HostList, Login};
use tripod_os::descriptor::Descriptor;
use tripod_text::failure::Failure;
use tripod_text::printable::one_line;
use tripod_text::text_file;

use crate::getopt::GivenOptions;

/// The options that cannot work on another machine.
const LOCAL_ONLY: [&str; 8] =
    ["tty", "open-tty", "cat", "fifo", "round-robin", "load", "memfree", "noswap"];

pub fn is_remote(given: &GivenOptions) -> bool {
    (given.has("sshlogin") || given.has("sshloginfile")) && !given.has("dry-run")
}

/// Whether a remote run has `--workdir .` or `--workdir ...`. These values have a special meaning,
/// and are not used as the command's directory.
pub(super) fn has_special_directory(given: &GivenOptions) -> bool {
    is_remote(given) && matches!(given.value("workdir"), Some(b"." | b"..."))
}

/// Refuses the options that cannot work on another machine.
pub fn refuse_local_options(given: &GivenOptions) -> Result<(), Failure> {
    match LOCAL_ONLY.iter().find(|name| given.has(name)) {
        Some(name) => Err(Failure::usage(io::Error::other(format!(
            "--{name} does not work with --sshlogin here"
        )))),
        None => Ok(()),
    }
}

/// The names of the variables that `--env` passes to other machines.
pub fn variables(given: &GivenOptions) -> Result<Vec<OsString>, Failure> {
    let names = given.all("env").flat_map(|names| names.split(|byte| *byte == b','));
    let mut names = Vec::from_iter(names.map(|name| OsStr::from_bytes(name).to_owned()));
    if names.iter().any(|name| name == "_") {
        names.extend(unrecorded_variables()?);
    }
    Ok(names)
}

fn in_parallel_home(name: &OsStr) -> PathBuf {
    let home = std::env::var_os("PARALLEL_HOME").map(PathBuf::from);
    home.unwrap_or_else(|| std::env::home_dir().unwrap_or_default().join(".parallel")).join(name)
}

/// If the file cannot be read, the error gives `remedy`.
fn read(path: &Path, remedy: &str) -> Result<String, Failure> {
    let text = if path == "-" {
        text_file::read_from(io::stdin(), HostList::FILE_BYTES_MAX)
    } else {
        text_file::read(path, HostList::FILE_BYTES_MAX)
    };
    let unreadable = |error: text_file::TextFileError| {
        format!("cannot read {}: {}", one_line(path), error.with_remedy(remedy))
    };
    text.map_err(|error| Failure::usage(io::Error::other(unreadable(error))))
}

/// `--env _`: the variables that are not listed in the file `ignored_vars`, which GNU parallel's
/// `--record-env` writes.
fn unrecorded_variables() -> Result<Vec<OsString>, Failure> {
    let remedy = "list the variables to leave out in that file, or name the wanted ones with --env";
    let ignored = read(&in_parallel_home("ignored_vars".as_ref()), remedy)?;
    Ok(std::env::vars_os()
        .map(|(name, _)| name)
        .filter(|name| ignored.lines().all(|line| name != line))
        .collect())
}

/// Whether a value of `--sshlogin` stands for a file with hosts.
fn stands_for_host_file(login: &[u8]) -> bool {
    matches!(login, b".." | b"-")
}

/// The files with hosts; `-` is standard input.
pub(super) fn files(given: &GivenOptions) -> impl Iterator<Item = PathBuf> {
    let names = given
        .all("sshloginfile")
        .chain(given.all("sshlogin").filter(|it| stands_for_host_file(it)));
    names.map(OsStr::from_bytes).map(|name| match name.as_bytes() {
        b".." => in_parallel_home("sshloginfile".as_ref()),
        b"." => "/etc/parallel/sshloginfile".into(),
        // A name that does not exist here is looked up in ~/.parallel.
        _ => Some(in_parallel_home(name))
            .filter(|own| name != "-" && !Path::new(name).exists() && own.exists())
            .unwrap_or(name.into()),
    })
}

/// Collects the hosts of `--sshlogin` and `--sshloginfile`. Standard input and pipes are read now,
/// since they can be read only once.
pub fn host_list(given: &GivenOptions, ssh: Option<String>) -> Result<HostList, Failure> {
    let mut list = HostList { ssh, ..HostList::default() };
    for logins in given.all("sshlogin").filter(|it| !stands_for_host_file(it)) {
        list.fixed
            .extend(Login::parse_list(&String::from_utf8_lossy(logins)).map_err(Failure::usage)?);
    }
    for path in files(given) {
        if path != Path::new("-") && path.is_file() && Descriptor::at(&path).is_none() {
            list.files.push(path);
        } else {
            let text = read(&path, "name a readable file")?;
            list.fixed.extend(Login::parse_file(&text).map_err(Failure::usage)?);
        }
    }
    Ok(list)
}
