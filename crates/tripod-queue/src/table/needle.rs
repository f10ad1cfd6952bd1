//! Finds a text as people see and type it: in either case, with or without the escapes and the
//! spacing of JSON.

use std::str::Chars;

use memchr::memmem::Finder;

/// Folding a text takes about this many times as long as searching it.
const FOLD_COST: usize = 16;

/// A text to search for.
pub(super) struct Needle {
    exact: Finder<'static>,
    /// Finds the longest word of the text. An ASCII text without escapes that lacks this word
    /// cannot match in any spacing.
    word: Finder<'static>,
    /// The folded text in two forms: with its backslashes taken literally, and read as JSON
    /// escapes.
    folded: [String; 2],
    buffer: Vec<u8>,
    /// The work so far, in bytes searched.
    pub(super) bytes: usize,
}

impl Needle {
    pub(super) fn new(text: &str) -> Self {
        let finder = |text: &str| Finder::new(text).into_owned();
        let [plain, decoded] = [fold(text.chars()), fold(unescaped(text))];
        let decoded = if decoded.trim().is_empty() { plain.clone() } else { decoded };
        let words = decoded.split(|letter: char| letter.is_ascii() && !letter.is_alphanumeric());
        Self {
            exact: finder(&text.to_ascii_lowercase()),
            word: finder(words.max_by_key(|word| word.len()).unwrap_or_default()),
            folded: [plain, decoded],
            buffer: Vec::new(),
            bytes: 0,
        }
    }

    pub(super) fn is_in(&mut self, text: impl AsRef<[u8]>) -> bool {
        let text = text.as_ref();
        self.bytes += text.len();
        self.buffer.clear();
        self.buffer.extend(text.iter().map(u8::to_ascii_lowercase));
        if self.exact.find(&self.buffer).is_some() {
            return true;
        }
        if text.is_ascii() && !text.contains(&b'\\') && self.word.find(&self.buffer).is_none() {
            return false;
        }
        self.bytes += FOLD_COST * text.len();
        let text = fold(unescaped(&String::from_utf8_lossy(text)));
        self.folded.iter().any(|needle| text.contains(needle))
    }
}

/// Normalizes a text for comparison: lower case, one space for each run of whitespace, and no space
/// beside the punctuation of JSON.
fn fold(letters: impl Iterator<Item = char>) -> String {
    const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ':', ','];
    let mut out = String::new();
    for letter in letters {
        if letter.is_whitespace() {
            if !out.ends_with(' ') && !out.ends_with(PUNCTUATION) {
                out.push(' ');
            }
            continue;
        }
        if PUNCTUATION.contains(&letter) && out.ends_with(' ') {
            out.pop();
        }
        // The Greek sigma has two lower-case forms; use only one of them.
        out.extend(letter.to_lowercase().map(|small| if small == 'ς' { 'σ' } else { small }));
    }
    out
}

/// The characters of a text, with JSON escapes decoded.
fn unescaped(text: &str) -> impl Iterator<Item = char> {
    let mut letters = text.chars();
    std::iter::from_fn(move || {
        let letter = letters.next()?;
        let mut ahead = letters.clone();
        let escaped = (letter == '\\').then(|| escape(&mut ahead)).flatten();
        Some(escaped.inspect(|_| letters = ahead).unwrap_or(letter))
    })
}

/// Decodes the JSON escape that follows a backslash.
fn escape(letters: &mut Chars<'_>) -> Option<char> {
    let unit = |letters: &mut Chars<'_>| {
        (0..4).try_fold(0, |unit, _| Some(unit << 4 | letters.next()?.to_digit(16)? as u16))
    };
    match letters.next()? {
        'n' | 'r' | 't' => Some(' '),
        letter @ ('"' | '\\' | '/') => Some(letter),
        'u' => {
            let first = unit(letters)?;
            char::from_u32(first.into()).or_else(|| {
                *letters = letters.as_str().strip_prefix("\\u")?.chars();
                char::decode_utf16([first, unit(letters)?]).next()?.ok()
            })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_as_it_is_shown_and_as_it_was_written() {
        let json = r#"{"name":"M\u00fcller \ud83d\ude00","ids":[1,2],"path":"C:\\new\/x","say":"\"ΟΔΟΣ\"\n\u00e4"}"#;
        for (text, is_found) in [
            ("Müller 😀", true),
            ("MÜLLER", true),
            (r"m\u00FCller", true),
            (r#""name": "Müller"#, true),
            ("\"ids\": [\n    1,\n    2\n  ],", true),
            (r"C:\new/x", true),
            (r#""οδος""#, true),
            (r#"\"\nä"#, true),
            ("Muller", false),
            ("Mül ler", false),
            ("[1, 3]", false),
            (r"\t", false),
        ] {
            assert_eq!(Needle::new(text).is_in(json), is_found, "{text}");
        }
        assert!(Needle::new(r#"{"id": 7}"#).is_in(r#"{ "id" :7 }"#));
        assert!(Needle::new("needle").is_in(b"\xff\\ud83d\\ud83d\\u12 Needle\\"));
    }
}
