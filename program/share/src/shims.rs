//! `tripod share install` and `uninstall`: shims, which are scripts that have the name of a tool
//! and run it under `share`.
//!
//! A shim holds no path of its tool. It looks the tool up in `PATH` at each call, so it follows
//! upgrades and version managers. [`script`] has its text.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use tripod_os::replace::{Durability, is_temporary, replace_file};
use tripod_text::console::say;
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::units::DurationError;

use crate::jobs::NestedCall;
pub(crate) use script::expand_script_call;
use script::{MARK, ShimTarget, quoted};

pub(super) mod inspect;
mod script;
mod stand_in;

/// The tools that get a shim unless others are named. Python gets none: scripts and services store
/// the path of their interpreter, and under another `PATH` the stored path of a shim would silently
/// lead to another Python.
const TOOLS: [&str; 17] = [
    "bun", "bunx", "cargo", "cmake", "ctest", "go", "gradle", "make", "mvn", "ninja", "npm", "npx",
    "pnpm", "pytest", "tox", "uv", "yarn",
];

/// Put scripts in a directory that run tools such as make and cargo under `tripod share`.
#[derive(Debug, Args)]
pub(super) struct InstallArgs {
    /// Names of programs [default: those of bun, bunx, cargo, cmake, ctest, go, gradle, make, mvn,
    /// ninja, npm, npx, pnpm, pytest, tox, uv and yarn that are installed]
    #[arg(value_name = "TOOL", value_parser = parse_tool)]
    tools: Vec<String>,

    #[command(flatten)]
    place: ShimsDirectory,

    /// Let the tools give up with exit code 75 if they cannot start within TIME, such as 10m
    #[arg(long, value_name = "TIME", value_parser = check_max_wait)]
    max_wait: Option<String>,
}

/// Remove the scripts of `tripod share install`.
#[derive(Debug, Args)]
pub(super) struct UninstallArgs {
    /// Names of programs [default: all]
    #[arg(value_name = "TOOL", value_parser = parse_tool)]
    tools: Vec<String>,

    #[command(flatten)]
    place: ShimsDirectory,
}

#[derive(Debug, Args)]
struct ShimsDirectory {
    /// The directory of the scripts [default: ~/.local/shared-bin]
    #[arg(long, value_name = "DIR")]
    shims: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
enum ShimError {
    #[error("write the name of a program, such as make")]
    NoName,
    #[error("a shim for this program would call itself")]
    OwnProgram,
    #[error("there is no home directory; name a directory with --shims")]
    NoHome,
    #[error("{0} is not in PATH, and a shim would make it seem installed")]
    NotInstalled(String),
    #[error("{} is not a shim or was edited, so it stays; choose another directory with --shims", .0.display())]
    Foreign(PathBuf),
    #[error("{} is not a shim, and shims need a directory of their own; choose one with --shims", .0.display())]
    Mixed(PathBuf),
    #[error(
        "ccache and sccache would take a shim of {0} for the compiler, and miss its upgrades; write one for the build tool"
    )]
    Compiler(String),
    #[error("cannot change {}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
}

fn failed_at(path: &Path) -> impl FnOnce(io::Error) -> ShimError {
    move |error| ShimError::Io { path: path.to_owned(), error }
}

impl ShimsDirectory {
    fn directory(&self) -> Result<PathBuf, ShimError> {
        let default = || Some(env::home_dir()?.join(".local/shared-bin"));
        let directory = self.shims.clone().or_else(default).ok_or(ShimError::NoHome)?;
        std::path::absolute(&directory).map_err(failed_at(&directory))
    }
}

pub(super) fn install(args: &InstallArgs) -> VerbResult {
    let directory = args.place.directory()?;
    let is_installed = |tool: &&str| in_path(tool.as_ref()).any(|path| !is_shim(&path));
    let mut tools: Vec<&str> = args.tools.iter().map(String::as_str).collect();
    if let Some(tool) = tools.iter().find(|tool| !is_installed(tool)) {
        return Err(Failure::usage(ShimError::NotInstalled((*tool).to_owned())));
    }
    if let Some(tool) = tools.iter().find(|tool| is_compiler(tool)) {
        return Err(Failure::usage(ShimError::Compiler((*tool).to_owned())));
    }
    if tools.is_empty() {
        tools.extend(TOOLS.into_iter().filter(is_installed));
    }
    for path in tools.iter().map(|tool| directory.join(tool)) {
        if path.symlink_metadata().is_ok() && !is_unchanged_shim(&path).map_err(failed_at(&path))? {
            return Err(ShimError::Foreign(path).into());
        }
    }
    if let Some(path) = programs_in(&directory).find(|path| !is_shim(path)) {
        return Err(ShimError::Mixed(path).into());
    }
    fs::create_dir_all(&directory).map_err(failed_at(&directory))?;
    let own = env::current_exe().and_then(fs::canonicalize).map_err(failed_at(&directory))?;
    let small = Some(own.with_file_name("tripod-share")).filter(|path| path.is_file());
    let installed = lasting_path(small.as_ref().unwrap_or(&own));
    let name = installed.file_name().unwrap_or_default();
    let stand_in = stand_in::write(&directory, name).map_err(failed_at(&directory))?;
    let caller = ShimTarget::new(installed, small.is_some(), stand_in, args.max_wait.as_deref());
    let caller = caller.map_err(failed_at(&directory))?;
    for tool in &tools {
        let path = directory.join(tool);
        write_script(&path, &caller.script(tool)).map_err(failed_at(&path))?;
    }
    say(format_args!("shims in {}: {}", directory.display(), list(&tools)));
    if tools.iter().any(|tool| in_path(tool.as_ref()).next().is_none_or(|first| !is_shim(&first))) {
        let directory = shell_word(&directory);
        say(format_args!("to use them, end your profile with: export PATH={directory}:\"$PATH\""));
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn uninstall(args: &UninstallArgs) -> VerbResult {
    let directory = args.place.directory()?;
    let entries = match fs::read_dir(&directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        entries => Some(entries.map_err(failed_at(&directory))?),
    };
    let mut tools = Vec::new();
    for entry in entries.into_iter().flatten() {
        let Ok(tool) = entry.map_err(failed_at(&directory))?.file_name().into_string() else {
            continue;
        };
        let path = directory.join(&tool);
        let is_wanted = args.tools.is_empty() || args.tools.contains(&tool);
        if is_wanted && is_unchanged_shim(&path).map_err(failed_at(&path))? {
            tools.push(tool);
        }
    }
    tools.sort_unstable();
    for path in tools.iter().map(|tool| directory.join(tool)) {
        fs::remove_file(&path).map_err(failed_at(&path))?;
    }
    if !programs_in(&directory).any(|path| is_shim(&path)) {
        stand_in::remove(&directory);
    }
    say(format_args!("removed from {}: {}", directory.display(), list(&tools)));
    if !tools.is_empty() {
        say("an open shell may remember the removed paths; `hash -r` makes it forget them");
    }
    Ok(ExitCode::SUCCESS)
}

/// Finds the real program for the shim of `tool`: the next match in `PATH`. That program may be a
/// wrapper that calls the shim again, if the shim's directory is still in its `PATH`. A tool may
/// also just restart itself, so a script is tried twice before the next match is chosen.
pub(super) fn find_tool(tool: &OsStr, self_calls: &SelfCalls) -> Option<PathBuf> {
    let mut found = in_path(tool).map(|path| (is_shim(&path), path));
    let before: Vec<_> = found.by_ref().take_while(|(is_shim, _)| !is_shim).collect();
    let mut others = found.chain(before).filter_map(|(is_shim, path)| (!is_shim).then_some(path));
    let mut chosen = others.next()?;
    for next in others.take(self_calls.count / 2) {
        if head_of(&chosen).starts_with(b"#!") {
            chosen = next;
        }
    }
    Some(chosen)
}

/// The `argv[0]` and the variables with which a command is started.
#[derive(Debug, Default, Clone)]
pub(super) struct StartEnvironment {
    /// The command's `argv[0]`, if that differs from its path.
    pub(super) name: Option<OsString>,
    path: Option<OsString>,
    pub(super) nested: Option<NestedCall>,
}

impl StartEnvironment {
    /// The tool of a shim runs as if there were no shims: they are not in its `PATH`, and it is
    /// called by its name. So a wrapper such as ccache finds the next tool, and `$(MAKE)` is
    /// `make`. The programs that the tool starts need no shims, since they count as part of its
    /// command.
    pub(super) fn of_tool(name: &OsStr, program: &Path) -> Self {
        let path = path_without_shims(|folder| is_shim(&folder.join(name)));
        // A program that looks for itself in `PATH`, as gcc does, must not find a shim.
        let finds_itself = path
            .as_ref()
            .is_some_and(|path| find_in(path, name).next().as_deref() == Some(program));
        Self { name: finds_itself.then(|| name.to_owned()), path, nested: None }
    }

    /// The surroundings of a program that was not called through a shim. Only CMake gets a `PATH`
    /// without shims: it stores the path of make or ninja in the build directory, which would break
    /// when the shims are removed.
    pub(super) fn of_program(program: &OsStr) -> Self {
        let is_cmake = Path::new(program).file_name().is_some_and(|name| name == "cmake");
        Self {
            name: None,
            path: is_cmake.then(|| path_without_shims(|_| true)).flatten(),
            nested: None,
        }
    }

    pub(super) fn variables(&self) -> impl Iterator<Item = (OsString, OsString)> {
        let path = self.path.clone().map(|path| ("PATH".into(), path));
        path.into_iter().chain(self.nested.map(NestedCall::variable))
    }
}

/// `PATH` without the directories that contain only shims. Only directories for which `suspected`
/// returns true are examined.
fn path_without_shims(suspected: impl Fn(&Path) -> bool) -> Option<OsString> {
    let has_only_shims = |folder: &PathBuf| {
        let mut programs = programs_in(folder).peekable();
        programs.peek().is_some() && programs.all(|program| is_shim(&program))
    };
    let path = env::var_os("PATH")?;
    let kept = env::split_paths(&path).filter(|it| !(suspected(it) && has_only_shims(it)));
    env::join_paths(kept).ok()
}

/// Whether `words` are all names of programs in `PATH`, as after `tripod share install`.
pub(super) fn are_tools(words: &[OsString]) -> bool {
    let is_tool = |word: &OsString| {
        word.to_str().is_some_and(|name| parse_tool(name).is_ok()) && in_path(word).next().is_some()
    };
    !words.is_empty() && words.iter().all(is_tool)
}

/// The executable files with this name, in the order of `PATH`.
pub(super) fn in_path(name: &OsStr) -> impl Iterator<Item = PathBuf> {
    find_in(&env::var_os("PATH").unwrap_or_default(), name)
}

fn find_in<'a>(path: &OsStr, name: &'a OsStr) -> impl Iterator<Item = PathBuf> + use<'a> {
    let folders: Vec<PathBuf> = env::split_paths(path).collect();
    // An empty entry of `PATH` means the working directory. Begin with `./`, because a path without
    // a slash would be looked up in `PATH` again.
    let paths = folders.into_iter().map(move |folder| Path::new(".").join(folder).join(name));
    paths.filter(|path| is_program(path))
}

fn is_program(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

fn programs_in(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    files.map(|file| file.path()).filter(|path| is_program(path) && !is_temporary(path))
}

/// Whether this is a name such as `gcc`, `clang++-17` or `arm-none-eabi-g++`.
fn is_compiler(tool: &str) -> bool {
    const NAMES: [&str; 9] =
        ["cc", "c++", "gcc", "g++", "clang", "clang++", "gfortran", "nvcc", "rustc"];
    let name = tool.trim_end_matches(|c: char| c.is_ascii_digit() || ".-".contains(c));
    name.rsplit('-').next().is_some_and(|name| NAMES.contains(&name))
}

/// How often the same command has already called `share` again: in this process, or for a shim also
/// in its ancestors. It detects endless loops.
#[derive(Debug)]
pub(super) struct SelfCalls {
    /// A hash of the process ID, the directory and the words.
    key: u64,
    pub(super) count: usize,
}

impl SelfCalls {
    const VARIABLE: &str = "TRIPOD_SHARE_REPEATS";
    /// After this many repeated calls, the command is refused, because it seems to call itself for
    /// ever.
    pub(super) const MAX: usize = 32;

    pub(super) fn of(words: &[OsString], is_shim: bool) -> Self {
        let mut hasher = DefaultHasher::new();
        ((!is_shim).then(std::process::id), env::current_dir().ok(), words).hash(&mut hasher);
        let key = hasher.finish();
        let value = env::var(Self::VARIABLE).unwrap_or_default();
        let count = value.strip_prefix(&format!("{key:x}:")).and_then(|count| count.parse().ok());
        Self { key, count: count.unwrap_or(0) }
    }

    /// The environment variable that passes the count, plus one, to the program that replaces this
    /// process.
    pub(super) fn variable(&self) -> (OsString, OsString) {
        (Self::VARIABLE.into(), format!("{:x}:{}", self.key, self.count + 1).into())
    }
}

/// The beginning of a file; empty if it cannot be read.
fn head_of(path: &Path) -> Vec<u8> {
    read_head(path).unwrap_or_default()
}

fn read_head(path: &Path) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    // Opening a named pipe would block.
    if path.is_file() {
        File::open(path)?.take(8192).read_to_end(&mut head)?;
    }
    Ok(head)
}

fn is_shim(path: &Path) -> bool {
    begins_a_shim(&head_of(path))
}

fn begins_a_shim(head: &[u8]) -> bool {
    head.split(|byte| *byte == b'\n').nth(1) == Some(MARK.as_bytes())
}

/// Whether `path` is a shim without lines of the user, so that it may be replaced or removed.
fn is_unchanged_shim(path: &Path) -> io::Result<bool> {
    let head = match read_head(path) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(false),
        head => head?,
    };
    let is_code = |line: &&[u8]| !line.is_empty() && *line != MARK.as_bytes();
    let lines = head.split(|byte| *byte == b'\n').filter(is_code).count();
    Ok(begins_a_shim(&head)
        && !path.is_symlink()
        && lines == if head.starts_with(b"#!/bin/sh\n") { 2 } else { 1 })
}

/// The link in `PATH` that leads to `program`, or else `program` itself. Homebrew and Nix keep each
/// version in a directory of its own, and only the link survives an upgrade.
fn lasting_path(program: &Path) -> PathBuf {
    let leads_there = |link: &PathBuf| {
        link.is_absolute() && link.canonicalize().is_ok_and(|target| target == program)
    };
    in_path(program.file_name().unwrap_or_default())
        .find(leads_there)
        .unwrap_or_else(|| program.to_owned())
}

/// Replaces the file as a whole, because a shell may be reading it. The contents are synced,
/// because an empty script after a power failure would succeed without running its tool.
fn write_script(path: &Path, script: &[u8]) -> io::Result<()> {
    replace_file(path, 0o755, Durability::OldOrNew, |file| file.write_all(script))
}

/// `path` in quotes, for a line that the user may paste into a shell.
pub fn shell_word(path: &Path) -> String {
    String::from_utf8_lossy(&quoted(path.as_ref())).into_owned()
}

fn list(tools: &[impl std::borrow::Borrow<str>]) -> String {
    if tools.is_empty() { "none".to_owned() } else { tools.join(", ") }
}

fn parse_tool(name: &str) -> Result<String, ShimError> {
    match name {
        "tripod" | "tripod-share" => Err(ShimError::OwnProgram),
        _ if name.is_empty() || name.starts_with('.') || name.contains('/') => {
            Err(ShimError::NoName)
        }
        _ => Ok(name.to_owned()),
    }
}

fn check_max_wait(text: &str) -> Result<String, DurationError> {
    super::parse_max_wait(text).map(|_| text.to_owned())
}
