//! The record of an [`Entry`] in the file. Times are nanoseconds of `CLOCK_MONOTONIC`.
//!
//! ```text
//!   0  u8      state; 0 in an empty record
//!   1  u8      priority, from 0 for the lowest
//!   2  u8      flags, from the lowest bit in the order of the fields of `Entry`
//!   3  4 × u16 tokens: held, claimed, most, unused
//!  11  2 × u32 user ID, process ID
//!  19  3 × u64 member, number of the command, inode of the control group or 0
//!  43  4 × u64 arrival, start, last use of a processor, expected duration or 0
//!  75  4 × u64 bytes: budget, need, recent peak, use
//! 107  4 × 34  resources: name (16 bytes), count (0 for none), depth, and bit sets (u64) of the units that it could
//!              get and that it holds
//! 243  u32     budget of the machine in MiB
//! 247  2 × u16 pipes of standard input and output
//! 251  u8      load
//! 252  u32     checksum of the bytes before
//! ```
//!
//! Older releases lack the fields in bytes 243 to 251 and the last flag: they ignore them, and
//! write 0 there. With the default directory, members also write their records to
//! `/dev/shm/tripod-share-UID.mirror/ledger-1`, in the same format.

use std::time::Duration;

use tripod_model::Priority;

use crate::resources::{Name, Use, Uses};
use crate::rules::{Entry, EntryState};

/// The length of a record. It divides every page size, so the kernel writes a record whole or not
/// at all.
pub(super) const RECORD_BYTES: usize = 256;
const MACHINE_BUDGET_AT: usize = 243;
const CHECKSUM_AT: usize = RECORD_BYTES - 4;

/// What a record holds.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RecordState {
    Empty,
    /// The record was read while it was being written, or is damaged.
    Torn,
    Whole,
}

impl RecordState {
    pub(super) fn check(bytes: &[u8; RECORD_BYTES]) -> Self {
        let (content, checksum) = bytes.split_at(CHECKSUM_AT);
        match bytes[0] {
            0 => Self::Empty,
            _ if crc32c::crc32c(content).to_le_bytes() == checksum => Self::Whole,
            _ => Self::Torn,
        }
    }
}

impl Entry {
    pub(super) fn encode(&self) -> [u8; RECORD_BYTES] {
        let flags = [
            self.is_guess,
            self.may_pause,
            self.may_rerun,
            self.is_nested,
            self.has_cap,
            self.wants_tokens,
            self.is_growing,
        ];
        let flags = flags.iter().rev().fold(0, |bits, flag| bits << 1 | u8::from(*flag));
        // Times are not rounded. If a member saw its own entry differently from the other members,
        // two members could wait for each other.
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let mut bytes = vec![self.state as u8, self.priority as u8, flags];
        bytes.extend(
            [self.tokens, self.tokens_claimed, self.tokens_max, self.tokens_unused]
                .map(u16::to_le_bytes)
                .concat(),
        );
        bytes.extend([self.user, self.pid].map(u32::to_le_bytes).concat());
        let times = [self.arrived, self.started, self.active, self.expected.unwrap_or_default()];
        let sizes = [self.budget_bytes, self.need_bytes, self.peak_bytes, self.used_bytes];
        let numbers = [self.member, self.number, self.group].into_iter();
        bytes.extend(numbers.chain(times.map(nanos)).chain(sizes).flat_map(u64::to_le_bytes));
        for used in self.uses.iter() {
            bytes.extend(used.name.0);
            bytes.extend([used.count, used.depth]);
            bytes.extend([used.pool, used.units].map(u64::to_le_bytes).concat());
        }
        bytes.resize(MACHINE_BUDGET_AT, 0);
        bytes.extend(self.machine_budget_mib.to_le_bytes());
        bytes.extend([self.input_pipe, self.output_pipe].map(u16::to_le_bytes).concat());
        bytes.push(self.load);
        let mut record = [0; RECORD_BYTES];
        record[..bytes.len()].copy_from_slice(&bytes);
        let checksum = crc32c::crc32c(&record[..CHECKSUM_AT]);
        record[CHECKSUM_AT..].copy_from_slice(&checksum.to_le_bytes());
        record
    }

    /// Reads a [whole](RecordState::Whole) record. Another user may have written it, so sizes are
    /// capped to keep sums from overflowing.
    pub(super) fn decode(record: &[u8; RECORD_BYTES]) -> Option<Self> {
        const STATES: [EntryState; 5] = [
            EntryState::Waiting,
            EntryState::Claiming,
            EntryState::Running,
            EntryState::Paused,
            EntryState::Evicted,
        ];
        const BYTES_MAX: u64 = 1 << 46;
        let mut fields = Fields(record);
        let [state, priority, flags] = fields.next();
        let flag = |bit: u8| flags >> bit & 1 == 1;
        let [tokens, tokens_claimed, tokens_max, tokens_unused] =
            [(); 4].map(|()| u16::from_le_bytes(fields.next()));
        let [user, pid] = [(); 2].map(|()| u32::from_le_bytes(fields.next()));
        let mut number = || u64::from_le_bytes(fields.next());
        let [member, number_of_command, group] = [(); 3].map(|()| number());
        let [arrived, started, active, expected] = [(); 4].map(|()| Duration::from_nanos(number()));
        let [budget_bytes, need_bytes, peak_bytes, used_bytes] =
            [(); 4].map(|()| number().min(BYTES_MAX));
        let uses = Uses([(); Uses::MAX].map(|()| {
            let (name, [count, depth]) = (Name(fields.next()), fields.next());
            let [pool, units] = [(); 2].map(|()| u64::from_le_bytes(fields.next()));
            Use { name, count, depth, pool, units }
        }));
        let machine_budget_mib = u32::from_le_bytes(fields.next());
        let [input_pipe, output_pipe] = [(); 2].map(|()| u16::from_le_bytes(fields.next()));
        let [load] = fields.next();
        Some(Self {
            member,
            number: number_of_command,
            user,
            pid,
            group,
            state: STATES.into_iter().find(|known| *known as u8 == state)?,
            priority: *Priority::ALL.get(usize::from(priority))?,
            arrived,
            started,
            active,
            expected: Some(expected).filter(|expected| !expected.is_zero()),
            budget_bytes,
            machine_budget_mib,
            need_bytes,
            peak_bytes,
            used_bytes,
            is_guess: flag(0),
            may_pause: flag(1),
            may_rerun: flag(2),
            is_nested: flag(3),
            has_cap: flag(4),
            wants_tokens: flag(5),
            is_growing: flag(6),
            input_pipe,
            output_pipe,
            load,
            tokens,
            tokens_claimed,
            tokens_max,
            tokens_unused,
            uses,
        })
    }
}

/// The fields of a record that are still to be read.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn next<const N: usize>(&mut self) -> [u8; N] {
        let (field, rest) = self.0.split_first_chunk().expect("a record has room for all fields");
        self.0 = rest;
        *field
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::rules::LedgerView;
    use crate::rules::tests::PLENTY;

    fn sample() -> Entry {
        let gpu = Use {
            name: Name::parse("gpu").unwrap(),
            count: 2,
            depth: 1,
            pool: 0b1111,
            units: 0b1010,
        };
        Entry {
            member: 0x0102_0304_0506_0708,
            number: 9,
            user: 1000,
            pid: 4711,
            group: 77,
            state: EntryState::Paused,
            priority: Priority::High,
            arrived: Duration::new(1, 1),
            started: Duration::from_secs(2),
            active: Duration::from_secs(3),
            expected: Some(Duration::from_secs(4)),
            budget_bytes: 8 << 30,
            need_bytes: 1 << 30,
            peak_bytes: 3 << 20,
            used_bytes: 2 << 20,
            is_guess: true,
            may_rerun: true,
            wants_tokens: true,
            tokens: 3,
            tokens_claimed: 1,
            tokens_max: 7,
            tokens_unused: 2,
            uses: Uses([gpu; Uses::MAX]),
            ..Entry::default()
        }
    }

    // Members of different releases share a file.
    #[test]
    fn a_record_has_the_bytes_of_version_1() {
        let record = sample().encode();
        let hex: String = record[..141].iter().map(|byte| format!("{byte:02x}")).collect();
        let expected = "04 02 25  0300 0100 0700 0200  e8030000 67120000
            0807060504030201 0900000000000000 4d00000000000000
            01ca9a3b00000000 0094357700000000 005ed0b200000000 00286bee00000000
            0000000002000000 0000004000000000 0000300000000000 0000200000000000
            67707500000000000000000000000000 02 01 0f00000000000000 0a00000000000000";
        assert_eq!(hex, expected.split_whitespace().collect::<String>());
        assert_eq!(
            (RecordState::check(&record), Entry::decode(&record)),
            (RecordState::Whole, Some(sample()))
        );
    }

    #[test]
    fn later_fields_are_where_version_1_has_zeros() {
        let entry = Entry {
            is_growing: true,
            machine_budget_mib: 0x0102_0304,
            input_pipe: 0x0506,
            output_pipe: 0x0708,
            load: 9,
            ..sample()
        };
        let record = entry.encode();
        let mut expected = sample().encode();
        assert_eq!(expected[243..252], [0; 9]);
        expected[2] |= 0x40;
        expected[243..252].copy_from_slice(&[4, 3, 2, 1, 6, 5, 8, 7, 9]);
        assert_eq!((&record[..252], Entry::decode(&record)), (&expected[..252], Some(entry)));
    }

    #[test]
    fn half_of_a_new_record_is_noticed() {
        let mut record = sample().encode();
        let new = Entry { state: EntryState::Running, used_bytes: 0, ..sample() }.encode();
        record[..64].copy_from_slice(&new[..64]);
        assert_eq!(RecordState::check(&record), RecordState::Torn);
        assert_eq!(RecordState::check(&[0; RECORD_BYTES]), RecordState::Empty);
    }

    proptest! {
        #[test]
        #[ignore = "slow"]
        fn the_rules_bear_whatever_records_say(
            records in prop::collection::vec((1..=5_u8, prop::collection::vec(prop_oneof![Just(0), Just(255), any::<u8>()], RECORD_BYTES)), 1..6)
        ) {
            let entries = records.into_iter().filter_map(|(state, mut bytes)| {
                (bytes[0], bytes[1]) = (state, 1);
                let entry = Entry::decode(&bytes.try_into().ok()?)?;
                Some(Entry { group: entry.group % 2, ..entry })
            });
            let ledger = LedgerView::new(entries.collect(), PLENTY);
            ledger.starts();
            for entry in ledger.entries() {
                ledger.step(entry.member, true);
            }
        }
    }
}
