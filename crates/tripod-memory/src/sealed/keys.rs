//! Keys for sealing and opening envelopes.
//!
//! An [`Identity`] opens envelopes for its [`Recipient`], and a [`Verifier`] recognises signatures
//! of its [`Signer`]. A [`Key`] consists of an identity and a signer, and a [`Keyring`] holds a
//! user's current and earlier keys. The secret halves are seeds of 32 bytes, in the best protected
//! pages that the system provides. A clone refers to the same seed. Seeds leave these pages only
//! for the duration of a call, in memory that AWS-LC wipes, and through [`Keyring::write_to`].

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use aws_lc_rs::error::Unspecified;
use aws_lc_rs::signature::{
    KeyPair, ML_DSA_65, ML_DSA_65_SIGNING, PqdsaKeyPair, UnparsedPublicKey,
};
use aws_lc_rs::{digest, rand};

use crate::sealed::secret::{Secret, SecretError};

pub(crate) mod aws_lc;
mod keyring;
mod password;
mod text;
pub(crate) mod x_wing;

pub use self::keyring::{Key, KeyFileError, Keyring};
pub use self::password::{KdfParams, Password, PasswordError};
pub use self::text::TextError;

const SEED_BYTES: usize = 32;

/// The length of a public key of ML-DSA-65, FIPS 204.
pub(crate) const SIGNER_BYTES: usize = 1952;
/// The length of a signature of ML-DSA-65.
pub(crate) const SIGNATURE_BYTES: usize = 3309;

/// Why a cryptographic operation failed.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::CryptoError;
/// assert_eq!(CryptoError::Refused.to_string(), "the cryptographic library refused the operation");
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CryptoError {
    /// A public key is invalid, or an allocation failed.
    #[error("the cryptographic library refused the operation")]
    Refused,
    /// There is no memory for a secret.
    #[error(transparent)]
    Secret(#[from] SecretError),
}

impl From<Unspecified> for CryptoError {
    fn from(_: Unspecified) -> Self {
        Self::Refused
    }
}

/// Identifies a recipient: the first 8 bytes of the SHA3-256 of its public key, in hexadecimal.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::Identity;
/// let id = Identity::generate()?.recipient().id();
/// assert_eq!(id.to_string().len(), 16);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct KeyId(pub(crate) [u8; 8]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyId({self})")
    }
}

/// A recipient of envelopes: the public half of an [`Identity`].
///
/// As text, a recipient has about 2,000 characters, most of them for the post-quantum key.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::{Identity, Recipient};
/// let recipient = Identity::generate()?.recipient().clone();
/// let text = recipient.to_string();
/// assert!(text.starts_with("tripod_recipient1_"));
/// assert_eq!(text.parse::<Recipient>()?, recipient);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Recipient {
    public: Arc<[u8; x_wing::PUBLIC_BYTES]>,
}

impl Recipient {
    const PREFIX: &str = "tripod_recipient1_";

    /// Returns the ID of this recipient.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::Identity;
    /// let one = Identity::generate()?;
    /// let other = Identity::generate()?;
    /// assert_ne!(one.recipient().id(), other.recipient().id());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn id(&self) -> KeyId {
        let digest = digest::digest(&digest::SHA3_256, &*self.public);
        KeyId(std::array::from_fn(|index| digest.as_ref()[index]))
    }

    pub(crate) fn public(&self) -> &[u8; x_wing::PUBLIC_BYTES] {
        &self.public
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&text::encode(Self::PREFIX, &*self.public))
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Recipient({})", self.id())
    }
}

impl FromStr for Recipient {
    type Err = TextError;

    fn from_str(text: &str) -> Result<Self, TextError> {
        text::decode(Self::PREFIX, text).map(|public| Self { public: Arc::new(public) })
    }
}

/// Opens envelopes for its [`recipient`](Self::recipient): the seed of an X-Wing key.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::Identity;
/// let identity = Identity::generate()?;
/// assert!(!format!("{identity:?}").contains("seed"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Identity {
    seed: Arc<Secret<SEED_BYTES>>,
    recipient: Recipient,
}

impl Identity {
    /// Generates a new identity from the system's random bytes.
    ///
    /// # Errors
    /// [`CryptoError`] if there is no memory for secrets.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::Identity;
    /// assert_ne!(Identity::generate()?.recipient(), Identity::generate()?.recipient());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn generate() -> Result<Self, CryptoError> {
        Self::from_seed(random_seed()?)
    }

    pub(crate) fn from_seed(seed: Secret<SEED_BYTES>) -> Result<Self, CryptoError> {
        let mut public = [0; x_wing::PUBLIC_BYTES];
        x_wing::public(&seed, &mut public)?;
        Ok(Self { seed: Arc::new(seed), recipient: Recipient { public: Arc::new(public) } })
    }

    /// Returns the public key for which others can seal envelopes.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::Identity;
    /// println!("{}", Identity::generate()?.recipient());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn recipient(&self) -> &Recipient {
        &self.recipient
    }

    pub(crate) fn decapsulate(
        &self,
        ciphertext: &[u8; x_wing::CIPHERTEXT_BYTES],
    ) -> Result<Secret<32>, CryptoError> {
        x_wing::decapsulate(&self.seed, self.recipient.public(), ciphertext)
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({})", self.recipient.id())
    }
}

/// Recognises signatures of a [`Signer`]: the SHA3-256 of its public key, which is part of each
/// signed envelope.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::{Keyring, Verifier};
/// let verifier = Keyring::generate(0)?.newest().signer.verifier();
/// let text = verifier.to_string();
/// assert!(text.starts_with("tripod_verifier1_") && text.len() == 75);
/// assert_eq!(text.parse::<Verifier>()?, verifier);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Verifier([u8; 32]);

impl Verifier {
    const PREFIX: &str = "tripod_verifier1_";

    pub(crate) fn of(public: &[u8; SIGNER_BYTES]) -> Self {
        let digest = digest::digest(&digest::SHA3_256, public);
        Self(*digest.as_ref().first_chunk().expect("it has 32 bytes"))
    }
}

impl fmt::Display for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&text::encode(Self::PREFIX, &self.0))
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Verifier({self})")
    }
}

impl FromStr for Verifier {
    type Err = TextError;

    fn from_str(text: &str) -> Result<Self, TextError> {
        text::decode(Self::PREFIX, text).map(Self)
    }
}

/// Signs envelopes, to prove their origin: the seed of an ML-DSA-65 key. Each [`Key`] of a
/// [`Keyring`] has one.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::Keyring;
/// let signer = Keyring::generate(0)?.newest().signer.clone();
/// assert_eq!(signer.verifier(), signer.clone().verifier());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Signer {
    seed: Arc<Secret<SEED_BYTES>>,
    public: Arc<[u8; SIGNER_BYTES]>,
}

impl Signer {
    /// Generates a new signer from the system's random bytes.
    ///
    /// # Errors
    /// [`CryptoError`] if there is no memory for secrets.
    pub(crate) fn generate() -> Result<Self, CryptoError> {
        Self::from_seed(random_seed()?)
    }

    pub(crate) fn from_seed(seed: Secret<SEED_BYTES>) -> Result<Self, CryptoError> {
        let pair = key_pair(&seed)?;
        let public = pair.public_key().as_ref().try_into().map_err(|_| CryptoError::Refused)?;
        Ok(Self { seed: Arc::new(seed), public: Arc::new(public) })
    }

    /// Returns the verifier that recognises this signer's signatures.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::sealed::Keyring;
    /// println!("{}", Keyring::generate(0)?.newest().signer.verifier());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn verifier(&self) -> Verifier {
        Verifier::of(&self.public)
    }

    pub(crate) fn public(&self) -> &[u8; SIGNER_BYTES] {
        &self.public
    }

    pub(crate) fn sign(&self, message: &[u8]) -> Result<[u8; SIGNATURE_BYTES], CryptoError> {
        let mut signature = [0; SIGNATURE_BYTES];
        key_pair(&self.seed)?.sign(message, &mut signature)?;
        Ok(signature)
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signer({})", self.verifier())
    }
}

/// Whether `signature` is a valid signature of `message` for this public key.
pub(crate) fn is_signed(public: &[u8; SIGNER_BYTES], message: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ML_DSA_65, public).verify(message, signature).is_ok()
}

/// Expands the seed to a whole key, for one signature.
fn key_pair(seed: &Secret<SEED_BYTES>) -> Result<PqdsaKeyPair, CryptoError> {
    PqdsaKeyPair::from_seed(&ML_DSA_65_SIGNING, seed.expose()).map_err(|_| CryptoError::Refused)
}

fn random_seed() -> Result<Secret<SEED_BYTES>, CryptoError> {
    Secret::new(|seed| rand::fill(seed).map_err(CryptoError::from))
}
