//! Which variables of the environment have changed since a run, and whether a command uses them.
//!
//! Values may be secret, so the log has only short, salted hashes of them.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::named_files::paths_in;

/// Variables that say where a run takes place, and differ in each login, terminal or job. A name
/// that ends in `_` is a prefix.
const SESSION_VARIABLES: &str = "COLORTERM COLUMNS CUDA_VISIBLE_DEVICES DBUS_ DISPLAY GNOME_ GPG_TTY HOSTNAME \
    INVOCATION_ID ITERM_ JOURNAL_STREAM KITTY_ KONSOLE_ KRB5CCNAME LINES LSB_ MAKEFLAGS OLDPWD PBS_ PWD SHLVL \
    SLURM_ SLURMD_ SSH_ STY SYSTEMD_ TERM TERM_ TMPDIR TMUX TMUX_ TRIPOD_ VSCODE_ WAYLAND_DISPLAY WINDOWID \
    XAUTHORITY XDG_RUNTIME_DIR XDG_SESSION_";

/// The extensions of scripts that are often passed to their interpreter, and so lack a `#!`.
const SCRIPT_EXTENSIONS: [&str; 12] =
    ["R", "awk", "bash", "jl", "js", "mjs", "php", "pl", "py", "rb", "sh", "ts"];
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// The variables that a command [can use](can_be_used), each after the word that names it. They are
/// read once, since a large task file has many thousands of commands.
static USABLE: LazyLock<Vec<(String, (OsString, OsString))>> = LazyLock::new(|| {
    let usable = |(name, value): (OsString, OsString)| {
        let text = name.to_str().filter(|name| can_be_used(name))?;
        Some((function_in(text).unwrap_or(text).to_owned(), (name, value)))
    };
    env::vars_os().filter_map(usable).collect()
});

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct HashedEnvironment {
    salt: String,
    variables: BTreeMap<String, u32>,
}

impl HashedEnvironment {
    /// Hashes the present environment. Variables that belong to the login session are left out,
    /// unless they are in `passed`.
    pub(super) fn now(passed: &[OsString]) -> Self {
        Self::with_salt(format!("{:016x}", fastrand::u64(..)), passed)
    }

    fn with_salt(salt: String, passed: &[OsString]) -> Self {
        let hash = |(name, value): (OsString, OsString)| {
            let hash =
                Sha256::digest([salt.as_bytes(), name.as_bytes(), value.as_bytes()].join(&0));
            let short = u32::from_le_bytes(*hash.first_chunk().expect("a hash has 32 bytes"));
            (name.to_string_lossy().into_owned(), short)
        };
        let counted =
            env::vars_os().filter(|(name, _)| passed.contains(name) || !is_session_variable(name));
        Self { variables: counted.map(hash).collect(), salt }
    }

    /// The variables that are new, gone or different. An exported bash function is listed under the
    /// name of the function.
    pub(super) fn changed(&self, passed: &[OsString]) -> Vec<String> {
        let now = Self::with_salt(self.salt.clone(), passed).variables;
        let mut names = BTreeSet::from_iter(self.variables.keys().chain(now.keys()));
        names.retain(|name| self.variables.get(*name) != now.get(*name));
        names.into_iter().map(|name| function_in(name).unwrap_or(name).to_owned()).collect()
    }
}

fn is_session_variable(name: &OsStr) -> bool {
    let matches = |known: &str| {
        name == known || known.ends_with('_') && name.as_bytes().starts_with(known.as_bytes())
    };
    name == "_" || SESSION_VARIABLES.split(' ').any(matches)
}

fn function_in(variable: &str) -> Option<&str> {
    variable.strip_circumfix("BASH_FUNC_", "%%")
}

/// The variables of the environment that `command` [uses](first_used), with their values.
pub(crate) fn used_variables(command: &OsStr) -> Vec<(OsString, OsString)> {
    let texts = texts_of(command, Path::new(""));
    let words = words_in(&texts);
    let used = USABLE.iter().filter(|(word, _)| words.contains(word.as_bytes()));
    used.map(|(_, variable)| variable.clone()).collect()
}

/// The first of `names` that is a word of `command`, or of a script or an exported function that
/// the command names.
pub(super) fn first_used<'a>(
    names: &'a [String],
    command: &OsStr,
    directory: &Path,
) -> Option<&'a String> {
    let mut names = names.iter().filter(|name| can_be_used(name)).peekable();
    names.peek()?;
    let texts = texts_of(command, directory);
    let words = words_in(&texts);
    names.find(|name| words.contains(name.as_bytes()))
}

/// Whether a command that names this variable counts as using it. `PATH` does not count: scripts
/// name it in order to extend it, and it differs between two shells of one user. Session variables
/// do not count either.
pub(crate) fn can_be_used(name: &str) -> bool {
    name != "PATH" && !is_session_variable(name.as_ref())
}

/// The command, and the scripts and exported functions that it names.
pub(crate) fn texts_of(command: &OsStr, directory: &Path) -> Vec<Vec<u8>> {
    let mut texts = vec![command.as_bytes().to_vec()];
    texts.extend(paths_in(command, directory).iter().filter_map(|path| read_script(path)));
    let mut functions = Vec::from_iter(USABLE.iter().filter(|(word, (name, _))| name != &**word));
    while let Some(called) =
        functions.iter().position(|(name, _)| words_in(&texts).contains(name.as_bytes()))
    {
        let (_, (_, body)) = functions.swap_remove(called);
        texts.push(body.as_bytes().to_vec());
    }
    texts
}

fn words_in(texts: &[Vec<u8>]) -> BTreeSet<&[u8]> {
    let is_between_words = |byte: &u8| !byte.is_ascii_alphanumeric() && *byte != b'_';
    texts.iter().flat_map(|text| text.split(is_between_words)).collect()
}

pub(crate) fn read_script(path: &Path) -> Option<Vec<u8>> {
    path.metadata().ok().filter(|file| file.is_file() && file.len() <= SCRIPT_BYTES_MAX)?;
    let mut file = File::open(path).ok()?;
    let mut text = vec![0; 2];
    file.read_exact(&mut text).ok()?;
    let extension = path.extension().unwrap_or_default();
    let is_script = text == b"#!" || SCRIPT_EXTENSIONS.iter().any(|known| extension == *known);
    (is_script && file.read_to_end(&mut text).is_ok()).then_some(text)
}
