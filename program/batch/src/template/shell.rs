//! Chooses the shell for a template, and finds the programs that can start without one.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use tripod_runner::command::Program;

use super::dialect;

/// Shells that take `-c TEXT NAME ARGUMENT...`, with the arguments as `$1`, `$2` ...
const NAMES: [&str; 8] = ["ash", "bash", "dash", "ksh", "mksh", "sh", "yash", "zsh"];

/// The shell for plain scripts, unless the user chooses one.
const DEFAULT: &str = "/bin/sh";

/// Programs that are also built into shells, with small differences.
const BUILTINS: [&str; 7] = ["[", "echo", "kill", "printf", "pwd", "test", "time"];

/// The path of bash, if the machine has it.
static BASH: LazyLock<Option<Arc<OsStr>>> = LazyLock::new(|| {
    // Use an absolute path, because a command may have another PATH and another working directory.
    let found = find_executable("bash".as_ref()).filter(|path| path.is_absolute());
    found.or_else(|| find_executable("/bin/bash".as_ref())).map(|path| path.as_os_str().into())
});

/// Whether `sh` is dash, whose `echo` replaces escapes such as `\t`.
static IS_SH_DASH: LazyLock<bool> =
    LazyLock::new(|| Path::new(DEFAULT).canonicalize().is_ok_and(|path| path.ends_with("dash")));

/// The program that runs templates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shell {
    name: Arc<OsStr>,
    /// Whether this shell runs every script. Otherwise bash runs the scripts that `sh` might
    /// misread.
    is_fixed: bool,
}

impl Default for Shell {
    /// The shell is `sh`, unless the caller has exported bash functions. Other shells drop those
    /// functions, so bash then runs every script.
    fn default() -> Self {
        let is_function = |(name, _): (OsString, OsString)| {
            name.as_bytes().starts_with(b"BASH_FUNC_") && name.as_bytes().ends_with(b"%%")
        };
        let bash = OsStr::new("bash");
        let is_fixed = env::vars_os().any(is_function) && find_executable(bash).is_some();
        Self { name: if is_fixed { bash } else { OsStr::new(DEFAULT) }.into(), is_fixed }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("commands are written for a shell such as sh; choose one of {}", NAMES.join(", "))]
pub struct UnknownShell;

impl Shell {
    /// The shell called `program`, if it is one that can run templates.
    pub fn named(program: &OsStr) -> Option<Self> {
        let name = Path::new(program).file_name()?;
        NAMES
            .iter()
            .any(|known| name == *known)
            .then(|| Self { name: program.into(), is_fixed: true })
    }

    pub fn parse(text: &str) -> Result<Self, UnknownShell> {
        Self::named(OsStr::new(text)).ok_or(UnknownShell)
    }

    /// The program that runs the script `text`.
    ///
    /// `sh` starts faster than bash, so it runs the scripts that surely mean the same to both. `sh`
    /// would not refuse the other scripts, but misread them: `sort x &> y` leaves `y` empty.
    pub fn program(&self, text: OsString, parameters: Vec<OsString>) -> Program {
        let script = text.as_bytes();
        let is_misprinted = cfg!(target_os = "macos") && dialect::has_echo_without_newline(script);
        let suits_sh = || {
            (dialect::is_plain(script, &parameters) && !is_misprinted) || dialect::needs_sh(script)
        };
        let Some(bash) = BASH.as_ref().filter(|_| !self.is_fixed && !suits_sh()) else {
            return Program::Script { shell: self.name(), text, parameters };
        };
        let mut whole = OsString::from(dialect::options_for_bash(script, *IS_SH_DASH));
        whole.push(text);
        Program::Script { shell: Arc::clone(bash), text: whole, parameters }
    }

    /// The bash that can run `script`, and the commands to put before the script. It is `None` if
    /// the machine has no bash, or if the user or the script needs another shell.
    pub(crate) fn bash_for(&self, script: &[u8]) -> Option<(Arc<OsStr>, String)> {
        if self.is_fixed {
            return Path::new(&self.name).ends_with("bash").then(|| (self.name(), String::new()));
        }
        let bash = BASH.clone().filter(|_| !dialect::needs_sh(script))?;
        Some((bash, dialect::options_for_bash(script, *IS_SH_DASH)))
    }

    pub(super) fn start_for_sh(&self, program: &Program) -> Option<usize> {
        let Program::Script { shell, text, .. } = program else { return None };
        let rest = dialect::without_options(text.as_bytes());
        let start = if **shell == *DEFAULT { 0 } else { text.len() - rest.len() };
        (!self.is_fixed && !dialect::is_for_bash(rest)).then_some(start)
    }

    /// Whether `text` is written for bash, and would run in `sh` because bash is not installed.
    pub(super) fn lacks_bash_for(&self, text: &[u8]) -> bool {
        !self.is_fixed && BASH.is_none() && dialect::is_for_bash(text)
    }

    /// Whether the shell would do nothing but start `program`. That holds if `program` is a plain
    /// name, and the user has not chosen a shell that may have a function of that name. The program
    /// can then start without a shell, which is faster and passes on all variables of the
    /// environment.
    pub(super) fn is_unneeded_for(&self, program: &OsStr) -> bool {
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._+-".contains(byte);
        *self.name == *DEFAULT
            && program.as_bytes().iter().all(is_plain)
            && !BUILTINS.iter().any(|known| program == *known)
            && find_program(program).is_some()
    }

    /// The shell that was chosen, or `sh`.
    pub fn name(&self) -> Arc<OsStr> {
        Arc::clone(&self.name)
    }
}

pub(super) fn has_blank(word: &OsStr) -> bool {
    word.as_bytes().iter().any(u8::is_ascii_whitespace)
}

/// The file of a program that the system can start without a shell: a binary, or a script with
/// `#!`.
pub(super) fn find_program(name: &OsStr) -> Option<PathBuf> {
    find_executable(name).filter(|path| {
        let mut start = [0; 4];
        // A script without a first line `#!...` needs a shell.
        let is_read = File::open(path).and_then(|mut file| file.read_exact(&mut start));
        is_read.is_ok() && (start.starts_with(b"#!") || tripod_os::exec::is_binary(start))
    })
}

/// The executable file called `name`, on PATH unless the name has a slash.
pub fn find_executable(name: &OsStr) -> Option<PathBuf> {
    let is_executable = |path: &PathBuf| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    if name.as_bytes().contains(&b'/') {
        return Some(PathBuf::from(name)).filter(is_executable);
    }
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).map(|folder| folder.join(name)).find(is_executable)
}
