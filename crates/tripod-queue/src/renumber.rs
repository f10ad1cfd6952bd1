//! Keeps a queue that has lost its latest changes from issuing the same task IDs and lease tokens
//! again.
//!
//! Other systems remember the IDs of tasks, for example in idempotency keys, and workers remember
//! the tokens of leases. A backup, a recovered member and a repaired log cannot know which numbers
//! were given after them, or after an earlier restore of the same backup. But no queue issues a
//! number every microsecond, so numbering continues from the current time in microseconds
//! since 1970.

use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::snapshot::SnapshotWriter;
use crate::snapshot_thread::BLOCK_BYTES;
use crate::table::Table;

/// The minimum count of numbers to skip, in case the clock is wrong.
const SKIPPED_MIN: u64 = 1 << 32;

/// A number above all that may have been issued after `last` until `now`. It fits a JavaScript
/// number until the year 2255.
fn beyond(last: u64, now: SystemTime) -> u64 {
    let micros = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
    u64::try_from(micros).unwrap_or(0).max(last.saturating_add(SKIPPED_MIN))
}

/// Makes `table` skip the IDs that lost tasks may have had. `commands` is the number of its last
/// command, which no lease token exceeds. Returns the number to continue from instead.
pub(crate) fn skip_lost(table: &mut Table, commands: u64) -> u64 {
    let now = SystemTime::now();
    table.continue_after(beyond(table.last_id(), now));
    beyond(commands, now)
}

/// Like [`skip_lost`], and makes the table the newest snapshot of a single queue in `directory`.
pub(crate) fn save(mut table: Table, commands: u64, directory: &Path) -> io::Result<()> {
    let index = skip_lost(&mut table, commands);
    let mut file = SnapshotWriter::create(directory, index).map_err(io::Error::other)?;
    file.push(&table.freeze()).map_err(io::Error::other)?;
    while let Some(block) = table.next_block(BLOCK_BYTES) {
        file.push(&block).map_err(io::Error::other)?;
    }
    file.finish().map(drop).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn numbers_follow_the_clock_unless_that_is_behind() {
        let now = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        assert_eq!(beyond(7, now), 1_800_000_000_000_000);
        assert_eq!(beyond(7, UNIX_EPOCH), 7 + SKIPPED_MIN);
        assert_eq!(beyond(beyond(7, now), now), 1_800_000_000_000_000 + SKIPPED_MIN);
    }
}
