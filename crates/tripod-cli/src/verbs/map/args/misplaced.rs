//! Detects words that became part of COMMAND by mistake: options of `tripod map`, arguments without
//! `:::`, and shell operators.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::{Arg, Args, Command};
use tripod_text::printable::one_line;

use super::MapArgs;
use tripod_batch::engine::Advice;
use tripod_batch::template::quote;

/// The hints to print if commands fail, or if there are no arguments.
pub(crate) fn advice(command: &[OsString]) -> Advice {
    Advice {
        if_failed: misplaced_option(command),
        if_empty: missing_separator(command),
        ..Advice::default()
    }
}

/// A warning about a word that GNU parallel would give to a shell as an operator.
pub(crate) fn operator_as_word(command: &[OsString]) -> Option<String> {
    // A `;` is not an operator if it ends the command that `find` runs.
    let is_for_find = |word: &OsString| {
        word == ";"
            && command.iter().any(|word| {
                ["-exec", "-execdir", "-ok", "-okdir"].iter().any(|action| word == action)
            })
    };
    let mut words = command.iter().skip(1);
    let operator = words.find(|word| is_operator(word.as_bytes()) && !is_for_find(word))?;
    Some(format!(
        "{} goes to the command as a word; for a shell to read it, quote the whole command as one \
         word, or use `tripod parallel`",
        quoted(operator)
    ))
}

/// Whether `word` is an operator, a redirection with its file, or a placeholder that ends a
/// command.
fn is_operator(word: &[u8]) -> bool {
    let redirection = match word {
        [b'0'..=b'9' | b'&', rest @ ..] => rest,
        _ => word,
    };
    match redirection {
        // This is a comparison such as `>=`, not a redirection. The next arm excludes a tag such as
        // `<b>`.
        [b'<' | b'>', b'=', ..] => false,
        [b'<', rest @ ..] => !rest.contains(&b'>'),
        [b'>', ..] => true,
        _ => matches!(word, b"|" | b"||" | b"|&" | b"&" | b"&&" | b";" | [b'{', .., b'}', b';']),
    }
}

/// A hint if the blank after `:::` is missing, or if the last word is an existing file. Such a file
/// is probably an argument for which `:::` is missing.
fn missing_separator(command: &[OsString]) -> Option<String> {
    if let Some(word) = command.iter().find(|word| word.as_bytes().starts_with(b":::")) {
        return Some(format!("{} is a word of the command; write a blank after :::", quoted(word)));
    }
    let last = command.get(1..)?.last().filter(|word| Path::new(word).exists())?;
    Some(format!("if {} is an argument, write ::: before the first one", quoted(last)))
}

/// Quotes a word for the shell, to show it in a message.
pub(crate) fn quoted(word: &OsStr) -> String {
    one_line(OsStr::from_bytes(&quote(word.as_bytes())))
}

/// A hint if a word of the command looks like an option of `tripod map`.
///
/// Such a word may also be meant for the program. So only words after the last placeholder count,
/// because people append the options that they have forgotten. A short option counts only after a
/// shell script, because a script contains the options of its programs itself.
fn misplaced_option(command: &[OsString]) -> Option<String> {
    let has_placeholder = |word: &OsString| word.to_string_lossy().contains('{');
    let first = command.iter().rposition(has_placeholder).unwrap_or(0) + 1;
    let is_script = command.first()?.as_bytes().contains(&b' ');
    let prefix = if is_script { "-" } else { "--" };
    // Most commands have no candidate; skip building the list of options for them.
    let mut candidates = command.iter().skip(first).filter_map(|word| word.to_str());
    candidates.clone().find(|word| word.starts_with(prefix))?;
    let options = MapArgs::augment_args(Command::new(""));
    // Many programs have a `--threads` of their own.
    let is_rare = |arg: &&Arg| !arg.is_hide_set() && arg.get_id() != "threads";
    let is_ours = |word: &str| options.get_arguments().filter(is_rare).any(|it| has_name(it, word));
    let misplaced =
        candidates.find(|word| word.starts_with(prefix) && is_ours(word)).map(one_line)?;
    Some(format!(
        "{misplaced} went to the command; options of tripod map come before it: \
         tripod map {misplaced} ... COMMAND"
    ))
}

/// Whether `word` is a name of `option`, with or without a value.
fn has_name(option: &Arg, word: &str) -> bool {
    match word.strip_prefix("--").map(|name| name.split('=').next()) {
        Some(name) => {
            let aliases = option.get_all_aliases().unwrap_or_default();
            option.get_long() == name || name.is_some_and(|name| aliases.contains(&name))
        }
        None => word.chars().nth(1).is_some_and(|letter| {
            let aliases = option.get_all_short_aliases().unwrap_or_default();
            option.get_short() == Some(letter) || aliases.contains(&letter)
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_among_words_are_named() {
        let is_named = |line: &str| {
            operator_as_word(&line.split(' ').map(OsString::from).collect::<Vec<_>>()).is_some()
        };
        for word in
            [">", ">>", "<", "|", "||", "&&", "&", ";", "2>&1", "&>", ">{}.out", "<{}", "{};"]
        {
            assert!(is_named(&format!("echo {word} a")), "{word}");
        }
        for line in ["a>b", "echo <{}> >=2 a|b 2 s/a/b/;", "find {} -exec ls ;"] {
            assert!(!is_named(line), "{line}");
        }
    }

    #[test]
    fn only_an_option_of_ours_behind_the_last_placeholder_is_named() {
        let named = |words: &[&str]| {
            let words: Vec<_> = words.iter().map(OsString::from).collect();
            misplaced_option(&words).and_then(|text| text.split(' ').next().map(str::to_owned))
        };
        assert_eq!(named(&["xz {}", "--jobs", "4"]).as_deref(), Some("--jobs"));
        assert_eq!(named(&["xz", "{}", "--mem=2G"]).as_deref(), Some("--mem=2G"));
        assert_eq!(named(&["xz", "--lb"]).as_deref(), Some("--lb"));
        assert_eq!(named(&["xz", "--jobs", "4", "{}"]), None);
        assert_eq!(named(&["xz", "{}", "--threads=4", "-k"]), None);
        assert_eq!(named(&["wc -l {}", "-k"]).as_deref(), Some("-k"));
        assert_eq!(named(&["wc -l", "-P2"]).as_deref(), Some("-P2"));
        assert_eq!(named(&["wc -l {}", "-Z", "-"]), None);
    }
}
