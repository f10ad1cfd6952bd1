//! The series of one family: label texts, positions of their values, and numbers of handles.
//!
//! The owner protects the table with a lock. Only the numbers of handles change under a shared
//! lock. A series never changes its position; positions of removed series are reused.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU32, Ordering};

use hashbrown::HashTable;

use super::Observer;
use super::expiry::UseMark;
use super::text::{TextRef, Texts};
use super::values::{Cell, Column};
use crate::resume::KeptFamily;

/// When a series was last used; see [`super::expiry`].
#[derive(Debug, Clone)]
pub(super) struct Idle {
    pub(super) used: UseMark,
    /// When the mark was last found set, in milliseconds since 1970.
    pub(super) since_ms: u64,
}

#[derive(Debug)]
struct Record {
    text: TextRef,
    /// The number of handles. The number only changes under the table's lock, so no handle can be
    /// created while the series is removed.
    holders: AtomicU32,
    /// A serial number that distinguishes this series from every other series that was at this
    /// position.
    birth: u32,
    created_ms: u64,
}

/// All series of one family.
#[derive(Debug)]
pub(super) struct SeriesTable {
    hasher: foldhash::fast::RandomState,
    index: HashTable<u32>,
    records: PagedVec<Record>,
    texts: Texts,
    cells: Column,
    observers: BTreeMap<u32, Observer>,
    /// The idle state of each series, indexed like `records`. Empty if the family never removes
    /// idle series.
    idle: Vec<Idle>,
    /// The series of earlier processes that this one has not used yet.
    dormant: BTreeSet<u32>,
    free: Vec<u32>,
    /// The number of series ever added, modulo 2^32.
    births: u32,
    keeps_idle: bool,
}

/// One series, for reading.
#[derive(Debug)]
pub(super) struct Row<'a> {
    pub(super) position: u32,
    pub(super) birth: u32,
    pub(super) text: &'a str,
    pub(super) created_ms: u64,
    /// `None` if the series is observed.
    pub(super) cell: Option<Cell<'a>>,
}

impl SeriesTable {
    pub(super) fn new(cells: Column, keeps_idle: bool) -> Self {
        Self {
            hasher: foldhash::fast::RandomState::default(),
            index: HashTable::new(),
            records: PagedVec::default(),
            texts: Texts::default(),
            cells,
            observers: BTreeMap::new(),
            idle: Vec::new(),
            dormant: BTreeSet::new(),
            free: Vec::new(),
            births: 0,
            keeps_idle,
        }
    }

    /// The number of series.
    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    /// One more than the highest position in use.
    pub(super) fn positions(&self) -> usize {
        self.records.len
    }

    pub(super) fn find(&self, text: &str) -> Option<u32> {
        let hash = self.hasher.hash_one(text);
        self.index.find(hash, |position| self.text(*position) == text).copied()
    }

    /// Adds a new series.
    pub(super) fn insert(&mut self, text: &str, now_ms: u64) -> u32 {
        self.births = self.births.wrapping_add(1);
        let record = Record {
            text: self.texts.add(text),
            holders: AtomicU32::new(0),
            birth: self.births,
            created_ms: now_ms,
        };
        let position = match self.free.pop() {
            Some(position) => {
                *self.records.get_mut(position) = record;
                self.cells.renew(position, now_ms);
                position
            }
            None => {
                let position = self.records.push(record);
                self.cells.push(now_ms);
                position
            }
        };
        let created_ms = self.cells.enrol(position, text, now_ms);
        self.records.get_mut(position).created_ms = created_ms;
        if !self.keeps_idle {
            let idle = Idle { used: UseMark::default(), since_ms: now_ms };
            match self.idle.get_mut(position as usize) {
                Some(earlier) => *earlier = idle,
                None => self.idle.push(idle),
            }
        }
        let Self { hasher, index, records, texts, .. } = self;
        let hash_of = |position: &u32| hasher.hash_one(texts.get(records.get(*position).text));
        index.insert_unique(hasher.hash_one(text), position, hash_of);
        position
    }

    /// Adds the series that earlier processes have left, if their labels `fit`. They are dormant,
    /// and their idle time goes on.
    pub(super) fn resume(&mut self, now_ms: u64, fit: impl Fn(&str) -> bool) {
        let texts = self.cells.kept().map(KeptFamily::recovered).unwrap_or_default();
        for text in texts.iter().filter(|text| fit(text)) {
            let position = self.insert(text, now_ms);
            self.dormant.insert(position);
            let since_ms = self.cells.kept().map_or(now_ms, |kept| kept.unused(position, now_ms));
            if let Some(idle) = self.idle_mut(position) {
                idle.since_ms = since_ms;
            }
        }
    }

    pub(super) fn is_dormant(&self, position: u32) -> bool {
        self.dormant.contains(&position)
    }

    /// Records the first use of a series, if it is dormant.
    pub(super) fn wake(&mut self, position: u32) {
        if self.dormant.remove(&position)
            && let Some(kept) = self.cells.kept()
        {
            kept.used(position);
        }
    }

    /// Removes an observed series, and returns its observer. No handle or cache can refer to an
    /// observed series.
    pub(super) fn remove_observed(&mut self, text: &str) -> Option<Observer> {
        let position = self.find(text)?;
        let observer = self.observers.remove(&position)?;
        self.remove(position);
        Some(observer)
    }

    /// Removes a series without handles, or a gauge.
    pub(super) fn remove(&mut self, position: u32) {
        let hash = self.hasher.hash_one(self.text(position));
        if let Ok(entry) = self.index.find_entry(hash, |other| *other == position) {
            entry.remove();
        }
        let text = std::mem::replace(&mut self.records.get_mut(position).text, TextRef::NONE);
        self.texts.remove(text);
        self.cells.clear(position);
        self.dormant.remove(&position);
        self.free.push(position);
    }

    #[inline]
    pub(super) fn cell(&self, position: u32) -> Option<Cell<'_>> {
        let is_observed = !self.observers.is_empty() && self.observers.contains_key(&position);
        (!is_observed).then(|| self.cells.get(position))
    }

    pub(super) fn observers(&self) -> &BTreeMap<u32, Observer> {
        &self.observers
    }

    /// Turns a series into an observed one; returns the previous observer.
    pub(super) fn observe(&mut self, position: u32, observer: Observer) -> Option<Observer> {
        self.cells.disown(position);
        self.dormant.remove(&position);
        self.observers.insert(position, observer)
    }

    #[inline]
    pub(super) fn row(&self, position: u32) -> Option<Row<'_>> {
        let record = self.records.get(position);
        (record.text != TextRef::NONE).then(|| Row {
            position,
            birth: record.birth,
            text: self.texts.get(record.text),
            created_ms: record.created_ms,
            cell: self.cell(position),
        })
    }

    pub(super) fn birth(&self, position: u32) -> u32 {
        self.records.get(position).birth
    }

    pub(super) fn hold(&self, position: u32) {
        self.holders(position).fetch_add(1, Ordering::Relaxed);
    }

    /// Counts one handle less. The `Release` pairs with the load in [`is_held`](Self::is_held), so
    /// a thread that finds no handles also sees everything that was written through them.
    pub(super) fn release_hold(&self, position: u32) {
        self.note_used(position);
        self.holders(position).fetch_sub(1, Ordering::Release);
    }

    pub(super) fn is_held(&self, position: u32) -> bool {
        self.holders(position).load(Ordering::Acquire) > 0
    }

    /// The mark of a series; `None` if the family keeps idle series.
    pub(super) fn use_mark(&self, position: u32) -> Option<&UseMark> {
        self.idle.get(position as usize).map(|idle| &idle.used)
    }

    pub(super) fn note_used(&self, position: u32) {
        if let Some(used) = self.use_mark(position) {
            used.set();
        }
    }

    pub(super) fn idle_mut(&mut self, position: u32) -> Option<&mut Idle> {
        self.idle.get_mut(position as usize)
    }

    fn holders(&self, position: u32) -> &AtomicU32 {
        &self.records.get(position).holders
    }

    fn text(&self, position: u32) -> &str {
        self.texts.get(self.records.get(position).text)
    }
}

/// A vector that grows in pages, so that it wastes less than one page.
#[derive(Debug)]
pub(super) struct PagedVec<T> {
    pages: Vec<Vec<T>>,
    len: usize,
}

const PAGE: usize = 256;

impl<T> Default for PagedVec<T> {
    fn default() -> Self {
        Self { pages: Vec::new(), len: 0 }
    }
}

impl<T> PagedVec<T> {
    pub(super) fn push(&mut self, value: T) -> u32 {
        let position = u32::try_from(self.len).expect("there are fewer than 2^32 series");
        if self.len.is_multiple_of(PAGE) {
            // The first page grows gradually, since most families have few series.
            let capacity = if self.pages.is_empty() { 1 } else { PAGE };
            self.pages.push(Vec::with_capacity(capacity));
        }
        if let Some(page) = self.pages.last_mut() {
            page.push(value);
        }
        self.len += 1;
        position
    }

    #[inline]
    pub(super) fn get(&self, position: u32) -> &T {
        &self.pages[position as usize / PAGE][position as usize % PAGE]
    }

    #[inline]
    pub(super) fn get_mut(&mut self, position: u32) -> &mut T {
        &mut self.pages[position as usize / PAGE][position as usize % PAGE]
    }
}
