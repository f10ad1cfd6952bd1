//! Leases: buffers that the manager keeps, and releases when their time to live is over.
//!
//! The caller has only a [`LeaseId`]; the buffer is in a table of the manager. While the caller
//! works on a buffer, it is out of the table. So no lock is held while user code runs, and leases
//! do not block each other.
//!
//! # Limits
//! The methods here and the collector read the clock, and pass the time to the table.

use std::time::{Duration, Instant};

use crate::api::budget::Budget;
use crate::api::buffer::{AcquireError, Buffer};
use crate::api::manager::MemoryManager;
use crate::engine::housekeeping::leases::{LeaseId, LeaseRefusal, Leases};

/// Why a lease could not be created or used.
///
/// # Examples
/// ```
/// # use std::time::Duration;
/// # use tripod_memory::{LeaseError, MemoryManager};
/// let memory = MemoryManager::builder().build()?;
/// assert_eq!(memory.lease(1500, Duration::ZERO), Err(LeaseError::ZeroTtl));
/// let id = memory.lease(1500, Duration::from_secs(60))?;
/// drop(memory.end_lease(id)?);
/// assert_eq!(memory.leased(id, |_| ()), Err(LeaseError::Expired));
/// let other = MemoryManager::builder().build()?;
/// assert_eq!(other.leased(id, |_| ()), Err(LeaseError::OtherManager));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseError {
    /// The time to live is 0, so the lease would expire at once.
    #[error("the time to live of the lease is 0, so it would expire at once")]
    ZeroTtl,
    /// No buffer could be acquired.
    #[error("cannot lease a buffer: {0}")]
    Acquire(#[from] AcquireError),
    /// The lease has expired or was ended. Its data is gone.
    #[error("the lease has expired or was ended")]
    Expired,
    /// The lease is being used at the moment, perhaps by the caller.
    #[error("the lease is in use")]
    InUse,
    /// The ID belongs to another manager.
    #[error("the lease belongs to another memory manager")]
    OtherManager,
}

impl From<LeaseRefusal> for LeaseError {
    fn from(refusal: LeaseRefusal) -> Self {
        match refusal {
            LeaseRefusal::Over => Self::Expired,
            LeaseRefusal::InUse => Self::InUse,
            LeaseRefusal::OtherTable => Self::OtherManager,
        }
    }
}

impl MemoryManager {
    /// Leases a buffer of `len` bytes for `ttl`, charged to the root. It is released automatically
    /// after that time.
    ///
    /// The buffer stays with the manager; [`leased`](Self::leased) gives access to it. After `ttl`,
    /// every access fails with [`LeaseError::Expired`]. The memory is released soon after: within
    /// about 20 ms with background collection, otherwise by the next [`collect`](Self::collect). A
    /// `ttl` beyond the range of the clock never expires. All leases end with the manager.
    ///
    /// # Errors
    /// [`LeaseError::ZeroTtl`], or [`LeaseError::Acquire`] if [`acquire`](Self::acquire) fails.
    ///
    /// # Examples
    /// ```
    /// # use std::time::{Duration, Instant};
    /// # use tripod_memory::{LeaseError, MemoryManager};
    /// let memory = MemoryManager::builder().background_collection(false).build()?;
    /// let id = memory.lease(1500, Duration::from_secs(60))?;
    /// memory.leased(id, |bytes| bytes.fill(7))?;
    /// assert_eq!(memory.leased(id, |bytes| bytes[1499])?, 7);
    ///
    /// memory.collect(Instant::now() + Duration::from_secs(61), Duration::from_millis(1));
    /// assert_eq!(memory.leased(id, |bytes| bytes[0]), Err(LeaseError::Expired));
    /// assert_eq!(memory.stats().used_bytes, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn lease(&self, len: usize, ttl: Duration) -> Result<LeaseId, LeaseError> {
        self.root().lease(len, ttl)
    }

    /// Calls `work` with the bytes of a lease and returns its result.
    ///
    /// `work` has exclusive access: another access at the same time fails instead of waiting. No
    /// lock is held. If the lease expires meanwhile, `work` continues to its end, and the buffer is
    /// released then. If `work` panics, the lease continues unless it has expired.
    ///
    /// # Errors
    /// [`LeaseError::Expired`], [`LeaseError::InUse`] or [`LeaseError::OtherManager`]; `work` was
    /// not called then.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_memory::{LeaseError, MemoryManager};
    /// let memory = MemoryManager::builder().build()?;
    /// let id = memory.lease(4, Duration::from_secs(60))?;
    /// let within = memory.leased(id, |_| memory.leased(id, |_| ()))?;
    /// assert_eq!(within, Err(LeaseError::InUse));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn leased<R>(
        &self,
        id: LeaseId,
        work: impl FnOnce(&mut [u8]) -> R,
    ) -> Result<R, LeaseError> {
        let leases = &self.root().engine().housekeeping.leases;
        let buffer = leases.lock().table.take(Instant::now(), id)?;
        let mut taken = Taken { leases, id, buffer: Some(buffer) };
        // The buffer is present until `taken` is dropped.
        let bytes = taken.buffer.as_deref_mut().unwrap_or_default();
        Ok(work(bytes))
    }

    /// Changes the end of a lease to `ttl` from now, earlier or later than before.
    ///
    /// This also works while the lease is in use.
    ///
    /// # Errors
    /// [`LeaseError::ZeroTtl`], [`LeaseError::Expired`] or [`LeaseError::OtherManager`].
    ///
    /// # Examples
    /// ```
    /// # use std::time::{Duration, Instant};
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().background_collection(false).build()?;
    /// let id = memory.lease(1500, Duration::from_secs(60))?;
    /// memory.renew(id, Duration::from_secs(3600))?;
    /// memory.collect(Instant::now() + Duration::from_secs(61), Duration::from_millis(1));
    /// assert!(memory.leased(id, |_| ()).is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn renew(&self, id: LeaseId, ttl: Duration) -> Result<(), LeaseError> {
        if ttl.is_zero() {
            return Err(LeaseError::ZeroTtl);
        }
        let engine = self.root().engine();
        let mut leases = engine.housekeeping.leases.lock();
        leases.table.renew(Instant::now(), id, ttl)?;
        leases.wake_if_too_late();
        Ok(())
    }

    /// Ends a lease and returns its buffer with its contents. The buffer stays charged.
    ///
    /// # Errors
    /// [`LeaseError::Expired`], [`LeaseError::InUse`] or [`LeaseError::OtherManager`]; the lease is
    /// unchanged.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_memory::{LeaseError, MemoryManager};
    /// let memory = MemoryManager::builder().build()?;
    /// let id = memory.lease(3, Duration::from_secs(60))?;
    /// memory.leased(id, |bytes| bytes.copy_from_slice(b"abc"))?;
    /// let buffer = memory.end_lease(id)?;
    /// assert_eq!(&buffer[..], b"abc");
    /// assert_eq!(memory.end_lease(id).unwrap_err(), LeaseError::Expired);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn end_lease(&self, id: LeaseId) -> Result<Buffer, LeaseError> {
        let leases = &self.root().engine().housekeeping.leases;
        Ok(leases.lock().table.end(Instant::now(), id)?)
    }
}

impl Budget {
    /// Leases a buffer of `len` bytes for `ttl`, charged to this budget and those above.
    ///
    /// Works like [`MemoryManager::lease`]. Use the manager's methods to access, renew or end the
    /// lease.
    ///
    /// # Errors
    /// The same as for [`MemoryManager::lease`].
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let sessions = memory.budget("sessions").limit_bytes(1 << 20).create()?;
    /// let id = sessions.lease(4096, Duration::from_secs(60))?;
    /// assert_eq!(sessions.used_bytes(), 4096);
    /// drop(memory.end_lease(id)?);
    /// assert_eq!(sessions.used_bytes(), 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn lease(&self, len: usize, ttl: Duration) -> Result<LeaseId, LeaseError> {
        if ttl.is_zero() {
            return Err(LeaseError::ZeroTtl);
        }
        let buffer = self.acquire(len)?;
        let mut leases = self.engine().housekeeping.leases.lock();
        let id = leases.table.begin(Instant::now(), ttl, buffer);
        leases.wake_if_too_late();
        Ok(id)
    }
}

/// A buffer that is removed from its lease until this is dropped.
struct Taken<'a> {
    leases: &'a Leases,
    id: LeaseId,
    buffer: Option<Buffer>,
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        let Some(buffer) = self.buffer.take() else { return };
        let over = self.leases.lock().table.put_back(Instant::now(), self.id, buffer);
        drop(over);
    }
}
