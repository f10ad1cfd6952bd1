//! Writes JSON for requests, and indents JSON for people to read.

use serde::Serialize;

/// Indented JSON is cut off after this many bytes.
const BYTES_MAX: usize = 64 << 10;

pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("requests and changes are plain data")
}

/// Indents JSON, with each value on a line of its own. `json` must be valid. Numbers and strings stay as they were
/// written, except that `\u` escapes of visible characters are decoded.
pub(crate) fn indented(json: &str) -> String {
    let mut text = String::new();
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut is_escaped = false;
    let mut letters = json.chars();
    while let Some(letter) = letters.next() {
        if text.len() > BYTES_MAX {
            text.push('…');
            break;
        }
        if is_quoted
            && !is_escaped
            && letter == '\\'
            && let Some((letter, rest)) = visible(letters.as_str())
        {
            text.push(letter);
            letters = rest.chars();
            continue;
        }
        if is_quoted {
            text.push(letter);
            is_quoted = letter != '"' || is_escaped;
            is_escaped = letter == '\\' && !is_escaped;
            continue;
        }
        match letter {
            letter if letter.is_ascii_whitespace() => {}
            '{' | '[' => {
                text.push(letter);
                letters = letters.as_str().trim_ascii_start().chars();
                if letters.as_str().starts_with(['}', ']']) {
                    text.extend(letters.next());
                } else {
                    depth += 1;
                    begin_line(&mut text, depth);
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                begin_line(&mut text, depth);
                text.push(letter);
            }
            ',' => {
                text.push(letter);
                begin_line(&mut text, depth);
            }
            ':' => text.push_str(": "),
            letter => {
                text.push(letter);
                is_quoted = letter == '"';
            }
        }
    }
    text
}

/// Decodes an escape such as `u00fc` if it stands for a visible character. Returns that character and the text after
/// the escape.
fn visible(text: &str) -> Option<(char, &str)> {
    let unit =
        |from: usize| u16::from_str_radix(text.get(from..from + 5)?.strip_prefix('u')?, 16).ok();
    let letter = char::decode_utf16([unit(0)?, unit(6).unwrap_or_default()]).next()?.ok()?;
    let is_hidden = letter.is_control()
        || letter.is_whitespace()
        || matches!(letter, '"' | '\\' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}');
    Some((letter, text.get(6 * letter.len_utf16() - 1..)?)).filter(|_| !is_hidden)
}

fn begin_line(text: &mut String, depth: usize) {
    text.push('\n');
    // Deeper indentation would only push the text off the screen.
    text.extend(std::iter::repeat_n("  ", depth.min(40)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_has_a_line_and_is_as_it_was_written() {
        let json = r#"{"a":[1.0, {"b\\":"x, \"{y}"}],"c":{ },"d":[]}"#;
        let expected = [
            "{",
            r#"  "a": ["#,
            "    1.0,",
            "    {",
            r#"      "b\\": "x, \"{y}""#,
            "    }",
            "  ],",
            r#"  "c": {},"#,
            r#"  "d": []"#,
            "}",
        ];
        assert_eq!(indented(json), expected.join("\n"));
    }

    #[test]
    fn escaped_letters_are_shown_unless_they_would_hide() {
        let hidden = r"\u202e \u0022 \\u00fc \ud83d \n";
        let json = format!(r#""M\u00fcller \ud83d\ude00 {hidden}""#);
        assert_eq!(indented(&json), format!("\"Müller 😀 {hidden}\""));
    }

    #[test]
    fn a_long_or_deep_text_is_cut_off() {
        assert!(indented(&"[".repeat(1 << 20)).len() < 2 * BYTES_MAX);
    }
}
