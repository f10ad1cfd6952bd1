//! References to variables in a text: `${NAME}`, `${NAME:-default}`, and `$${` for a literal `${`.
//!
//! Braces that do not contain the name of a variable, such as `${1}` or `${a.b}`, stay plain text.
//! No message repeats a value, which may be a secret.

use super::value::{is_in_name, is_name};

/// The greatest depth of nested defaults, and of variables that refer to other variables. Deeper
/// nesting is an error.
pub(super) const DEPTH_MAX: usize = 100;

/// Why a text cannot be expanded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ExpandError {
    #[error(
        "{0} is not set; write ${{{0}:-}} if it may be empty, or $${{{0}}} for the text itself"
    )]
    Unset(String),
    #[error("only ${{{0}}} and ${{{0}:-default}} are replaced here; write $${{ for the text ${{")]
    Operator(String),
    #[error("`{0}` leads to a variable that refers to itself")]
    Cycle(String),
    #[error("variables are nested more than {DEPTH_MAX} deep")]
    TooDeep,
}

/// How a name is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Braced,
    /// `$NAME`, which stays text if it has no value.
    Bare,
}

/// A piece of an expanded text.
#[derive(Debug)]
pub(super) struct ExpandedPart<'a> {
    pub(super) text: String,
    /// The variable that the text comes from, if any.
    pub(super) name: Option<&'a str>,
}

/// Gives the value of a variable.
pub(super) type Find<'f> = dyn FnMut(&str, Form) -> Result<Option<String>, ExpandError> + 'f;

/// Replaces the references in `text`. The inserted values are not searched for further references.
pub(super) fn expand(text: &str, find: &mut Find<'_>) -> Result<String, ExpandError> {
    Ok(parts(text, find)?.into_iter().map(|part| part.text).collect())
}

/// Like [`expand`], but keeps the values of variables apart from the text around them.
pub(super) fn parts<'a>(
    text: &'a str,
    find: &mut Find<'_>,
) -> Result<Vec<ExpandedPart<'a>>, ExpandError> {
    let mut parts = Vec::new();
    let mut rest = text;
    let plain = |text: &str| ExpandedPart { text: text.to_owned(), name: None };
    while let Some((before, after)) = rest.split_once('$') {
        parts.push(plain(before));
        let (found, after) = match after.strip_prefix('$') {
            Some(after) if after.starts_with('{') => (vec![plain("$")], after),
            Some(after) => (vec![plain("$$")], after),
            None => reference(after, find)?.unwrap_or_else(|| (vec![plain("$")], after)),
        };
        parts.extend(found);
        rest = after;
    }
    parts.push(plain(rest));
    Ok(parts)
}

/// Expands the reference at the start of `text`, which follows a `$`. Also returns the text after
/// the reference.
fn reference<'a>(
    text: &'a str,
    find: &mut Find<'_>,
) -> Result<Option<(Vec<ExpandedPart<'a>>, &'a str)>, ExpandError> {
    let (name, rest) = split_name(text.trim_prefix('{'));
    let value = |text| vec![ExpandedPart { text, name: Some(name) }];
    if !is_name(name) {
        return Ok(None);
    }
    if !text.starts_with('{') {
        return Ok(find(name, Form::Bare)?.map(|text| (value(text), rest)));
    }
    let Some((operator, rest)) = split_at_brace(rest)? else { return Ok(None) };
    let found = match operator.strip_prefix(":-") {
        Some(default) => match find(name, Form::Braced)? {
            Some(text) if !text.is_empty() => value(text),
            _ => parts(default, find)?,
        },
        None if operator.is_empty() => {
            value(find(name, Form::Braced)?.ok_or_else(|| ExpandError::Unset(name.to_owned()))?)
        }
        None if operator.starts_with([':', '-', '+', '=', '?', '%', '#', '/', '^', ',']) => {
            return Err(ExpandError::Operator(name.to_owned()));
        }
        None => return Ok(None),
    };
    Ok(Some((found, rest)))
}

pub(super) fn split_name(text: &str) -> (&str, &str) {
    text.split_at(text.find(|letter| !is_in_name(letter)).unwrap_or(text.len()))
}

/// The text before and after the `}` that closes a reference.
fn split_at_brace(text: &str) -> Result<Option<(&str, &str)>, ExpandError> {
    let mut depth = 0;
    for (at, brace) in text.match_indices(['{', '}']) {
        match brace {
            "}" if depth == 0 => return Ok(Some((&text[..at], &text[at + 1..]))),
            "}" => depth -= 1,
            _ if depth == DEPTH_MAX => return Err(ExpandError::TooDeep),
            _ => depth += usize::from(text[..at].ends_with('$')),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> Result<String, ExpandError> {
        expand(text, &mut |name, form| {
            let known = [("A", "${B}"), ("EMPTY", "")].into_iter().find(|(it, _)| *it == name);
            Ok(known.filter(|_| form == Form::Braced).map(|(_, value)| value.to_owned()))
        })
    }

    #[test]
    fn references_are_replaced_and_other_text_stays() {
        for (text, expected) in [
            ("a${A}${EMPTY}\u{e9}", "a${B}\u{e9}"),
            ("${A:-${B}} ${EMPTY:-x} ${B:-} ${B:-${C:-${A}}!}", "${B} x  ${B}!"),
            ("$${A} $$ $$${A}", "${A} $$ $$${B}"),
        ] {
            assert_eq!(check(text).unwrap(), expected);
        }
        let text = "$A ${1} ${a.b} ${{ x }} ${} $(a) ${A $";
        assert_eq!(check(text).unwrap(), text);
    }

    #[test]
    fn what_cannot_be_replaced_is_refused() {
        assert_eq!(check("${B:-${C}}"), Err(ExpandError::Unset("C".into())));
        for text in ["${A%.c}", "${A-x}", "${A:?x}", "${A:+x}", "${A/a/b}"] {
            assert_eq!(check(text), Err(ExpandError::Operator("A".into())));
        }
        assert_eq!(check(&"${B:-".repeat(100_000)), Err(ExpandError::TooDeep));
    }
}
