//! The body of an envelope: chunks with a length before and a tag after them. The nonce consists of
//! the chunk's number and whether it is the last (the STREAM construction of Hoang, Reyhanitabar,
//! Rogaway and Vizár, 2015).
//!
//! So chunks cannot be moved, repeated or removed, and the end cannot be cut off. All chunks except
//! the last have [`CHUNK_BYTES`]. The last has at least one byte, unless it is the only one.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use super::super::cipher::STACK_BYTES;
use super::super::keys::CryptoError;
use super::{OpenError, SealError};
use crate::sealed::secret::{Secret, without_residue};

pub(super) const CHUNK_BYTES: usize = 1 << 16;
pub(super) const LENGTH_BYTES: usize = 4;
pub(super) const TAG_BYTES: usize = 16;
/// The bytes that each chunk adds to its plaintext: the length and the tag.
pub(super) const FRAME_BYTES: usize = LENGTH_BYTES + TAG_BYTES;

/// The bit in a chunk's length field that marks the last chunk.
const LAST: u32 = 1 << 31;

/// The number of chunks for `len` bytes.
pub(super) fn count(len: usize) -> usize {
    len.div_ceil(CHUNK_BYTES).max(1)
}

/// The length field that precedes each chunk.
#[derive(Clone, Copy)]
pub(super) struct Length {
    pub(super) bytes: usize,
    pub(super) is_last: bool,
}

impl Length {
    pub(super) fn to_bytes(self) -> [u8; LENGTH_BYTES] {
        (self.bytes as u32 | if self.is_last { LAST } else { 0 }).to_le_bytes()
    }

    /// Parses the length of this chunk, if it is valid.
    pub(super) fn read(bytes: [u8; LENGTH_BYTES], chunk: u32) -> Result<Self, OpenError> {
        let word = u32::from_le_bytes(bytes);
        let length = Self { bytes: (word & !LAST) as usize, is_last: word & LAST != 0 };
        let is_possible = if length.is_last {
            length.bytes <= CHUNK_BYTES && (length.bytes > 0 || chunk == 0)
        } else {
            length.bytes == CHUNK_BYTES
        };
        if is_possible { Ok(length) } else { Err(OpenError::Damaged { chunk }) }
    }
}

/// A chunk in an envelope.
pub(super) struct Frame<'a> {
    pub(super) ciphertext: &'a [u8],
    tag: &'a [u8],
    is_last: bool,
}

impl<'a> Frame<'a> {
    /// Removes all chunks from the start of `body`, without verifying them.
    pub(super) fn split(body: &mut &'a [u8]) -> Result<Vec<Self>, OpenError> {
        let mut frames = Vec::with_capacity(body.len() / CHUNK_BYTES + 1);
        loop {
            let length = *body
                .split_off(..LENGTH_BYTES)
                .and_then(<[u8]>::first_chunk)
                .ok_or(OpenError::Truncated)?;
            let Length { bytes, is_last } = Length::read(length, frames.len() as u32)?;
            let ciphertext = body.split_off(..bytes).ok_or(OpenError::Truncated)?;
            let tag = body.split_off(..TAG_BYTES).ok_or(OpenError::Truncated)?;
            frames.push(Self { ciphertext, tag, is_last });
            if is_last {
                return Ok(frames);
            }
        }
    }
}

/// Seals or opens chunks in order.
pub(super) struct Chunks {
    /// The bytes derived from the content key. Their first half is the key for the chunks.
    derived: Secret<64>,
    /// The number of the next chunk; `None` after the last possible one.
    next: Option<u32>,
}

impl Chunks {
    /// Starts at the first chunk. `derived` must not be used for any other envelope.
    pub(super) fn new(derived: Secret<64>) -> Self {
        Self { derived, next: Some(0) }
    }

    /// Returns the key for the chunks. It panics in a forked child, which would reuse the nonces of
    /// its parent.
    fn key(&self) -> Result<LessSafeKey, CryptoError> {
        let key = &self.derived.expose()[..32];
        Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key)?))
    }

    /// Returns the number of the next chunk, and advances the counter.
    fn take(&mut self) -> Option<u32> {
        let number = self.next?;
        self.next = number.checked_add(1);
        Some(number)
    }

    /// Encrypts the next chunk in place.
    pub(super) fn seal(
        &mut self,
        chunk: &mut [u8],
        is_last: bool,
    ) -> Result<[u8; TAG_BYTES], SealError> {
        let key = self.key()?;
        let nonce = nonce(self.take().ok_or(SealError::TooLong)?, is_last);
        let seal = || key.seal_in_place_separate_tag(nonce, Aad::empty(), chunk);
        let tag = without_residue::<STACK_BYTES, _>(seal).map_err(CryptoError::from)?;
        Ok(tag.as_ref().try_into().expect("a tag has 16 bytes"))
    }

    /// Decrypts the next chunk in place. `chunk` holds the ciphertext followed by its tag. After an
    /// error, its contents must not be used.
    pub(super) fn open(&mut self, chunk: &mut [u8], is_last: bool) -> Result<(), OpenError> {
        let key = self.key()?;
        let number = self.take().ok_or(OpenError::Truncated)?;
        let open = || key.open_in_place(nonce(number, is_last), Aad::empty(), chunk).map(drop);
        without_residue::<STACK_BYTES, _>(open).map_err(|_| OpenError::Damaged { chunk: number })
    }

    /// Writes all chunks of `plaintext` to `body`, which has the right length.
    pub(super) fn seal_all(
        &mut self,
        plaintext: &[u8],
        mut body: &mut [u8],
    ) -> Result<(), SealError> {
        let key = self.key()?;
        let last = count(plaintext.len()) - 1;
        for index in 0..=last {
            let plain = &plaintext[index * CHUNK_BYTES..];
            let plain = &plain[..plain.len().min(CHUNK_BYTES)];
            let is_last = index == last;
            let (frame, rest) = body.split_at_mut(plain.len() + FRAME_BYTES);
            let (length, sealed) = frame.split_at_mut(LENGTH_BYTES);
            let (chunk, tag) = sealed.split_at_mut(plain.len());
            length.copy_from_slice(&Length { bytes: plain.len(), is_last }.to_bytes());
            let nonce = nonce(self.take().ok_or(SealError::TooLong)?, is_last);
            let seal =
                || key.seal_out_of_place_scatter(nonce, Aad::empty(), plain, chunk, &[], tag);
            without_residue::<STACK_BYTES, _>(seal).map_err(CryptoError::from)?;
            body = rest;
        }
        Ok(())
    }

    /// Decrypts all chunks of an envelope to `plaintext`, which has the right length.
    pub(super) fn open_all(
        &mut self,
        frames: &[Frame<'_>],
        mut plaintext: &mut [u8],
    ) -> Result<(), OpenError> {
        let key = self.key()?;
        for &Frame { ciphertext, tag, is_last } in frames {
            let number = self.take().ok_or(OpenError::Truncated)?;
            let (chunk, rest) = plaintext.split_at_mut(ciphertext.len());
            let nonce = nonce(number, is_last);
            let open = || key.open_separate_gather(nonce, Aad::empty(), ciphertext, tag, chunk);
            without_residue::<STACK_BYTES, _>(open)
                .map_err(|_| OpenError::Damaged { chunk: number })?;
            plaintext = rest;
        }
        Ok(())
    }
}

/// Builds the nonce of a chunk: seven zero bytes, the chunk's number in big-endian order, and a
/// byte that is 1 for the last chunk.
fn nonce(number: u32, is_last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[7..11].copy_from_slice(&number.to_be_bytes());
    nonce[11] = u8::from(is_last);
    Nonce::assume_unique_for_key(nonce)
}
