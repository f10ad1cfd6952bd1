//! Repairs a task file that was copied from a web page, or whose JSON was written like JavaScript.
//!
//! Only the text outside of strings changes, and only in a file that is invalid without the repair.

/// The characters that web pages and word processors put in place of a blank.
const BLANKS: [char; 2] = ['\u{a0}', '\u{202f}'];
/// The typographic quotation marks that open and close a string, and the plain mark for both.
const QUOTES: [(char, char, char); 2] =
    [('\u{201c}', '\u{201d}', '"'), ('\u{2018}', '\u{2019}', '\'')];

/// Replaces no-break spaces and typographic quotation marks, and removes comments. In JSON, also
/// removes a comma after the last item. Every line keeps its number.
///
/// Returns `None` if a string has such characters too: they would become a part of a command, and
/// may be just as wrong.
pub(super) fn repaired(mut text: &str, is_json: bool) -> Option<String> {
    let mut repaired = String::with_capacity(text.len());
    let (mut has_replaced, mut has_doubtful_string) = (false, false);
    let mut last_comma = None;
    while let Some(first) = text.chars().next() {
        let mut len = first.len_utf8();
        let start = repaired.len();
        if first == '#' || is_json && text.starts_with("//") {
            len = text.find('\n').unwrap_or(text.len());
        } else if let Some(&(_, closing, plain)) = QUOTES.iter().find(|it| it.0 == first) {
            let (string, _) = text[len..].split_once(closing).filter(|it| !it.0.contains(plain))?;
            repaired += &format!("{plain}{string}{plain}");
            len += string.len() + closing.len_utf8();
            has_replaced = true;
        } else if matches!(first, '"' | '\'') {
            len = string_len(text)?;
            repaired += &text[..len];
        } else {
            has_replaced |= BLANKS.contains(&first);
            repaired.push(if BLANKS.contains(&first) { ' ' } else { first });
        }
        has_doubtful_string |= repaired[start..].contains(is_lookalike);
        if let Some(comma) = last_comma.filter(|_| is_json && matches!(first, ']' | '}')) {
            repaired.replace_range(comma..=comma, " ");
        }
        if !repaired[start..].trim().is_empty() {
            last_comma = (first == ',').then_some(start);
        }
        text = &text[len..];
    }
    (!(has_replaced && has_doubtful_string)).then_some(repaired)
}

fn is_lookalike(letter: char) -> bool {
    BLANKS.contains(&letter)
        || QUOTES.iter().any(|(opening, closing, _)| [opening, closing].contains(&&letter))
}

/// The length of the string with which `text` begins, including its quotation marks.
fn string_len(text: &str) -> Option<usize> {
    let text = text.as_bytes();
    let mark = &text[..if text.starts_with(&[text[0]; 3]) { 3 } else { 1 }];
    let mut at = mark.len();
    while !text.get(at..)?.starts_with(mark) {
        at += if mark[0] == b'"' && text.get(at) == Some(&b'\\') { 2 } else { 1 };
    }
    Some(at + mark.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_between_strings_changes() {
        for (text, is_json, expected) in [
            ("a\u{a0}= \u{201c}x # y\u{201d} # it's\nb = [1,]", false, "a = \"x # y\" \nb = [1,]"),
            (
                "a = \'\'\'\"\n#\\\'\'\'\nb = \"\\\"#\"",
                false,
                "a = \'\'\'\"\n#\\\'\'\'\nb = \"\\\"#\"",
            ),
            ("// a\n[{\"b\": \"//,]\u{a0}\",}, // c\n]", true, "\n[{\"b\": \"//,]\u{a0}\" }  \n]"),
        ] {
            assert_eq!(repaired(text, is_json).as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_file_whose_commands_may_be_damaged_too_is_left_alone() {
        for text in [
            "a\u{a0}= \"rm\u{a0}x\"",
            "a = \u{201c}echo \u{201c}x\u{201d}\u{201d}",
            "a = \u{201c}\"\u{201d}",
            "a = \"x",
        ] {
            assert_eq!(repaired(text, false), None, "{text}");
        }
    }
}
