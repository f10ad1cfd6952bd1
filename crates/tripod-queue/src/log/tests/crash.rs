//! The power fails during any call, several times in a row, and the log continues with the
//! remaining data.

use fastrand::Rng;

use super::*;
use crate::disk::simulated::Faults;

/// An entry: a unique number, repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    number: u64,
    len: usize,
}

impl Entry {
    fn write(self) -> Vec<u8> {
        let mut bytes = self.number.to_le_bytes().repeat(self.len.div_ceil(8));
        bytes.truncate(self.len);
        bytes
    }

    fn read(bytes: &[u8]) -> Self {
        let number = bytes.first_chunk().map(|number| u64::from_le_bytes(*number));
        let entry = Self { number: number.unwrap(), len: bytes.len() };
        assert!(entry.write() == bytes, "{entry:?} is not as it was written");
        entry
    }
}

/// A state that a log may be found in.
#[derive(Debug, Clone)]
struct Expected {
    /// All entries ever appended, from index 1, including released ones.
    entries: Vec<Entry>,
    /// Entries before this index must exist.
    durable: u64,
}

impl Expected {
    fn next(&self) -> u64 {
        self.entries.len() as u64 + 1
    }

    /// Whether `found`, starting at `first`, is a part of this log that includes all durable
    /// entries.
    fn allows(&self, first: u64, found: &[Entry]) -> bool {
        let next = first + found.len() as u64;
        let all = self.entries.get(first as usize - 1..next as usize - 1);
        next >= self.durable && all == Some(found)
    }
}

/// A log, and the possible states of its data.
struct Run {
    random: Rng,
    /// The possible states after a power failure now: as before the current call, or as after it.
    expected: Vec<Expected>,
    /// Entries before this one may have been removed.
    released: u64,
    /// Makes each entry unique.
    written: u64,
}

impl Run {
    fn new(seed: u64) -> Self {
        let expected = vec![Expected { entries: Vec::new(), durable: 1 }];
        Self { random: Rng::with_seed(seed), expected, released: 1, written: 0 }
    }

    /// Uses the log on `disk` until the power fails.
    fn use_until_dark(&mut self, disk: &SimulatedDisk) -> Result<(), LogError> {
        let mut log = open(disk)?;
        self.check(&mut log);
        loop {
            let now = self.expected[0].clone();
            match self.random.usize(..20) {
                0 => self.truncate(&mut log, now)?,
                1 => self.release(&mut log, now.next())?,
                2 => {
                    drop(log);
                    log = open(disk)?;
                    self.check(&mut log);
                }
                3..9 => {
                    log.sync()?;
                    self.expected = vec![Expected { durable: now.next(), ..now }];
                }
                _ => self.append(&mut log, now)?,
            }
        }
    }

    fn append(&mut self, log: &mut SegmentLog, now: Expected) -> Result<(), LogError> {
        let new: Vec<Entry> = (0..1 + self.random.usize(..6)).map(|_| self.entry()).collect();
        let after = Expected { entries: [&now.entries[..], &new].concat(), ..now };
        self.expected.push(after.clone());
        let new: Vec<Vec<u8>> = new.into_iter().map(Entry::write).collect();
        log.append(&mut batch(&new))?;
        self.expected = vec![after];
        Ok(())
    }

    /// Many have the same length, so that old ones can begin where new ones end.
    fn entry(&mut self) -> Entry {
        self.written += 1;
        let len = [200, 200, 200, 200, 8, 700, 5000][self.random.usize(..7)];
        Entry { number: self.written, len }
    }

    fn truncate(&mut self, log: &mut SegmentLog, mut now: Expected) -> Result<(), LogError> {
        let first = log.first();
        let from = first + self.random.usize(..(log.next() - first) as usize + 1) as u64;
        now.entries.truncate(from as usize - 1);
        now.durable = now.durable.min(from);
        self.expected.push(now.clone());
        log.truncate(from)?;
        self.expected = vec![now];
        Ok(())
    }

    fn release(&mut self, log: &mut SegmentLog, next: u64) -> Result<(), LogError> {
        self.released = self.released.max(1 + self.random.usize(..next as usize) as u64);
        log.release(self.released)
    }

    /// Checks that the log is in a possible state, which is then the only one.
    fn check(&mut self, log: &mut SegmentLog) {
        let first = log.first();
        let found: Vec<Entry> = entries(log).unwrap().iter().map(|e| Entry::read(e)).collect();
        assert!(
            first <= self.released,
            "{first} is the first, only {} was released",
            self.released
        );
        let is_one = self.expected.iter().position(|expected| expected.allows(first, &found));
        let Some(place) = is_one else {
            let lens: Vec<(u64, u64)> =
                self.expected.iter().map(|e| (e.durable, e.next())).collect();
            panic!("{} entries from {first} are none of (durable, next) {lens:?}", found.len());
        };
        let mut now = self.expected.swap_remove(place);
        now.entries.truncate(first as usize - 1 + found.len());
        now.durable = now.next();
        self.expected = vec![now];
    }
}

/// Cuts the power of one log several times.
fn cut_power(seed: u64) {
    let mut run = Run::new(seed);
    let mut disk = SimulatedDisk::default();
    for _ in 0..12 {
        let longest = [15, 120][run.random.usize(..2)];
        let calls = 1 + run.random.usize(..longest);
        disk.set_faults(Faults { power_lasts_calls: Some(calls), ..Faults::default() });
        let error = run.use_until_dark(&disk).unwrap_err();
        assert!(error.to_string().contains("the power is gone"), "{error}");
        // Otherwise only the process is killed: all data exists, but not yet on the medium.
        if run.random.usize(..3) > 0 {
            disk = disk.after_power_cut(&mut run.random);
        }
    }
    disk.set_faults(Faults::default());
    run.check(&mut open(&disk).unwrap());
}

#[test]
#[ignore = "slow"]
fn what_was_synced_survives_power_cuts_and_what_was_truncated_does_not() {
    for seed in 0..300 {
        let result = std::panic::catch_unwind(|| cut_power(seed));
        assert!(result.is_ok(), "with seed {seed}");
    }
}

/// A process is killed while it releases a segment, and the power fails while the next process
/// reuses the file.
#[test]
fn the_file_of_a_released_segment_is_not_used_before_its_new_name_is_durable() {
    let lasts = |calls| Faults { power_lasts_calls: Some(calls), ..Faults::default() };
    for (released, appended) in (0..6).flat_map(|one| (0..12).map(move |other| (one, other))) {
        let disk = SimulatedDisk::default();
        let mut log = open(&disk).unwrap();
        (0..3).for_each(|_| log.append(&mut batch(&[vec![1; 4000]])).unwrap());
        log.sync().unwrap();
        disk.set_faults(lasts(released));
        // It may have failed; both are fine.
        let _ = log.release(4);
        drop(log);
        disk.set_faults(lasts(appended));
        let _ = open(&disk).and_then(|mut log| log.append(&mut batch(&[vec![2; 4000]])));
        for seed in 0..8 {
            let left = disk.after_power_cut(&mut Rng::with_seed(seed));
            let found = open(&left).map(|log| log.next());
            let found =
                found.unwrap_or_else(|error| panic!("{released} {appended} {seed}: {error}"));
            assert!((4..=5).contains(&found), "{found} is next");
        }
    }
}
