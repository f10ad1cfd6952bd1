//! Checks that an argument stays data where a placeholder is inside program text, as in
//! `Rscript -e "read('{}')"`.
//!
//! A guard knows which quotes of the program are open at its placeholder. It refuses a value that
//! would close them. Outside of quotes, a value may be meant as code, such as the condition in
//! `select * from t where {}`. There, the guard refuses only the name of an existing file.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::placeholder::Placeholder;
use super::program_text::Word;
use super::values::Values;

/// The characters with which a word outside of quotes can start other code, in any of the
/// languages.
const ACTIVE: &[u8] = b"'\"`\\;$()<>|&\n";

/// How a language writes text.
#[derive(Debug)]
pub(super) struct Language {
    quotes: &'static [Quote],
    comments: &'static [Comment],
    /// The characters that begin a command of the client, which ends with its line, such as
    /// `.import` in SQLite.
    line_commands: &'static [u8],
}

/// What begins a comment, and what ends it.
type Comment = (&'static str, &'static str);

const HASH: Comment = ("#", "\n");
const DASHES: Comment = ("--", "\n");
const BLOCK: Comment = ("/*", "*/");

#[derive(Debug)]
struct Quote {
    mark: u8,
    /// Whether two marks in a row stand for one.
    doubles: bool,
    /// The character that takes the meaning from the next one.
    escape: Option<u8>,
    /// What begins code within the quotes.
    code: &'static [&'static str],
}

const fn escaping(mark: u8, code: &'static [&'static str]) -> Quote {
    Quote { mark, doubles: false, escape: Some(b'\\'), code }
}

const fn doubling(mark: u8, escape: Option<u8>, code: &'static [&'static str]) -> Quote {
    Quote { mark, doubles: true, escape, code }
}

const fn language(quotes: &'static [Quote], comments: &'static [Comment]) -> Language {
    Language { quotes, comments, line_commands: b"" }
}

/// R, Python and most others.
pub(super) const PLAIN: Language =
    language(&[escaping(b'\'', &[]), escaping(b'"', &[]), escaping(b'`', &[])], &[HASH]);
/// Julia, Groovy, Elixir, Ruby, Perl and PHP.
pub(super) const INTERPOLATING: Language = language(
    &[escaping(b'\'', &[]), escaping(b'"', &["$", "#{", "@{"]), escaping(b'`', &["$"])],
    &[HASH],
);
pub(super) const JAVASCRIPT: Language = language(
    &[escaping(b'\'', &[]), escaping(b'"', &[]), escaping(b'`', &["${"])],
    &[("//", "\n"), BLOCK],
);
pub(super) const LISP: Language = language(&[escaping(b'"', &[])], &[(";", "\n")]);
pub(super) const APPLESCRIPT: Language = language(&[escaping(b'"', &[])], &[DASHES, ("(*", "*)")]);
pub(super) const TCL: Language = language(&[escaping(b'"', &["$", "["])], &[HASH]);
pub(super) const OCTAVE: Language =
    language(&[doubling(b'\'', None, &[]), doubling(b'"', Some(b'\\'), &[])], &[("%", "\n")]);
pub(super) const GNUPLOT: Language =
    language(&[doubling(b'\'', None, &[]), escaping(b'"', &["`"])], &[HASH]);
pub(super) const POWERSHELL: Language =
    language(&[doubling(b'\'', None, &[]), doubling(b'"', Some(b'`'), &["$"])], &[HASH]);
pub(super) const SHELL: Language = language(
    &[Quote { mark: b'\'', doubles: false, escape: None, code: &[] }, escaping(b'"', &["$", "`"])],
    &[HASH],
);
pub(super) const SQL: Language = Language {
    quotes: &[doubling(b'\'', None, &[]), doubling(b'"', None, &[])],
    comments: &[DASHES, BLOCK],
    line_commands: b".\\",
};
pub(super) const MYSQL: Language = language(
    &[
        doubling(b'\'', Some(b'\\'), &[]),
        doubling(b'"', Some(b'\\'), &[]),
        doubling(b'`', None, &[]),
    ],
    &[DASHES, HASH, BLOCK],
);

/// A placeholder inside program text.
#[derive(Debug, Clone)]
pub(super) struct Guard {
    placeholder: Placeholder,
    pub(super) interpreter: &'static str,
    /// The quotes that are open at the placeholder.
    quote: Option<&'static Quote>,
    is_in_line_command: bool,
}

impl Guard {
    /// The guards for a `word` of program text. A word that is only a placeholder needs none: it is
    /// meant as a program.
    pub(super) fn all_in(
        word: &Word,
        interpreter: &'static str,
        language: &'static Language,
    ) -> Vec<Self> {
        let slots = word.slots.iter().zip(&word.slot_offsets);
        let slots =
            slots.filter(|(slot, _)| !slot.is_number() && word.slot_within_text().is_some());
        let guard = |(placeholder, offset): (&Placeholder, &usize)| {
            let before = without_option(&word.text[..*offset]);
            let line = before.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
            let first = line.trim_ascii_start().first();
            let is_in_line_command = first.is_some_and(|it| language.line_commands.contains(it));
            // Such a command has options, which are no comments.
            let (text, comments) =
                if is_in_line_command { (line, &[][..]) } else { (before, language.comments) };
            let quote = language.open_quote(text, comments);
            Self { placeholder: *placeholder, interpreter, quote, is_in_line_command }
        };
        slots.map(guard).collect()
    }

    /// The placeholder, if one of its `values` would become code.
    pub(super) fn refuses(&self, values: &Values) -> Option<Placeholder> {
        let is_file = || {
            let mut indexes = self.placeholder.indexes(values.len(), None);
            indexes.any(|index| Path::new(&values[index]).symlink_metadata().is_ok())
        };
        let becomes_code = |text: &OsStr| {
            let text = text.as_bytes();
            // A client takes a file name that begins with `|` for a command.
            let leaves_line =
                self.is_in_line_command && (text.contains(&b'\n') || text.starts_with(b"|"));
            leaves_line
                || match self.quote {
                    Some(quote) => quote.is_left_by(text),
                    None if self.is_in_line_command => {
                        text.iter().any(|it| b"`;$|&".contains(it)) && is_file()
                    }
                    None => text.iter().any(|byte| ACTIVE.contains(byte)) && is_file(),
                }
        };
        let texts = self.placeholder.texts(values, None);
        texts.iter().any(|text| becomes_code(text)).then_some(self.placeholder)
    }
}

/// The program in a `word` such as `--command=PROGRAM`, whose dashes would otherwise begin a
/// comment.
fn without_option(word: &[u8]) -> &[u8] {
    let name_len = word.iter().take_while(|it| it.is_ascii_alphabetic() || **it == b'-').count();
    word[name_len..].strip_prefix(b"=").filter(|_| word.starts_with(b"--")).unwrap_or(word)
}

impl Language {
    /// The quotes that are open at the end of `program`.
    fn open_quote(
        &'static self,
        mut program: &[u8],
        comments: &[Comment],
    ) -> Option<&'static Quote> {
        while let Some((first, rest)) = program.split_first() {
            program = match self.quotes.iter().find(|quote| quote.mark == *first) {
                Some(quote) => match quote.end_in(rest) {
                    Some(end) => &rest[end + 1..],
                    None => return Some(quote),
                },
                None => {
                    match comments.iter().find(|(start, _)| program.starts_with(start.as_bytes())) {
                        Some((_, end)) => {
                            &rest[memchr::memmem::find(rest, end.as_bytes())? + end.len()..]
                        }
                        None => rest,
                    }
                }
            };
        }
        None
    }
}

impl Quote {
    /// The positions in `text`, which follows the opening mark, of the characters that are neither
    /// escaped nor doubled. An escape at the very end counts as such a character.
    fn unescaped(&self, text: &[u8]) -> impl Iterator<Item = usize> {
        let mut next = 0;
        std::iter::from_fn(move || {
            while let [first, second, ..] = text[next..]
                && (Some(first) == self.escape || self.doubles && [first, second] == [self.mark; 2])
            {
                next += 2;
            }
            let found = Some(next).filter(|at| *at < text.len())?;
            next += 1;
            Some(found)
        })
    }

    fn end_in(&self, text: &[u8]) -> Option<usize> {
        self.unescaped(text).find(|at| text[*at] == self.mark)
    }

    /// Whether `value` closes these quotes, escapes their closing mark, or begins code within them.
    fn is_left_by(&self, value: &[u8]) -> bool {
        self.unescaped(value).any(|at| {
            value[at] == self.mark
                || Some(value[at]) == self.escape
                || self.code.iter().any(|start| value[at..].starts_with(start.as_bytes()))
        })
    }
}

#[cfg(test)]
mod tests;
