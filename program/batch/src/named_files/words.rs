//! Divides a shell command into words, and expands what can stand for a file: `~`, variables of the
//! environment, braces and wildcards. It runs nothing, so the result of `$(...)` stays unknown.

use std::env;
use std::ffi::OsStr;
use std::mem::take;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

/// The most words that the braces of one word expand to.
const ALTERNATIVES_MAX: usize = 256;

/// A word without its quotes: each byte, and whether the shell gives it a meaning.
#[derive(Debug, Default, Clone)]
pub(super) struct Word(Vec<(u8, bool)>);

impl Word {
    pub(super) fn text(&self) -> Vec<u8> {
        self.0.iter().map(|(byte, _)| *byte).collect()
    }

    /// The word in the syntax of [`glob`], if it has a wildcard.
    pub(super) fn pattern(&self) -> Option<String> {
        self.0.iter().find(|(byte, is_active)| *is_active && b"*?[".contains(byte))?;
        let mut pattern = Vec::new();
        for &(byte, is_active) in &self.0 {
            match byte {
                b'*' | b'?' | b'[' | b']' if !is_active => pattern.extend([b'[', byte, b']']),
                // Two stars mean more than one only as a whole name.
                b'*' if pattern.ends_with(b"*")
                    && !matches!(pattern[..], [b'*'] | [.., b'/', b'*']) => {}
                _ => pattern.push(byte),
            }
        }
        String::from_utf8(pattern).ok().filter(|it| glob::Pattern::new(it).is_ok())
    }

    fn add_quoted(&mut self, bytes: impl IntoIterator<Item = u8>) {
        self.0.extend(bytes.into_iter().map(|byte| (byte, false)));
    }

    /// The words that `a.{x,y}` stands for.
    fn alternatives(self) -> Vec<Self> {
        let (mut open, mut done) = (vec![self], Vec::new());
        while done.len() < ALTERNATIVES_MAX
            && let Some(Self(word)) = open.pop()
        {
            let end = word.iter().position(|it| *it == (b'}', true)).unwrap_or(0);
            let Some(start) = word[..end].iter().rposition(|it| *it == (b'{', true)) else {
                done.push(Self(word));
                continue;
            };
            let inner = &word[start + 1..end];
            // A wildcard covers a sequence such as `{1..9}`.
            let inner = if inner.windows(2).any(|it| it == [(b'.', true); 2]) {
                &[(b'*', true)]
            } else {
                inner
            };
            let parts = inner.rsplit(|it| *it == (b',', true));
            open.extend(parts.map(|part| Self([&word[..start], part, &word[end + 1..]].concat())));
        }
        done
    }
}

/// The parts of a script in which `*` can mean something else than files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Command,
    Case,
    /// Between `((` and `))`, or `[[` and `]]`.
    Expression,
    /// After `<<`.
    Text,
}

impl Place {
    /// The place after a `word` that the byte `end` has ended, before the `rest`. The word loses
    /// its wildcards unless they stand for files.
    fn after(self, word: &mut Word, end: u8, rest: &[u8]) -> Self {
        let text = word.text();
        if self != Self::Command && (self != Self::Case || b")|".contains(&end)) {
            word.0.iter_mut().for_each(|(_, is_active)| *is_active = false);
        }
        let doubled = rest.first().filter(|next| **next == end);
        match (self, &text[..], doubled) {
            (Self::Text, ..) | (_, _, Some(b'<')) => Self::Text,
            (_, b"[[", _) | (_, _, Some(b'(')) => Self::Expression,
            (Self::Expression, b"]]", _) | (Self::Expression, _, Some(b')')) => Self::Command,
            (_, b"case", _) => Self::Case,
            (_, b"esac", _) => Self::Command,
            _ => self,
        }
    }
}

/// Splits at blanks and operators. Of the operators, only `>>` remains.
pub(super) fn words_of(mut command: &[u8]) -> Vec<Word> {
    let mut words = Vec::new();
    let mut word = Word::default();
    let mut quote = None;
    let mut place = Place::Command;
    while let Some(&byte) = command.split_off_first() {
        match (quote, byte) {
            (Some(open), _) if byte == open => quote = None,
            (None | Some(b'"'), b'\\') => word.add_quoted(command.split_off_first().copied()),
            (None | Some(b'"'), b'$') if let Some((value, rest)) = variable_at(command) => {
                command = rest;
                for byte in value {
                    match byte {
                        b' ' | b'\t' | b'\n' if quote.is_none() => words.push(take(&mut word)),
                        _ => word.0.push((byte, quote.is_none())),
                    }
                }
            }
            (None, b'~') if word.0.is_empty() && command.starts_with(b"/") => {
                word.add_quoted(env::var_os("HOME").unwrap_or_default().into_vec());
            }
            (None, b'\'' | b'"') => quote = Some(byte),
            (None, b'>') if let Some(rest) = command.strip_prefix(b">") => {
                words.extend([take(&mut word), Word(vec![(b'>', true); 2])]);
                command = rest;
            }
            (None, _) if b" \t\n;|&<>()`".contains(&byte) => {
                place = place.after(&mut word, byte, command);
                words.push(take(&mut word));
            }
            _ => word.0.push((byte, quote.is_none())),
        }
    }
    place.after(&mut word, b'\n', &[]);
    words.push(word);
    words.into_iter().flat_map(Word::alternatives).filter(|word| !word.0.is_empty()).collect()
}

/// The value of the variable whose `NAME` or `{NAME...}` begins `text`, and the text after it. Of
/// the operators in braces, only a default has an effect.
fn variable_at(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let inner = text.strip_prefix(b"{");
    let text = inner.unwrap_or(text);
    let len = text.iter().take_while(|it| it.is_ascii_alphanumeric() || **it == b'_').count();
    let (name, rest) = text.split_at(len);
    let value = env::var_os(OsStr::from_bytes(name)).map(OsStringExt::into_vec);
    if inner.is_none() {
        return Some((value?, rest));
    }
    let (operator, rest) = rest.split_at(rest.iter().position(|it| *it == b'}')?);
    Some((value.or_else(|| Some(operator.strip_prefix(b":-")?.to_vec()))?, &rest[1..]))
}
