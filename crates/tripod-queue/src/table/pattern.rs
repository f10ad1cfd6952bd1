//! Reduces an error to a pattern, so that errors that differ only in numbers and IDs form one
//! group: `order … not found`.

use super::headline::{CAUSED_BY, with_cause};

/// Stands for a number, an ID, or the end of a long line.
pub(super) const MASK: char = '…';

/// The maximum length of a pattern, in characters. The rest of a longer error is cut off.
pub(super) const CHARS_MAX: usize = 200;

/// The number of characters of a pattern that are reserved for the error's cause, if it has one.
const CAUSE_CHARS_MIN: usize = 80;

/// Words after which a number is an error code. Such a number distinguishes errors, so it is not
/// masked.
const CODES: [&str; 9] =
    ["exit", "exited", "exitcode", "returncode", "rc", "signal", "errno", "sqlstate", "winerror"];

/// Words after which a number from 400 to 599 is an HTTP status.
const ANSWERS: [&str; 9] = [
    "returned",
    "responded",
    "response",
    "answered",
    "replied",
    "received",
    "got",
    "failed",
    "error",
];

/// Words before which a number from 400 to 599 is an HTTP status, as in `404 Not Found`.
const REASONS: [&str; 10] = [
    "Bad",
    "Client",
    "Forbidden",
    "Gateway",
    "Internal",
    "Not",
    "Server",
    "Service",
    "Too",
    "Unauthorized",
];

/// Words that are skipped between the name of a code and its number, as in `exit code was 3`.
const FILLERS: [&str; 6] = ["a", "is", "of", "value", "was", "with"];

/// Returns the headline of an error with numbers and IDs masked. Exit codes, signals and statuses
/// stay.
pub(super) fn pattern(error: &str) -> String {
    let (line, cause) = with_cause(error);
    let Some(cause) = cause else { return masked(line, CHARS_MAX) };
    let line = masked(line, CHARS_MAX - CAUSE_CHARS_MIN) + CAUSED_BY;
    let cause = masked(cause, CHARS_MAX - line.chars().count());
    line + &cause
}

fn masked(line: &str, chars_max: usize) -> String {
    let mut out = String::new();
    let mut rest = line;
    let mut before = ["", ""];
    // A character has at most four bytes.
    while !rest.is_empty() && out.len() <= 4 * chars_max {
        let (gap, word);
        (gap, rest) = rest.split_at(rest.find(is_letter).unwrap_or(rest.len()));
        (word, rest) = rest.split_at(word_len(rest));
        out.push_str(gap);
        if !word.contains(|letter: char| letter.is_ascii_digit()) || is_name(word) {
            out.push_str(word);
            if !FILLERS.contains(&word) {
                before = [before[1], word];
            }
        } else if is_code(before, gap, word, rest) {
            out.push_str(word);
            before = ["", ""];
        } else {
            push_mask(&mut out, word);
        }
    }
    if out.chars().count() > chars_max {
        out = out.chars().take(chars_max - 1).chain([MASK]).collect();
    }
    out
}

fn is_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric()
}

/// The length of the first word. A whole UUID counts as one word, since some of its groups may have
/// no digit.
fn word_len(text: &str) -> usize {
    let fits = |(place, byte): (usize, &u8)| match place {
        8 | 13 | 18 | 23 => *byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    };
    match text.as_bytes().get(..36) {
        Some(uuid) if uuid.iter().enumerate().all(fits) => uuid.len(),
        _ => text.find(|letter| !is_letter(letter)).unwrap_or(text.len()),
    }
}

fn is_hex(word: &str) -> bool {
    word.len() >= 6 && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether a word with digits is a name, such as `S3` or `Base64Error`.
fn is_name(word: &str) -> bool {
    let digits = word.trim_matches(|letter: char| letter.is_ascii_alphabetic());
    word.starts_with(|letter: char| letter.is_ascii_uppercase())
        && digits.len() <= 2
        && !is_hex(word)
}

/// Whether `number` is a code that distinguishes errors. This is judged by the two words before the
/// number, and by the `rest` of its line.
fn is_code([first, last]: [&str; 2], gap: &str, number: &str, rest: &str) -> bool {
    let goes_on = |rest: &str| rest.starts_with(|letter: char| letter.is_ascii_digit());
    let value = number.parse::<u32>().ok().filter(|_| !rest.strip_prefix('.').is_some_and(goes_on));
    let Some(value) = value else { return false };
    let [first, last] = [first, last].map(str::to_ascii_lowercase);
    let is_status = || {
        let next = rest.strip_prefix(' ').map_or("", |rest| &rest[..word_len(rest)]);
        last.starts_with("http") || ANSWERS.contains(&&*last) || REASONS.contains(&next)
    };
    CODES.contains(&&*last)
        || last.ends_with("status")
        // A long number after "code" may be a postal code or a coupon code.
        || last.ends_with("code") && (value < 1_000 || ["exit", "error"].contains(&&*first))
        || (last == "error" || last == "http") && gap == " "
        || (400..600).contains(&value) && is_status()
}

/// Replaces a word with a mask. A single mask covers all parts of a number such as `-1,204.5`, of a
/// time or of an address.
fn push_mask(out: &mut String, word: &str) {
    let stem = word.trim_end_matches(|letter: char| letter.is_ascii_digit());
    if !stem.is_empty() && stem.bytes().all(|byte| byte.is_ascii_lowercase()) && !is_hex(word) {
        out.push_str(stem);
    } else if let Some(start) = out.strip_suffix(['.', ',', ':', '-', '+', '/']) {
        if start.ends_with(MASK) {
            out.pop();
            return;
        }
        if out.ends_with('-') && !start.ends_with(char::is_alphanumeric) {
            out.pop();
        }
    }
    out.push(MASK);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::table::headline::{LEFT_OUT, headline};

    /// The patterns of the errors in `tests/errors/printed.txt`, which real programs have printed.
    const PRINTED: &str = "\
python plain: KeyError: 'language'
python lines: ValueError: order … is invalid
python logged: json.decoder.JSONDecodeError: Expecting property name enclosed in double quotes: line … column … (char …)
python status: subprocess.CalledProcessError: Command '['sh', '-c', 'exit 3']' returned non-zero exit status 3.
python syntax: SyntaxError: invalid syntax
python chained: RuntimeError: import failed; caused by FileNotFoundError: [Errno 2] No such file or directory: 'order-….json'
python handling: RuntimeError: import failed; caused by KeyError: 'language'
python group: ExceptionGroup: batch failed (… sub-exception); caused by KeyError: 'language'
node plain: TypeError: Cannot read properties of null (reading 'total')
node stack: RangeError: order … not found
node named: Declined: card of order …
node text: order … is locked
node lines: AssertionError [ERR_ASSERTION]: Expected values to be strictly equal:
node chained: Error: import failed; caused by Error: ENOENT: no such file or directory, open 'order-….json'
java plain: java.lang.IllegalStateException: order … not found
java thread: java.lang.IllegalStateException: order … not found
java future: java.util.concurrent.ExecutionException: java.lang.IllegalStateException: order … not found
java chained: java.lang.RuntimeException: import failed; caused by java.lang.NumberFormatException: For input string: \"x\"
go plain: panic: runtime error: index out of range […] with length …
go nil: panic: runtime error: invalid memory address or nil pointer dereference
go fatal: fatal error: all goroutines are asleep - deadlock!
go chained: panic: import failed; caused by panic: order … not found
rust plain: order … not found
rust unwrap: called `Result::unwrap()` on an `Err` value: Os { code: 2, kind: NotFound, message: \"No such file or directory\" }
rust lines: assertion `left == right` failed
rust chained: Error: import failed; caused by No such file or directory (os error 2)
rust plain, with a backtrace: order … not found
rust chained, with a backtrace: Error: import failed; caused by No such file or directory (os error 2)";

    fn printed() -> impl Iterator<Item = (&'static str, &'static str)> {
        let all = include_str!("../../tests/errors/printed.txt").strip_prefix("=== ").unwrap();
        all.split("\n=== ").map(|case| case.split_once('\n').unwrap())
    }

    #[test]
    fn real_tracebacks_are_told_by_their_exception_and_its_cause() {
        for (start, line_end) in [("", "\n"), ("\u{feff}", "\r\n"), ("\n", "\n\n")] {
            let all = printed().map(|(name, error)| {
                format!("{name}: {}", pattern(&(start.to_owned() + &error.replace('\n', line_end))))
            });
            all.zip(PRINTED.lines()).for_each(|(seen, expected)| assert_eq!(seen, expected));
        }
        assert_eq!(printed().count(), PRINTED.lines().count());
    }

    #[test]
    fn a_traceback_without_its_middle_or_its_end_tells_what_it_can() {
        let (_, error) = printed().next().unwrap();
        let (frames, exception) = error.rsplit_once('\n').unwrap();
        let note = "[cut: it had 70000 bytes]";
        let crash = "killed by signal 11\n  Stack (most recent call first):\n    File \"a.py\"";
        assert_eq!(headline(crash), "killed by signal 11");
        assert_eq!(headline(&format!("{frames}\n{LEFT_OUT}\n{exception}\n{note}")), exception);
        assert_eq!(
            headline(&format!("{frames}\n{note}")),
            "File \"/app/app.py\", line 2, in plain"
        );
    }

    #[test]
    fn errors_that_differ_in_numbers_and_ids_are_one() {
        for (form, values) in [
            ("order {} not found", &["17", "404", "1,204", "-3", "2.5", "9f86d08", "a3f9c2e1"][..]),
            (
                "no {}",
                &["123e4567-e89b-12d3-a456-426614174000", "abcdefab-cdef-4abc-abcd-efabcdefabcd"],
            ),
            ("dial tcp {}: refused", &["10.0.0.1:5432", "192.168.7.12:80"]),
            ("GET http://{} timed out", &["10.0.0.1", "172.16.0.1"]),
            ("expired at {}", &["2026-12-26T02:44:18Z", "2027-01-02T10:00:00.123+01:00"]),
            ("took longer than {}", &["900ms", "1.5s"]),
            ("KeyError: {}", &["17", "404"]),
            ("worker{} has no zip code 9021{}", &["7", "12"]),
            ("charge ch_{} at {}", &["3MtwBwLkdIwHu7ix", "Nq81LkdIw7ix", "0x7f3a"]),
            ("订单{}不存在", &["17", "18"]),
        ] {
            for value in values {
                assert_eq!(
                    pattern(&form.replace("{}", value)),
                    form.replace("9021", "").replace("{}", "…")
                );
            }
        }
    }

    #[test]
    fn exit_codes_and_statuses_stay() {
        for error in [
            "exit code 137",
            "exit code 3221225477",
            "exit status: 1",
            "exited with 2",
            "killed by signal 9",
            "returncode=-9",
            "HTTP 503",
            "HTTP Error 429: slow down",
            "HTTPError: 502",
            "Request failed with status code 500",
            "{\"statusCode\": 401}",
            "server responded with a 502",
            "404 Client Error",
            "ERROR 1062: duplicate in S3",
        ] {
            assert_eq!(pattern(error), error);
        }
        assert_eq!(pattern("HTTP/1.1 503 for order 503"), "HTTP/… 503 for order …");
    }

    proptest! {
        /// A search takes a text without a mask for an error, and finds its pattern again.
        #[test]
        fn a_pattern_is_short_and_without_a_mask_it_is_its_own(
            error in "(Caused by:|panic: |\tat |  File \"|exit |Error|\\^|[0-9a-fä .:|-]|\n|ü{90}){0,30}"
        ) {
            let found = pattern(&error);
            prop_assert!(found.chars().count() <= CHARS_MAX && !found.contains('\n'));
            prop_assert!(found.contains(MASK) || pattern(&found) == found, "{found:?}");
        }
    }
}
