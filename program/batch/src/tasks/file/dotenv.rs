//! Parses dotenv files: lines of `NAME=value`.
//!
//! There is no standard; this follows what Docker Compose and python-dotenv agree on. Nothing in a
//! file is run, and no message repeats a value, which may be a secret.

use std::collections::BTreeMap;

use tripod_text::text_file::lookalike;

use super::error::Problem;
use super::reference::{self, ExpandError, Form};
use super::value::is_name;

/// Why a line is not an assignment.
#[derive(Debug, thiserror::Error)]
enum LineError {
    #[error("write NAME=value, or # before a comment")]
    NoAssignment,
    #[error("the name before = is invalid; use letters, digits and _")]
    Name,
    #[error("{name}: {error}")]
    Value { name: String, error: DotenvValueError },
}

#[derive(Debug, thiserror::Error)]
enum DotenvValueError {
    #[error("the quotation mark is never closed")]
    Unclosed,
    #[error("the value begins with a typographic quotation mark")]
    Typographic,
    #[error("text follows the closing quotation mark; put quotes around all of it")]
    TextAfterQuote,
    #[error("{0}, or put the value in ' '")]
    Expand(#[from] ExpandError),
}

/// Adds the variables of `text` to `variables`. If `inherited` returns a value for a variable, that
/// value wins.
///
/// # Errors
/// The first line that is not a variable, a comment or blank.
pub(super) fn read(
    text: &str,
    variables: &mut BTreeMap<String, String>,
    inherited: impl Fn(&str) -> Option<String>,
) -> Result<(), Problem> {
    let mut rest = text;
    loop {
        rest = rest.trim_start();
        if rest.is_empty() {
            return Ok(());
        }
        if rest.starts_with('#') {
            rest = split_line(rest).1;
            continue;
        }
        let find = |name: &str, form| match variables.get(name) {
            // An unknown `$NAME` stays text, because a password may have a `$` before any word.
            None if form == Form::Bare => None,
            known => inherited(name).or_else(|| known.cloned()),
        };
        let (name, value, after) = assignment(rest, find).map_err(|problem| {
            let line = text[..text.len() - rest.len()].matches('\n').count() + 1;
            Problem { line, text: format!("{problem}{}", lookalike(text, line)) }
        })?;
        variables.insert(name.to_owned(), inherited(name).unwrap_or(value));
        rest = after;
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// The name and the value at the start of `text`, and the lines after them.
fn assignment(
    text: &str,
    find: impl Fn(&str, Form) -> Option<String>,
) -> Result<(&str, String, &str), LineError> {
    let Some((name, _)) = split_line(text).0.split_once('=') else {
        return Err(LineError::NoAssignment);
    };
    let written = &text[name.len() + 1..];
    let name = match name.split_once(char::is_whitespace) {
        Some(("export", name)) if !name.trim().is_empty() => name.trim(),
        _ => name.trim(),
    };
    if !is_name(name) {
        return Err(LineError::Name);
    }
    let (value, rest) =
        value(written, find).map_err(|error| LineError::Value { name: name.to_owned(), error })?;
    Ok((name, value, rest))
}

/// The value at the start of `text`, and the lines after it.
fn value(
    text: &str,
    find: impl Fn(&str, Form) -> Option<String>,
) -> Result<(String, &str), DotenvValueError> {
    let start = text.trim_start_matches(|c: char| c.is_whitespace() && c != '\n');
    let (value, rest) = if let Some(inside) = start.strip_prefix('\'') {
        let (value, rest) = inside.split_once('\'').ok_or(DotenvValueError::Unclosed)?;
        (value.to_owned(), rest)
    } else if let Some(inside) = start.strip_prefix('"') {
        let (parts, rest) = unescape(inside).ok_or(DotenvValueError::Unclosed)?;
        let parts = parts.iter().map(|part| expand(part, &find));
        (parts.collect::<Result<Vec<_>, _>>()?.join("$"), rest)
    } else if start.starts_with(|c| ('\u{2018}'..='\u{201f}').contains(&c)) {
        return Err(DotenvValueError::Typographic);
    } else {
        let (line, rest) = split_line(text);
        let is_comment = |at: &usize| line[..*at].ends_with(char::is_whitespace);
        let end = line.match_indices('#').map(|(at, _)| at).find(is_comment);
        return Ok((expand(line[..end.unwrap_or(line.len())].trim(), &find)?, rest));
    };
    match split_line(rest) {
        (end, rest) if end.trim().is_empty() || end.trim().starts_with('#') => Ok((value, rest)),
        _ => Err(DotenvValueError::TextAfterQuote),
    }
}

/// Returns the unescaped text up to the closing `"`, split at each `\$`, and the text after that
/// quote.
fn unescape(inside: &str) -> Option<(Vec<String>, &str)> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut letters = inside.chars();
    loop {
        match letters.next()? {
            '"' => break,
            '\\' => match letters.next()? {
                '$' => parts.push(std::mem::take(&mut part)),
                'n' => part.push('\n'),
                'r' => part.push('\r'),
                't' => part.push('\t'),
                letter @ ('"' | '\\') => part.push(letter),
                letter => part.extend(['\\', letter]),
            },
            letter => part.push(letter),
        }
    }
    parts.push(part);
    Some((parts, letters.as_str()))
}

fn expand(
    text: &str,
    find: impl Fn(&str, Form) -> Option<String>,
) -> Result<String, DotenvValueError> {
    Ok(reference::expand(text, &mut |name, form| Ok(find(name, form)))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<BTreeMap<String, String>, Problem> {
        let mut variables = BTreeMap::new();
        let inherited = |name: &str| (name == "HOME").then(|| "/h".to_owned());
        read(text, &mut variables, inherited).map(|()| variables)
    }

    #[test]
    fn values_are_read_as_other_programs_read_them() {
        for (text, expected) in [
            ("A=b", "b"),
            ("\n # note\n\nexport  A = b c  # note\n", "b c"),
            ("A=", ""),
            ("A= # note\nB=c", ""),
            ("A=#fff", "#fff"),
            ("A=a#b=c$d `e` $(f)", "a#b=c$d `e` $(f)"),
            ("A=first\nA=second", "second"),
            (r"A='${HOME} \n #' # note", r"${HOME} \n #"),
            (r#"A="a\n\"b\" \\ \${HOME} C:\x""#, "a\n\"b\" \\ ${HOME} C:\\x"),
            ("A=\"one\n\n# two\"\nB=c", "one\n\n# two"),
            ("B=b\nA=\"${B}${HOME}${NONE:-c}${B:-d}\"", "b/hcb"),
            ("B=b\nA=$B/$Bx/$HOME/$$B", "b/$Bx/$HOME/$$B"),
            ("B=b\nA=\"$B \\$B\"", "b $B"),
            ("B=b\nA='$B'", "$B"),
            ("HOME=other\nA=${HOME}", "/h"),
        ] {
            assert_eq!(parse(text).unwrap()["A"], expected, "{text}");
        }
    }

    #[test]
    fn a_mistake_has_its_line_and_no_value() {
        for (text, line, part) in [
            ("A=b\n\nhunter2", 3, "write NAME=value"),
            ("A='b\nc'\nhunter2+x==", 3, "the name before = is invalid"),
            ("A=\"hunter2\nB=c", 1, "A: the quotation mark is never closed"),
            ("A='a'hunter2", 1, "A: text follows"),
            ("A=hunter2${B}", 1, "A: B is not set"),
            ("A=\u{201c}hunter2\u{201d}", 1, "quotation mark \u{201c}; write \""),
        ] {
            let problem = parse(text).unwrap_err();
            assert_eq!(problem.line, line, "{text}");
            assert!(
                problem.text.contains(part) && !problem.text.contains("hunter2"),
                "{problem:?}"
            );
        }
    }
}
