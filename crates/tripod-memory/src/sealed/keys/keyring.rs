//! A user's current and earlier keys, and the file that stores them. `docs/formats/sealed.md`
//! describes its bytes.

use std::io::{self, Read, Write};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::rand;

use super::password::{KdfParams, Password};
use super::{CryptoError, Identity, SEED_BYTES, Signer, aws_lc};
use crate::sealed::cipher::STACK_BYTES;
use crate::sealed::secret::{Secret, SecretError, without_residue};

const MAGIC: &[u8; 8] = b"TRPDKEYS";
const VERSION: u16 = 1;
const HEADER_BYTES: usize = 40;
/// The length of one key in the file: the time of its creation, and two seeds.
const RECORD_BYTES: usize = 8 + 2 * SEED_BYTES;
const RECORDS_BYTES_MAX: usize = Keyring::KEYS_MAX * RECORD_BYTES;
const TAG_BYTES: usize = 16;

const PLAIN: u8 = 0;
const ARGON2ID: u8 = 1;

/// An identity and a signer that were created together.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::Keyring;
/// let keyring = Keyring::generate(1_700_000_000)?;
/// let key = keyring.newest();
/// println!("seal for {}, expect {}", key.identity.recipient(), key.signer.verifier());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Key {
    /// The time of creation, in seconds since 1970-01-01 UTC.
    pub created_s: u64,
    /// Opens envelopes.
    pub identity: Identity,
    /// Signs envelopes.
    pub signer: Signer,
}

impl Key {
    fn generate(created_s: u64) -> Result<Self, CryptoError> {
        Ok(Self { created_s, identity: Identity::generate()?, signer: Signer::generate()? })
    }

    fn write(&self, record: &mut [u8; RECORD_BYTES]) {
        let (created, seeds) = record.split_at_mut(8);
        created.copy_from_slice(&self.created_s.to_le_bytes());
        let (identity, signer) = seeds.split_at_mut(SEED_BYTES);
        identity.copy_from_slice(self.identity.seed.expose());
        signer.copy_from_slice(self.signer.seed.expose());
    }

    fn read(record: &[u8; RECORD_BYTES]) -> Result<Self, CryptoError> {
        let (created, seeds) = record.split_first_chunk().expect("it is longer");
        let (identity, signer) = seeds.split_at(SEED_BYTES);
        let seed = |bytes: &[u8]| {
            Secret::new(|seed: &mut [u8; SEED_BYTES]| {
                seed.copy_from_slice(bytes);
                Ok::<(), CryptoError>(())
            })
        };
        Ok(Self {
            created_s: u64::from_le_bytes(*created),
            identity: Identity::from_seed(seed(identity)?)?,
            signer: Signer::from_seed(seed(signer)?)?,
        })
    }
}

/// One or more keys. The newest is the default; the others still open envelopes that were sealed
/// for them.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::{Keyring, Password, KdfParams};
/// let mut keyring = Keyring::generate(1_700_000_000)?;
/// keyring.rotate(1_800_000_000)?;
/// assert_eq!((keyring.keys().len(), keyring.newest().created_s), (2, 1_800_000_000));
///
/// let password = Password::read(&b"correct horse"[..])?;
/// let quick = KdfParams { memory_kib: 8, passes: 1, lanes: 1 };
/// let mut file = Vec::new();
/// keyring.write_to(&mut file, Some((&password, quick)))?;
/// let read = Keyring::read_from(&file[..], || Ok(password))?;
/// assert_eq!(read.newest().signer.verifier(), keyring.newest().signer.verifier());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Keyring {
    /// The keys in order of age, the newest last. There is always at least one.
    keys: Vec<Key>,
}

impl Keyring {
    /// The highest number of keys.
    const KEYS_MAX: usize = 32;

    /// Generates a keyring with one key from the system's random bytes.
    ///
    /// # Errors
    /// [`CryptoError`] if there is no memory for secrets.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::Keyring;
    /// assert_eq!(Keyring::generate(0)?.keys().len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn generate(created_s: u64) -> Result<Self, CryptoError> {
        Ok(Self { keys: vec![Key::generate(created_s)?] })
    }

    /// Generates a new key, which becomes the default. It counts as the newest even if the clock
    /// was set back.
    ///
    /// # Errors
    /// [`KeyFileError::Full`] if there are already 32 keys, or [`KeyFileError::Crypto`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::{Keyring, Opener, Sealer};
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let mut keyring = Keyring::generate(0)?;
    /// let old = Sealer::new([keyring.newest().identity.recipient()])?;
    /// let envelope = old.export(b"a plan", memory.root())?;
    ///
    /// keyring.rotate(1)?;
    /// assert_eq!(&*Opener::new(&keyring).import(&envelope, memory.root())?, b"a plan");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn rotate(&mut self, created_s: u64) -> Result<(), KeyFileError> {
        if self.keys.len() == Self::KEYS_MAX {
            return Err(KeyFileError::Full);
        }
        let newer = self.newest().created_s.saturating_add(1);
        self.keys.push(Key::generate(created_s.max(newer))?);
        Ok(())
    }

    /// Adds the keys of `other` that are missing, and sorts all by age; returns how many were
    /// added.
    ///
    /// # Errors
    /// [`KeyFileError::Full`]; no key is added then.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::Keyring;
    /// let mut mine = Keyring::generate(7)?;
    /// let old = Keyring::generate(5)?;
    /// assert_eq!((mine.merge(&old)?, mine.merge(&old)?), (1, 0));
    /// assert_eq!(mine.newest().created_s, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn merge(&mut self, other: &Self) -> Result<usize, KeyFileError> {
        let is_new = |key: &&Key| {
            let is_same = |own: &Key| own.identity.recipient() == key.identity.recipient();
            !self.keys.iter().any(is_same)
        };
        let new: Vec<Key> = other.keys.iter().filter(is_new).cloned().collect();
        if self.keys.len() + new.len() > Self::KEYS_MAX {
            return Err(KeyFileError::Full);
        }
        let count = new.len();
        self.keys.extend(new);
        self.keys.sort_by_key(|key| key.created_s);
        Ok(count)
    }

    /// Returns the default key.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::Keyring;
    /// assert_eq!(Keyring::generate(5)?.newest().created_s, 5);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn newest(&self) -> &Key {
        &self.keys[self.keys.len() - 1]
    }

    /// Returns all keys, the newest last.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::Keyring;
    /// let keyring = Keyring::generate(5)?;
    /// assert!(keyring.keys().iter().all(|key| key.created_s == 5));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// Writes the secret keys, encrypted if there is a password. The file also stores the cost of
    /// trying a password.
    ///
    /// Without a password, everyone who can read the file has the keys, so only its owner should
    /// have access.
    ///
    /// # Errors
    /// [`KeyFileError::Io`] if the keys cannot be written, [`KeyFileError::Stretching`] if the
    /// parameters exceed the limits, and [`KeyFileError::Crypto`], also for [`KdfParams`] that
    /// Argon2id does not support.
    ///
    /// # Panics
    /// In a forked child, which does not have the keys.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::Keyring;
    /// let mut file = Vec::new();
    /// Keyring::generate(0)?.write_to(&mut file, None)?;
    /// assert_eq!(file.len(), 128);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn write_to(
        &self,
        mut writer: impl Write,
        password: Option<(&Password, KdfParams)>,
    ) -> Result<(), KeyFileError> {
        if password.is_some_and(|(password, _)| password.is_utf16()) {
            return Err(super::PasswordError::Utf16.into());
        }
        let mut header = Header::new(self.keys.len(), password.map(|(_, kdf_params)| kdf_params))?;
        let len = self.keys.len() * RECORD_BYTES;
        let key = password.map(|(password, kdf_params)| password.key(kdf_params, header.salt()));
        let key = key.transpose()?;
        let mut tag = [0; TAG_BYTES];
        let records = Secret::<RECORDS_BYTES_MAX>::new(|bytes| {
            for (key, record) in self.keys.iter().zip(bytes.as_chunks_mut().0) {
                key.write(record);
            }
            tag = header.protect(key.as_ref(), &mut bytes[..len])?;
            Ok::<(), CryptoError>(())
        })?;
        writer.write_all(&header.0)?;
        writer.write_all(&records.expose()[..len])?;
        writer.write_all(&tag)?;
        Ok(writer.flush()?)
    }

    /// Reads a file from [`write_to`](Self::write_to); calls `password` if one is needed.
    ///
    /// # Errors
    /// [`KeyFileError`]
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::{KeyFileError, Keyring};
    /// let nobody = || unreachable!("there is no password");
    /// let refused = Keyring::read_from(&[7; 200][..], nobody).unwrap_err();
    /// assert!(matches!(refused, KeyFileError::NoKeys));
    /// ```
    pub fn read_from(
        mut reader: impl Read,
        password: impl FnOnce() -> Result<Password, super::PasswordError>,
    ) -> Result<Self, KeyFileError> {
        let mut header = Header([0; HEADER_BYTES]);
        read_whole(&mut reader, &mut header.0)?;
        let (count, kdf_params) = header.check()?;
        let len = count * RECORD_BYTES;
        let records = match kdf_params {
            Some(kdf_params) => header.read_locked(&mut reader, len, &password()?, kdf_params)?,
            None => Secret::new(|bytes: &mut [u8; RECORDS_BYTES_MAX]| {
                let mut tag = [0; TAG_BYTES];
                read_whole(&mut reader, &mut bytes[..len])?;
                read_whole(&mut reader, &mut tag)?;
                header.unprotect(None, &mut bytes[..len], &tag)
            })?,
        };
        let records = records.expose().as_chunks().0[..count].iter();
        Ok(Self { keys: records.map(Key::read).collect::<Result<_, _>>()? })
    }
}

fn read_whole(reader: &mut impl Read, bytes: &mut [u8]) -> Result<(), KeyFileError> {
    reader.read_exact(bytes).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => KeyFileError::NoKeys,
        _ => KeyFileError::Io(error),
    })
}

/// The bytes before the keys.
struct Header([u8; HEADER_BYTES]);

impl Header {
    fn new(count: usize, kdf_params: Option<KdfParams>) -> Result<Self, KeyFileError> {
        let mut header = [0; HEADER_BYTES];
        header[..8].copy_from_slice(MAGIC);
        header[8..10].copy_from_slice(&VERSION.to_le_bytes());
        header[11] = count as u8;
        if let Some(kdf_params) = kdf_params {
            let KdfParams { memory_kib, passes, lanes } = bounded(kdf_params)?;
            header[10] = ARGON2ID;
            for (field, value) in
                header[12..24].as_chunks_mut().0.iter_mut().zip([memory_kib, passes, lanes])
            {
                *field = value.to_le_bytes();
            }
            rand::fill(&mut header[24..]).map_err(CryptoError::from)?;
        }
        Ok(Self(header))
    }

    /// Returns the number of keys, and, if they are encrypted, the parameters for deriving the
    /// file's key from the password.
    fn check(&self) -> Result<(usize, Option<KdfParams>), KeyFileError> {
        if !self.0.starts_with(MAGIC) {
            return Err(KeyFileError::NoKeys);
        }
        let version = u16::from_le_bytes([self.0[8], self.0[9]]);
        if version != VERSION {
            return Err(KeyFileError::Version { version });
        }
        let numbers = self.0[12..24].as_chunks().0;
        let [memory_kib, passes, lanes] = [0, 1, 2].map(|index| u32::from_le_bytes(numbers[index]));
        let count = usize::from(self.0[11]);
        match self.0[10] {
            _ if count == 0 || count > Keyring::KEYS_MAX => Err(KeyFileError::Wrong),
            PLAIN => Ok((count, None)),
            ARGON2ID => Ok((count, Some(bounded(KdfParams { memory_kib, passes, lanes })?))),
            _ => Err(KeyFileError::Wrong),
        }
    }

    fn salt(&self) -> &[u8; 16] {
        self.0.last_chunk().expect("it is longer")
    }

    /// Encrypts the records if there is a key, and returns the tag or checksum.
    fn protect(
        &mut self,
        key: Option<&Secret<32>>,
        records: &mut [u8],
    ) -> Result<[u8; TAG_BYTES], CryptoError> {
        let Some(key) = key else { return self.checksum(records) };
        let cipher = cipher(key)?;
        let header = Aad::from(&self.0);
        let seal = || cipher.seal_in_place_separate_tag(once(), header, records);
        let tag = without_residue::<STACK_BYTES, _>(seal)?;
        Ok(tag.as_ref().try_into().expect("a tag has 16 bytes"))
    }

    /// Reads `len` bytes of keys that are encrypted with a password.
    fn read_locked(
        &self,
        reader: &mut impl Read,
        len: usize,
        password: &Password,
        kdf_params: KdfParams,
    ) -> Result<Secret<RECORDS_BYTES_MAX>, KeyFileError> {
        let mut locked = vec![0; len];
        let mut tag = [0; TAG_BYTES];
        read_whole(reader, &mut locked)?;
        read_whole(reader, &mut tag)?;
        let unlock = |key: &Secret<32>| {
            Secret::new(|bytes: &mut [u8; RECORDS_BYTES_MAX]| {
                bytes[..len].copy_from_slice(&locked);
                self.unprotect(Some(key), &mut bytes[..len], &tag)
            })
        };
        match unlock(&password.key(kdf_params, self.salt())?) {
            // Older key files may have been encrypted with a password that includes an editor's
            // carriage return or byte-order mark. So try again with those bytes.
            Err(KeyFileError::Wrong) if password.has_additions() => {
                unlock(&password.key_as_read(kdf_params, self.salt())?)
            }
            Err(KeyFileError::Wrong) if password.is_utf16() => {
                Err(super::PasswordError::Utf16.into())
            }
            records => records,
        }
    }

    fn unprotect(
        &self,
        key: Option<&Secret<32>>,
        records: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> Result<(), KeyFileError> {
        let is_whole = match key {
            Some(key) => {
                let cipher = cipher(key)?;
                let header = Aad::from(&self.0);
                let open =
                    || cipher.open_in_place_separate_tag(once(), header, tag, records).is_ok();
                without_residue::<STACK_BYTES, _>(open)
            }
            None => self.checksum(records)? == *tag,
        };
        if is_whole { Ok(()) } else { Err(KeyFileError::Wrong) }
    }

    /// Computes the checksum for a file without a password. It detects only accidental changes.
    fn checksum(&self, records: &[u8]) -> Result<[u8; TAG_BYTES], CryptoError> {
        let mut sum = [0; TAG_BYTES];
        aws_lc::hkdf_sha256(records, &self.0, b"tripod keys 1", &mut sum)?;
        Ok(sum)
    }
}

fn bounded(kdf_params: KdfParams) -> Result<KdfParams, KeyFileError> {
    let KdfParams { memory_kib, passes, .. } = kdf_params;
    if kdf_params.is_bounded() {
        Ok(kdf_params)
    } else {
        Err(KeyFileError::Stretching { memory_kib, passes })
    }
}

/// Returns the nonce for a key file. It can be constant: the salt is new each time, so each derived
/// key encrypts only one file.
fn once() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn cipher(key: &Secret<32>) -> Result<LessSafeKey, CryptoError> {
    Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key.expose())?))
}

/// Why keys could not be read, written or added.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::KeyFileError;
/// assert_eq!(KeyFileError::Version { version: 2 }.to_string(), "the key file has version 2; only 1 is supported");
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyFileError {
    /// The data does not begin like a file of keys, or is incomplete.
    #[error("not a valid key file, or incomplete")]
    NoKeys,
    /// The key file has the format of a newer version of Tripod.
    #[error("the key file has version {version}; only {VERSION} is supported")]
    Version {
        /// The version of the format.
        version: u16,
    },
    /// The password is wrong, or the file is damaged. The two cases cannot be distinguished.
    #[error("wrong password, or the key file is damaged")]
    Wrong,
    /// Trying one password would take too long; see [`KdfParams`].
    #[error(
        "{passes} passes over {memory_kib} KiB for a password exceed the limit of \
         1 GiB, and 4 GiB over all passes"
    )]
    Stretching {
        /// The requested memory in KiB.
        memory_kib: u32,
        /// The requested number of passes.
        passes: u32,
    },
    /// The keyring would have more than 32 keys.
    #[error("a keyring has at most {} keys", Keyring::KEYS_MAX)]
    Full,
    /// The password could not be read.
    #[error(transparent)]
    Password(#[from] super::PasswordError),
    /// See [`CryptoError`].
    #[error(transparent)]
    Crypto(#[from] CryptoError),
    /// The reader or writer failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<SecretError> for KeyFileError {
    fn from(error: SecretError) -> Self {
        Self::Crypto(error.into())
    }
}

#[cfg(all(test, not(miri)))]
mod tests;
