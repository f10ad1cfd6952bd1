//! The shell that runs the commands of `tripod parallel`, and its rules for quotes. It is the shell
//! from which the user has called `parallel`.

use std::env;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use tripod_os::exec;
use tripod_os::process::table;

use super::error::ParallelError;
use tripod_batch::template::find_executable;

/// The program names that identify an ancestor process as a shell.
const NAMES: [&str; 21] = [
    "ash", "bash", "bsd-csh", "csh", "dash", "fdsh", "fish", "fizsh", "ksh", "ksh93", "lksh",
    "mksh", "pdksh", "posh", "rbash", "rush", "rzsh", "sh", "tcsh", "yash", "zsh",
];

#[derive(Debug, Clone)]
pub(super) struct CallerShell {
    pub(super) program: PathBuf,
    pub(super) quoting: Quoting,
}

/// How to quote a text so that a shell does not read it as code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quoting {
    Posix,
    /// A backslash is special even in single quotes.
    Fish,
    /// `!` and line feeds are special even in single quotes.
    Csh,
}

impl CallerShell {
    /// `$PARALLEL_SHELL`, or the nearest shell among the ancestors of this process, or `$SHELL`, or
    /// `/bin/sh`.
    pub(super) fn of_caller() -> Result<Self, ParallelError> {
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
        let name = variable("PARALLEL_SHELL")
            .or_else(|| table::ancestors(tripod_os::process::own_id()).find_map(shell_of))
            .or_else(|| variable("SHELL"))
            .unwrap_or_else(|| "/bin/sh".into());
        let unusable = |problem| ParallelError::Shell { name: name.clone().into(), problem };
        let program = find_executable(&name).ok_or_else(|| unusable("was not found"))?;
        let quoting = match program.file_name().unwrap_or_default().as_bytes() {
            b"fish" => Quoting::Fish,
            b"rc" | b"es" => return Err(unusable("has other quotes than sh")),
            name if name.ends_with(b"csh") => Quoting::Csh,
            _ => Quoting::Posix,
        };
        Ok(Self { program, quoting })
    }
}

/// The shell on `PATH` with the name of the process `pid`, or else that process's executable;
/// `None` if the process is not a shell.
fn shell_of(pid: i32) -> Option<OsString> {
    let first = PathBuf::from(exec::first_argument(pid)?);
    // The name of a login shell begins with a dash.
    let name = first.file_name()?.to_str()?.trim_start_matches('-');
    if !NAMES.contains(&name) {
        return None;
    }
    let found = find_executable(name.as_ref());
    found.or_else(|| exec::executable(pid)).map(PathBuf::into_os_string)
}

impl Quoting {
    /// Quotes `text` as one word for the shell, in the same way as GNU parallel does.
    pub(super) fn quote(self, text: &[u8]) -> Vec<u8> {
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.+/".contains(byte);
        match self {
            _ if text.is_empty() => b"''".to_vec(),
            _ if text.iter().all(is_plain) => text.to_vec(),
            Self::Posix | Self::Fish => self.in_quotes(text),
            Self::Csh => text.iter().fold(Vec::new(), |mut word, byte| {
                match byte {
                    b'\n' => word.extend(b"\"\\\n\""),
                    _ if is_plain(byte) || b"%,:@".contains(byte) => word.push(*byte),
                    _ => word.extend([b'\\', *byte]),
                }
                word
            }),
        }
    }

    fn in_quotes(self, text: &[u8]) -> Vec<u8> {
        let mut word = b"'".to_vec();
        for byte in text {
            match byte {
                b'\'' => word.extend(br#"'"'"'"#),
                b'\\' if self == Self::Fish => word.extend(br"\\"),
                _ => word.push(*byte),
            }
        }
        word.push(b'\'');
        // A quote at either end of the text leaves an empty '' there, which GNU parallel drops.
        let word = word.trim_prefix(b"''");
        word.trim_suffix(b"''").to_vec()
    }
}
