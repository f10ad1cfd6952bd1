//! Reads public keys from files: single keys, lists with comments, and mails with wrapped lines.
//!
//! A commented-out key must be ignored, since its owner must not be able to open the file. A word
//! that may be a damaged key must not be ignored, since its owner could not open the file.

use std::fs::File;
use std::io::{self, Read};
use std::iter::Peekable;
use std::path::Path;
use std::str::FromStr;

use tripod::memory::sealed::{Recipient, TextError, Verifier};
use tripod_os::private;
use tripod_text::console::say;
use tripod_text::text_file;

const FILE_BYTES_MAX: u64 = 1 << 20;
/// When a key that a mail program has wrapped is joined again, no word is added beyond this length.
const KEY_CHARS_MAX: usize = 4096;
/// A word with at least this many key characters in a row may be a key of another program, and so
/// is not ignored as plain text.
const FOREIGN_KEY_CHARS_MIN: usize = 32;

const RECIPIENT: &str = "tripod_recipient";
const VERIFIER: &str = "tripod_verifier";

/// Why public keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PublicKeyError {
    #[error("cannot read {name}: {error}")]
    Read { name: String, error: io::Error },
    #[error("{name} is larger than {FILE_BYTES_MAX} bytes, the limit for a file with public keys")]
    TooLong { name: String },
    #[error("{name}, line {line}: {problem}")]
    Line { name: String, line: usize, problem: LineProblem },
    #[error("there is no key in {name} that begins with {start}; `tripod key show` prints one")]
    Missing { name: String, start: &'static str },
}

/// The problem with a line. The line itself is not shown, since it may be a secret key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LineProblem {
    #[error(transparent)]
    Key(#[from] TextError),
    #[error(
        "this is neither a key from `tripod key show` nor a comment; correct it, or begin the \
         line with #"
    )]
    Unknown,
    #[error("this is JSON; use the output of `tripod key show` without --json")]
    Json,
    #[error("there is text before the key; remove it, or begin the line with # to ignore the key")]
    TextBeforeKey,
}

/// Returns the recipients in an argument: a key, or a file with keys.
pub(crate) fn recipients(argument: &str) -> Result<Vec<Recipient>, PublicKeyError> {
    let keys = PublicKeys::of(argument)?.recipients;
    if keys.is_empty() { Err(missing(argument, RECIPIENT)) } else { Ok(keys) }
}

/// Returns the signers in an argument: a key, or a file with keys.
pub(crate) fn verifiers(argument: &str) -> Result<Vec<Verifier>, PublicKeyError> {
    let keys = PublicKeys::of(argument)?.verifiers;
    if keys.is_empty() { Err(missing(argument, VERIFIER)) } else { Ok(keys) }
}

fn missing(argument: &str, start: &'static str) -> PublicKeyError {
    PublicKeyError::Missing { name: name(argument), start }
}

/// Shortens the argument for messages, since keys are long.
fn name(argument: &str) -> String {
    if is_literal_key(argument) {
        argument.chars().take(40).chain("...".chars()).collect()
    } else {
        argument.to_owned()
    }
}

fn is_literal_key(argument: &str) -> bool {
    argument.starts_with("tripod_") && !Path::new(argument).exists()
}

fn read(path: &str) -> Result<String, PublicKeyError> {
    let name = || path.to_owned();
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| {
        if private::everybody_can_write(&file.metadata()?) {
            say(format_args!("every user of this machine can add keys to {path}"));
        }
        file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)
    });
    match read {
        Err(error) => Err(PublicKeyError::Read { name: name(), error }),
        Ok(len) if len as u64 > FILE_BYTES_MAX => Err(PublicKeyError::TooLong { name: name() }),
        Ok(_) => Ok(text_file::decode_lossy(&bytes)),
    }
}

#[derive(Debug, Default)]
struct PublicKeys {
    recipients: Vec<Recipient>,
    verifiers: Vec<Verifier>,
}

impl PublicKeys {
    fn of(argument: &str) -> Result<Self, PublicKeyError> {
        let keys = if is_literal_key(argument) {
            Self::parse(argument)
        } else {
            Self::parse(&read(argument)?)
        };
        keys.map_err(|(line, problem)| PublicKeyError::Line { name: name(argument), line, problem })
    }

    /// Parses a text in which each line is a comment or has keys, optionally followed by a label.
    ///
    /// Other lines are refused, since they may be damaged keys, whose owners could not open the
    /// file. Only a text with a wrapped key counts as a mail, where other lines are normal.
    fn parse(text: &str) -> Result<Self, (usize, LineProblem)> {
        // Convert CRLF first. Otherwise each CRLF would count as two line ends.
        let text = text.replace("\r\n", "\n");
        let mut words = words(&text).peekable();
        let mut keys = Self::default();
        let mut key_line = 0;
        let mut text_line = 0;
        let mut unknown_line = None;
        let mut is_mail = false;
        let unknown = if text.trim_start().starts_with('{') {
            LineProblem::Json
        } else {
            LineProblem::Unknown
        };
        while let Some(word) = words.next() {
            if let Some(last_line) = keys.take(&word, &mut words)? {
                if text_line == word.line {
                    return Err((word.line, LineProblem::TextBeforeKey));
                }
                is_mail |= last_line != word.line;
                key_line = last_line;
            } else if may_be_key(word.text) {
                return Err((word.line, unknown));
            } else {
                text_line = word.line;
                if key_line != word.line {
                    unknown_line.get_or_insert(word.line);
                }
            }
        }
        let is_empty = keys.recipients.is_empty() && keys.verifiers.is_empty();
        match unknown_line {
            Some(line) if !is_mail && !is_empty => Err((line, LineProblem::Unknown)),
            _ => Ok(keys),
        }
    }

    /// If a key begins with `word`, adds that key, and returns the line where it ends.
    fn take<'a>(
        &mut self,
        word: &Word<'a>,
        rest: &mut Peekable<impl Iterator<Item = Word<'a>>>,
    ) -> Result<Option<usize>, (usize, LineProblem)> {
        if word.text.starts_with(RECIPIENT) {
            let (key, last_line) = parse_key(word, rest)?;
            self.recipients.push(key);
            Ok(Some(last_line))
        } else if word.text.starts_with(VERIFIER) {
            let (key, last_line) = parse_key(word, rest)?;
            self.verifiers.push(key);
            Ok(Some(last_line))
        } else {
            Ok(None)
        }
    }
}

struct Word<'a> {
    /// Counted from 1.
    line: usize,
    text: &'a str,
}

/// Returns the words of `text`, without comments and the `>` of quoted lines in mails.
fn words(text: &str) -> impl Iterator<Item = Word<'_>> {
    text.split(['\n', '\r']).zip(1..).flat_map(|(line, number)| {
        let line = line.trim_start_matches(|c| c == '>' || is_blank(c));
        let line = line.split('#').next().unwrap_or_default();
        let words = line.split(is_blank).filter(|word| !word.is_empty());
        words.map(move |text| Word { line: number, text })
    })
}

/// Whether `c` separates words: white space, and invisible characters from copied text or, as
/// byte-order marks, from joined files.
fn is_blank(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}' | '\u{2060}' | '\u{ad}')
}

/// Parses the key that begins with `first`; if a mail program has wrapped it, it continues in the
/// next words. Also returns its last line.
fn parse_key<'a, K: FromStr<Err = TextError>>(
    first: &Word<'a>,
    rest: &mut Peekable<impl Iterator<Item = Word<'a>>>,
) -> Result<(K, usize), (usize, LineProblem)> {
    let mut key = first.text.to_owned();
    let mut line = first.line;
    loop {
        match key.parse() {
            Ok(key) => return Ok((key, line)),
            Err(error) => match rest.next_if(|next| continues(&key, next.text)) {
                Some(next) => {
                    key.push_str(next.text);
                    line = next.line;
                }
                None => return Err((first.line, error.into())),
            },
        }
    }
}

/// Whether `word` can continue an incomplete key.
fn continues(key: &str, word: &str) -> bool {
    let is_key_char = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit();
    key.len() + word.len() <= KEY_CHARS_MAX && word.bytes().all(is_key_char)
}

/// Whether `word` may be a key of another program, or a damaged or incomplete key. URLs do not
/// count as keys.
fn may_be_key(word: &str) -> bool {
    let is_key_char =
        |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=' | '-' | '_');
    let mut parts = word.split(|c| !is_key_char(c));
    let is_long = |part: &str| {
        part.len() >= FOREIGN_KEY_CHARS_MIN && part.contains(|c: char| c.is_alphanumeric())
    };
    word.contains("tripod_") || (!word.contains("://") && parts.any(is_long))
}

#[cfg(test)]
mod tests {
    use tripod::memory::sealed::{Key, Keyring};

    use super::*;

    /// The output of `tripod key show` of two people.
    fn two_people() -> [String; 2] {
        [(); 2].map(|()| {
            let keyring = Keyring::generate(0).unwrap();
            let Key { identity, signer, .. } = keyring.newest();
            format!("{}\n{}\n", identity.recipient(), signer.verifier())
        })
    }

    /// The number of recipients and signers in a text, or the refused line and the reason.
    fn count(text: &str) -> Result<(usize, usize), (usize, LineProblem)> {
        PublicKeys::parse(text).map(|keys| (keys.recipients.len(), keys.verifiers.len()))
    }

    fn prefixed(mark: &str, text: &str) -> String {
        text.lines().map(|line| format!("{mark}{line}\n")).collect()
    }

    fn wrapped(text: &str) -> String {
        let lines = text.lines().flat_map(|line| line.as_bytes().chunks(72));
        lines.map(|line| format!("{}\n", str::from_utf8(line).unwrap())).collect()
    }

    #[test]
    fn lists_and_mails_with_keys_are_parsed() {
        let [ann, bob] = two_people();
        let labelled = ann.replace('\n', " ann@laptop\n");
        for text in [
            format!("{ann}{bob}"),
            format!("{ann}{bob}").replace('\n', " "),
            format!("\u{feff}{ann}\n\n\u{feff}{bob}"),
            format!("# Ann\n{ann}  # Bob, since May\n{bob}"),
            format!("{}{bob}", ann.replace('\n', " # Ann\n")),
            format!("{labelled}{bob}"),
            format!("{ann}{bob}").replace('\n', "\r\n"),
            format!("# Ann\n{ann}{bob}").replace('\n', "\r"),
            prefixed("> ", &wrapped(&format!("{ann}{bob}"))),
            prefixed(">> ", &format!("{ann}{bob}")),
            format!("Hi,\n\nour keys:\n\n{}{}\nregards\n", wrapped(&ann), wrapped(&bob)),
        ] {
            assert_eq!(count(&text), Ok((2, 2)), "{text}");
        }
    }

    #[test]
    fn a_commented_out_key_is_ignored() {
        let [ann, bob] = two_people();
        for mark in ["# ", "#", "  # ", "> # ", "\u{feff}# "] {
            let text = format!("{ann}{}", prefixed(mark, &bob));
            assert_eq!(count(&text), Ok((1, 1)), "{text}");
        }
        assert_eq!(count(&format!("{} # {}", ann.trim_end(), bob.replace('\n', " "))), Ok((1, 1)));
        // Only `#` clearly marks a comment.
        for mark in ["// ", "; ", "-- ", "revoked: "] {
            let text = format!("{ann}{}", prefixed(mark, &bob));
            assert_eq!(count(&text), Err((3, LineProblem::TextBeforeKey)), "{text}");
        }
    }

    #[test]
    fn an_unknown_line_is_refused() {
        let [ann, bob] = two_people();
        let bare = bob.replace("tripod_recipient1_", "");
        let ssh =
            "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB7sXpTyC2Qn0nq8p4M1nYwUO4JmYkq3Xr7l0dZbFv5T bob";
        let age = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kudfvrj4s2vnffp";
        for line in [&bare, ssh, age, "bob@example.org", "bob", "/*", "tripod_recipient2_aaaa"] {
            let refused = count(&format!("{ann}\n{line}\n")).unwrap_err();
            assert_eq!(refused.0, 4, "{line}");
        }
        // A mail may contain other text, but no word that may be a key.
        let mail = wrapped(&ann);
        let next_line = mail.lines().count() + 1;
        assert_eq!(count(&format!("{mail}regards, Ann https://example.org/{age}")), Ok((1, 1)));
        for line in [&bare, ssh, age, &format!("\"{bob}\"")] {
            let refused = count(&format!("{mail}{line}"));
            assert_eq!(refused, Err((next_line, LineProblem::Unknown)), "{line}");
        }
    }

    #[test]
    fn a_damaged_key_is_refused_with_its_first_line() {
        let [ann, bob] = two_people();
        let cut = wrapped(&bob).replacen('\n', "\n\nSent from\n", 1);
        assert_eq!(count(&format!("{ann}{cut}")), Err((3, TextError::Mistyped.into())));
    }
}
