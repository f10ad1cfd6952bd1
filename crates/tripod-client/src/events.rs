//! Decodes the stream of `GET /v1/events`.

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use tripod_api::{Missed, TaskEvent};

use crate::{Client, ClientError};

/// An event from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Task(TaskEvent),
    Missed(Missed),
}

impl Client {
    /// Returns the changes of tasks from now on, until the connection ends.
    pub async fn events(
        &self,
    ) -> Result<BoxStream<'static, Result<Event, ClientError>>, ClientError> {
        let parts = self.stream("/v1/events").await?;
        let mut decoder = Decoder::default();
        Ok(parts
            .map_ok(move |part| stream::iter(decoder.push(&part)).map(Ok))
            .try_flatten()
            .boxed())
    }
}

/// Decodes server-sent events (HTML standard, 9.2) from parts of any size. Unknown events are
/// skipped.
#[derive(Debug, Default)]
struct Decoder {
    line: Vec<u8>,
    kind: String,
    data: String,
}

impl Decoder {
    /// Adds bytes; returns the events that they complete.
    fn push(&mut self, bytes: &[u8]) -> Vec<Event> {
        let mut events = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if self.line.ends_with(b"\n") {
                let line = std::mem::take(&mut self.line);
                events.extend(self.end_line(&String::from_utf8_lossy(&line)));
            }
        }
        events
    }

    fn end_line(&mut self, line: &str) -> Option<Event> {
        let line = line.trim_end_matches(['\r', '\n']);
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.trim_prefix(' ');
        match field {
            "event" => value.clone_into(&mut self.kind),
            "data" => self.data.push_str(value),
            "" if line.is_empty() => {
                let kind = std::mem::take(&mut self.kind);
                let data = std::mem::take(&mut self.data);
                return match kind.as_str() {
                    "task" => serde_json::from_str(&data).ok().map(Event::Task),
                    "missed" => serde_json::from_str(&data).ok().map(Event::Missed),
                    _ => None,
                };
            }
            _ => {}
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use tripod_api::{TaskState, Time};

    use super::*;

    #[test]
    fn events_are_decoded_from_parts_of_any_size() {
        let text = concat!(
            ": every change from now on\n\n",
            "event: task\nid: 7\ndata: {\"index\":7,\"at\":\"1970-01-01T00:00:00Z\",\"task\":1,",
            "\"queue\":\"ü\",\"state\":\"dead\"}\n\n",
            ":\n\nevent: new\ndata: 1\n\nevent: missed\r\ndata: {\"missed\":3}\r\n\r\n",
        );
        let task = TaskEvent {
            index: 7,
            at: Time::default(),
            task: 1,
            queue: "ü".to_owned(),
            state: TaskState::Dead,
        };
        let expected = [Event::Task(task), Event::Missed(Missed { missed: 3 })];
        for len in [1, 2, 7, text.len()] {
            let mut decoder = Decoder::default();
            let parts = text.as_bytes().chunks(len);
            let events: Vec<_> = parts.flat_map(|part| decoder.push(part)).collect();
            assert_eq!(events, expected, "in pieces of {len} bytes");
        }
    }
}
