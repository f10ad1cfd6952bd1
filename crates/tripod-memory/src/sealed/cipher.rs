//! The ciphers, as functions that use a key in place.
//!
//! A key is passed by reference into secret pages, so this crate never copies one to the stack. For
//! AEGIS this requires the C functions of libaegis, which the crate `aegis` builds: its own types
//! hold keys by value. AWS-LC stores the key schedule of AES on the heap during a call, and wipes
//! it. Data that either library leaves on the stack and in vector registers is wiped afterwards.
//!
//! # Guarantees
//! The [table](super::table) of keys creates each [`Nonce`] once, and [`seal`] consumes it. There
//! is no other way to seal.
//!
//! Under Miri, which cannot run C, the cipher is a stand-in without any secrecy.

#![allow(unsafe_code, reason = "C functions that take a key by reference")]

use crate::sealed::secret::without_residue;

/// The cipher for buffers. All have keys of 256 bits, which still give 128 bits of security against
/// quantum computers.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::Suite;
/// assert_eq!(Suite::default(), Suite::Aegis256X4);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Suite {
    /// AEGIS-256X4. Twice as fast as AES-GCM on processors with wide AES instructions, but still a
    /// draft of the IRTF's Crypto Forum Research Group. It is used only for memory, which no other
    /// version has to read.
    #[default]
    Aegis256X4,
    /// AES-256-GCM (NIST SP 800-38D), for compliance requirements.
    Aes256Gcm,
}

/// The longest text for one GCM nonce, rounded down.
pub(super) const LEN_MAX: usize = (64 << 30) - 64;

pub(super) const TAG_BYTES: usize = 16;
pub(super) type Key = [u8; 32];
pub(super) type Tag = [u8; TAG_BYTES];

/// A number that is used for only one sealing with the same key.
#[derive(Debug)]
pub(super) struct Nonce(u64);

impl Nonce {
    /// Creates a nonce. Only the table of keys may call this, because it counts the nonces of each
    /// key.
    pub(super) fn of_table(number: u64) -> Self {
        Self(number)
    }

    pub(super) fn number(&self) -> u64 {
        self.0
    }
}

/// The ciphertext does not match its tag, key, nonce or associated data.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AuthenticationFailed;

/// How much of the stack is wiped after a cipher has run: one and a half times as much as a cipher
/// writes to.
pub(super) const STACK_BYTES: usize = 4096;

/// A nonce of the length that AEGIS needs. GCM uses only the first 12 bytes.
type NonceBytes = [u8; 32];

fn nonce(number: u64) -> NonceBytes {
    let mut nonce = [0; 32];
    nonce[..8].copy_from_slice(&number.to_le_bytes());
    nonce
}

/// Encrypts `bytes` in place.
pub(super) fn seal_in_place(
    suite: Suite,
    key: &Key,
    number: Nonce,
    bound: &[u8],
    bytes: &mut [u8],
) -> Tag {
    let nonce = nonce(number.0);
    without_residue::<STACK_BYTES, _>(|| {
        backend::encrypt_in_place(suite, key, &nonce, bound, bytes)
    })
}

/// Encrypts `from` into `to`, which has the same length. No plaintext is ever written to `to`.
pub(super) fn seal(
    suite: Suite,
    key: &Key,
    number: Nonce,
    bound: &[u8],
    from: &[u8],
    to: &mut [u8],
) -> Tag {
    assert_eq!(from.len(), to.len());
    let nonce = nonce(number.0);
    without_residue::<STACK_BYTES, _>(|| backend::encrypt(suite, key, &nonce, bound, from, to))
}

/// Decrypts `from` into `to`, which has the same length. After an error, the contents of `to` are
/// meaningless.
pub(super) fn open(
    suite: Suite,
    key: &Key,
    (number, tag): (u64, &Tag),
    bound: &[u8],
    from: &[u8],
    to: &mut [u8],
) -> Result<(), AuthenticationFailed> {
    assert_eq!(from.len(), to.len());
    let nonce = nonce(number);
    without_residue::<STACK_BYTES, _>(|| {
        backend::decrypt(suite, key, (&nonce, tag), bound, from, to)
    })
}

#[cfg(not(miri))]
use real as backend;
#[cfg(miri)]
use stand_in as backend;

#[cfg(not(miri))]
mod real {
    use std::sync::Once;

    // This import makes the linker include the C functions of the crate `aegis`.
    use aegis as _;
    use aws_lc_rs::aead::{self, Aad, LessSafeKey, UnboundKey};

    use super::{AuthenticationFailed, Key, NonceBytes, Suite, TAG_BYTES, Tag};

    const TOO_LONG: &str = "the length was checked before sealing";

    pub(super) fn encrypt_in_place(
        suite: Suite,
        key: &Key,
        nonce: &NonceBytes,
        bound: &[u8],
        bytes: &mut [u8],
    ) -> Tag {
        match suite {
            Suite::Aegis256X4 => {
                let text = bytes.as_mut_ptr();
                // SAFETY: both pointers refer to the same bytes.
                unsafe { aegis_encrypt(text, text, bytes.len(), key, nonce, bound) }
            }
            Suite::Aes256Gcm => {
                let nonce = gcm_nonce(nonce);
                let bound = Aad::from(bound);
                let tag = gcm(key).seal_in_place_separate_tag(nonce, bound, bytes).expect(TOO_LONG);
                tag.as_ref().try_into().expect("tags of GCM have 16 bytes")
            }
        }
    }

    pub(super) fn encrypt(
        suite: Suite,
        key: &Key,
        nonce: &NonceBytes,
        bound: &[u8],
        from: &[u8],
        to: &mut [u8],
    ) -> Tag {
        match suite {
            // SAFETY: the caller has checked that both have the same length, and they do not
            // overlap.
            Suite::Aegis256X4 => unsafe {
                aegis_encrypt(to.as_mut_ptr(), from.as_ptr(), from.len(), key, nonce, bound)
            },
            Suite::Aes256Gcm => {
                let nonce = gcm_nonce(nonce);
                let bound = Aad::from(bound);
                let mut tag = [0; TAG_BYTES];
                gcm(key)
                    .seal_out_of_place_scatter(nonce, bound, from, to, &[], &mut tag)
                    .expect(TOO_LONG);
                tag
            }
        }
    }

    pub(super) fn decrypt(
        suite: Suite,
        key: &Key,
        (nonce, tag): (&NonceBytes, &Tag),
        bound: &[u8],
        from: &[u8],
        to: &mut [u8],
    ) -> Result<(), AuthenticationFailed> {
        match suite {
            Suite::Aegis256X4 => {
                get_ready();
                // SAFETY: the caller has checked that both texts have the same length, and they do
                // not overlap. The other arguments have the lengths that the function reads.
                let result = unsafe {
                    aegis256x4_decrypt_detached(
                        to.as_mut_ptr(),
                        from.as_ptr(),
                        from.len(),
                        tag.as_ptr(),
                        TAG_BYTES,
                        bound.as_ptr(),
                        bound.len(),
                        nonce.as_ptr(),
                        key.as_ptr(),
                    )
                };
                if result == 0 { Ok(()) } else { Err(AuthenticationFailed) }
            }
            Suite::Aes256Gcm => gcm(key)
                .open_separate_gather(gcm_nonce(nonce), Aad::from(bound), from, tag, to)
                .map_err(|_| AuthenticationFailed),
        }
    }

    fn gcm(key: &Key) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&aead::AES_256_GCM, key).expect("the key has its length"))
    }

    fn gcm_nonce(nonce: &NonceBytes) -> aead::Nonce {
        let (nonce, _) = nonce.split_first_chunk().expect("12 are fewer than 32");
        aead::Nonce::assume_unique_for_key(*nonce)
    }

    /// # Safety
    /// `to` and `from` have `len` bytes each, and are either identical or do not overlap.
    unsafe fn aegis_encrypt(
        to: *mut u8,
        from: *const u8,
        len: usize,
        key: &Key,
        nonce: &NonceBytes,
        bound: &[u8],
    ) -> Tag {
        get_ready();
        let mut tag = [0; TAG_BYTES];
        // SAFETY: the caller ensures it; the other arguments have the lengths that the function
        // reads and writes.
        let result = unsafe {
            aegis256x4_encrypt_detached(
                to,
                tag.as_mut_ptr(),
                TAG_BYTES,
                from,
                len,
                bound.as_ptr(),
                bound.len(),
                nonce.as_ptr(),
                key.as_ptr(),
            )
        };
        assert_eq!(result, 0, "libaegis encrypts whatever it is given");
        tag
    }

    /// Makes libaegis select its code for this processor; without this, it uses the slowest one.
    #[inline]
    fn get_ready() {
        static READY: Once = Once::new();
        READY.call_once(|| {
            // SAFETY: it only detects the processor's features and stores them.
            let result = unsafe { aegis_init() };
            assert_eq!(result, 0, "libaegis knows the processor");
        });
    }

    // The public functions of libaegis, as declared in its `aegis.h` and `aegis256x4.h`.
    unsafe extern "C" {
        fn aegis_init() -> i32;
        fn aegis256x4_encrypt_detached(
            c: *mut u8,
            mac: *mut u8,
            maclen: usize,
            m: *const u8,
            mlen: usize,
            ad: *const u8,
            adlen: usize,
            npub: *const u8,
            k: *const u8,
        ) -> i32;
        fn aegis256x4_decrypt_detached(
            m: *mut u8,
            c: *const u8,
            clen: usize,
            mac: *const u8,
            maclen: usize,
            ad: *const u8,
            adlen: usize,
            npub: *const u8,
            k: *const u8,
        ) -> i32;
    }
}

#[cfg(miri)]
mod stand_in {
    use std::hash::{DefaultHasher, Hash, Hasher};

    use super::{AuthenticationFailed, Key, NonceBytes, Suite, Tag};

    fn hash(what: impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        what.hash(&mut hasher);
        hasher.finish()
    }

    fn mix(key: &Key, nonce: &NonceBytes, bytes: &mut [u8]) {
        let pad = hash((key, nonce)).to_le_bytes();
        bytes.iter_mut().zip(pad.iter().cycle()).for_each(|(byte, pad)| *byte ^= pad);
    }

    fn tag(suite: Suite, key: &Key, nonce: &NonceBytes, bound: &[u8], sealed: &[u8]) -> Tag {
        u128::from(hash((suite, key, nonce, bound, sealed))).to_le_bytes()
    }

    pub(super) fn encrypt_in_place(
        suite: Suite,
        key: &Key,
        nonce: &NonceBytes,
        bound: &[u8],
        bytes: &mut [u8],
    ) -> Tag {
        mix(key, nonce, bytes);
        tag(suite, key, nonce, bound, bytes)
    }

    pub(super) fn encrypt(
        suite: Suite,
        key: &Key,
        nonce: &NonceBytes,
        bound: &[u8],
        from: &[u8],
        to: &mut [u8],
    ) -> Tag {
        to.copy_from_slice(from);
        encrypt_in_place(suite, key, nonce, bound, to)
    }

    pub(super) fn decrypt(
        suite: Suite,
        key: &Key,
        (nonce, expected): (&NonceBytes, &Tag),
        bound: &[u8],
        from: &[u8],
        to: &mut [u8],
    ) -> Result<(), AuthenticationFailed> {
        if tag(suite, key, nonce, bound, from) != *expected {
            return Err(AuthenticationFailed);
        }
        to.copy_from_slice(from);
        mix(key, nonce, to);
        Ok(())
    }
}

#[cfg(all(test, not(miri)))]
mod tests;
