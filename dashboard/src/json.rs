//! Writes JSON for requests, reads that of answers, and prepares JSON for people to read.

mod objects;

use serde::{Deserialize, Serialize};
use tripod_api::RawValue;

use tripod_encoding::is_hidden;

use objects::ObjectsOnly;

/// Indented JSON is cut off after this many bytes.
const BYTES_MAX: usize = 64 << 10;

pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("requests and changes are plain data")
}

pub(crate) fn from_json<'a, T: Deserialize<'a>>(json: &'a str) -> serde_json::Result<T> {
    let mut reader = serde_json::Deserializer::from_str(json);
    let value = T::deserialize(ObjectsOnly(&mut reader))?;
    reader.end().map(|()| value)
}

/// Indents JSON, with each value on a line of its own. `json` must be valid. Numbers and strings
/// stay as they were written, except that `\u` escapes of visible characters are decoded.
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

/// Shortens the beginning of a payload for a list: `{"to":"ann","n":2}` becomes `to: "ann", n: 2`.
/// Text that is no JSON object stays as it is.
pub(crate) fn brief(json: &str) -> String {
    let lines = indented(json);
    let Some(lines) = lines.strip_prefix("{\n  \"") else { return json.to_owned() };
    let mut text = String::new();
    for (place, line) in lines.split('\n').enumerate().filter(|(_, line)| *line != "}") {
        if text.ends_with(',') {
            text.push(' ');
        }
        // The lines of the object's own members are indented once.
        let member = if place == 0 { Some(line) } else { line.strip_prefix("  \"") };
        match member.map(|member| member.split_once("\": ").ok_or(member)) {
            Some(Ok((name, value))) => text.extend([name, ": ", value]),
            Some(Err(cut_name)) => text.push_str(cut_name),
            None => text.push_str(line.trim_ascii_start()),
        }
    }
    text
}

/// Returns the value that a result stands for, or the reason why the result could not be saved. The
/// Python package wraps both in objects of its own.
pub(crate) fn result(json: &str) -> Result<&str, String> {
    let Some((name, rest)) = member(json.strip_prefix('{').unwrap_or_default()) else {
        return Ok(json);
    };
    let Some((value, rest)) = first_value(rest) else { return Ok(json) };
    match name {
        "error" if rest == "}" => from_json(value).map_or(Ok(json), Err),
        "value" if matches!(rest.strip_prefix(',').and_then(member), Some(("types", _))) => {
            Ok(value)
        }
        _ => Ok(json),
    }
}

/// Splits `"(tripod) NAME": REST` into the name and the rest.
fn member(json: &str) -> Option<(&str, &str)> {
    json.trim_ascii_start().strip_prefix("\"(tripod) ")?.split_once("\":")
}

/// Splits JSON into its first value and the text after it.
fn first_value(json: &str) -> Option<(&str, &str)> {
    let json = json.trim_ascii();
    let value = <&RawValue>::deserialize(&mut serde_json::Deserializer::from_str(json)).ok()?.get();
    Some((value, json.get(value.len()..)?.trim_ascii_start()))
}

/// Decodes an escape such as `u00fc` if it stands for a visible character. Returns that character
/// and the text after the escape.
fn visible(text: &str) -> Option<(char, &str)> {
    let unit =
        |from: usize| u16::from_str_radix(text.get(from..from + 5)?.strip_prefix('u')?, 16).ok();
    let letter = char::decode_utf16([unit(0)?, unit(6).unwrap_or_default()]).next()?.ok()?;
    let stays = is_hidden(letter) || letter.is_whitespace() || matches!(letter, '"' | '\\');
    (!stays).then_some((letter, text.get(6 * letter.len_utf16() - 1..)?))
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
    fn a_struct_is_read_from_an_object_only() {
        #[derive(Debug, PartialEq, Deserialize)]
        struct Part {
            parts: Option<Vec<Self>>,
        }
        let read = |json| from_json::<Part>(json).ok();
        let whole = Part { parts: Some(vec![Part { parts: None }]) };
        assert_eq!(read(r#"{"new": [{}], "parts": [{"parts": null}]}"#), Some(whole));
        assert_eq!(["[null]", r#"{"parts": [[null]]}"#, "{} 1"].map(read), [None, None, None]);
    }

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
    fn arguments_are_brief_even_if_they_were_cut() {
        for (json, expected) in [
            (r#"{"to":"M\u00fcller, \"x\": y","n":2}"#, r#"to: "Müller, \"x\": y", n: 2"#),
            (r#"{"a": {"b": [1, "c"]}, "d": {}}"#, r#"a: {"b": [1, "c"]}, d: {}"#),
            (r#"{"a":[1,2…"#, "a: [1, 2…"),
            (r#"{"a":1,"lon…"#, "a: 1, lon…"),
            ("[1,2]", "[1,2]"),
            ("{ echo a; }", "{ echo a; }"),
        ] {
            assert_eq!(brief(json), expected);
        }
    }

    #[test]
    fn a_result_is_shown_without_its_wrapper() {
        let typed = r#"{"(tripod) value": ["1.50"], "(tripod) types": ["Decimal"]}"#;
        assert_eq!(result(typed), Ok(r#"["1.50"]"#));
        assert_eq!(result(r#"{"(tripod) error":"too\nlarge"}"#), Err("too\nlarge".to_owned()));
        for plain in [
            "7",
            r#"{"error":"x"}"#,
            r#"{"(tripod) error":7}"#,
            r#"{"(tripod) error":"x","more":1}"#,
            r#"{"(tripod) value":1}"#,
            r#"{"(tripod) value":[1,…"#,
        ] {
            assert_eq!(result(plain), Ok(plain));
        }
    }

    #[test]
    fn a_long_or_deep_text_is_cut_off() {
        assert!(indented(&"[".repeat(1 << 20)).len() < 2 * BYTES_MAX);
    }
}
