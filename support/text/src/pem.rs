//! Reads certificates and private keys from PEM files (RFC 7468).
//!
//! Text around the blocks is ignored, in any encoding, and so are blanks around a line.

use std::fs::File;
use std::io::{self, Read};

use rustls_pki_types::pem::{Error, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::text_file;

/// Why a file contains no usable certificate or key.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(
        "no PEM certificate found; convert DER with `openssl x509 -inform DER -in FILE`, and .p12 \
         or .pfx with `openssl pkcs12 -nokeys -in FILE`"
    )]
    NoCertificate,
    #[error(
        "no PEM private key found; convert DER with `openssl pkey -inform DER -in FILE`, and .p12 \
         or .pfx with `openssl pkcs12 -nocerts -nodes -in FILE`"
    )]
    NoKey,
    #[error("the key is encrypted; decrypt it with `openssl pkey -in FILE -out NEW`")]
    Password,
    #[error("invalid PEM: {0}")]
    Damaged(Error),
}

/// Reads all certificates of a file, of which there is at least one.
pub fn certificates(file: File) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let text = read(file)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let found = found.map_err(PemError::Damaged)?;
    if found.is_empty() { Err(PemError::NoCertificate) } else { Ok(found) }
}

/// Reads the first private key of a file.
pub fn key(file: File) -> Result<PrivateKeyDer<'static>, PemError> {
    let text = read(file)?;
    // The formats of RFC 7468, section 11, and of the older RFC 1421.
    let has_password = || {
        text.contains("-----BEGIN ENCRYPTED PRIVATE KEY-----")
            || text.contains("Proc-Type: 4,ENCRYPTED")
    };
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        _ if has_password() => PemError::Password,
        Error::NoItemsFound => PemError::NoKey,
        error => PemError::Damaged(error),
    })
}

fn read(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let text = text_file::decode_lossy(&bytes);
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}
