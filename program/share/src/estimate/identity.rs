//! The identity by which similar commands are found: the repository, the place in it, the program
//! with its verb, and the other words.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use crate::runner::name_of;

/// Programs whose first argument only selects a part of the same work.
const WITHOUT_VERBS: [&str; 6] = ["ctest", "jest", "mypy", "py.test", "pytest", "rspec"];
/// Verbs that are followed by the name of the script or program to run.
const RUNNING_VERBS: [&str; 4] = ["exec", "run", "run-script", "x"];

/// Hashes of a command, from the most general to the most specific.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CommandIdentity {
    /// The repository, which all its worktrees have in common; outside of one, the directory.
    pub(super) project: u64,
    /// The place within the worktree, the program and its verb; 0 without a command.
    pub(super) verb: u64,
    pub(super) words: u64,
    pub(super) directory: u64,
}

impl CommandIdentity {
    pub(super) fn of(words: &[OsString]) -> Self {
        let directory = std::env::current_dir().unwrap_or_default();
        let found = directory.ancestors().find_map(|root| Some((root, repository_at(root)?)));
        let (root, project) = found.unwrap_or((&directory, directory.clone()));
        let place = directory.trim_prefix(root).to_string_lossy();
        let prefix = format!("{}/", root.display());
        let mut words: Vec<String> =
            words.iter().map(|word| word.to_string_lossy().replace(&prefix, "./")).collect();
        if let Some(program) = words.first_mut().filter(|program| program.starts_with('/')) {
            *program = name_of(program).to_owned();
        }
        Self {
            project: hash([&*project.to_string_lossy()]),
            verb: if words.is_empty() {
                0
            } else {
                hash([&*place].into_iter().chain(program_and_verb(&words)))
            },
            words: hash(words.iter().map(String::as_str)),
            directory: hash([&*directory.to_string_lossy()]),
        }
    }

    /// How similar two commands are: 3 for the same command, 2 for the same words in another
    /// worktree, 1 for the same verb, and otherwise 0.
    pub(super) fn likeness(&self, other: &Self) -> usize {
        let is_same_verb = (self.project, self.verb) == (other.project, other.verb);
        let levels = [is_same_verb, self.words == other.words, self.directory == other.directory];
        levels.into_iter().take_while(|is_same| *is_same).count()
    }
}

/// Whether the command only prints a version, its help or a setting, as editors and scripts ask it
/// to.
pub(crate) fn is_query(words: &[OsString]) -> bool {
    let words: Option<Vec<&str>> = words.iter().map(|word| word.to_str()).collect();
    let Some([program, arguments @ ..]) = words.as_deref() else { return false };
    let program = name_of(program);
    let has_toolchain = arguments.first().is_some_and(|first| first.starts_with('+'));
    matches!(
        (program, &arguments[usize::from(has_toolchain)..]),
        (_, ["--version" | "--help"])
            | (
                "cargo" | "rustc",
                ["-V" | "-vV" | "-Vv" | "-h" | "--list"] | ["--version", "--verbose" | "-v"]
            )
            | ("cargo", ["help" | "version" | "locate-project" | "pkgid", ..])
            | ("go", ["env" | "help" | "version", ..])
            | ("make" | "gmake" | "node" | "npm" | "pnpm" | "yarn", ["-v" | "-h"])
            | ("npm" | "pnpm" | "yarn", ["config" | "prefix" | "root", ..])
            | ("cargo" | "npm" | "pnpm", [_, "--help" | "-h" | "--version"])
    )
}

/// The program and its verb, such as `cargo test`, `npm run build`, `python3 train.py` or `sh` with
/// its script. Options, numbers and assignments do not count as verbs.
fn program_and_verb(words: &[String]) -> Vec<&str> {
    let is_operand = |word: &&str| {
        let is_setting = word.contains('=') && !word.contains(' ');
        !word.starts_with(['-', '+']) && !is_setting && word.parse::<f64>().is_err()
    };
    let operands =
        words[1..].iter().map(String::as_str).take_while(|word| *word != "--").filter(is_operand);
    let mut found = vec![words[0].as_str()];
    for operand in operands {
        let last = found[found.len() - 1];
        let takes_verb = found.len() == 1 || RUNNING_VERBS.contains(&last);
        if !takes_verb || WITHOUT_VERBS.contains(&name_of(last)) {
            break;
        }
        found.push(operand);
    }
    found
}

/// The directory with the objects of git, if `root` is the top of a worktree
/// (gitrepository-layout(5)).
fn repository_at(root: &Path) -> Option<PathBuf> {
    let entry = root.join(".git");
    if !entry.metadata().ok()?.is_file() {
        return entry.canonicalize().ok();
    }
    let own = root.join(fs::read_to_string(entry).ok()?.strip_prefix("gitdir:")?.trim());
    let common = fs::read_to_string(own.join("commondir")).unwrap_or_default();
    own.join(common.trim()).canonicalize().ok()
}

/// FNV-1a of the parts, each followed by NUL. It is stored, so it must not change.
fn hash<'a>(parts: impl IntoIterator<Item = &'a str>) -> u64 {
    let bytes = parts.into_iter().flat_map(|part| part.bytes().chain([0]));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verb_says_what_work_a_program_does() {
        for (line, verb) in [
            ("cargo +nightly -q test -p core", "cargo test"),
            ("make -j 8 CC=clang check", "make check"),
            ("npm run build -- --watch", "npm run build"),
            ("pytest -x tests/a.py", "pytest"),
            ("uv run pytest tests/a.py", "uv run pytest"),
            ("npx --yes jest a.test.js", "npx jest"),
            ("python3 -m pytest tests/a.py", "python3 pytest"),
        ] {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(program_and_verb(&words).join(" "), verb);
        }
        assert_eq!(hash(["a"]), 0x089b_e207_b544_f1e4);
    }

    #[test]
    fn a_query_does_no_work() {
        let is = |line: &str| is_query(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        assert!(
            ["/bin/cargo +nightly -vV", "cargo build --help", "go env GOPATH", "tox --version"]
                .into_iter()
                .all(is)
        );
        assert!(
            !["cargo", "cargo run -- --help", "pytest -v", "make help", "ninja -v"]
                .into_iter()
                .any(is)
        );
    }
}
