//! What a command runs: a script for a shell, or a program with its arguments.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

/// The program of a command.
#[derive(Debug, Clone)]
pub enum Program {
    /// A script for a shell, and its positional parameters.
    Script { shell: Arc<OsStr>, text: OsString, parameters: Vec<OsString> },
    /// A program and its arguments, without a shell. If it was already `found`, PATH is not
    /// searched again.
    Words { name: OsString, found: Option<Arc<Path>>, arguments: Vec<OsString> },
}

impl Program {
    pub fn command(&self) -> Command {
        let words = self.words();
        let mut command = Command::new(&words[0]);
        command.arg0(self.name()).args(&words[1..]);
        tripod_os::process::leaks::prevent(&mut command);
        command
    }

    /// The file to execute, and its arguments.
    pub fn words(&self) -> Vec<OsString> {
        let (first, rest) = match self {
            Self::Script { shell, text, parameters } => {
                (vec![shell.into(), "-c".into(), guard_leading_dash(text), "sh".into()], parameters)
            }
            Self::Words { name, found, arguments } => {
                (vec![found.as_deref().map_or(&**name, Path::as_os_str).into()], arguments)
            }
        };
        first.into_iter().chain(rest.iter().cloned()).collect()
    }

    /// The text that identifies this program among the stored estimates of a server. Its format
    /// must not change.
    pub fn identity(&self) -> OsString {
        let mut words = self.words();
        if let Self::Script { text, .. } = self {
            words.splice(2..3, ["--".into(), text.clone()]);
        }
        words.join(OsStr::new("\0"))
    }

    /// Wraps the program in `nice`, which lowers its priority by `niceness`.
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

/// Puts a space before a script that a shell would mistake for an option. `--` does not work with
/// all shells: the `sh` of FreeBSD runs whatever word follows `-c`.
fn guard_leading_dash(script: &OsStr) -> OsString {
    let is_like_option = matches!(script.as_encoded_bytes(), [b'-' | b'+', ..]);
    [OsStr::new(if is_like_option { " " } else { "" }), script].into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(text: &str) -> Program {
        Program::Script {
            shell: OsStr::new("/bin/sh").into(),
            text: text.into(),
            parameters: vec!["-a".into()],
        }
    }

    #[test]
    fn a_script_is_the_word_after_the_option() {
        assert_eq!(script("true").words(), ["/bin/sh", "-c", "true", "sh", "-a"]);
        for text in ["-x; echo $1", "+x; echo $1", "--; echo $1"] {
            assert_eq!(script(text).command().output().unwrap().stdout, b"-a\n", "{text}");
        }
    }

    #[test]
    fn a_script_keeps_its_stored_identity() {
        assert_eq!(script("-x").identity(), "/bin/sh\0-c\0--\0-x\0sh\0-a");
    }
}
