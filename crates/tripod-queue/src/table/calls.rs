//! The answers to the calls that clients may still send again, by their [numbered
//! keys](crate::numbered_key). These are rules of level 7 (see `Action::level`).
//!
//! For example, call 8 adds tasks 100 to 199, and says that call 7 is still unanswered. The table
//! then keeps two entries: the answers to calls 7 and 8. If call 6 arrives late, as from a member
//! that was frozen, it is refused.

use std::collections::{BTreeMap, BTreeSet};

use crate::codec::{Decode, DecodeError, Encode, record};
use crate::numbered_key::NumberedKey;
use crate::task::TaskId;
use crate::time::Timestamp;

/// The memory of a client without its answers, and of one answer.
const CLIENT_BYTES: u64 = 160;
const ANSWER_BYTES: u64 = 80;

#[derive(Debug, Default)]
pub(super) struct Calls {
    clients: BTreeMap<u64, Client>,
    answers: BTreeMap<CallId, Answer>,
    /// The clients, ordered by the time at which they are forgotten.
    expiries: BTreeSet<(Timestamp, u64)>,
}

/// The client, and the number and the salt of its call.
type CallId = (u64, (u64, u64));

#[derive(Clone, Copy, Debug, Default)]
struct Client {
    /// Calls with lower numbers have had their answers.
    oldest: u64,
    /// When the last window of its keys ends.
    until: Timestamp,
}

record!(Client { oldest, until });

/// The tasks that a call has added, which have consecutive IDs.
#[derive(Clone, Copy, Debug)]
struct Answer {
    first: u64,
    count: u64,
}

record!(Answer { first, count });

impl Calls {
    pub(super) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.clients.len() as u64 * CLIENT_BYTES + self.answers.len() as u64 * ANSWER_BYTES
    }

    /// The task that was added with this key.
    pub(super) fn find(&self, key: NumberedKey) -> Option<TaskId> {
        let answer = self.answers.get(&(key.client, (key.call, key.salt)))?;
        (key.index < answer.count).then(|| TaskId::new(answer.first.saturating_add(key.index)))
    }

    /// Whether the client has said that it will not send this call again.
    pub(super) fn is_outdated(&self, key: NumberedKey) -> bool {
        self.clients.get(&key.client).is_some_and(|client| key.call < client.oldest)
    }

    /// Whether [`add`](Self::add) can store that `key` has added the task `id`.
    pub(super) fn takes(&self, key: NumberedKey, id: u64) -> bool {
        match self.answers.get(&(key.client, (key.call, key.salt))) {
            Some(answer) => {
                key.index == answer.count && id.checked_sub(key.index) == Some(answer.first)
            }
            None => key.index == 0,
        }
    }

    /// Stores that `key` has added the task `id`, and forgets the calls that the key declares as
    /// answered.
    pub(super) fn add(&mut self, key: NumberedKey, id: u64, until: Timestamp) {
        let call = (key.client, (key.call, key.salt));
        self.answers.entry(call).or_insert(Answer { first: id, count: 0 }).count += 1;
        let client = self.clients.entry(key.client).or_default();
        if until > client.until {
            self.expiries.remove(&(client.until, key.client));
            self.expiries.insert((until, key.client));
            client.until = until;
        }
        if key.oldest > client.oldest {
            client.oldest = key.oldest;
            let answered = (key.client, (0, 0))..(key.client, (key.oldest, 0));
            self.answers.extract_if(answered, |_, _| true).for_each(drop);
        }
    }

    pub(super) fn next_expiry(&self) -> Option<Timestamp> {
        self.expiries.first().map(|(until, _)| *until)
    }

    /// Forgets up to `most` clients whose windows have ended.
    pub(super) fn expire(&mut self, now: Timestamp, most: usize) {
        for (_, client) in self.expiries.extract_if(..=(now, u64::MAX), |_| true).take(most) {
            self.clients.remove(&client);
            let all = (client, (0, 0))..=(client, (u64::MAX, u64::MAX));
            self.answers.extract_if(all, |_, _| true).for_each(drop);
        }
    }
}

impl Encode for Calls {
    fn encode(&self, out: &mut Vec<u8>) {
        self.clients.encode(out);
        self.answers.encode(out);
    }
}

impl Decode for Calls {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (clients, answers): (BTreeMap<u64, Client>, _) = Decode::decode(input)?;
        let expiries = clients.iter().map(|(name, client)| (client.until, *name)).collect();
        Ok(Self { clients, answers, expiries })
    }
}
