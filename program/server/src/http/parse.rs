//! Parses the JSON of a body. Errors name the field, the value and the allowed values.

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Deserializer, Error};
use tripod_api::{Problem, RawValue};

use crate::problems::{invalid, malformed};

/// The maximum number of bytes to quote in an error message, from the text before the error or from
/// a wrong value.
const CONTEXT_BYTES: usize = 40;

pub(crate) fn parse<T: DeserializeOwned>(text: &[u8]) -> Result<T, Problem> {
    let reparse = |text: &[u8]| {
        serde_path_to_error::deserialize::<_, T>(&mut Deserializer::from_slice(text)).err()
    };
    serde_json::from_slice(text).map_err(|error| explain(&error, text, reparse))
}

/// Parses a text as the type of the body, and returns the error with the path of its value. That is
/// slower, so only a body with an error is parsed in this way.
type Reparse = fn(&[u8]) -> Option<PathError>;
type PathError = serde_path_to_error::Error<Error>;

fn explain(error: &Error, text: &[u8], reparse: Reparse) -> Problem {
    let (line, end) = position(error, text);
    if let Some(what) = explain_enum(error, text, end, reparse) {
        return invalid(what);
    }
    let near = String::from_utf8_lossy(&text[line.max(end.saturating_sub(CONTEXT_BYTES))..end]);
    let what = format!("{}, behind `{}`", to_json_terms(&error.to_string()), near.trim());
    match reparse(text).filter(|_| error.is_data()) {
        Some(found) => invalid(path_of(&found) + &what),
        None => malformed(what),
    }
}

/// The offset at which the line with the error begins, and the offset at which the error ends.
fn position(error: &Error, text: &[u8]) -> (usize, usize) {
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    let line = lines.take(error.line().saturating_sub(1)).map(<[u8]>::len).sum();
    (line, (line + error.column()).min(text.len()))
}

/// Explains a value that is not a string where an enum is expected.
///
/// serde reports that as a syntax error, and lists the names only for a wrong string. So the
/// value is parsed again as a string.
fn explain_enum(error: &Error, text: &[u8], end: usize, reparse: Reparse) -> Option<String> {
    if !error.is_syntax() || serde_json::from_slice::<IgnoredAny>(text).is_err() {
        return None;
    }
    // The error ends after the first byte of the value.
    let (before, rest) = text.split_at(end.checked_sub(1)?);
    let given = Deserializer::from_slice(rest).into_iter::<&RawValue>().next()?.ok()?.get();
    let shown = if given.len() > CONTEXT_BYTES {
        format!("{}...", &given[..given.floor_char_boundary(CONTEXT_BYTES)])
    } else {
        given.to_owned()
    };
    let as_text = serde_json::to_vec(&shown).ok()?;
    let text = [before, &as_text, &rest[given.len()..]].concat();
    let found = reparse(&text).filter(|found| found.inner().is_data())?;
    let error = found.inner().to_string();
    let what = error.rsplit_once(" at line ").map_or(&*error, |(what, _)| what);
    Some(path_of(&found) + &to_json_terms(what))
}

/// Translates the error messages of serde from Rust's terms to those of JSON.
fn to_json_terms(what: &str) -> String {
    const WORDS: [(&str, &str); 6] = [
        ("expected u64", "expected a whole number from 0"),
        ("expected u32", "expected a whole number from 0 to 4294967295"),
        ("expected a sequence", "expected a list"),
        ("expected a map", "expected an object"),
        ("unit variant, expected newtype variant", "a name alone, expected {\"name\": value}"),
        ("unknown variant", "unknown value"),
    ];
    let what = WORDS.iter().fold(what.to_owned(), |all, (from, to)| all.replace(from, to));
    match what.split_once("expected struct ") {
        Some((before, name)) => {
            let behind = name.trim_start_matches(char::is_alphanumeric);
            format!("{before}expected an object{behind}")
        }
        None => what,
    }
}

/// The beginning of a message, such as `` `tasks[1].priority`: ``. Empty for the outermost value.
fn path_of(error: &PathError) -> String {
    let path = error.path();
    if path.iter().len() == 0 { String::new() } else { format!("`{path}`: ") }
}

#[cfg(test)]
mod tests {
    use tripod_api::work::Failures;
    use tripod_api::{Filter, ProblemKind, Submission};

    use super::*;

    #[track_caller]
    fn check<T: DeserializeOwned>(text: &str, kind: ProblemKind, detail: &str) {
        let problem = parse::<T>(text.as_bytes()).err().unwrap();
        assert_eq!((problem.kind, problem.detail.as_str()), (kind, detail));
    }

    #[test]
    fn errors_name_the_field_and_the_position() {
        use ProblemKind::{Invalid, Malformed};
        check::<Submission>(
            "{\"payload\": [1,\n  2,]}",
            Malformed,
            "expected value at line 2 column 5, behind `2,]`",
        );
        check::<Submission>(
            "",
            Malformed,
            "EOF while parsing a value at line 1 column 0, behind ``",
        );
        check::<Submission>(
            r#"{5: 1}"#,
            Malformed,
            "key must be a string at line 1 column 2, behind `{5`",
        );
        check::<Submission>(
            r#"{"delay_ms": -5}"#,
            Invalid,
            "`delay_ms`: invalid value: integer `-5`, expected a whole number from 0 at line 1 column 15, \
             behind `{\"delay_ms\": -5`",
        );
        check::<Failures>(
            r#"{"claims": [{"task": 7}]}"#,
            Invalid,
            "`claims[0]`: missing field `token` at line 1 column 23, behind `{\"claims\": [{\"task\": 7}`",
        );
        check::<Submission>(
            r#"{"backoff": 5}"#,
            Invalid,
            "`backoff`: invalid type: integer `5`, expected an object at line 1 column 13, \
             behind `{\"backoff\": 5`",
        );
        check::<Submission>(
            r#"{"command": {"argv": ["a\"", 5]}}"#,
            Invalid,
            "`command.argv[1]`: expected a text or {\"base64\": \"...\"} at line 1 column 31, \
             behind `{\"command\": {\"argv\": [\"a\\\"\", 5]`",
        );
    }

    #[test]
    fn errors_list_the_allowed_names() {
        const PRIORITIES: &str = "expected one of `low`, `normal`, `high`, `critical`, `emergency`";
        for given in ["5", "null", "[\"high\"]"] {
            check::<Submission>(
                &format!(r#"{{"labels": {{"a": "b"}}, "priority": {given}}}"#),
                ProblemKind::Invalid,
                &format!("`priority`: unknown value `{given}`, {PRIORITIES}"),
            );
        }
        check::<Submission>(
            &format!(r#"{{"tasks": [{{}}, {{"priority": [{}]}}]}}"#, "1,".repeat(99) + "1"),
            ProblemKind::Invalid,
            &format!("`tasks[1].priority`: unknown value `[{}1...`, {PRIORITIES}", "1,".repeat(19)),
        );
        check::<Filter>(
            r#"{"states": ["dead", 5]}"#,
            ProblemKind::Invalid,
            "`states[1]`: unknown value `5`, expected one of `blocked`, `queued`, `running`, `stopping`, \
             `succeeded`, `dead`, `cancelled`",
        );
        check::<Failures>(
            r#"{"claims": [{"task": 1, "token": 1, "retry": 5000}]}"#,
            ProblemKind::Invalid,
            "`claims[0].retry`: unknown value `5000`, expected one of `backoff`, `never`, `after_ms`",
        );
    }
}
