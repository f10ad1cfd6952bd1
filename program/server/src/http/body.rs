//! Reads the JSON body of a request, within limits of size, time and memory.
//!
//! The server reads the beginning of a large body, then reserves [memory](crate::memory) before it
//! reads the rest.

use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::header::CONTENT_TYPE;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, timeout_at};
use tripod::memory::{Budget, Reservation};
use tripod_api::limits::BODY_BYTES_MAX;
use tripod_api::{Problem, ProblemKind};

use super::handler::AuthorizedCall;
use super::limits::{ExceededLimit, SchemaLimits};
use crate::access::Caller;
use crate::access::tokens::Role;
use crate::memory::{COPIES, SMALL_BYTES, adjust, reserve};
use crate::problems::{invalid, malformed, unavailable};
use crate::server::Server;

/// How long a client may send more slowly than [`BYTES_PER_S_MIN`] before its request is refused as
/// too slow. It equals the timeout for the head of a request.
const GRACE: Duration = Duration::from_secs(30);

/// The minimum speed at which a client must send a request body: 32 kbit/s. A client that stays
/// slower is refused.
const BYTES_PER_S_MIN: u32 = 4 << 10;

/// A request is refused if its whole body has not arrived within this time, since a large body
/// occupies memory. To arrive within this time, the largest body needs 256 kbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(600);

/// Once the server is stopping, a request is refused unless the rest of its body arrives within
/// this time.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// The text of a body, and the reservation of its memory, which a small body does not need.
type Collected = (Vec<u8>, Option<Reservation>);

/// Reads the body for a route that needs `role`, and reserves enough memory to parse it.
pub(super) async fn read(
    call: &AuthorizedCall,
    body: Body,
    limits: &SchemaLimits,
    role: Option<Role>,
) -> Result<Collected, Problem> {
    // Requiring JSON keeps pages of other sites out: browsers let them send plain text, but JSON
    // only if the server permits it (CORS).
    if !call.head.headers.get(CONTENT_TYPE).is_some_and(|kind| is_json(kind.as_bytes())) {
        let detail = "send JSON, with the header `Content-Type: application/json`";
        return Err(Problem::new(ProblemKind::NotJson, detail));
    }
    let budget = call.server.memory.requests(role);
    // Routes that need no token accept only small bodies, so that they cannot use up the memory for
    // other requests.
    let bytes_max = if role.is_some() { BODY_BYTES_MAX } else { SMALL_BYTES / COPIES };
    let deadline = Deadline::new(Instant::now(), GRACE);
    let (mut bytes, memory) = collect(body, budget, bytes_max, deadline).await?;
    match bytes[..] {
        // Some editors add a byte-order mark to files (RFC 8259, section 8.1).
        [0xef, 0xbb, 0xbf, ..] => drop(bytes.drain(..3)),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            return Err(malformed("the body is UTF-16; send it as UTF-8"));
        }
        _ => {}
    }
    // Refuse a list here, since serde would accept it as the values of a struct's fields.
    if bytes.trim_ascii_start().first() == Some(&b'[') {
        return Err(invalid("the body is a list; send an object"));
    }
    let built_bytes = limits.check(&bytes).map_err(too_long)?;
    let memory = adjust(memory, COPIES * bytes.len() + built_bytes, budget).await?;
    Ok((bytes, memory))
}

/// Waits for a body, unless the caller's token is removed or the server stops first.
pub(crate) async fn unless_interrupted<T>(
    server: &Server,
    caller: &Caller,
    body: impl Future<Output = T>,
) -> Result<T, Problem> {
    let stopped = async {
        server.shutdown.cancelled().await;
        tokio::time::sleep(SHUTDOWN_GRACE).await;
    };
    tokio::select! {
        biased;
        body = body => Ok(body),
        problem = caller.expired() => Err(problem),
        () = stopped => Err(unavailable("the server is stopping, and the request is incomplete")),
    }
}

fn is_json(kind: &[u8]) -> bool {
    let kind = kind.split(|byte| *byte == b';').next().unwrap_or_default();
    kind.trim_ascii().eq_ignore_ascii_case(b"application/json")
}

/// The deadline for the next part of a body.
///
/// A client that sends single bytes would otherwise keep its connection forever, and one fixed
/// deadline would refuse large bodies on slow lines.
#[derive(Clone, Copy, Debug)]
struct Deadline {
    grace: Duration,
    next_part: Instant,
    whole_body: Instant,
}

impl Deadline {
    fn new(now: Instant, grace: Duration) -> Self {
        Self { grace, next_part: now + grace, whole_body: now + BODY_TIMEOUT }
    }

    /// Extends the deadline after `bytes` have arrived, but at most to the end of the grace period
    /// from now.
    fn extend(&mut self, now: Instant, bytes: usize) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let earned = Duration::from_secs(1) * bytes / BYTES_PER_S_MIN;
        self.next_part = (self.next_part + earned).min(now + self.grace);
    }

    fn until(&self) -> Instant {
        self.next_part.min(self.whole_body)
    }
}

async fn collect(
    body: Body,
    budget: &Budget,
    bytes_max: usize,
    mut deadline: Deadline,
) -> Result<Collected, Problem> {
    let length = body.size_hint().exact().map_or(Ok(bytes_max), usize::try_from);
    let length = length.ok().filter(|length| *length <= bytes_max);
    let length = length.ok_or_else(|| too_large(bytes_max))?;
    let mut bytes = Vec::new();
    let mut memory = None;
    let mut parts = body.into_data_stream();
    loop {
        // Most bodies arrive with their head, and need no timer.
        let part = match parts.next().now_or_never() {
            Some(part) => Ok(part),
            None => Box::pin(timeout_at(deadline.until(), parts.next())).await,
        };
        let Some(part) = part.map_err(|_| too_slow(bytes.len()))? else { break };
        let part = part.map_err(|error| malformed(format!("the body is incomplete: {error}")))?;
        let len = bytes.len() + part.len();
        if len > bytes_max {
            return Err(too_large(bytes_max));
        }
        deadline.extend(Instant::now(), part.len());
        // Reserve only after a part has arrived, so that a client cannot occupy memory by
        // announcing a length.
        if COPIES * len > SMALL_BYTES && memory.is_none() {
            memory = Some(reserve(COPIES * length, budget).await?);
            bytes.reserve_exact(length.saturating_sub(bytes.len()));
            // Start the deadline again, since the client could not send anything while the server
            // waited for memory.
            deadline = Deadline::new(Instant::now(), deadline.grace);
        }
        bytes.extend_from_slice(&part);
    }
    Ok((bytes, memory))
}

fn too_slow(len: usize) -> Problem {
    let detail = format!(
        "the body was too slow after {len} bytes; send at least {BYTES_PER_S_MIN} bytes per \
         second, and all within {} s",
        BODY_TIMEOUT.as_secs()
    );
    Problem::new(ProblemKind::TooSlow, detail)
}

fn too_large(bytes_max: usize) -> Problem {
    let detail =
        format!("the body is larger than {bytes_max} bytes; split it into several requests");
    Problem::new(ProblemKind::TooLarge, detail)
}

/// Reports which part of a request is too long.
pub(crate) fn too_long(excess: ExceededLimit) -> Problem {
    let kind = if excess.is_of_one_value() { ProblemKind::TooLarge } else { ProblemKind::Invalid };
    Problem::new(kind, excess)
}

#[cfg(test)]
mod tests {
    use std::io::Error;
    use std::task::{Context, Waker};

    use futures_util::stream;

    use super::*;
    use crate::memory::BodyBudgets;

    /// How many seconds, of at most `seconds`, a client can send `bytes` per second before it times
    /// out.
    fn seconds_until_timeout(bytes: usize, seconds: u64) -> u64 {
        let start = Instant::now();
        let mut deadline = Deadline::new(start, GRACE);
        let continues = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            let is_in_time = now < deadline.until();
            deadline.extend(now, bytes);
            is_in_time
        };
        (1..=seconds).take_while(continues).count() as u64
    }

    #[test]
    fn slow_bodies_are_accepted_but_not_single_bytes() {
        assert_eq!(seconds_until_timeout(0, 100), GRACE.as_secs() - 1);
        assert_eq!(seconds_until_timeout(1, 100), GRACE.as_secs());
        assert_eq!(seconds_until_timeout(BYTES_PER_S_MIN as usize, 500), 500);
        assert_eq!(
            seconds_until_timeout(BYTES_PER_S_MIN as usize, 1_000),
            BODY_TIMEOUT.as_secs() - 1
        );
        // A fast start does not permit a longer pause.
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut deadline = Deadline::new(start, GRACE);
        deadline.extend(start + second, BODY_BYTES_MAX - 1);
        assert_eq!(deadline.until(), start + second + GRACE);
    }

    #[tokio::test]
    async fn an_unfinished_body_times_out() {
        let parts = stream::iter([Ok::<_, Error>("{")]).chain(stream::pending());
        let memory = BodyBudgets::new(0);
        let deadline = Deadline::new(Instant::now(), Duration::ZERO);
        let refused =
            collect(Body::from_stream(parts), memory.requests(None), BODY_BYTES_MAX, deadline)
                .await;
        let refused = refused.unwrap_err();
        assert_eq!((refused.kind, refused.status), (ProblemKind::TooSlow, 408));
        assert!(refused.detail.starts_with("the body was too slow after 1 bytes"), "{refused}");
    }

    fn body(bytes: usize) -> Body {
        Body::from(vec![b' '; bytes])
    }

    #[tokio::test]
    async fn large_bodies_wait_for_memory_but_workers_have_their_own() {
        let memory = BodyBudgets::new(0);
        let others = memory.requests(None);
        let workers = memory.requests(Some(Role::Work));
        let deadline = Deadline::new(Instant::now(), GRACE);
        let collect = |bytes, budget| collect(body(bytes), budget, BODY_BYTES_MAX, deadline);
        let (text, first) = collect(BODY_BYTES_MAX, others).await.unwrap();
        assert_eq!((text.len(), text.capacity()), (BODY_BYTES_MAX, BODY_BYTES_MAX));

        let mut second = std::pin::pin!(collect(BODY_BYTES_MAX, others));
        let mut context = Context::from_waker(Waker::noop());
        assert!(second.as_mut().poll(&mut context).is_pending());
        assert!(collect(BODY_BYTES_MAX, workers).await.unwrap().1.is_some());
        assert!(collect(SMALL_BYTES / COPIES, others).await.unwrap().1.is_none());
        drop(first);
        let (_, second) = second.await.unwrap();
        assert_eq!(others.used_bytes(), (COPIES * BODY_BYTES_MAX) as u64);
        drop(second);
        assert_eq!(others.used_bytes(), 0);
    }
}
