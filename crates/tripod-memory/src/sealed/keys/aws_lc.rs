//! Functions of AWS-LC that its Rust crate does not offer: keys from seeds, and secrets that are
//! written in place.
//!
//! Each function writes its result through a reference, so a secret is never copied over the stack.
//! While an [`MlKem768`] exists, AWS-LC keeps its keys on the heap, and wipes them when it frees
//! them.

#![allow(unsafe_code, reason = "no safe interface takes seeds or writes in place")]

use std::ffi::c_uint;
use std::ptr::{self, NonNull};

use aws_lc_sys as sys;

use super::CryptoError;
use crate::sealed::secret::Secret;

/// The length of a public key of ML-KEM-768, FIPS 203.
pub(super) const ML_KEM_PUBLIC_BYTES: usize = 1184;
pub(super) const ML_KEM_CIPHERTEXT_BYTES: usize = 1088;

/// The bytes before the seed in an ML-KEM-768 private key in PKCS #8, RFC 9935.
const PKCS8_START: [u8; 22] = [
    0x30, 0x54, 0x02, 0x01, 0x00, 0x30, 0x0b, 0x06, 0x09, 0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04,
    0x04, 0x02, 0x04, 0x42, 0x80, 0x40,
];

/// Fills `output` with SHAKE256.
pub(super) fn shake256(input: &[u8], output: &mut [u8]) -> Result<(), CryptoError> {
    // SAFETY: it has no arguments and returns a static.
    let kind = unsafe { sys::EVP_shake256() };
    // SAFETY: its output has any length.
    unsafe { digest(kind, input, output) }
}

/// Writes the SHA3-256 of `input`.
pub(super) fn sha3_256(input: &[u8], output: &mut [u8; 32]) -> Result<(), CryptoError> {
    // SAFETY: it has no arguments and returns a static.
    let kind = unsafe { sys::EVP_sha3_256() };
    // SAFETY: its output has 32 bytes.
    unsafe { digest(kind, input, output) }
}

/// Hashes `input` into `output`.
///
/// # Safety
/// `kind` is a static digest. `output` has its length, unless it is an extendable-output function.
unsafe fn digest(
    kind: *const sys::EVP_MD,
    input: &[u8],
    output: &mut [u8],
) -> Result<(), CryptoError> {
    let mut len = output.len() as c_uint;
    // SAFETY: `input` has the length that is passed, and the caller ensures that the digest fits
    // into `output`.
    done(unsafe {
        sys::EVP_Digest(
            input.as_ptr().cast(),
            input.len(),
            output.as_mut_ptr(),
            &mut len,
            kind,
            ptr::null_mut(),
        )
    })
}

/// HKDF with SHA-256, RFC 5869.
pub(crate) fn hkdf_sha256(
    secret: &[u8],
    salt: &[u8],
    info: &[u8],
    output: &mut [u8],
) -> Result<(), CryptoError> {
    // SAFETY: it has no arguments and returns a static.
    let sha256 = unsafe { sys::EVP_sha256() };
    // SAFETY: all slices have the lengths that are passed.
    done(unsafe {
        sys::HKDF(
            output.as_mut_ptr(),
            output.len(),
            sha256,
            secret.as_ptr(),
            secret.len(),
            salt.as_ptr(),
            salt.len(),
            info.as_ptr(),
            info.len(),
        )
    })
}

/// The public key for a private one, RFC 7748.
pub(super) fn x25519_public(private: &[u8; 32], public: &mut [u8; 32]) {
    // SAFETY: both have 32 bytes.
    unsafe { sys::X25519_public_from_private(public.as_mut_ptr(), private.as_ptr()) }
}

/// Computes the X25519 shared secret. It fails for points of small order, with which that secret
/// would be predictable.
pub(super) fn x25519(
    private: &[u8; 32],
    peer: &[u8; 32],
    shared: &mut [u8; 32],
) -> Result<(), CryptoError> {
    // SAFETY: all three have 32 bytes.
    done(unsafe { sys::X25519(shared.as_mut_ptr(), private.as_ptr(), peer.as_ptr()) })
}

/// An ML-KEM-768 key, with or without its private half.
pub(super) struct MlKem768(NonNull<sys::EVP_PKEY>);

impl MlKem768 {
    /// The key pair for a seed, which consists of `d` and `z`.
    pub(super) fn from_seed(seed: &[u8; 64]) -> Result<Self, CryptoError> {
        let encoded = Secret::<{ PKCS8_START.len() + 64 }>::new(|encoded| {
            let (start, rest) = encoded.split_at_mut(PKCS8_START.len());
            start.copy_from_slice(&PKCS8_START);
            rest.copy_from_slice(seed);
            Ok::<(), CryptoError>(())
        })?;
        let encoded = encoded.expose();
        let mut input = sys::CBS { data: encoded.as_ptr(), len: encoded.len() };
        // SAFETY: `input` is a slice that outlives the call.
        let key = unsafe { sys::EVP_parse_private_key(&mut input) };
        Ok(Self(NonNull::new(key).ok_or(CryptoError::Refused)?))
    }

    /// Creates a key without its private half. It fails if the bytes are not a valid public key.
    pub(super) fn from_public(bytes: &[u8; ML_KEM_PUBLIC_BYTES]) -> Result<Self, CryptoError> {
        // SAFETY: the array has the length that is passed.
        let key = unsafe {
            sys::EVP_PKEY_kem_new_raw_public_key(sys::NID_MLKEM768, bytes.as_ptr(), bytes.len())
        };
        Ok(Self(NonNull::new(key).ok_or(CryptoError::Refused)?))
    }

    pub(super) fn public(&self, bytes: &mut [u8; ML_KEM_PUBLIC_BYTES]) -> Result<(), CryptoError> {
        let mut len = bytes.len();
        // SAFETY: the key exists, and the array has `len` bytes.
        done(unsafe {
            sys::EVP_PKEY_get_raw_public_key(self.0.as_ptr(), bytes.as_mut_ptr(), &mut len)
        })
    }

    /// Writes a new shared secret, and the ciphertext from which the holder of the private key can
    /// derive it.
    pub(super) fn encapsulate(
        &self,
        ciphertext: &mut [u8; ML_KEM_CIPHERTEXT_BYTES],
        shared: &mut [u8; 32],
    ) -> Result<(), CryptoError> {
        let context = self.context()?;
        let mut ciphertext_len = ciphertext.len();
        let mut shared_len = shared.len();
        // SAFETY: both arrays have the lengths that are passed.
        done(unsafe {
            sys::EVP_PKEY_encapsulate(
                context.0.as_ptr(),
                ciphertext.as_mut_ptr(),
                &mut ciphertext_len,
                shared.as_mut_ptr(),
                &mut shared_len,
            )
        })
    }

    /// Writes the shared secret. For a ciphertext that belongs to another key, this gives a
    /// different secret, not an error.
    pub(super) fn decapsulate(
        &self,
        ciphertext: &[u8; ML_KEM_CIPHERTEXT_BYTES],
        shared: &mut [u8; 32],
    ) -> Result<(), CryptoError> {
        let context = self.context()?;
        let mut shared_len = shared.len();
        // SAFETY: both arrays have the lengths that are passed.
        done(unsafe {
            sys::EVP_PKEY_decapsulate(
                context.0.as_ptr(),
                shared.as_mut_ptr(),
                &mut shared_len,
                ciphertext.as_ptr(),
                ciphertext.len(),
            )
        })
    }

    fn context(&self) -> Result<Context, CryptoError> {
        // SAFETY: the key exists, and the context holds its own reference.
        let context = unsafe { sys::EVP_PKEY_CTX_new(self.0.as_ptr(), ptr::null_mut()) };
        Ok(Context(NonNull::new(context).ok_or(CryptoError::Refused)?))
    }
}

impl Drop for MlKem768 {
    fn drop(&mut self) {
        // SAFETY: this value owns the reference and gives it up here.
        unsafe { sys::EVP_PKEY_free(self.0.as_ptr()) }
    }
}

/// AWS-LC's context for one operation with a key.
struct Context(NonNull<sys::EVP_PKEY_CTX>);

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: this value owns the context and gives it up here.
        unsafe { sys::EVP_PKEY_CTX_free(self.0.as_ptr()) }
    }
}

fn done(result: i32) -> Result<(), CryptoError> {
    if result == 1 { Ok(()) } else { Err(CryptoError::Refused) }
}
