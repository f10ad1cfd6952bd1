//! Adds to the command line of `tripod parallel` the options from profiles, from `$PARALLEL`, and
//! from the first line of a script.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use super::error::ParallelError;
use super::options::TABLE;
use crate::getopt::GivenOptions;

/// A command line, including the options from profiles and from `$PARALLEL`.
pub(super) struct CommandLine {
    pub(super) given: GivenOptions,
    /// The names of the options that come neither from a profile nor from `$PARALLEL`.
    pub(super) typed: Vec<&'static str>,
    /// The words after the options. The first words may come from a profile.
    pub(super) words: Vec<OsString>,
    pub(super) profiles: Vec<PathBuf>,
}

pub(super) fn read(words: Vec<OsString>) -> Result<CommandLine, ParallelError> {
    let (typed, command) = TABLE.parse(of_script(words)?)?;
    let names = typed.iter().map(|(name, _)| name).collect();
    if typed.has("plain") {
        return Ok(CommandLine {
            given: typed,
            typed: names,
            words: command,
            profiles: Vec::new(),
        });
    }
    let mut of_profiles = Vec::new();
    let profiles = profiles(&typed)?;
    for path in &profiles {
        let text = fs::read(path).map_err(ParallelError::file("read", path))?;
        let text = text.trim_prefix(b"\xef\xbb\xbf");
        for line in text.split(|byte| matches!(byte, b'\n' | b'\r')) {
            of_profiles.extend(split(line.trim_ascii(), path.as_os_str())?);
        }
    }
    let variable = env::var_os("PARALLEL").unwrap_or_default();
    let (mut given, mut words) = TABLE
        .parse(of_profiles)
        .map_err(|error| ParallelError::InProfile { origin: "a profile", error })?;
    let of_variable = TABLE.parse(split(variable.as_bytes(), "$PARALLEL".as_ref())?);
    for (options, more) in [
        of_variable.map_err(|error| ParallelError::InProfile { origin: "$PARALLEL", error })?,
        (typed, command),
    ] {
        given.extend(options);
        words.extend(more);
    }
    Ok(CommandLine { given, typed: names, words, profiles })
}

/// The command line that `#!/usr/bin/parallel --shebang OPTIONS` stands for. The kernel passes the
/// rest of that line as one word, then the script and its arguments.
fn of_script(mut words: Vec<OsString>) -> Result<Vec<OsString>, ParallelError> {
    let first = words.first().map(|word| word.as_bytes().to_vec()).unwrap_or_default();
    let name = first.split(|byte| *byte == b' ').next().unwrap_or_default();
    let is_wrap = matches!(name, b"--shebang-wrap" | b"--shebangwrap");
    if !is_wrap && !matches!(name, b"--shebang" | b"--hashbang") {
        return Ok(words);
    }
    let options = split(&first[name.len()..], OsStr::from_bytes(name))?;
    let mut rest = words.split_off(1);
    if !is_wrap {
        let script = rest.pop().ok_or(ParallelError::NoScript)?;
        return Ok([vec!["--skip-first-line".into(), "-a".into(), script], options, rest].concat());
    }
    if rest.is_empty() {
        return Err(ParallelError::NoScript);
    }
    rest.insert(1, ":::".into());
    Ok([options, rest].concat())
}

/// The files with options, in ascending precedence.
fn profiles(typed: &GivenOptions) -> Result<Vec<PathBuf>, ParallelError> {
    let home = PathBuf::from(env::var_os("HOME").unwrap_or_else(|| "/tmp".into()));
    let shared = ["XDG_CONFIG_HOME", "XDG_CONFIG_DIRS"].into_iter().filter_map(env::var_os);
    let shared = shared.flat_map(|paths| env::split_paths(&paths).collect::<Vec<_>>());
    let folders: Vec<PathBuf> = (env::var_os("PARALLEL_HOME").map(PathBuf::from).into_iter())
        .chain(shared.map(|folder| folder.join("parallel")))
        .chain([home.join(".parallel")])
        .filter(|folder| folder.is_absolute())
        .collect();
    let called = |name: &Path| folders.iter().map(|folder| folder.join(name)).collect::<Vec<_>>();
    if !typed.has("profile") {
        let system = vec!["/etc/parallel/config".into()];
        let mut paths =
            [system, called("config".as_ref()), vec![home.join(".parallelrc")]].concat();
        paths.retain(|path| fs::File::open(path).is_ok());
        return Ok(paths);
    }
    let mut paths = Vec::new();
    for name in typed.all("profile").map(|name| Path::new(OsStr::from_bytes(name))) {
        let is_path = name.is_absolute() || name.starts_with(".");
        let mut found = if is_path { vec![name.to_owned()] } else { called(name) };
        found.retain(|path| path.exists());
        if found.is_empty() {
            return Err(ParallelError::NoProfile(name.into()));
        }
        paths.extend(found);
    }
    Ok(paths)
}

fn split(line: &[u8], origin: &OsStr) -> Result<Vec<OsString>, ParallelError> {
    match shlex::bytes::split(line) {
        Some(words) => Ok(words.into_iter().map(OsString::from_vec).collect()),
        None => Err(ParallelError::UnclosedQuote(origin.into())),
    }
}
