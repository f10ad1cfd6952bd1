//! Decides which engines get each word of `--engine-arg`.
//!
//! An option such as `slurm:--partition=short` goes only to the engine that it names. Other options
//! go to all engines, except that `ssh` has no long options. A word that is no option is the value
//! of the option before it.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use super::{EngineOptions, PlanError, Target};

/// An engine that takes arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ArgumentEngine {
    Ssh,
    Slurm,
    Kubernetes,
}

const PREFIXES: [(&str, ArgumentEngine); 3] = [
    ("ssh:", ArgumentEngine::Ssh),
    ("slurm:", ArgumentEngine::Slurm),
    ("k8s:", ArgumentEngine::Kubernetes),
];

impl ArgumentEngine {
    fn of(target: &Target) -> Option<Self> {
        match target {
            Target::Logins(_) => Some(Self::Ssh),
            Target::Slurm => Some(Self::Slurm),
            Target::Kubernetes => Some(Self::Kubernetes),
            Target::Exec(_) => None,
        }
    }
}

impl EngineOptions {
    /// The words for `taker`.
    pub(super) fn arguments_for(&self, taker: ArgumentEngine) -> Vec<OsString> {
        let own = self.addressed_words().filter(|(takers, _)| takers.contains(&taker));
        own.map(|(_, word)| word.to_owned()).collect()
    }

    /// # Errors
    /// If a word names an engine that the run does not have.
    pub(super) fn check_arguments(&self) -> Result<(), PlanError> {
        let is_absent =
            |word: &OsString| addressed(word).is_some_and(|(it, _)| !self.takers().contains(&it));
        if self.engine_args.iter().any(is_absent) { Err(PlanError::NoTaker) } else { Ok(()) }
    }

    /// A warning if some word goes to no engine, or to several, which rarely give it the same
    /// meaning.
    pub fn doubt_of_arguments(&self) -> Option<String> {
        let (takers, word) = self.addressed_words().find(|(takers, _)| takers.len() != 1)?;
        let word = tripod_text::printable::one_line(word);
        Some(if takers.is_empty() {
            "--engine-arg has no effect on exec:; add the word to the command".to_owned()
        } else {
            format!(
                "--engine-arg={word} goes to several engines; put ssh:, slurm: or k8s: before it to choose one"
            )
        })
    }

    fn takers(&self) -> Vec<ArgumentEngine> {
        let is_used = |taker: &ArgumentEngine| {
            self.targets.iter().any(|it| ArgumentEngine::of(it) == Some(*taker))
        };
        PREFIXES.into_iter().map(|(_, taker)| taker).filter(is_used).collect()
    }

    /// Each word without its prefix, and the engines that get it.
    fn addressed_words(&self) -> impl Iterator<Item = (Vec<ArgumentEngine>, &OsStr)> {
        let mut takers = self.takers();
        self.engine_args.iter().map(move |word| {
            if let Some((taker, option)) = addressed(word) {
                takers = vec![taker];
                return (takers.clone(), option);
            }
            if word.as_bytes().starts_with(b"-") {
                takers = self.takers();
            }
            if word.as_bytes().starts_with(b"--") && takers.len() > 1 && self.ssh.is_none() {
                takers.retain(|taker| *taker != ArgumentEngine::Ssh);
            }
            (takers.clone(), word.as_os_str())
        })
    }
}

/// The engine that `word` names, and the option after that prefix.
fn addressed(word: &OsStr) -> Option<(ArgumentEngine, &OsStr)> {
    PREFIXES.into_iter().find_map(|(prefix, taker)| {
        let option =
            word.as_bytes().strip_prefix(prefix.as_bytes()).filter(|it| it.starts_with(b"-"))?;
        Some((taker, OsStr::from_bytes(option)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(targets: &str, words: &str) -> EngineOptions {
        EngineOptions {
            targets: targets.split(' ').map(|it| it.parse().unwrap()).collect(),
            engine_args: words.split(' ').map(OsString::from).collect(),
            ..EngineOptions::default()
        }
    }

    #[test]
    fn each_engine_gets_its_own_options_with_their_values() {
        let options =
            options("ssh://a slurm k8s", "ssh:-J gate slurm:-p short k8s:-n ssh:x -v --quiet");
        let words = PREFIXES.map(|(_, taker)| options.arguments_for(taker).join(OsStr::new(" ")));
        assert_eq!(words, ["-J gate -v", "-p short -v --quiet", "-n ssh:x -v --quiet"]);
        assert!(
            options.doubt_of_arguments().unwrap().starts_with("--engine-arg=-v goes to several")
        );
    }

    #[test]
    fn a_word_that_reaches_no_engine_is_reported() {
        assert_eq!(options("ssh://a slurm", "--partition short").doubt_of_arguments(), None);
        assert!(options("exec:env", "-v").doubt_of_arguments().unwrap().contains("no effect"));
        assert!(options("slurm", "ssh:-v").check_arguments().is_err());
    }
}
