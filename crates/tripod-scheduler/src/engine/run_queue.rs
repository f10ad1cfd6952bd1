//! A driver's local run queue: tasks that it has taken with one lock, and polls one by one.
//!
//! Other drivers can steal from the queue during a long poll. The queue has a row of slots for each
//! priority. Only the owner puts a token into a slot; the owner or a thief takes it out, by
//! swapping it for null.
#![allow(
    unsafe_code,
    reason = "tokens are in atomic pointers, for the thread that takes them first"
)]

#[cfg(all(test, loom))]
mod model;
#[cfg(all(test, not(loom)))]
mod tests;

use std::ptr::null_mut;

use tripod_model::Priority;

use crate::engine::cell::{CellHeader, TaskPtr, Token};
use crate::sync::{AtomicPtr, AtomicU8, Ordering};

/// The maximum number of tasks that a driver takes at once.
pub(crate) const BATCH_MAX: usize = if cfg!(loom) { 2 } else { 64 };

/// The row of overdue tasks, above the rows of all priorities.
pub(crate) const OVERDUE: usize = Priority::COUNT;
const ROWS: usize = Priority::COUNT + 1;

/// A row of slots. The owner fills it from the first slot to the last, and starts again once it is
/// empty.
#[derive(Debug)]
struct Row([AtomicPtr<CellHeader>; BATCH_MAX]);

/// Tokens that a driver has taken, by priority.
#[derive(Debug)]
pub(crate) struct RunQueue {
    /// A bit for each row that may hold a token, so that thieves need not check every slot.
    used: AtomicU8,
    rows: [Row; ROWS],
}

impl Default for RunQueue {
    fn default() -> Self {
        let row = || Row(std::array::from_fn(|_| AtomicPtr::new(null_mut())));
        Self { used: AtomicU8::new(0), rows: std::array::from_fn(|_| row()) }
    }
}

/// The owner's read and write positions in a [`RunQueue`].
#[derive(Debug, Default)]
pub(crate) struct RunQueueCursor {
    begin: [u8; ROWS],
    end: [u8; ROWS],
    /// A bit for each row that has slots which the owner has not read yet.
    pub(crate) rows: u8,
}

impl RunQueue {
    /// Returns how many more tokens fit into a row.
    pub(crate) fn room(&self, cursor: &RunQueueCursor, row: usize) -> usize {
        BATCH_MAX - usize::from(cursor.end[row])
    }

    /// Puts a token into a row that has room. Only the owner may call this.
    pub(crate) fn put(&self, cursor: &mut RunQueueCursor, row: usize, token: Token) {
        let slot = &self.rows[row].0[usize::from(cursor.end[row])];
        slot.store(token.into_raw(), Ordering::Release);
        cursor.end[row] += 1;
        self.note_rows(cursor, cursor.rows | 1 << row);
    }

    /// Takes the next token of a row that no thief has taken. Only the owner may call this.
    pub(crate) fn next(&self, cursor: &mut RunQueueCursor, row: usize) -> Option<Token> {
        while cursor.begin[row] < cursor.end[row] {
            let slot = &self.rows[row].0[usize::from(cursor.begin[row])];
            cursor.begin[row] += 1;
            if cursor.begin[row] == cursor.end[row] {
                (cursor.begin[row], cursor.end[row]) = (0, 0);
                self.note_rows(cursor, cursor.rows & !(1 << row));
            }
            let found = take(slot);
            if found.is_some() {
                return found;
            }
        }
        None
    }

    #[inline]
    fn note_rows(&self, cursor: &mut RunQueueCursor, rows: u8) {
        if cursor.rows != rows {
            cursor.rows = rows;
            self.used.store(rows, Ordering::Release);
        }
    }

    /// Returns a bit for each row that may hold a token.
    pub(crate) fn rows(&self) -> u8 {
        self.used.load(Ordering::SeqCst)
    }

    /// Returns the rows that may hold a token, with their numbers.
    fn used_rows(&self) -> impl DoubleEndedIterator<Item = (usize, &Row)> {
        let used = self.rows();
        self.rows.iter().enumerate().filter(move |(number, _)| used & 1 << number != 0)
    }

    /// Takes the first token of the highest row, and returns it with the row's number. Any thread
    /// may call this.
    pub(crate) fn steal(&self) -> Option<(usize, Token)> {
        self.used_rows().rev().find_map(|(number, row)| {
            let slots = row.0.iter().filter(|slot| !slot.load(Ordering::Relaxed).is_null());
            slots.into_iter().find_map(take).map(|token| (number, token))
        })
    }

    /// Takes the token of one task, if it is here.
    pub(crate) fn take_task(&self, task: TaskPtr) -> Option<Token> {
        let mut slots = self.used_rows().flat_map(|(_, row)| &row.0);
        let is_there = |slot: &&AtomicPtr<CellHeader>| task.is(slot.load(Ordering::Relaxed));
        let slot = slots.find(is_there)?;
        let wanted = slot.load(Ordering::Relaxed);
        let taken = task.is(wanted)
            && slot
                .compare_exchange(wanted, null_mut(), Ordering::AcqRel, Ordering::Relaxed)
                .is_ok();
        // SAFETY: one `put` stored this pointer, and only this exchange takes it.
        if taken { unsafe { Token::from_raw(wanted) } } else { None }
    }

    /// Whether there is nothing to steal.
    pub(crate) fn is_empty(&self) -> bool {
        let mut slots = self.used_rows().flat_map(|(_, row)| &row.0);
        slots.all(|slot| slot.load(Ordering::SeqCst).is_null())
    }
}

fn take(slot: &AtomicPtr<CellHeader>) -> Option<Token> {
    // Pairs with the `Release` of `put`.
    let header = slot.swap(null_mut(), Ordering::AcqRel);
    // SAFETY: one `put` stored this pointer, and only this swap takes it.
    unsafe { Token::from_raw(header) }
}
