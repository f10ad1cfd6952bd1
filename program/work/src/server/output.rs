//! Sends what tasks print to the server.
//!
//! Each piece has its position in the output of its lease. So the server ignores a piece that comes
//! twice, and tells its readers of the bytes that were left out.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, Once, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tripod::queue::Requests;
use tripod_api::Claim;
use tripod_api::work::OutputPiece;

use super::{BACKLOG_BYTES_MAX, BATCH_BYTES_MAX, CLAIM_BYTES};

/// How much is kept of the beginning of a lease's output, and of its end.
const FIRST_BYTES: u64 = 8 << 20;
const LAST_BYTES: usize = 64 << 10;

const PIECE_BYTES_MAX: usize = 256 << 10;

/// What a task has printed under one lease.
#[derive(Debug, Default)]
pub(crate) struct TaskOutput {
    /// The position of `held`.
    from: u64,
    /// The latest bytes, if they are beyond `FIRST_BYTES` or the server does not keep up.
    held: Vec<u8>,
}

/// The output that waits for the server.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    unsent: Mutex<Unsent>,
    /// Is held during a delivery, so that nothing overtakes it.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Unsent {
    /// By task, token and position.
    pieces: BTreeMap<(u64, u64, u64), Vec<u8>>,
    /// With the pieces that are on their way.
    bytes: usize,
}

impl Outbox {
    fn unsent(&self) -> MutexGuard<'_, Unsent> {
        self.unsent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn bytes(&self) -> usize {
        self.unsent().bytes
    }

    pub(super) fn add(&self, claim: Claim, output: &mut TaskOutput, bytes: &[u8]) {
        output.held.extend_from_slice(bytes);
        let room = BACKLOG_BYTES_MAX.saturating_sub(self.bytes());
        let room = room.min(FIRST_BYTES.saturating_sub(output.from) as usize);
        self.take(claim, output, room.min(output.held.len()));
        let left_out = output.held.len().saturating_sub(LAST_BYTES);
        output.held.drain(..left_out);
        output.from += left_out as u64;
    }

    /// Adds the end of the output of a task that has stopped.
    pub(super) fn finish(&self, claim: Claim, output: &mut TaskOutput) {
        self.take(claim, output, output.held.len());
    }

    fn take(&self, Claim { task, token }: Claim, output: &mut TaskOutput, len: usize) {
        for bytes in output.held[..len].chunks(PIECE_BYTES_MAX) {
            let mut unsent = self.unsent();
            let key = (task, token, output.from);
            let last = unsent.pieces.range_mut((task, token, 0)..key).next_back();
            match last.filter(|((.., from), last)| {
                from + last.len() as u64 == output.from
                    && last.len() + bytes.len() <= PIECE_BYTES_MAX
            }) {
                Some((_, last)) => last.extend_from_slice(bytes),
                None => drop(unsent.pieces.insert(key, bytes.to_vec())),
            }
            unsent.bytes += bytes.len();
            output.from += bytes.len() as u64;
        }
        output.held.drain(..len);
    }

    /// Returns when the server has answered for all output that was added so far.
    pub(super) async fn deliver(&self, requests: &Requests) {
        static WARNING: Once = Once::new();
        let _turn = self.turn.lock().await;
        let mut pieces = std::mem::take(&mut self.unsent().pieces).into_iter().peekable();
        while pieces.peek().is_some() {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some(((task, token, from), piece)) = pieces.next_if(|(_, piece)| {
                (bytes + piece.len()) / 3 * 4 + (batch.len() + 2) * CLAIM_BYTES <= BATCH_BYTES_MAX
            }) {
                bytes += piece.len();
                batch.push(OutputPiece { task, token, from, base64: STANDARD.encode(piece) });
            }
            match requests.report("output", &batch, None).await {
                Err(error) if !Requests::is_lost(&error) => WARNING.call_once(
                    || tracing::warn!(%error, "the server does not store what tasks print"),
                ),
                _ => {}
            }
            self.unsent().bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        #[test]
        fn the_beginning_and_the_end_are_sent_at_their_positions(
            lens in prop::collection::vec(prop_oneof![0..100_usize, 0..3_usize << 20], 1..16),
            backlog in prop_oneof![Just(0), Just(BACKLOG_BYTES_MAX - 1_000)],
        ) {
            let printed = Vec::from_iter((0..lens.iter().sum()).map(|at: usize| (at % 251) as u8));
            let (outbox, mut output) = (Outbox::default(), TaskOutput::default());
            outbox.unsent().bytes = backlog;
            let (claim, mut rest) = (Claim { task: 1, token: 2 }, &printed[..]);
            for len in lens {
                outbox.add(claim, &mut output, rest.split_off(..len).unwrap());
            }
            outbox.finish(claim, &mut output);
            let first = (FIRST_BYTES as usize).min(BACKLOG_BYTES_MAX - backlog).min(printed.len());
            let last = printed.len().saturating_sub(LAST_BYTES).max(first);
            let mut sent = Vec::<u8>::new();
            for (&(.., from), piece) in &outbox.unsent().pieces {
                prop_assert!(piece[..] == printed[from as usize..][..piece.len()]);
                sent.extend(piece);
            }
            prop_assert!(sent == [&printed[..first], &printed[last..]].concat());
        }
    }
}
