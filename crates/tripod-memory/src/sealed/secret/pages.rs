//! Pages for secrets, with the best protection that the system provides.
//!
//! A refusal by the system is either an error or listed with the pages ([`SecretPages::denied`]).

use std::fmt;
use std::io;
use std::ptr::NonNull;

pub(crate) use crate::sys::secret::lockable_bytes;
use crate::sys::secret::{Area, Backing, FailedCall, exposure_to_dumps};

/// How secret pages are protected, the weakest first.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::PageProtection;
/// assert!(PageProtection::SecretMemory > PageProtection::Locked && PageProtection::Locked > PageProtection::Unlocked);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum PageProtection {
    /// The pages are excluded from forked children, and on Linux and FreeBSD from core dumps. They
    /// may be swapped out, and everyone who can read the memory of the process can read them.
    Unlocked,
    /// In addition, the pages are never swapped out (`mlock`). Hibernation still writes them to
    /// disk.
    Locked,
    /// `memfd_secret`: not even the kernel maps the pages. `/proc/PID/mem`, `process_vm_readv`,
    /// direct I/O and core dumps cannot read them, and the machine cannot hibernate while they
    /// exist.
    SecretMemory,
}

impl fmt::Display for PageProtection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unlocked => "unlocked pages",
            Self::Locked => "locked pages",
            Self::SecretMemory => "secret memory",
        })
    }
}

/// Why there is no memory for a secret.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::{SecretError, PageProtection, Vault, VaultError}};
/// # let memory = MemoryManager::builder().build()?;
/// let strict = Vault::builder(memory.root()).require(PageProtection::SecretMemory);
/// if let Err(VaultError::Secret(SecretError::Exposed { denied, .. })) = strict.build() {
///     eprintln!("{denied}");
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecretError {
    /// The system refused pages, or could not exclude them from dumps and forks.
    #[error("cannot allocate {bytes} bytes for secrets: {denied}")]
    NoPages {
        /// The requested length in bytes.
        bytes: usize,
        /// The system call that failed, and its error.
        denied: String,
    },
    /// Pages are available, but with less protection than required.
    #[error(
        "cannot allocate {bytes} bytes of {required} (a process may lock {limit}): {denied}",
        limit = Limit(*.lockable_bytes)
    )]
    Exposed {
        /// The requested length in bytes.
        bytes: usize,
        /// The required protection.
        required: PageProtection,
        /// The system call that failed, and its error.
        denied: String,
        /// The limit on locked memory (`RLIMIT_MEMLOCK`) in bytes, if there is one.
        lockable_bytes: Option<u64>,
    },
}

struct Limit(Option<u64>);

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(bytes) => write!(f, "{bytes} bytes"),
            None => f.write_str("any number of bytes"),
        }
    }
}

/// Whole pages for secrets, initially zero and unmapped when dropped.
#[derive(Debug)]
pub(crate) struct SecretPages {
    area: Area,
    shelter: PageProtection,
    denied: Vec<String>,
}

impl SecretPages {
    /// Maps `len` bytes, a multiple of the page size, with the best available protection.
    ///
    /// Secret memory is touched at once, which takes about 20 us per page.
    pub(crate) fn map(len: usize, required: PageProtection) -> Result<Self, SecretError> {
        assert!(
            len > 0 && len.is_multiple_of(crate::sys::page_bytes()),
            "{len} bytes are no whole pages"
        );
        let denial =
            |FailedCall { call, code }| format!("{call}: {}", io::Error::from_raw_os_error(code));
        let mut denied = Vec::from_iter(exposure_to_dumps().map(denial));
        for (shelter, backing) in [
            (PageProtection::SecretMemory, Backing::SecretMemory),
            (PageProtection::Locked, Backing::Locked),
            (PageProtection::Unlocked, Backing::Unlocked),
        ] {
            match Area::map(len, backing) {
                Ok(area) => return Ok(Self { area, shelter, denied }),
                Err(failed) => denied.push(denial(failed)),
            }
            if shelter == required {
                break;
            }
        }
        let last = denied.pop().expect("each failed attempt adds a reason");
        Err(if required == PageProtection::Unlocked {
            SecretError::NoPages { bytes: len, denied: last }
        } else {
            let lockable_bytes = lockable_bytes();
            SecretError::Exposed { bytes: len, required, denied: last, lockable_bytes }
        })
    }

    /// Whether this process has mapped the pages. A forked child does not have their contents, and
    /// must not access their addresses.
    #[inline]
    pub(crate) fn are_here(&self) -> bool {
        self.area.is_here()
    }

    pub(crate) fn shelter(&self) -> PageProtection {
        self.shelter
    }

    /// Why better protection was not available.
    #[allow(dead_code, reason = "a vault reports it")]
    pub(crate) fn denied(&self) -> &[String] {
        &self.denied
    }

    pub(crate) fn base(&self) -> NonNull<u8> {
        self.area.base()
    }

    pub(crate) fn len(&self) -> usize {
        self.area.len()
    }

    /// The address of the byte at `offset`, which must be within the pages.
    #[inline]
    pub(crate) fn at(&self, offset: usize) -> NonNull<u8> {
        assert!(offset < self.len(), "{offset} is after the last byte");
        // SAFETY: the line above checks the offset.
        unsafe { self.base().add(offset) }
    }

    pub(crate) fn contains(&self, place: NonNull<u8>) -> bool {
        let start = self.base().addr().get();
        (start..start + self.len()).contains(&place.addr().get())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::sys::page_bytes;

    #[test]
    fn pages_begin_with_zeroes_and_know_their_range() {
        let pages = SecretPages::map(2 * page_bytes(), PageProtection::Unlocked)
            .expect("unprotected pages are available");
        assert!(pages.are_here());
        for offset in [0, page_bytes(), 2 * page_bytes() - 1] {
            let byte = pages.at(offset);
            assert!(pages.contains(byte));
            // SAFETY: the byte is within the pages, which nothing else uses.
            assert_eq!(unsafe { byte.read() }, 0);
        }
        assert!(!pages.contains(NonNull::dangling()));
    }

    #[test]
    fn better_protection_has_fewer_refusals() {
        let pages = SecretPages::map(page_bytes(), PageProtection::Unlocked)
            .expect("unprotected pages are available");
        let reasons = match pages.shelter() {
            PageProtection::SecretMemory => 0,
            PageProtection::Locked => 1,
            PageProtection::Unlocked => 2,
        };
        assert_eq!(pages.denied().len(), reasons + exposure_to_dumps().iter().len(), "{pages:?}");
    }

    #[test]
    #[cfg_attr(miri, ignore = "it asks for more than there is, which Miri takes for the end")]
    fn unavailable_pages_are_refused_with_the_limit() {
        // More than the address space, so the area itself cannot be mapped.
        let bytes = 1 << 60;
        let refused =
            SecretPages::map(bytes, PageProtection::Locked).expect_err("nobody has so much");
        assert_matches!(refused, SecretError::Exposed { required: PageProtection::Locked, .. });
        let refused =
            SecretPages::map(bytes, PageProtection::Unlocked).expect_err("nobody has so much");
        assert_matches!(refused, SecretError::NoPages { bytes: asked, .. } if asked == bytes);
    }
}
