//! Makes untrusted names, commands and messages safe to print on a terminal.
//!
//! Some characters control the terminal or are invisible, so a file name could clear the screen,
//! hide the line above it or look like another name. They are replaced by escapes as in Rust
//! (`\u{1b}`, `\u{202e}`), and so are bytes that are not valid UTF-8 (`\xff`).
//!
//! Only text for people is escaped. JSON and the output of commands stay unchanged. A command line
//! that may be run again, such as one in a job log, is escaped in the syntax of the shell instead.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use clap::error::{ContextKind, ContextValue};
use tripod_encoding::is_hidden;

/// Escapes `text` for one line: trims its ends, and turns line breaks and tabs into blanks.
pub fn one_line(text: impl AsRef<OsStr>) -> String {
    escaped(text.as_ref().as_bytes().trim_ascii())
}

/// Escapes a message with several lines. Untrusted text in it must already be [on one
/// line](one_line), or it could add lines.
pub fn lines(message: &str) -> String {
    message.split('\n').map(|line| escaped(line.as_bytes())).collect::<Vec<_>>().join("\n")
}

/// Escapes `text` for one line, and cuts the line to at most `width_max` characters.
pub fn label(text: impl AsRef<OsStr>, width_max: usize) -> String {
    let mut label = one_line(text);
    if label.chars().count() > width_max {
        label = label.chars().take(width_max.saturating_sub(1)).chain(['\u{2026}']).collect();
    }
    label
}

/// An argument on one line of at most `width_max` characters. A path keeps its end, because long
/// paths often begin alike. Text with a slash and no blanks counts as a path even if the file does
/// not exist yet.
pub fn argument_label(text: impl AsRef<OsStr>, is_file: bool, width_max: usize) -> String {
    let label = one_line(text);
    let surplus = label.chars().count().saturating_sub(width_max);
    let is_path = is_file || (label.contains('/') && !label.contains(' '));
    if is_path && surplus > 0 {
        return std::iter::once('\u{2026}').chain(label.chars().skip(surplus + 1)).collect();
    }
    self::label(label, width_max)
}

/// Returns a shell command that does the same as `command`, but contains no hidden characters
/// except those in `kept`.
///
/// Most commands stay unchanged. The others become `eval $'...'`, which bash, zsh and ksh support.
pub fn command<'a>(command: &'a OsStr, kept: &[char]) -> Cow<'a, [u8]> {
    let bytes = command.as_bytes();
    let needs_escape = |character: char| is_hidden(character) && !kept.contains(&character);
    let is_plain = std::str::from_utf8(bytes).is_ok_and(|text| !text.contains(needs_escape));
    if is_plain {
        return bytes.into();
    }
    let mut text = "eval $'".to_owned();
    let octal = |bytes: &[u8]| bytes.iter().map(|byte| format!("\\{byte:03o}")).collect::<String>();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\'' | '\\' => text.extend(['\\', character]),
                '\t' if needs_escape('\t') => text.push_str("\\t"),
                _ if needs_escape(character) => {
                    text.push_str(&octal(character.encode_utf8(&mut [0; 4]).as_bytes()));
                }
                _ => text.push(character),
            }
        }
        text.push_str(&octal(chunk.invalid()));
    }
    text.push('\'');
    text.into_bytes().into()
}

/// Escapes the word of the command line that a usage error quotes.
pub fn usage_error(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand]
    {
        if let Some(ContextValue::String(word)) = error.get(kind)
            && word.contains(is_hidden)
        {
            let word = ContextValue::String(one_line(word));
            error.insert(kind, word);
            // clap's suggestion repeats the unescaped word, mixed with colour codes, so it is
            // removed.
            error.remove(ContextKind::Suggested);
        }
    }
    error
}

fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\t' | '\n' | '\r' => text.push(' '),
                _ if is_hidden(character) => text.extend(character.escape_unicode()),
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    text
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_long_path_keeps_its_end() {
        assert_eq!(argument_label("in/some/folder/a.txt", false, 10), "\u{2026}der/a.txt");
        assert_eq!(argument_label("one two/three four", true, 10), "\u{2026}hree four");
        assert_eq!(argument_label("one two/three four", false, 10), "one two/t\u{2026}");
        assert_eq!(argument_label("a/b", true, 3), "a/b");
    }

    #[test]
    fn hidden_characters_are_escaped() {
        for (text, expected) in [
            (" out of\n\tink\r\n", "out of  ink"),
            ("a\u{1b}[2J\u{7f}\u{85}\u{9b}b", "a\\u{1b}[2J\\u{7f}\\u{85}\\u{9b}b"),
            ("gpj.\u{202e}exe\u{2066}", "gpj.\\u{202e}exe\\u{2066}"),
            ("a\u{200b}\u{feff}\u{e0041}", "a\\u{200b}\\u{feff}\\u{e0041}"),
            (
                "e\u{301} \u{4e2d}\u{3000}\u{2764}\u{fe0f}",
                "e\u{301} \u{4e2d}\u{3000}\u{2764}\u{fe0f}",
            ),
        ] {
            assert_eq!(one_line(text), expected);
        }
        assert_eq!(one_line(OsStr::from_bytes(b"a\xff\xc3")), "a\\xff\\xc3");
        assert_eq!(lines("two\n  lines\x07"), "two\n  lines\\u{7}");
    }

    #[test]
    fn a_label_is_truncated() {
        assert_eq!(label("abcdef", 6), "abcdef");
        assert_eq!(label("abcdef", 4), "abc\u{2026}");
    }

    #[test]
    fn an_escaped_command_is_equivalent() {
        let plain = "printf %s 'a  b'\n";
        assert_eq!(command(OsStr::new(plain), &['\n']), plain.as_bytes());
        let hidden = b"printf %s 'a\tb\\' \"it's \x1b[31m\xff\xe2\x80\xae\";\nprintf '\\t!' # \t";
        let shown = command(OsStr::from_bytes(hidden), &['\n']);
        assert!(shown.starts_with(b"eval $'printf %s \\'a\\tb\\\\\\' "), "{shown:?}");
        let text = std::str::from_utf8(&shown).unwrap();
        assert!(!text.contains(|character| is_hidden(character) && character != '\n'), "{text}");
        let output = |shell: &str, program: &[u8]| {
            Command::new(shell).arg("-c").arg(OsStr::from_bytes(program)).output().unwrap().stdout
        };
        assert_eq!(output("bash", &shown), output("sh", hidden));
        assert_eq!(output("sh", hidden), b"a\tb\\it's \x1b[31m\xff\xe2\x80\xae\t!");
    }
}
