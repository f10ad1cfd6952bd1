//! Memory for secrets: protected pages, and single secrets in slots of them.
//!
//! [`SecretPages`] have the best protection that the system provides, and report it. A [`Secret`]
//! is stored in a slot of pages that the whole process shares; it is for the few keys of a user who
//! signs or opens envelopes. Vaults have their own pages.
//!
//! # Guarantees
//! - Bytes of a free slot are zero. A [`Secret`] is written in place, so this module never copies
//!   it to the stack.
//! - A forked child has none of these pages. It detects this, and does not read, wipe or unmap the
//!   addresses, where it may have other data.
//!
//! # Limits
//! - The caller is responsible for exposed bytes. A cipher may leave a key on the stack;
//!   [`without_residue`] wipes that.
//! - If the process forks while another thread is mapping pages, in the microseconds before they
//!   are excluded from children, the child shares them.

#![allow(unsafe_code, reason = "a secret is a pointer into mapped pages")]

use std::fmt;
use std::ptr::NonNull;

use zeroize::Zeroize;

use self::pages::SecretPages;
pub use self::pages::{PageProtection, SecretError};
pub(crate) use self::residue::without_residue;

pub(crate) mod pages;
pub(crate) mod residue;
mod slots;

/// `N` bytes in secret memory.
///
/// The bytes are wiped when the secret is dropped. A secret has no `Clone` and no `Deref`, and its
/// `Debug` prints no contents, so bytes can only leak where [`expose`](Self::expose) is called.
///
/// The pages have the best protection that the system provides, which may be none; callers that
/// need more check [`shelter`](Self::shelter).
pub(crate) struct Secret<const N: usize> {
    slot: NonNull<[u8; N]>,
    pages: &'static SecretPages,
}

// SAFETY: only this value uses the slot until it is dropped, on any thread.
unsafe impl<const N: usize> Send for Secret<N> {}
// SAFETY: a shared reference only allows reading.
unsafe impl<const N: usize> Sync for Secret<N> {}

impl<const N: usize> Secret<N> {
    /// Calls `fill` to write the bytes in place. The bytes start as zeroes, and are never moved.
    ///
    /// # Errors
    /// [`SecretError`] if there is no memory, or the error of `fill`. The bytes are wiped then, and
    /// if `fill` panics.
    pub(crate) fn new<E: From<SecretError>>(
        fill: impl FnOnce(&mut [u8; N]) -> Result<(), E>,
    ) -> Result<Self, E> {
        let (slot, pages) = slots::take(N)?;
        let mut secret = Self { slot: slot.cast(), pages };
        // SAFETY: the slot has room for `N` bytes, which are initialised and belong only to this
        // value.
        fill(unsafe { secret.slot.as_mut() })?;
        Ok(secret)
    }

    /// Returns the bytes, to be used in place.
    ///
    /// # Panics
    /// In a forked child, which does not have them.
    pub(crate) fn expose(&self) -> &[u8; N] {
        assert!(self.pages.are_here(), "a forked child does not have the secrets of its parent");
        // SAFETY: as in `new`; only a mutable reference allows writing.
        unsafe { self.slot.as_ref() }
    }

    /// Returns the protection of the bytes.
    pub(crate) fn shelter(&self) -> PageProtection {
        self.pages.shelter()
    }
}

impl<const N: usize> fmt::Debug for Secret<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").finish_non_exhaustive()
    }
}

impl<const N: usize> Drop for Secret<N> {
    fn drop(&mut self) {
        if self.pages.are_here() {
            // SAFETY: the slot belongs to this value until the next line.
            unsafe { self.slot.as_mut() }.zeroize();
            slots::release(self.slot.cast(), N);
        }
    }
}

#[cfg(test)]
mod tests;
