//! Envelopes of any length, one chunk at a time.

use std::fmt;
use std::io::{self, Read, Write};

use zeroize::Zeroize;

use super::chunks::{CHUNK_BYTES, Chunks, LENGTH_BYTES, Length, TAG_BYTES};
use super::header::EnvelopeHeader;
use super::transcript::Transcript;
use super::{OpenError, SealError};
use crate::sealed::keys::{SIGNATURE_BYTES, SIGNER_BYTES, Signer};
use crate::{AcquireError, Budget, Buffer};

/// A buffer for one chunk and its tag, which is wiped before it returns to its pool.
struct Chunk {
    buffer: Buffer,
    /// How many bytes of the buffer were used, and so have to be wiped.
    touched: usize,
}

impl Chunk {
    fn acquire(memory: &Budget) -> Result<Self, AcquireError> {
        Ok(Self { buffer: memory.acquire_unwiped(CHUNK_BYTES + TAG_BYTES)?, touched: 0 })
    }

    /// The first `len` bytes, for writing.
    fn touch(&mut self, len: usize) -> &mut [u8] {
        self.touched = self.touched.max(len);
        &mut self.buffer[..len]
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.buffer[..self.touched].zeroize();
    }
}

/// Seals the data that is written to it; comes from [`Sealer::writer`](super::Sealer::writer).
///
/// Without [`finish`](Self::finish) the envelope has no end, and opening it fails. After an error
/// of the inner writer it refuses more data, because a part would be missing.
///
/// # Panics
/// If a forked child writes to it, because the parent uses the same nonces.
///
/// # Examples
/// ```
/// # use std::io::Write;
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::sealed::{Identity, OpenError, Opener, Sealer};
/// # let memory = MemoryManager::builder().build()?;
/// # let identity = Identity::generate()?;
/// let mut file = Vec::new();
/// let mut writer = Sealer::new([identity.recipient()])?.writer(&mut file, memory.root())?;
/// writer.write_all(&[7; 99_999])?;
/// drop(writer);
/// let refused = Opener::new([identity]).import(&file, memory.root()).unwrap_err();
/// assert!(matches!(refused, OpenError::Truncated));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "an envelope ends with `finish`"]
pub struct EnvelopeWriter<W> {
    writer: W,
    chunks: Chunks,
    /// The signer and a hash of the bytes so far, if the envelope is signed.
    signing: Option<(Signer, Transcript)>,
    chunk: Chunk,
    /// Bytes that are not sealed yet.
    filled: usize,
    /// Set while a chunk is sealed and written, and permanently if that fails: a part of the chunk
    /// may have been written.
    is_broken: bool,
}

impl<W: Write> EnvelopeWriter<W> {
    pub(super) fn new(
        mut writer: W,
        header: &[u8],
        chunks: Chunks,
        signer: Option<Signer>,
        memory: &Budget,
    ) -> Result<Self, SealError> {
        let chunk = Chunk::acquire(memory)?;
        writer.write_all(header)?;
        let signing = signer.map(|signer| (signer, Transcript::of(header)));
        Ok(Self { writer, chunks, signing, chunk, filled: 0, is_broken: false })
    }

    /// Writes the remaining data and the signature, if any; returns the flushed writer.
    ///
    /// # Errors
    /// The writer's error, or one that contains a [`SealError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::sealed::{Identity, Sealer};
    /// # let memory = MemoryManager::builder().build()?;
    /// let sealer = Sealer::new([Identity::generate()?.recipient()])?;
    /// let nothing = sealer.writer(Vec::new(), memory.root())?.finish()?;
    /// assert_eq!(nothing.len(), sealer.export(b"", memory.root())?.len());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn finish(mut self) -> io::Result<W> {
        self.seal(true)?;
        if let Some((signer, transcript)) = self.signing {
            let signature = transcript.sign(&signer).map_err(SealError::from)?;
            self.writer.write_all(&signature)?;
        }
        self.writer.flush()?;
        Ok(self.writer)
    }

    fn seal(&mut self, is_last: bool) -> io::Result<()> {
        if std::mem::replace(&mut self.is_broken, true) {
            return Err(SealError::Broken.into());
        }
        let length = Length { bytes: self.filled, is_last }.to_bytes();
        let sealed = self.chunk.touch(self.filled + TAG_BYTES);
        let (chunk, tag) = sealed.split_at_mut(self.filled);
        tag.copy_from_slice(&self.chunks.seal(chunk, is_last)?);
        if let Some((_, transcript)) = &mut self.signing {
            transcript.update(&length);
            transcript.update(sealed);
        }
        self.writer.write_all(&length)?;
        self.writer.write_all(sealed)?;
        (self.filled, self.is_broken) = (0, false);
        Ok(())
    }
}

impl<W: Write> Write for EnvelopeWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full chunk is kept until there is more data, because it could be the last.
        if self.filled == CHUNK_BYTES && !bytes.is_empty() {
            self.seal(false)?;
        }
        let len = bytes.len().min(CHUNK_BYTES - self.filled);
        self.chunk.touch(self.filled + len)[self.filled..].copy_from_slice(&bytes[..len]);
        self.filled += len;
        Ok(len)
    }

    /// Does not flush an incomplete chunk, because only the last one may be shorter.
    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

impl<W> fmt::Debug for EnvelopeWriter<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EnvelopeWriter").field("filled", &self.filled).finish_non_exhaustive()
    }
}

/// Opens an envelope while reading it; comes from [`Opener::reader`](super::Opener::reader).
///
/// All returned data is authentic. Only at the end is it certain that the envelope is complete and
/// who signed it. If reading fails before that, discard the data that was already read.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::sealed::{Identity, OpenError, Opener, Sealer};
/// # let memory = MemoryManager::builder().build()?;
/// # let identity = Identity::generate()?;
/// let envelope = Sealer::new([identity.recipient()])?.export(&[7; 99_999], memory.root())?;
/// let mut reader = Opener::new([identity]).reader(&envelope[..80_000], memory.root())?;
/// assert_eq!(reader.next_chunk()?.map(<[u8]>::len), Some(65_536));
/// assert!(matches!(reader.next_chunk(), Err(OpenError::Truncated)));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct EnvelopeReader<R> {
    reader: R,
    chunks: Chunks,
    /// The signer's public key and a hash of the bytes so far, if the envelope is signed.
    signing: Option<(Box<[u8; SIGNER_BYTES]>, Transcript)>,
    chunk: Chunk,
    number: u32,
    /// The part of the chunk that was not read yet.
    unread: std::ops::Range<usize>,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Within,
    AtEnd,
    Failed,
}

impl<R: Read> EnvelopeReader<R> {
    pub(super) fn new(
        reader: R,
        header: EnvelopeHeader,
        memory: &Budget,
    ) -> Result<Self, OpenError> {
        let EnvelopeHeader { chunks, signer, bytes } = header;
        let signing = signer.map(|signer| (signer, Transcript::of(&bytes)));
        let chunk = Chunk::acquire(memory)?;
        Ok(Self { reader, chunks, signing, chunk, number: 0, unread: 0..0, state: State::Within })
    }

    /// Returns the next bytes, up to 64 KiB, or `None` at the end, when the whole envelope is
    /// verified.
    ///
    /// If there is a signature, the last bytes are returned only if it is valid.
    ///
    /// # Errors
    /// [`OpenError`], and [`OpenError::Truncated`] for calls after an error.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::sealed::{Identity, Opener, Sealer};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let identity = Identity::generate()?;
    /// let envelope = Sealer::new([identity.recipient()])?.export(&[7; 99_999], memory.root())?;
    /// let mut reader = Opener::new([identity]).reader(&envelope[..], memory.root())?;
    /// let mut sum = 0;
    /// while let Some(bytes) = reader.next_chunk()? {
    ///     sum += bytes.len();
    /// }
    /// assert_eq!(sum, 99_999);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn next_chunk(&mut self) -> Result<Option<&[u8]>, OpenError> {
        if self.unread.is_empty() {
            self.advance()?;
        }
        let unread = std::mem::take(&mut self.unread);
        Ok(Some(&self.chunk.buffer[unread]).filter(|bytes| !bytes.is_empty()))
    }

    /// Returns the inner reader. If the whole envelope was read, its position is just after the
    /// envelope.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::sealed::{Identity, Opener, Sealer};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let identity = Identity::generate()?;
    /// let envelope = Sealer::new([identity.recipient()])?.export(b"", memory.root())?;
    /// let two = [&envelope[..], b"and more"].concat();
    /// let mut reader = Opener::new([identity]).reader(&two[..], memory.root())?;
    /// assert_eq!(reader.next_chunk()?, None);
    /// assert_eq!(reader.into_inner(), b"and more");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn into_inner(self) -> R {
        self.reader
    }

    /// Reads, verifies and decrypts the next chunk, unless the end is reached. After the last chunk
    /// it also verifies the end of the envelope.
    fn advance(&mut self) -> Result<(), OpenError> {
        match self.state {
            State::AtEnd => return Ok(()),
            State::Failed => return Err(OpenError::Truncated),
            State::Within => {}
        }
        self.state = State::Failed;
        let mut length = [0; LENGTH_BYTES];
        self.reader.read_exact(&mut length)?;
        let Length { bytes, is_last } = Length::read(length, self.number)?;
        let sealed = self.chunk.touch(bytes + TAG_BYTES);
        self.reader.read_exact(sealed)?;
        if let Some((_, transcript)) = &mut self.signing {
            transcript.update(&length);
            transcript.update(sealed);
        }
        self.chunks.open(sealed, is_last)?;
        if is_last {
            self.verify()?;
        }
        self.number += u32::from(!is_last);
        self.unread = 0..bytes;
        self.state = if is_last { State::AtEnd } else { State::Within };
        Ok(())
    }

    fn verify(&mut self) -> Result<(), OpenError> {
        let Some((signer, transcript)) = &self.signing else { return Ok(()) };
        let mut signature = [0; SIGNATURE_BYTES];
        self.reader.read_exact(&mut signature)?;
        transcript.clone().verify(signer, &signature)
    }
}

impl<R: Read> Read for EnvelopeReader<R> {
    /// Like [`next_chunk`](Self::next_chunk), with the [`OpenError`] inside of the returned error.
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            self.advance()?;
        }
        let len = self.unread.len().min(bytes.len());
        bytes[..len].copy_from_slice(&self.chunk.buffer[self.unread.start..][..len]);
        self.unread.start += len;
        Ok(len)
    }
}

impl<R> fmt::Debug for EnvelopeReader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EnvelopeReader").field("state", &self.state).finish_non_exhaustive()
    }
}
