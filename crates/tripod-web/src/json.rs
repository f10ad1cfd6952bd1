//! JSON for requests, and as people read it.

use serde::Serialize;

/// A longer text is cut off.
const BYTES_MAX: usize = 64 << 10;

pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("requests and changes are plain data")
}

/// Gives each value a line of its own. The text has to be JSON; its numbers and strings stay as they were written.
pub(crate) fn indented(json: &str) -> String {
    let mut text = String::new();
    let (mut depth, mut is_quoted, mut is_escaped) = (0_usize, false, false);
    let mut letters = json.chars().peekable();
    while let Some(letter) = letters.next() {
        if text.len() > BYTES_MAX {
            text.push('…');
            break;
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
                while letters.next_if(char::is_ascii_whitespace).is_some() {}
                match letters.next_if(|next| matches!(next, '}' | ']')) {
                    Some(end) => text.push(end),
                    None => {
                        depth += 1;
                        begin_line(&mut text, depth);
                    }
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

fn begin_line(text: &mut String, depth: usize) {
    text.push('\n');
    // Deeper ones would only leave the screen.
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
    fn a_long_or_deep_text_is_cut_off() {
        assert!(indented(&"[".repeat(1 << 20)).len() < 2 * BYTES_MAX);
    }
}
