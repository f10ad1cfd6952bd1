//! The Standard Workload Format of the Parallel Workloads Archive, version 2.2 (Chapin et al. 1999;
//! Feitelson).
//!
//! Each line describes one job with 18 numbers, separated by blanks. An unknown value is -1. Lines
//! that begin with `;` are comments.

use std::time::Duration;

use tripod_scheduler::Priority;
use tripod_scheduler::adaptive::TaskProfile;

use crate::{Log, LoggedTask};

/// Why a log could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SwfError {
    /// A line has too few fields.
    #[error(
        "line {line} has {found} fields instead of 18; is the file in Standard Workload Format?"
    )]
    Fields {
        /// The number of the line, from 1.
        line: usize,
        /// How many fields the line has.
        found: usize,
    },
    /// A field is not a number.
    #[error("field {field} of line {line} is `{text}`, not a number")]
    Number {
        /// The number of the line, from 1.
        line: usize,
        /// The number of the field, from 1.
        field: usize,
        /// The text of the field.
        text: String,
    },
    /// No job ran.
    #[error("the log contains no job that ran")]
    Empty,
}

const FIELDS: usize = 18;

impl Log {
    /// Reads the Standard Workload Format. Jobs that did not run are left out; the user is the
    /// tenant, the application the kind, and processors and requested time are the shape.
    ///
    /// # Errors
    /// [`SwfError`] says which line cannot be read, and why.
    pub fn parse_swf(text: &str) -> Result<Self, SwfError> {
        let lines = (1..).zip(text.lines().map(str::trim));
        let lines = lines.filter(|(_, text)| !text.is_empty() && !text.starts_with(';'));
        let mut tasks = Vec::new();
        for (line, text) in lines {
            tasks.extend(job(&numbers(line, text)?));
        }
        if tasks.is_empty() { Err(SwfError::Empty) } else { Ok(Self::new(tasks)) }
    }
}

/// Shortens a field for an error message. In a binary file, one field may be as long as the whole
/// file.
fn shortened(field: &str) -> String {
    const CHARS_MAX: usize = 30;
    match field.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}...", &field[..end]),
        None => field.to_owned(),
    }
}

fn numbers(line: usize, text: &str) -> Result<[f64; FIELDS], SwfError> {
    let mut numbers = [-1.0; FIELDS];
    let mut found = 0;
    for (index, field) in text.split_ascii_whitespace().enumerate().take(FIELDS) {
        let number = field.parse().ok().filter(|number: &f64| number.is_finite());
        let error = || SwfError::Number { line, field: index + 1, text: shortened(field) };
        numbers[index] = number.ok_or_else(error)?;
        found = index + 1;
    }
    if found < FIELDS { Err(SwfError::Fields { line, found }) } else { Ok(numbers) }
}

/// The job of a line, if it ran.
fn job(fields: &[f64; FIELDS]) -> Option<LoggedTask> {
    let [_, submitted, _, ran, allocated, _, _, requested, time, _, _, user, _, application, ..] =
        *fields;
    let processors = if requested > 0.0 { requested } else { allocated };
    let arrived = Duration::try_from_secs_f64(submitted).ok()?;
    let ran = Duration::try_from_secs_f64(ran).ok().filter(|ran| !ran.is_zero())?;
    let mut profile = TaskProfile::new(application.to_string()).tenant(user.to_string());
    if processors > 0.0 || time > 0.0 {
        profile = profile.shape((processors as i64 as u64) << 40 ^ time as i64 as u64);
    }
    if time > 0.0 {
        profile = profile.estimate(Duration::try_from_secs_f64(time).ok()?);
    }
    Some(LoggedTask { arrived, ran, priority: Priority::Normal, profile })
}
