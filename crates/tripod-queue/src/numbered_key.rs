//! The unique keys with which Tripod's own clients make it safe to send a task twice.
//!
//! A client numbers its calls. Each key says which call has added the task, and which earlier calls
//! the client will never send again. So the table can forget those, and needs memory only for the
//! calls in flight. A table below level 7 takes the same text for an ordinary unique key, so a
//! client need not know the version of its server.

use std::fmt;

pub(crate) const PREFIX: &str = "(tripod) ";

/// Its text is the `PREFIX`, and the fields as hexadecimal numbers with colons between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NumberedKey {
    /// A random number for the client.
    pub(crate) client: u64,
    /// The number of the client's oldest call that had no answer when this call began.
    pub(crate) oldest: u64,
    pub(crate) call: u64,
    /// A random number for the call. It keeps apart the calls of two copies of one process, as
    /// after a fork.
    pub(crate) salt: u64,
    /// The position of the task among those of its call.
    pub(crate) index: u64,
}

impl NumberedKey {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.strip_prefix(PREFIX)?.split(':');
        let mut next = || u64::from_str_radix(fields.next()?, 16).ok();
        let key =
            Self { client: next()?, oldest: next()?, call: next()?, salt: next()?, index: next()? };
        (fields.next().is_none() && key.oldest <= key.call).then_some(key)
    }
}

impl fmt::Display for NumberedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, oldest, call, salt, index } = self;
        write!(f, "{PREFIX}{client:x}:{oldest:x}:{call:x}:{salt:x}:{index:x}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_back_and_other_texts_are_ordinary_keys() {
        let key = NumberedKey { client: u64::MAX, oldest: 9, call: 10, salt: 0, index: 255 };
        assert_eq!(key.to_string(), "(tripod) ffffffffffffffff:9:a:0:ff");
        assert_eq!(NumberedKey::parse(&key.to_string()), Some(key));
        for text in ["1:1:1:1:1", "(tripod) 1:1:1:1", "(tripod) 1:1:1:1:1:1", "(tripod) 1:2:1:1:1"]
        {
            assert_eq!(NumberedKey::parse(text), None, "{text}");
        }
    }
}
