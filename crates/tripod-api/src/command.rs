//! Commands that the server runs, and the query for their output.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use crate::limits;

/// The queue of tasks with a [`Command`]. Workers cannot lease from it.
pub const COMMAND_QUEUE: &str = "commands";

/// A placeholder for the name of a member. It selects the first member of the cluster that has room
/// for the command.
pub const ANY_MEMBER: &str = "any";

/// Returns the name of the queue for commands that must run on one member of a cluster. On that
/// member, [`COMMAND_QUEUE`] is an alias for this queue.
#[must_use]
pub fn command_queue_of(member: &str) -> String {
    format!("{COMMAND_QUEUE}@{member}")
}

/// Returns whether a queue is [`COMMAND_QUEUE`], or [the command queue of a
/// member](command_queue_of).
#[must_use]
pub fn is_command_queue(queue: &str) -> bool {
    queue.strip_prefix(COMMAND_QUEUE).is_some_and(|rest| rest.is_empty() || rest.starts_with('@'))
}

/// The progress text of a command that the server has taken but not started, because the command is
/// waiting for memory or a processor.
pub const WAITS_IN_LINE: &str = "waits in line";

/// A command to run on the server's machine, within its memory budget. A task has either a command
/// or a payload.
///
/// # Examples
/// ```
/// use tripod_api::{Command, Word};
///
/// let command = Command { argv: vec!["ls".into(), "-l".into()], ..Command::default() };
/// assert_eq!(serde_json::to_string(&command)?, r#"{"argv":["ls","-l"]}"#);
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Command {
    /// The program and its arguments, passed without a shell. With a `script`: its positional
    /// parameters, from `$1`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::WORDS_MAX)))]
    pub argv: Vec<Word>,
    /// A shell script, run by `sh -c`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script: Option<Word>,
    /// The working directory; default: that of the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<Word>,
    /// Variables to add to the server's environment.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(transform = limits::environment))]
    pub environment: BTreeMap<String, Word>,
    /// The memory to reserve; default: an estimate from similar commands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Whether to store standard error separately; default: both streams are stored together, in
    /// the order in which they were written.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub splits_output: bool,
    /// Whether the command is safe to repeat, so that the server starts it again after a kill for
    /// memory or a stop; default: it fails then, unless its task has several attempts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rerun: bool,
}

impl Command {
    /// Returns the script and its arguments as a user would type them in a shell. The result is
    /// meant for display.
    ///
    /// # Examples
    /// ```
    /// use tripod_api::{Command, Word};
    ///
    /// let argv = ["gzip", "-k", "my file", "it's", ""].map(Word::from).to_vec();
    /// let command = Command { argv, ..Command::default() };
    /// assert_eq!(command.line(), r"gzip -k 'my file' 'it'\''s' ''");
    /// ```
    #[must_use]
    pub fn line(&self) -> String {
        let is_plain = |letter: char| letter.is_alphanumeric() || "-_./=:,@%+".contains(letter);
        let show = |word: &Word, is_script: bool| match word {
            Word::Text(text) if is_script || !text.is_empty() && text.chars().all(is_plain) => {
                text.clone()
            }
            Word::Text(text) => format!("'{}'", text.replace('\'', "'\\''")),
            Word::Bytes { base64 } => format!("(bytes {base64})"),
        };
        let script = self.script.iter().map(|script| show(script, true));
        script.chain(self.argv.iter().map(|word| show(word, false))).collect::<Vec<_>>().join(" ")
    }
}

/// A word of a command line: text, or `{"base64": "..."}` for bytes that are not UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged, deny_unknown_fields, expecting = "expected a text or {\"base64\": \"...\"}")]
pub enum Word {
    /// Text.
    Text(#[cfg_attr(feature = "schema", schemars(length(max = limits::WORD_CHARS_MAX)))] String),
    /// Any bytes.
    Bytes {
        /// The bytes in base64, with padding.
        #[cfg_attr(feature = "schema", schemars(length(max = limits::WORD_CHARS_MAX)))]
        base64: String,
    },
}

impl From<&str> for Word {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

/// The part of a command's output to return: the query of `GET /v1/tasks/{id}/output`.
///
/// # Examples
/// ```
/// use tripod_api::OutputRange;
///
/// let range = OutputRange { from: 100, follow: true, ..OutputRange::default() };
/// assert_eq!(range.to_query(), "from=100&follow=true");
/// assert_eq!(OutputRange::from_query("from=100&follow=true"), Ok(range));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputRange {
    /// The stream, if the command stores both separately; default: standard output.
    pub stream: Stream,
    /// The number of bytes to skip.
    pub from: u64,
    /// Whether the response continues until the task has ended.
    pub follow: bool,
}

/// An output stream of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stream {
    /// Standard output, together with standard error unless the command stores them separately.
    #[default]
    Out,
    /// Standard error.
    Err,
}

impl OutputRange {
    /// Returns the query string, without a question mark.
    #[must_use]
    pub fn to_query(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        if self.stream == Stream::Err {
            query.append_pair("stream", "err");
        }
        if self.from > 0 {
            query.append_pair("from", &self.from.to_string());
        }
        if self.follow {
            query.append_pair("follow", "true");
        }
        query.finish()
    }

    /// Parses a query string.
    ///
    /// # Errors
    /// [`QueryError`](crate::QueryError) for the first parameter that is unknown or has an invalid
    /// value.
    pub fn from_query(query: &str) -> Result<Self, crate::QueryError> {
        let mut range = Self::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            let wrong = |problem| crate::QueryError::invalid(&name, &value, problem);
            match &*name {
                "stream" => {
                    range.stream = match &*value {
                        "out" => Stream::Out,
                        "err" => Stream::Err,
                        _ => return Err(wrong("write out or err")),
                    }
                }
                "from" => {
                    range.from = value.parse().map_err(|_| wrong("write a whole number from 0"))?
                }
                "follow" => {
                    range.follow = value.parse().map_err(|_| wrong("write true or false"))?;
                }
                _ => {
                    let name = name.into_owned();
                    let known = "stream, from, follow";
                    return Err(crate::QueryError::Unknown { name, known });
                }
            }
        }
        Ok(range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_text_or_bytes() {
        let text = r#"{"argv":["a b",{"base64":"/w=="}],"environment":{"X":"1"}}"#;
        let command: Command = serde_json::from_str(text).unwrap();
        assert_eq!(command.argv[1], Word::Bytes { base64: "/w==".into() });
        assert_eq!(serde_json::to_string(&command).unwrap(), text);
    }
}
