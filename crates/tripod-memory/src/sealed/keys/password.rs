//! Passwords, and keys that are derived from them.

use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;

use argon2::{Algorithm, Argon2, Block, Params, Version};
use zeroize::Zeroize;

use super::CryptoError;
use crate::sealed::secret::{Secret, SecretError, without_residue};

const PASSWORD_BYTES_MAX: usize = 1023;

/// How much of the stack is wiped after Argon2 has run: one and a half times as much as it writes
/// to.
const STACK_BYTES: usize = 96 << 10;

/// A password, in secret pages like a [`Keyring`](super::Keyring): up to 1023 bytes without a line
/// feed. A clone refers to the same bytes.
///
/// Bytes that editors add are ignored: a carriage return before the line feed, and a byte-order
/// mark.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::Password;
/// let password = Password::read(&b"correct horse\n"[..])?;
/// assert!(password == Password::read(&b"correct horse"[..])?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Password {
    /// The password as it was read. There is room for one byte more than the limit, for the line
    /// feed.
    bytes: Arc<Secret<{ PASSWORD_BYTES_MAX + 1 }>>,
    /// The number of bytes read.
    len: usize,
}

/// The byte-order marks with which many editors begin a file in UTF-8 or UTF-16.
const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";
const UTF16_MARKS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];

impl Password {
    /// Reads one line, or up to the end. The line feed is not part of the password, and nothing
    /// after it is read.
    ///
    /// It reads single bytes, so that `reader` need not buffer the password.
    ///
    /// # Errors
    /// [`PasswordError`]
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::{Password, PasswordError};
    /// assert!(matches!(Password::read(&b"\n"[..]), Err(PasswordError::Empty)));
    /// ```
    pub fn read(mut reader: impl Read) -> Result<Self, PasswordError> {
        let mut len = 0;
        let bytes = Secret::new(|bytes: &mut [u8; PASSWORD_BYTES_MAX + 1]| {
            for next in bytes.as_chunks_mut::<1>().0 {
                if read_byte(&mut reader, next)? == 0 || next == b"\n" {
                    next.fill(0);
                    return if len == 0 { Err(PasswordError::Empty) } else { Ok(()) };
                }
                len += 1;
            }
            Err(PasswordError::TooLong)
        })?;
        let password = Self { bytes: Arc::new(bytes), len };
        if password.expose().is_empty() { Err(PasswordError::Empty) } else { Ok(password) }
    }

    fn expose(&self) -> &[u8] {
        let all = self.expose_as_read();
        let line = all.trim_suffix(b"\r");
        line.strip_prefix(UTF8_MARK).unwrap_or(line)
    }

    fn expose_as_read(&self) -> &[u8] {
        &self.bytes.expose()[..self.len]
    }

    /// Whether an editor has added bytes. Older key files may be encrypted with these included.
    pub(super) fn has_additions(&self) -> bool {
        self.expose().len() < self.len
    }

    /// Whether the password begins with a UTF-16 byte-order mark. UTF-16 encodes the same text in
    /// different bytes than UTF-8.
    pub(super) fn is_utf16(&self) -> bool {
        UTF16_MARKS.iter().any(|mark| self.expose_as_read().starts_with(mark))
    }

    /// Derives a key from this password and a salt.
    pub(super) fn key(
        &self,
        kdf_params: KdfParams,
        salt: &[u8; 16],
    ) -> Result<Secret<32>, CryptoError> {
        Self::key_of(self.expose(), kdf_params, salt)
    }

    /// Derives a key like [`key`](Self::key), but from the password as it was read, including any
    /// byte-order mark or carriage return that an editor has added.
    pub(super) fn key_as_read(
        &self,
        kdf_params: KdfParams,
        salt: &[u8; 16],
    ) -> Result<Secret<32>, CryptoError> {
        Self::key_of(self.expose_as_read(), kdf_params, salt)
    }

    fn key_of(
        password: &[u8],
        kdf_params: KdfParams,
        salt: &[u8; 16],
    ) -> Result<Secret<32>, CryptoError> {
        let KdfParams { memory_kib, passes, lanes } = kdf_params;
        let params = Params::new(memory_kib, passes, lanes, Some(32));
        let params = params.map_err(|_| CryptoError::Refused)?;
        let mut memory = Vec::new();
        let blocks = params.block_count();
        memory.try_reserve_exact(blocks).map_err(|_| CryptoError::Refused)?;
        memory.resize(blocks, Block::default());
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        let key = Secret::new(|key| {
            let hash = || argon2.hash_password_into_with_memory(password, salt, key, &mut memory);
            without_residue::<STACK_BYTES, _>(hash).map_err(|_| CryptoError::Refused)
        });
        memory.iter_mut().for_each(Zeroize::zeroize);
        key
    }
}

/// Reads one byte, or none at the end.
fn read_byte(reader: &mut impl Read, byte: &mut [u8]) -> io::Result<usize> {
    loop {
        match reader.read(byte) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => return read,
        }
    }
}

impl PartialEq for Password {
    /// Takes the same time for any two passwords of the same length.
    fn eq(&self, other: &Self) -> bool {
        aws_lc_rs::constant_time::verify_slices_are_equal(self.expose(), other.expose()).is_ok()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Password").finish_non_exhaustive()
    }
}

/// Why a password could not be read.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::{Password, PasswordError};
/// let refused = Password::read(&[b'a'; 1024][..]).unwrap_err();
/// assert_eq!(refused.to_string(), "the password is longer than 1023 bytes");
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PasswordError {
    /// The password is empty, which protects nothing.
    #[error("the password is empty")]
    Empty,
    /// The password is too long. It is not truncated, so that different passwords stay different.
    #[error("the password is longer than {PASSWORD_BYTES_MAX} bytes")]
    TooLong,
    /// The password is in UTF-16, in which the same words are a different password than in UTF-8.
    #[error("the password is in UTF-16; save it as UTF-8")]
    Utf16,
    /// The reader failed.
    #[error("cannot read the password: {0}")]
    Read(#[from] io::Error),
    /// There is no memory for a secret.
    #[error(transparent)]
    Secret(#[from] SecretError),
}

/// The parameters of Argon2id (RFC 9106), which determine the cost of trying a password.
///
/// A key file determines the cost of reading it, and may come from an untrusted source. So there
/// are two limits, which apply to writing too: 1 GiB of memory, and 4 GiB over all passes.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::KdfParams;
/// let patient = KdfParams { memory_kib: 1 << 20, ..KdfParams::default() };
/// assert_eq!((patient.passes, patient.lanes), (3, 1));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KdfParams {
    /// Memory in KiB, at least 8 for each lane. Default: 65536.
    pub memory_kib: u32,
    /// Passes over the memory. Default: 3.
    pub passes: u32,
    /// Parts that could be computed in parallel. Default: 1. This implementation computes them one
    /// after the other.
    pub lanes: u32,
}

impl KdfParams {
    /// The limit on memory: 1 GiB.
    pub(super) const MEMORY_KIB_MAX: u32 = 1 << 20;
    /// The limit on memory times passes: 4 GiB, a few seconds of work.
    pub(super) const WORK_KIB_MAX: u64 = 4 << 20;

    pub(super) fn is_bounded(self) -> bool {
        self.memory_kib <= Self::MEMORY_KIB_MAX
            && u64::from(self.memory_kib) * u64::from(self.passes) <= Self::WORK_KIB_MAX
    }
}

impl Default for KdfParams {
    fn default() -> Self {
        Self { memory_kib: 64 << 10, passes: 3, lanes: 1 }
    }
}

#[cfg(all(test, not(miri)))]
mod tests;
