//! Envelopes: encrypted data that leaves the process, for a file, another machine or later use.
//!
//! A [`Sealer`] creates envelopes and an [`Opener`] opens them: whole buffers with
//! [`export`](Sealer::export) and [`import`](Opener::import), and files of any length with a
//! [`writer`](Sealer::writer) and a [`reader`](Opener::reader). `docs/formats/sealed.md` describes
//! their bytes.
//!
//! # Guarantees
//! - Only the holder of a recipient's [`Identity`] can read an envelope. This holds even if one of
//!   the two algorithms is broken: X25519 by a future quantum computer, or ML-KEM-768 by other
//!   means.
//! - Any change, truncation or exchange of parts is an error. A buffer is returned only after all
//!   of it is verified. A stream returns verified chunks of 64 KiB, and reports at its end whether
//!   it was complete.
//! - A signature covers every byte before it. Covering only the tags of the chunks would not be
//!   enough: a recipient could create other chunks with the same tags.
//!
//! # Limits
//! An unsigned envelope can come from anybody who knows a recipient's public key, and each of
//! several recipients could change it for the others. An envelope reveals the length of its
//! contents, and the number and IDs of its recipients. An attacker who copies it and obtains an
//! identity later can read it: there is no forward secrecy, except that of deleted keys.
//!
//! # Spilling
//! If the sealer and the identity are never written down, nobody can read the files after the
//! process has ended, whether the files are removed or not:
//! ```
//! use std::fs::{self, File};
//! use std::path::PathBuf;
//! use std::sync::Mutex;
//! use tripod_memory::sealed::{Identity, Opener, Sealer};
//! use tripod_memory::{Buffer, MemoryManager, Spill};
//!
//! /// Rows in memory, or in a file while others need the memory more.
//! struct Rows {
//!     memory: MemoryManager,
//!     sealer: Sealer,
//!     opener: Opener,
//!     file: PathBuf,
//!     rows: Mutex<Option<Buffer>>,
//! }
//!
//! impl Spill for Rows {
//!     fn spillable_bytes(&self) -> u64 {
//!         self.rows.lock().unwrap().as_ref().map_or(0, |rows| rows.capacity() as u64)
//!     }
//!
//!     fn spill(&self, _wanted_bytes: u64) -> u64 {
//!         let mut rows = self.rows.lock().unwrap();
//!         let Some(held) = &*rows else { return 0 };
//!         // Reads one chunk at a time, to save memory.
//!         let spilled = File::create(&self.file).and_then(|file| {
//!             let mut writer = self.sealer.writer(file, self.memory.root())?;
//!             std::io::Write::write_all(&mut writer, held)?;
//!             writer.finish()
//!         });
//!         if spilled.is_err() {
//!             return 0;
//!         }
//!         rows.take().map_or(0, |rows| rows.capacity() as u64)
//!     }
//! }
//!
//! let memory = MemoryManager::builder().build()?;
//! let identity = Identity::generate()?;
//! let mut buffer = memory.acquire(100_000)?;
//! buffer.fill(7);
//! let folder = tempfile::tempdir()?;
//! let rows = Rows {
//!     sealer: Sealer::new([identity.recipient()])?,
//!     opener: Opener::new([identity]),
//!     file: folder.path().join("rows"),
//!     rows: Mutex::new(Some(buffer)),
//!     memory,
//! };
//! assert!(rows.spill(1) >= 100_000);
//! let back = rows.opener.import(&fs::read(&rows.file)?, rows.memory.root())?;
//! assert!(back.len() == 100_000 && back.iter().all(|&byte| byte == 7));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::fmt;
use std::io::{self, Read, Write};

use zeroize::Zeroize;

use self::chunks::{Chunks, FRAME_BYTES, Frame};
use self::header::{EnvelopeHeader, HeaderTemplate};
use self::transcript::Transcript;
use super::keys::{
    CryptoError, Identity, KeyId, Keyring, Recipient, SIGNATURE_BYTES, SIGNER_BYTES, Signer,
    Verifier,
};
use crate::sealed::secret::SecretError;
use crate::{AcquireError, Budget, Buffer};

mod chunks;
mod header;
mod stream;
mod transcript;

pub use self::stream::{EnvelopeReader, EnvelopeWriter};

/// Creates envelopes for the same recipients.
///
/// Creating a sealer takes an encapsulation for each recipient, about 40 µs. All the sealer's
/// envelopes share these encapsulations, though each envelope has its own key. This makes one
/// sealer fast for many buffers, but an attacker who learns the shared secret of one recipient can
/// open all its envelopes. Create a new sealer from time to time.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// use tripod_memory::sealed::{Identity, Opener, Sealer};
///
/// let memory = MemoryManager::builder().build()?;
/// let ours = Identity::generate()?;
/// let theirs = Identity::generate()?;
/// let sealer = Sealer::new([ours.recipient(), theirs.recipient()])?;
/// let envelope = sealer.export(b"a plan", memory.root())?;
/// assert_eq!(&*Opener::new([theirs]).import(&envelope, memory.root())?, b"a plan");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Sealer {
    contents: HeaderTemplate,
    signer: Option<Signer>,
}

impl Sealer {
    /// The highest number of recipients.
    const RECIPIENTS_MAX: usize = 64;

    /// Creates a sealer for at least one recipient.
    ///
    /// # Errors
    /// [`SealError::Recipients`] if there are none or more than 64; [`SealError::Crypto`] if one of
    /// them is not a valid key.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::{SealError, Sealer};
    /// assert!(matches!(Sealer::new([]), Err(SealError::Recipients { count: 0 })));
    /// ```
    pub fn new<'a>(recipients: impl IntoIterator<Item = &'a Recipient>) -> Result<Self, SealError> {
        let recipients: Vec<&Recipient> = recipients.into_iter().collect();
        if recipients.is_empty() || recipients.len() > Self::RECIPIENTS_MAX {
            return Err(SealError::Recipients { count: recipients.len() });
        }
        Ok(Self { contents: HeaderTemplate::new(&recipients)?, signer: None })
    }

    /// Signs each envelope from now on, which takes about 150 µs plus half a nanosecond per byte.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::sealed::{Identity, Opener, Sealer, Keyring};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let identity = Identity::generate()?;
    /// let signer = Keyring::generate(0)?.newest().signer.clone();
    /// let sealer = Sealer::new([identity.recipient()])?.signed_by(&signer);
    /// let envelope = sealer.export(b"a plan", memory.root())?;
    ///
    /// let opener = Opener::new([identity]).expecting(signer.verifier());
    /// assert!(opener.import(&envelope, memory.root()).is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn signed_by(mut self, signer: &Signer) -> Self {
        self.signer = Some(signer.clone());
        self
    }

    /// Seals `plaintext` into a new buffer of `memory`, which is about 1,300 bytes longer, plus 20
    /// for each 64 KiB.
    ///
    /// # Errors
    /// [`SealError::Acquire`] if there is no room.
    ///
    /// # Panics
    /// In a forked child, which does not have the keys.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::sealed::{Identity, Sealer};
    /// # let memory = MemoryManager::builder().build()?;
    /// let sealer = Sealer::new([Identity::generate()?.recipient()])?;
    /// assert_eq!(sealer.export(&[0; 100_000], memory.root())?.len(), 101_296);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn export(&self, plaintext: &[u8], memory: &Budget) -> Result<Buffer, SealError> {
        let header_len = self.contents.header_len(self.signer.as_ref());
        let body_len = plaintext.len() + chunks::count(plaintext.len()) * FRAME_BYTES;
        let signature_len = if self.signer.is_some() { SIGNATURE_BYTES } else { 0 };
        let mut envelope = memory.acquire_unwiped(header_len + body_len + signature_len)?;
        let (header, body) = envelope.split_at_mut(header_len);
        let mut chunks = self.contents.write(self.signer.as_ref(), header)?;
        chunks.seal_all(plaintext, &mut body[..body_len])?;
        if let Some(signer) = &self.signer {
            let (signed, signature) = envelope.split_at_mut(header_len + body_len);
            signature.copy_from_slice(&Transcript::of(signed).sign(signer)?);
        }
        Ok(envelope)
    }

    /// Returns a writer that seals the data written to it. The writer takes a buffer for one chunk
    /// of 64 KiB from `memory`.
    ///
    /// # Errors
    /// [`SealError::Io`] if the header cannot be written, or [`SealError::Acquire`].
    ///
    /// # Panics
    /// The same as for [`export`](Self::export).
    ///
    /// # Examples
    /// ```
    /// # use std::io::{Read, Write};
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::sealed::{Identity, Opener, Sealer};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let identity = Identity::generate()?;
    /// let sealer = Sealer::new([identity.recipient()])?;
    /// let mut writer = sealer.writer(Vec::new(), memory.root())?;
    /// writer.write_all(b"a long story")?;
    /// let envelope = writer.finish()?;
    ///
    /// let mut story = String::new();
    /// let opener = Opener::new([identity]);
    /// opener.reader(&envelope[..], memory.root())?.read_to_string(&mut story)?;
    /// assert_eq!(story, "a long story");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn writer<W: Write>(
        &self,
        writer: W,
        memory: &Budget,
    ) -> Result<EnvelopeWriter<W>, SealError> {
        let mut header = vec![0; self.contents.header_len(self.signer.as_ref())];
        let chunks = self.contents.write(self.signer.as_ref(), &mut header)?;
        EnvelopeWriter::new(writer, &header, chunks, self.signer.clone(), memory)
    }
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealer").field("signer", &self.signer).finish_non_exhaustive()
    }
}

/// Opens envelopes for which it has an identity.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::sealed::{Identity, OpenError, Opener, Sealer};
/// # let memory = MemoryManager::builder().build()?;
/// let ours = Identity::generate()?;
/// let theirs = Identity::generate()?;
/// let envelope = Sealer::new([theirs.recipient()])?.export(b"a plan", memory.root())?;
/// let refused = Opener::new([ours]).import(&envelope, memory.root()).unwrap_err();
/// assert!(matches!(refused, OpenError::NoKey { recipients } if recipients == [theirs.recipient().id()]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Opener {
    identities: Vec<Identity>,
    expected: Vec<Verifier>,
}

impl Opener {
    /// Creates an opener; a [`Keyring`] provides all its identities.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::{Identity, Keyring, Opener};
    /// let one = Opener::new([Identity::generate()?]);
    /// let all = Opener::new(&Keyring::generate(0)?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn new(identities: impl IntoIterator<Item = Identity>) -> Self {
        Self { identities: identities.into_iter().collect(), expected: Vec::new() }
    }

    /// Accepts only envelopes that this signer has signed. After several calls, any one of their
    /// signers is accepted.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::sealed::{Identity, OpenError, Opener, Sealer, Keyring};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let identity = Identity::generate()?;
    /// let envelope = Sealer::new([identity.recipient()])?.export(b"a plan", memory.root())?;
    /// let verifier = Keyring::generate(0)?.newest().signer.verifier();
    /// let opener = Opener::new([identity]).expecting(verifier);
    /// let refused = opener.import(&envelope, memory.root()).unwrap_err();
    /// assert!(matches!(refused, OpenError::Signer { signer: None }));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn expecting(mut self, signer: Verifier) -> Self {
        self.expected.push(signer);
        self
    }

    /// Opens an envelope into a new buffer of `memory`, which is returned after all of it is
    /// verified.
    ///
    /// # Errors
    /// [`OpenError`]. Data that was already decrypted is wiped.
    ///
    /// # Panics
    /// In a forked child, which does not have the identities.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::sealed::{Identity, OpenError, Opener, Sealer};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let identity = Identity::generate()?;
    /// let mut envelope = Sealer::new([identity.recipient()])?.export(&[7; 99_999], memory.root())?;
    /// *envelope.last_mut().unwrap() ^= 1;
    /// let refused = Opener::new([identity]).import(&envelope, memory.root()).unwrap_err();
    /// assert!(matches!(refused, OpenError::Damaged { chunk: 1 }));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn import(&self, envelope: &[u8], memory: &Budget) -> Result<Buffer, OpenError> {
        let body = self.body(envelope)?;
        let mut buffer = memory.acquire_unwiped(body.len())?;
        body.open_into(&mut buffer)?;
        Ok(buffer)
    }

    fn body<'a>(&self, envelope: &'a [u8]) -> Result<Body<'a>, OpenError> {
        let mut rest = envelope;
        let EnvelopeHeader { chunks, signer, .. } = self.header(&mut rest)?;
        let frames = Frame::split(&mut rest)?;
        Ok(Body { chunks, signer, frames, signed: &envelope[..envelope.len() - rest.len()], rest })
    }

    /// Opens the envelope in `reader`, with a buffer of `memory` for one chunk of 64 KiB.
    ///
    /// It reads the header at once, and nothing after the end of the envelope.
    ///
    /// # Errors
    /// [`OpenError`] if the header is invalid; see [`EnvelopeReader`] for later errors.
    ///
    /// # Panics
    /// The same as for [`import`](Self::import).
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::sealed::{Identity, OpenError, Opener};
    /// # let memory = MemoryManager::builder().build()?;
    /// let opener = Opener::new([Identity::generate()?]);
    /// let refused = opener.reader(&b"Dear Sir or Madam"[..], memory.root()).unwrap_err();
    /// assert!(matches!(refused, OpenError::NoEnvelope));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn reader<R: Read>(
        &self,
        mut reader: R,
        memory: &Budget,
    ) -> Result<EnvelopeReader<R>, OpenError> {
        let header = self.header(&mut reader)?;
        EnvelopeReader::new(reader, header, memory)
    }

    fn header(&self, reader: &mut impl Read) -> Result<EnvelopeHeader, OpenError> {
        let header = EnvelopeHeader::read(reader, &self.identities)?;
        let signer = header.signer.as_deref().map(Verifier::of);
        if !self.expected.is_empty() && !signer.is_some_and(|it| self.expected.contains(&it)) {
            return Err(OpenError::Signer { signer });
        }
        Ok(header)
    }
}

/// The chunks of an envelope with a valid header, and the bytes after them.
struct Body<'a> {
    chunks: Chunks,
    signer: Option<Box<[u8; SIGNER_BYTES]>>,
    frames: Vec<Frame<'a>>,
    /// Everything before the signature.
    signed: &'a [u8],
    rest: &'a [u8],
}

impl Body<'_> {
    /// The length of the plaintext.
    fn len(&self) -> usize {
        self.frames.iter().map(|frame| frame.ciphertext.len()).sum()
    }

    /// Decrypts everything. Wipes the output after an error.
    fn open_into(mut self, plaintext: &mut [u8]) -> Result<(), OpenError> {
        let opened =
            self.chunks.open_all(&self.frames, plaintext).and_then(|()| self.verify_rest());
        if opened.is_err() {
            plaintext.zeroize();
        }
        opened
    }

    /// Verifies the bytes after the last chunk: a signature if there is a signer, and nothing else.
    fn verify_rest(&self) -> Result<(), OpenError> {
        let mut rest = self.rest;
        if let Some(signer) = &self.signer {
            let signature = rest.split_off(..SIGNATURE_BYTES).ok_or(OpenError::Truncated)?;
            Transcript::of(self.signed).verify(signer, signature)?;
        }
        if rest.is_empty() { Ok(()) } else { Err(OpenError::Trailing) }
    }
}

impl IntoIterator for &Keyring {
    type Item = Identity;
    type IntoIter = std::vec::IntoIter<Identity>;

    /// Returns the identities, the newest first.
    fn into_iter(self) -> Self::IntoIter {
        let identities = self.keys().iter().rev().map(|key| key.identity.clone());
        identities.collect::<Vec<_>>().into_iter()
    }
}

/// Why an envelope could not be created.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::SealError;
/// let none = SealError::Recipients { count: 0 };
/// assert_eq!(none.to_string(), "an envelope needs 1 to 64 recipients, not 0");
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SealError {
    /// There are no recipients, or too many.
    #[error("an envelope needs 1 to {max} recipients, not {count}", max = Sealer::RECIPIENTS_MAX)]
    Recipients {
        /// The number of recipients.
        count: usize,
    },
    /// There are more chunks than an envelope can number.
    #[error("the data exceeds the 256 TiB that an envelope can hold")]
    TooLong,
    /// The writer has failed before, so a part of the envelope is missing.
    #[error("the envelope is incomplete after an earlier write error; start again")]
    Broken,
    /// The budget has no room.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// See [`CryptoError`].
    #[error(transparent)]
    Crypto(#[from] CryptoError),
    /// The envelope could not be written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<SealError> for io::Error {
    fn from(error: SealError) -> Self {
        match error {
            SealError::Io(error) => error,
            other => Self::other(other),
        }
    }
}

/// Why an envelope could not be opened.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::OpenError;
/// assert_eq!(OpenError::Damaged { chunk: 3 }.to_string(), "the envelope is damaged in chunk 3");
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The data does not begin like an envelope.
    #[error("the data is not sealed")]
    NoEnvelope,
    /// The envelope has the format of a newer version of Tripod.
    #[error("the envelope has version {version}; only 1 is supported")]
    Version {
        /// The version of the format.
        version: u16,
    },
    /// The envelope uses an unknown algorithm.
    #[error("the envelope uses the unknown {what} {suite}")]
    Suite {
        /// The kind of algorithm, for instance `cipher`.
        what: &'static str,
        /// The algorithm's number in the header.
        suite: u8,
    },
    /// The envelope is for other recipients.
    #[error("none of these keys can open it, which is for {}", Listed(recipients))]
    NoKey {
        /// The IDs of the recipients.
        recipients: Vec<KeyId>,
    },
    /// The envelope is not signed, or is signed by an unexpected signer.
    #[error("{}", Signed(signer))]
    Signer {
        /// The signer, if there is one.
        signer: Option<Verifier>,
    },
    /// The header was changed.
    #[error("the header of the envelope is damaged")]
    Header,
    /// This chunk was changed or moved.
    #[error("the envelope is damaged in chunk {chunk}")]
    Damaged {
        /// The number of the chunk, from 0: it starts at byte 65536 × `chunk` of the plaintext.
        chunk: u32,
    },
    /// The end is missing.
    #[error("the envelope is cut short")]
    Truncated,
    /// There is more data after the envelope.
    #[error("there is more data after the end of the envelope")]
    Trailing,
    /// The signature does not match the signer.
    #[error("the signature of the envelope is invalid")]
    Signature,
    /// The budget has no room.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// See [`CryptoError`].
    #[error(transparent)]
    Crypto(#[from] CryptoError),
    /// The envelope could not be read.
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Truncated,
            _ => Self::Io(error),
        }
    }
}

impl From<SecretError> for OpenError {
    fn from(error: SecretError) -> Self {
        Self::Crypto(error.into())
    }
}

impl From<OpenError> for io::Error {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Io(error) => error,
            other => Self::new(io::ErrorKind::InvalidData, other),
        }
    }
}

struct Listed<'a>(&'a [KeyId]);

impl fmt::Display for Listed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, id) in self.0.iter().enumerate() {
            write!(f, "{}{id}", if index == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}

struct Signed<'a>(&'a Option<Verifier>);

impl fmt::Display for Signed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(signer) => write!(f, "the envelope is signed by somebody else, {signer}"),
            None => f.write_str("the envelope is not signed"),
        }
    }
}

#[cfg(test)]
mod tests;
