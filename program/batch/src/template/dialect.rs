//! Whether a script means the same to `sh` and to bash.
//!
//! The features that only bash has cannot all be listed, so this recognises plain scripts instead.
//! If in doubt, a script does not count as plain.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

/// The builtins and reserved words of bash, except for the ones that behave the same in `sh`.
const BASH_WORDS: &str = ". alias bg bind builtin caller case command compgen complete compopt coproc declare dirs disown \
    enable eval exec export fc fg function getopts hash help history jobs kill let local logout mapfile popd printf \
    pushd read readarray readonly select set shopt source suspend test time times trap type typeset ulimit umask \
    unalias unset wait";

/// Variables that bash does not let a script set.
const READ_ONLY: [&str; 3] = ["UID=", "EUID=", "GROUPS="];

/// Whether `text` is a plain script, which only starts programs and uses quotes, patterns, pipes
/// and redirections. The `parameters` matter because shells differ in how `echo` prints options and
/// backslashes.
pub(super) fn is_plain(text: &[u8], parameters: &[OsString]) -> bool {
    let is_special = |word: &[u8]| BASH_WORDS.split(' ').any(|name| name.as_bytes() == word);
    has_plain_syntax(text) && !words(text).any(is_special) && !has_echo_with_options(text) && {
        let is_text = |value: &OsString| {
            !value.as_bytes().starts_with(b"-") && !value.as_bytes().contains(&b'\\')
        };
        !words(text).any(|word| word == b"echo") || parameters.iter().all(is_text)
    }
}

/// Whether `$1` may mean something else somewhere in `text`: in a function, or after `shift` or
/// `set --`.
pub(crate) fn may_change_parameters(text: &[u8]) -> bool {
    let is_change =
        |word: &[u8]| matches!(word, b"shift" | b"set" | b"function" | b"source" | b"." | b"eval");
    let mut opened = text.split(|byte| *byte == b'(').skip(1);
    words(text).any(is_change) || opened.any(|rest| rest.trim_ascii_start().starts_with(b")"))
}

fn has_plain_syntax(mut rest: &[u8]) -> bool {
    loop {
        rest = match rest {
            [] => return true,
            [b'&', b'&', after @ ..] | [b'>', b'&', b'0'..=b'9', after @ ..] => after,
            [b'<', b'<', ..] | [b'+', b'=', ..] | [b'0'..=b'9', b'0'..=b'9', b'<' | b'>', ..] => {
                return false;
            }
            [b'$', b'{', after @ ..] => {
                match after.split_at(after.iter().take_while(|byte| byte.is_ascii_digit()).count())
                {
                    ([_, ..], [b'}', after @ ..]) => after,
                    _ => return false,
                }
            }
            [b'$' | b'&' | b'`' | b'\\' | b'(' | b'[' | b'{' | b'~' | b'!', ..] => return false,
            [_, after @ ..] => after,
        };
    }
}

/// Splits a script roughly into words. Quotes separate words too.
fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    text.split(|byte| b" \t\n;&|<>()'\"`".contains(byte)).filter(|word| !word.is_empty())
}

fn has_echo_with_options(text: &[u8]) -> bool {
    let mut pairs = words(text).zip(words(text).skip(1));
    pairs.any(|(word, next)| word == b"echo" && next.starts_with(b"-") && next != b"-n")
}

/// Whether `text` has an `echo -n`. The `sh` of macOS may print that option, as POSIX allows.
pub(super) fn has_echo_without_newline(text: &[u8]) -> bool {
    words(text).zip(words(text).skip(1)).any(|(word, next)| word == b"echo" && next == b"-n")
}

/// Whether `text` works only in `sh`: it sets a variable that belongs to bash.
pub(super) fn needs_sh(text: &[u8]) -> bool {
    let sets = |word: &[u8]| READ_ONLY.iter().any(|name| word.starts_with(name.as_bytes()));
    words(text).any(sets) && !is_for_bash(text)
}

/// Whether `text` uses one of the best-known features of bash that `sh` lacks.
pub(super) fn is_for_bash(text: &[u8]) -> bool {
    const WORDS: [&str; 6] = ["source", "pushd", "==", "declare", "shopt", "function"];
    let has_list = |word: &[u8]| {
        let mut insides = word.split(|byte| *byte == b'{').skip(1);
        insides
            .any(|inside| inside.iter().take_while(|byte| **byte != b'}').any(|byte| *byte == b','))
    };
    has_operators(text)
        || has_echo_with_options(text)
        || words(text)
            .any(|word| WORDS.iter().any(|known| known.as_bytes() == word) || has_list(word))
}

/// The commands that make bash behave as the script `text` may expect of `sh`. They go before the
/// script, on its first line.
pub(super) fn options_for_bash(text: &[u8], is_sh_dash: bool) -> String {
    let mut options = String::new();
    if has_operators(text) {
        return options;
    }
    let has_escape = |command: &[u8]| {
        words(command).any(|word| word == b"echo")
            && !has_echo_with_options(command)
            && command.windows(2).any(|pair| pair[0] == b'\\' && b"abcefnrtv0".contains(&pair[1]))
    };
    if is_sh_dash && text.split(|byte| b";|\n".contains(byte)).any(has_escape) {
        options.push_str(OPTIONS[0]);
    }
    if words(text).any(|word| word == b"set") {
        // As in `sh`, make `set -e` apply within `$(...)` too. Bash has this option since 4.4.
        options.push_str(OPTIONS[1]);
    }
    options
}

const OPTIONS: [&str; 2] = ["shopt -s xpg_echo; ", "shopt -s inherit_errexit 2>/dev/null; "];

/// A script without its [`options_for_bash`].
pub(super) fn without_options(text: &[u8]) -> &[u8] {
    OPTIONS.iter().fold(text, |text, option| text.strip_prefix(option.as_bytes()).unwrap_or(text))
}

/// Whether a program has operators of bash, outside of quotes.
fn has_operators(text: &[u8]) -> bool {
    const OPERATORS: [&[u8]; 7] = [b"&>", b"|&", b"<<<", b"<(", b">(", b"[[ ", b"pipefail"];
    let mut quote = None;
    let mut rest = text;
    while let [byte, after @ ..] = rest {
        match (quote, byte) {
            (None, b'\'') if text[..text.len() - rest.len()].ends_with(b"$") => return true,
            (None, b'\'' | b'"') => quote = Some(*byte),
            (Some(open), byte) if open == *byte => quote = None,
            (None, _) if OPERATORS.iter().any(|operator| rest.starts_with(operator)) => {
                return true;
            }
            (None | Some(b'"'), b'\\') => {
                rest = after.get(1..).unwrap_or_default();
                continue;
            }
            _ => {}
        }
        rest = after;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scripts_that_start_programs_are_plain() {
        let value = |text: &str| [OsString::from(text)];
        for text in
            ["xz -9 -c \"${1}\" | wc -c > a 2>&1 && cd b; exit 3", "echo -n \"${1}\"", "cat *.txt"]
        {
            assert!(is_plain(text.as_bytes(), &value("a")), "{text}");
        }
        for text in [
            "a >& b",
            "a+=b",
            "ls ${1:2}",
            "ls $RANDOM",
            "time ls",
            "ls 10> a",
            "ls [^a]",
            "echo '-e' a",
        ] {
            assert!(!is_plain(text.as_bytes(), &value("a")), "{text}");
        }
        assert!(!is_plain(b"echo \"${1}\"", &value("C:\\new")));
    }

    #[test]
    fn an_echo_without_a_newline_is_found() {
        assert!(has_echo_without_newline(b"cd a; echo -n b | wc -c"));
        assert!(!has_echo_without_newline(b"echo b | sort -n"));
    }

    #[test]
    fn operators_of_bash_count_outside_of_quotes() {
        for text in
            ["sort a &> b", "a |& b", "diff <(a) b", "[[ -e a ]] && b", "cat <<< a", "echo $'a'"]
        {
            assert!(has_operators(text.as_bytes()), "{text}");
        }
        for text in [
            "grep '[[ ' a",
            "echo \"a &> b\"",
            "a > b 2>&1",
            "echo \\<\\<\\< a",
            "cat <<E\nE",
            "a && b",
            "it\\'s &",
            "",
        ] {
            assert!(!has_operators(text.as_bytes()), "{text}");
        }
    }
}
