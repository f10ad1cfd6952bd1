//! Pointers to an engine and its records, for values that the engine counts.
//!
//! A buffer and a reservation have room for one pointer and must be cheap, so they have no
//! reference count. They need none: an engine is not freed while one of its reservations or buffers
//! exists (see `engine/close.rs`), and its records are not removed before either (see
//! `Engine::remove_child`).
#![allow(unsafe_code, reason = "the engine outlives everything that it counts")]

use std::ops::Deref;
use std::ptr::NonNull;

use crate::engine::Engine;
use crate::engine::record::BudgetRecord;

/// A record of an engine, held by a value that is charged to it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordPtr(NonNull<BudgetRecord>);

// SAFETY: a record is `Sync`, and this only gives shared references to it.
unsafe impl Send for RecordPtr {}
// SAFETY: as above.
unsafe impl Sync for RecordPtr {}

impl RecordPtr {
    /// Creates a pointer to `record`. The caller must drop it while the engine still counts bytes
    /// that are charged to `record`, or an empty reservation.
    pub(crate) fn new(record: &BudgetRecord) -> Self {
        Self(NonNull::from(record))
    }
}

impl Deref for RecordPtr {
    type Target = BudgetRecord;

    #[inline(always)]
    fn deref(&self) -> &BudgetRecord {
        // SAFETY: an engine frees no record while it counts anything that is charged to it, or an
        // empty reservation. So it counts the holder of this, and both still exist.
        unsafe { self.0.as_ref() }
    }
}

/// A pointer from a record or region to its engine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EnginePtr(*const Engine);

// SAFETY: an engine is `Sync`, and this only gives shared references to it.
unsafe impl Send for EnginePtr {}
// SAFETY: as above.
unsafe impl Sync for EnginePtr {}

impl EnginePtr {
    /// Creates a pointer to `engine`. Use it only for the engine's own records and regions, which
    /// do not outlive the engine.
    pub(crate) fn new(engine: *const Engine) -> Self {
        Self(engine)
    }
}

impl Deref for EnginePtr {
    type Target = Engine;

    #[inline(always)]
    fn deref(&self) -> &Engine {
        // SAFETY: records and regions are parts of the engine that this points to.
        unsafe { &*self.0 }
    }
}
