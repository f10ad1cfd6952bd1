//! What a command runs: a script for a shell, or a program with its arguments.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

/// The program of a command.
#[derive(Debug, Clone)]
pub enum Program {
    /// A program for a shell, and its positional parameters.
    Script { shell: Arc<OsStr>, text: OsString, parameters: Vec<OsString> },
    /// A program and its arguments, without a shell. If it was already `found`, PATH is not searched again.
    Words { name: OsString, found: Option<Arc<Path>>, arguments: Vec<OsString> },
}

impl Program {
    pub fn command(&self) -> Command {
        match self {
            Self::Script { shell, text, parameters } => {
                let mut command = Command::new(shell);
                command.args(["-c", "--"]).arg(text).arg("sh").args(parameters);
                command
            }
            Self::Words { name, found, arguments } => {
                let mut command = match found {
                    Some(path) => Command::new(&**path),
                    None => Command::new(name),
                };
                command.arg0(name).args(arguments);
                command
            }
        }
    }

    /// Lowers its priority by `niceness`.
    pub fn with_niceness(self, niceness: u8) -> Self {
        let options = ["-n".into(), niceness.to_string().into()].into_iter();
        let program: Vec<OsString> = match self {
            Self::Script { shell, text, parameters } => {
                let words = [(*shell).into(), "-c".into(), "--".into(), text, "sh".into()];
                words.into_iter().chain(parameters).collect()
            }
            Self::Words { name, arguments, .. } => std::iter::once(name).chain(arguments).collect(),
        };
        let arguments = options.chain(program).collect();
        Self::Words { name: "nice".into(), found: None, arguments }
    }

    pub(crate) fn name(&self) -> &OsStr {
        match self {
            Self::Script { shell, .. } => shell,
            Self::Words { name, .. } => name,
        }
    }
}
