//! Every request that fits its limits is served, although the other clients never stop asking.

use proptest::prelude::*;

use super::super::*;
use super::model::{LIMITS, PARENTS};

/// A client that waits, holds what it got until its next turn, and asks again at once.
#[derive(Clone, Debug)]
struct Client {
    node: NodeId,
    want: Want,
    /// `None` before its first request.
    answer: Option<Answer>,
    served_in: usize,
}

fn client() -> impl Strategy<Value = Client> {
    let percent = prop_oneof![3 => 1..15u64, 1 => 15..=100u64];
    (0..PARENTS.len(), percent, any::<bool>(), 0..8u64).prop_map(
        |(node, percent, is_buffer, waste)| {
            let bytes = (LIMITS[node] * percent).div_ceil(100);
            let buffer = Want::Buffer { bytes, commit: (bytes + waste).min(LIMITS[ROOT]) };
            let want = if is_buffer { buffer } else { Want::Reservation(bytes) };
            Client { node, want, answer: None, served_in: 0 }
        },
    )
}

impl Client {
    fn take_turn(&mut self, ledger: &mut Ledger, round: usize) {
        match self.answer {
            Some(Answer::Waiting(ticket)) if ledger.is_waiting(self.node, ticket) => return,
            Some(_) => self.release(ledger),
            None => {}
        }
        self.served_in = round;
        self.answer = Some(ledger.request(self.node, self.want, 0).unwrap());
    }

    fn release(&self, ledger: &mut Ledger) {
        match self.want {
            Want::Reservation(bytes) => ledger.release(Charge::Reserved, self.node, bytes),
            Want::Buffer { bytes, commit } => {
                if self.node != ROOT {
                    ledger.release(Charge::Used, self.node, bytes);
                }
                ledger.uncommit(commit);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_request_that_fits_is_served(mut clients in prop::collection::vec(client(), 2..12)) {
        // The earliest waiter needs a round for each node on its path, and one to take what it got.
        let rounds_max = 4 * clients.len();
        let mut ledger = super::ledger();
        for round in 0..3 * rounds_max {
            for client in &mut clients {
                client.take_turn(&mut ledger, round);
                prop_assert!(round - client.served_in <= rounds_max, "{client:?} starves");
            }
        }
    }
}
