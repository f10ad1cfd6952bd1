//! Builds responses. The memory of a large JSON response is counted until the client has read it.

use axum::body::{Body, Bytes};
use axum::http::header::{CONTENT_TYPE, HeaderValue};
use axum::response::Response;
use tripod::memory::{Budget, Reservation};
use tripod_api::Problem;

use crate::memory::{SMALL_BYTES, busy};
use crate::problems::unavailable;

/// The approximate maximum length of a list in a response. Clients get the rest with further
/// requests.
pub(crate) const LIST_BYTES_MAX: usize = 16 << 20;

pub(crate) const JSON: &str = "application/json";
pub(crate) const BYTES: &str = "application/octet-stream";

/// The text of a response with its reservation, if the budget had room.
struct ReservedBody {
    bytes: Vec<u8>,
    _memory: Option<Reservation>,
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Makes a response of serialized JSON. The memory of a large one is reserved in `budget`.
///
/// If the budget has no room, a request that has changed nothing is refused. After a change, the
/// response is sent without a reservation, because the client must learn of the change.
pub(crate) fn json(
    text: serde_json::Result<Vec<u8>>,
    budget: &Budget,
    has_changed: bool,
) -> Result<Response, Problem> {
    let bytes =
        text.map_err(|error| unavailable(format_args!("cannot serialize the response: {error}")))?;
    let body = if bytes.len() > SMALL_BYTES {
        // No await has happened since the text was created, so each thread has at most one response
        // whose memory is not counted yet.
        let memory = match budget.try_reserve(bytes.capacity() as u64) {
            Err(_) if !has_changed => return Err(busy()),
            memory => memory.ok(),
        };
        Body::from(Bytes::from_owner(ReservedBody { bytes, _memory: memory }))
    } else {
        Body::from(bytes)
    };
    Ok(response(JSON, body))
}

pub(crate) fn response(content_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// A response whose parts must reach the client as soon as they exist. A header tells nginx not to
/// buffer them.
pub(crate) fn streamed(content_type: &'static str, parts: Body) -> Response {
    let mut response = response(content_type, parts);
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Splits off the items that do not fit in one response. The first item always stays.
pub(crate) fn split_off_rest<T>(items: &mut Vec<T>, bytes: impl Fn(&T) -> usize) -> Vec<T> {
    let mut all_bytes = 0;
    let is_beyond = |item| {
        all_bytes += bytes(item);
        all_bytes > LIST_BYTES_MAX
    };
    let end = items.iter().position(is_beyond).unwrap_or(items.len());
    items.split_off(end.max(1).min(items.len()))
}

#[cfg(test)]
mod tests {
    use tripod::MemoryManager;
    use tripod_api::ProblemKind;

    use super::*;

    #[tokio::test]
    async fn a_large_response_reserves_memory_until_it_is_sent() {
        let memory = MemoryManager::builder().budget_bytes(6 << 20).build().unwrap();
        let large = "x".repeat(2 << 20);
        let json =
            |value: &str, budget, has_changed| json(serde_json::to_vec(value), budget, has_changed);
        let first = json(&large, memory.root(), false).unwrap();
        assert!(memory.root().used_bytes() > 2 << 20);
        let refused = json(&large, memory.root(), false).unwrap_err();
        assert_eq!(refused.kind, ProblemKind::Unavailable);
        assert!(json(&large, memory.root(), true).is_ok(), "the client has to learn of the change");
        assert!(json("small", memory.root(), false).is_ok());
        let text = axum::body::to_bytes(first.into_body(), usize::MAX).await.unwrap();
        assert!(memory.root().used_bytes() > 2 << 20);
        drop(text);
        assert_eq!(memory.root().used_bytes(), 0);
    }

    #[test]
    fn a_long_list_is_split_but_keeps_its_first_item() {
        let split = |sizes: &[usize]| {
            let mut items = sizes.to_vec();
            (split_off_rest(&mut items, |size| *size).len(), items.len())
        };
        assert_eq!(split(&[]), (0, 0));
        assert_eq!(split(&[LIST_BYTES_MAX + 1]), (0, 1));
        assert_eq!(split(&[LIST_BYTES_MAX + 1, 0]), (1, 1));
        assert_eq!(split(&[LIST_BYTES_MAX / 2; 3]), (1, 2));
    }
}
