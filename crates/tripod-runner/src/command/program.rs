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
        let words = self.words();
        let mut command = Command::new(&words[0]);
        command.arg0(self.name()).args(&words[1..]);
        command
    }

    /// The file to execute, and its arguments.
    pub fn words(&self) -> Vec<OsString> {
        let (first, rest): (&[&OsStr], _) = match self {
            Self::Script { shell, text, parameters } => {
                (&[shell, "-c".as_ref(), "--".as_ref(), text, "sh".as_ref()], parameters)
            }
            Self::Words { name, found, arguments } => {
                (&[found.as_deref().map_or(&**name, Path::as_os_str)], arguments)
            }
        };
        first.iter().map(OsString::from).chain(rest.iter().cloned()).collect()
    }

    /// Lowers its priority by `niceness`.
    pub fn with_niceness(self, niceness: u8) -> Self {
        let options = ["-n".into(), niceness.to_string().into()].into_iter();
        let mut program = self.words();
        program[0] = self.name().into();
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
