//! X-Wing: a key encapsulation of X25519 and ML-KEM-768, which is secure as long as one of them is.
//!
//! This module follows draft-connolly-cfrg-xwing-kem. A private key is a seed of 32 bytes. A public
//! key consists of the public keys of ML-KEM and X25519. The shared secret is the SHA3-256 of both
//! secrets, the ciphertext and public key of X25519, and a label. The seed is expanded for each
//! use, which takes about 13 µs, so no other form of a key exists outside of secret memory after a
//! call.

use aws_lc_rs::rand;

use super::CryptoError;
use super::aws_lc::{self, ML_KEM_CIPHERTEXT_BYTES, ML_KEM_PUBLIC_BYTES, MlKem768};
use crate::sealed::secret::Secret;

pub(crate) const SEED_BYTES: usize = 32;
pub(crate) const PUBLIC_BYTES: usize = ML_KEM_PUBLIC_BYTES + 32;
pub(crate) const CIPHERTEXT_BYTES: usize = ML_KEM_CIPHERTEXT_BYTES + 32;

const LABEL: &[u8; 6] = br"\.//^\";

/// The length of the input from which the shared secret is hashed.
const COMBINED_BYTES: usize = 4 * 32 + LABEL.len();

/// Writes the public key for a seed.
pub(super) fn public(
    seed: &Secret<SEED_BYTES>,
    public: &mut [u8; PUBLIC_BYTES],
) -> Result<(), CryptoError> {
    let (ml_kem, x25519) = halves_mut(public);
    let private = Expanded::new(seed)?;
    private.ml_kem()?.public(ml_kem)?;
    aws_lc::x25519_public(private.x25519(), x25519);
    Ok(())
}

/// Creates a secret that is shared with the holder of the private key for `public`.
pub(crate) fn encapsulate(
    public: &[u8; PUBLIC_BYTES],
    ciphertext: &mut [u8; CIPHERTEXT_BYTES],
) -> Result<Secret<32>, CryptoError> {
    let (ml_kem_public, x25519_public) = halves(public);
    let (ml_kem_ciphertext, x25519_ciphertext) = halves_mut(ciphertext);
    let ephemeral = Secret::<32>::new(|bytes| rand::fill(bytes).map_err(CryptoError::from))?;
    aws_lc::x25519_public(ephemeral.expose(), x25519_ciphertext);
    combine(x25519_ciphertext, x25519_public, |ml_kem_shared, x25519_shared| {
        MlKem768::from_public(ml_kem_public)?.encapsulate(ml_kem_ciphertext, ml_kem_shared)?;
        aws_lc::x25519(ephemeral.expose(), x25519_public, x25519_shared)
    })
}

/// Derives the shared secret from `ciphertext`.
///
/// If the ciphertext was changed or belongs to another key, the result is a wrong secret and not an
/// error, except for points of small order in the X25519 part.
pub(crate) fn decapsulate(
    seed: &Secret<SEED_BYTES>,
    public: &[u8; PUBLIC_BYTES],
    ciphertext: &[u8; CIPHERTEXT_BYTES],
) -> Result<Secret<32>, CryptoError> {
    let (ml_kem_ciphertext, x25519_ciphertext) = halves(ciphertext);
    let x25519_public = halves::<PUBLIC_BYTES, ML_KEM_PUBLIC_BYTES>(public).1;
    let private = Expanded::new(seed)?;
    combine(x25519_ciphertext, x25519_public, |ml_kem_shared, x25519_shared| {
        private.ml_kem()?.decapsulate(ml_kem_ciphertext, ml_kem_shared)?;
        aws_lc::x25519(private.x25519(), x25519_ciphertext, x25519_shared)
    })
}

/// Both private keys of a seed.
struct Expanded(Secret<96>);

impl Expanded {
    fn new(seed: &Secret<SEED_BYTES>) -> Result<Self, CryptoError> {
        Secret::new(|bytes| aws_lc::shake256(seed.expose(), bytes)).map(Self)
    }

    fn ml_kem(&self) -> Result<MlKem768, CryptoError> {
        MlKem768::from_seed(halves(self.0.expose()).0)
    }

    fn x25519(&self) -> &[u8; 32] {
        halves::<96, 64>(self.0.expose()).1
    }
}

/// Calls `share` to write the secrets of ML-KEM and X25519, and combines them.
fn combine(
    x25519_ciphertext: &[u8; 32],
    x25519_public: &[u8; 32],
    share: impl FnOnce(&mut [u8; 32], &mut [u8; 32]) -> Result<(), CryptoError>,
) -> Result<Secret<32>, CryptoError> {
    let combined = Secret::<COMBINED_BYTES>::new(|bytes| {
        let (parts, label) = bytes.as_chunks_mut::<32>();
        let [ml_kem_shared, x25519_shared, ciphertext, public] = parts else {
            unreachable!("there are four parts and the label")
        };
        ciphertext.copy_from_slice(x25519_ciphertext);
        public.copy_from_slice(x25519_public);
        label.copy_from_slice(LABEL);
        share(ml_kem_shared, x25519_shared)
    })?;
    Secret::new(|shared| aws_lc::sha3_256(combined.expose(), shared))
}

/// The part for ML-KEM, and the part for X25519.
fn halves<const N: usize, const M: usize>(bytes: &[u8; N]) -> (&[u8; M], &[u8; 32]) {
    const { assert!(N == M + 32) };
    let (ml_kem, x25519) = bytes.split_first_chunk().expect("it is the longer half");
    (ml_kem, x25519.try_into().expect("32 bytes are left"))
}

fn halves_mut<const N: usize, const M: usize>(
    bytes: &mut [u8; N],
) -> (&mut [u8; M], &mut [u8; 32]) {
    const { assert!(N == M + 32) };
    let (ml_kem, x25519) = bytes.split_first_chunk_mut().expect("it is the longer half");
    (ml_kem, x25519.try_into().expect("32 bytes are left"))
}

#[cfg(test)]
mod tests;
