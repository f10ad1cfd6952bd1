//! Suggests the verb that the user probably meant by an unknown word.
//!
//! clap's own measure of similarity misses swapped letters in short words, and finds unrelated
//! words alike.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue};

/// The verbs of other programs, and Tripod's verbs for the same purpose. A verb is suggested only
/// if it exists at that place in the command line.
const SYNONYMS: [(&[&str], &[&str]); 17] = [
    (&["status", "stat", "stats", "state"], &["top", "ls", "why", "check"]),
    (&["list", "ls", "ps", "jobs", "tasks"], &["ls", "show"]),
    (&["info", "inspect", "describe", "get"], &["show"]),
    (&["watch", "monitor"], &["top"]),
    (&["tail", "follow", "output"], &["log"]),
    (&["kill", "stop", "abort"], &["cancel"]),
    (&["rm", "remove", "delete", "revoke", "clean", "purge"], &["prune", "rm", "remove"]),
    (&["submit", "enqueue"], &["add"]),
    (&["create", "new", "init"], &["add", "generate", "new"]),
    (&["start", "daemon"], &["serve", "run"]),
    (&["exec", "each", "foreach"], &["map", "run"]),
    (&["restart", "rerun"], &["retry"]),
    (&["unpause", "continue"], &["resume"]),
    (&["backup", "restore", "repair"], &["data"]),
    (&["encrypt"], &["seal"]),
    (&["decrypt", "unseal"], &["open"]),
    (&["keygen"], &["key"]),
];

/// Replaces the suggestions in `error`, if it is about an unknown verb among `words`.
pub(crate) fn suggest(error: &mut clap::Error, definition: &Command, words: &[OsString]) {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else {
        return;
    };
    let before = words.iter().skip(1).take_while(|word| **word != **typed);
    let parent = before.fold(definition, |verb, word| verb.find_subcommand(word).unwrap_or(verb));
    let verbs = parent.get_subcommands().filter(|verb| !verb.is_hide_set());
    let verbs = Vec::from_iter(verbs.map(Command::get_name).chain(["help"]));
    let meant = Vec::from_iter(meant(&typed.to_lowercase(), &verbs).into_iter().map(String::from));
    error.remove(ContextKind::SuggestedSubcommand);
    if !meant.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(meant));
    }
}

/// The synonyms of `typed` among `verbs`. If there are none, the verbs that `typed` misspells or
/// abbreviates.
fn meant<'a>(typed: &str, verbs: &[&'a str]) -> Vec<&'a str> {
    let synonyms = SYNONYMS.iter().filter(|(theirs, _)| theirs.contains(&typed));
    let synonyms = synonyms.flat_map(|(_, ours)| ours.iter().copied());
    let synonyms = Vec::from_iter(synonyms.filter(|verb| verbs.contains(verb)));
    if !synonyms.is_empty() {
        return synonyms;
    }
    let edits = |verb: &str| {
        let is_abbreviated = typed.len() > 1 && verb.starts_with(typed);
        if is_abbreviated { 0 } else { strsim::osa_distance(typed, verb) }
    };
    let edits_max = (typed.len() / 3).clamp(1, 2);
    let fewest = verbs.iter().map(|verb| edits(verb)).fold(edits_max, usize::min);
    verbs.iter().copied().filter(|verb| edits(verb) == fewest).collect()
}
