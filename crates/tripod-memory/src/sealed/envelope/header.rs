//! The header of an envelope: its recipients, and a commitment to its key.
//!
//! The header contains the same *content key* for each recipient, wrapped with a different key. The
//! key of the chunks and the commitment are derived from the content key and the hash of the
//! header. The commitment is the last part of the header, and matches only one content key. With
//! AES-GCM alone, an envelope could decrypt to different contents with different keys. So any
//! change of the header is detected before the first chunk is opened.

use std::io::{self, Read};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::{constant_time, digest, rand};

use super::super::cipher::STACK_BYTES;
use super::super::keys::{
    CryptoError, Identity, KeyId, Recipient, SIGNER_BYTES, Signer, aws_lc, x_wing,
};
use super::chunks::Chunks;
use super::{OpenError, Sealer};
use crate::sealed::secret::{Secret, without_residue};

const MAGIC: &[u8; 8] = b"TRPDSEAL";
const VERSION: u16 = 1;
/// The header's code for the key encapsulation X-Wing.
const ENCAPSULATION: u8 = 1;
/// The header's code for the cipher AES-256-GCM, in chunks of 64 KiB.
const CIPHER: u8 = 1;
const UNSIGNED: u8 = 0;
const ML_DSA_65: u8 = 1;

const START_BYTES: usize = 48;
/// The offset of the random salt that makes the key of each envelope unique.
const SALT_AT: usize = 16;
const ID_BYTES: usize = 8;
const WRAPPED_BYTES: usize = 32 + 16;
const STANZA_BYTES: usize = ID_BYTES + x_wing::CIPHERTEXT_BYTES + WRAPPED_BYTES;
const COMMITMENT_BYTES: usize = 32;

/// The parts that all envelopes of a sealer have in common.
pub(super) struct HeaderTemplate {
    key: Secret<32>,
    /// The content key, wrapped for each recipient.
    stanzas: Vec<u8>,
}

impl HeaderTemplate {
    pub(super) fn new(recipients: &[&Recipient]) -> Result<Self, CryptoError> {
        let key = Secret::new(|key: &mut [u8; 32]| rand::fill(key).map_err(CryptoError::from))?;
        let mut stanzas = vec![0; recipients.len() * STANZA_BYTES];
        for (recipient, stanza) in recipients.iter().zip(stanzas.as_chunks_mut().0) {
            wrap(&key, recipient, stanza)?;
        }
        Ok(Self { key, stanzas })
    }

    pub(super) fn header_len(&self, signer: Option<&Signer>) -> usize {
        let signer_len = if signer.is_some() { SIGNER_BYTES } else { 0 };
        START_BYTES + self.stanzas.len() + signer_len + COMMITMENT_BYTES
    }

    /// Writes the header of a new envelope, and returns the sealer of its chunks.
    pub(super) fn write(
        &self,
        signer: Option<&Signer>,
        header: &mut [u8],
    ) -> Result<Chunks, CryptoError> {
        let (hashed, commitment) = header.split_at_mut(header.len() - COMMITMENT_BYTES);
        let (start, rest) = hashed.split_at_mut(START_BYTES);
        start[..8].copy_from_slice(MAGIC);
        start[8..10].copy_from_slice(&VERSION.to_le_bytes());
        let signature = if signer.is_some() { ML_DSA_65 } else { UNSIGNED };
        let count = (self.stanzas.len() / STANZA_BYTES) as u8;
        start[10..SALT_AT].copy_from_slice(&[ENCAPSULATION, CIPHER, signature, count, 0, 0]);
        rand::fill(&mut start[SALT_AT..])?;
        let (stanzas, public) = rest.split_at_mut(self.stanzas.len());
        stanzas.copy_from_slice(&self.stanzas);
        if let Some(signer) = signer {
            public.copy_from_slice(signer.public());
        }
        let derived = Derived::new(&self.key, hashed)?;
        commitment.copy_from_slice(derived.commitment());
        Ok(derived.chunks())
    }
}

/// The header of an envelope that can be opened.
pub(super) struct EnvelopeHeader {
    pub(super) chunks: Chunks,
    /// The signer's public key, if the envelope is signed. The signature is at the end of the
    /// envelope.
    pub(super) signer: Option<Box<[u8; SIGNER_BYTES]>>,
    /// The whole header, for the signature.
    pub(super) bytes: Vec<u8>,
}

impl EnvelopeHeader {
    pub(super) fn read(reader: &mut impl Read, identities: &[Identity]) -> Result<Self, OpenError> {
        let mut bytes = vec![0; START_BYTES];
        read_start(reader, &mut bytes)?;
        let start = Start::read(&bytes)?;
        let stanzas_end = START_BYTES + start.recipients * STANZA_BYTES;
        bytes.resize(start.header_len(), 0);
        reader.read_exact(&mut bytes[START_BYTES..])?;

        let (hashed, commitment) = bytes.split_at(bytes.len() - COMMITMENT_BYTES);
        let key = unwrap(hashed[START_BYTES..stanzas_end].as_chunks().0, identities)?;
        let derived = Derived::new(&key, hashed)?;
        constant_time::verify_slices_are_equal(derived.commitment(), commitment)
            .map_err(|_| OpenError::Header)?;
        let signer = hashed[stanzas_end..].first_chunk().map(|&signer| Box::new(signer));
        Ok(Self { chunks: derived.chunks(), signer, bytes })
    }
}

/// Reads the fixed start of the header. Data that is shorter than the magic, or has another magic,
/// is not an envelope.
fn read_start(reader: &mut impl Read, start: &mut [u8]) -> Result<(), OpenError> {
    let (magic, rest) = start.split_at_mut(MAGIC.len());
    reader.read_exact(magic).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => OpenError::NoEnvelope,
        _ => error.into(),
    })?;
    if magic != MAGIC {
        return Err(OpenError::NoEnvelope);
    }
    Ok(reader.read_exact(rest)?)
}

/// The fields at the start of a header, which determine the length of the rest.
struct Start {
    recipients: usize,
    is_signed: bool,
}

impl Start {
    fn header_len(&self) -> usize {
        let signer_len = if self.is_signed { SIGNER_BYTES } else { 0 };
        START_BYTES + self.recipients * STANZA_BYTES + signer_len + COMMITMENT_BYTES
    }

    fn read(start: &[u8]) -> Result<Self, OpenError> {
        let version = u16::from_le_bytes([start[8], start[9]]);
        if version != VERSION {
            return Err(OpenError::Version { version });
        }
        let [encapsulation, cipher, signature, recipients] = [10, 11, 12, 13].map(|at| start[at]);
        let unknown = |what, suite| Err(OpenError::Suite { what, suite });
        match () {
            () if encapsulation != ENCAPSULATION => unknown("key encapsulation", encapsulation),
            () if cipher != CIPHER => unknown("cipher", cipher),
            () if signature > ML_DSA_65 => unknown("signature", signature),
            () if !(1..=Sealer::RECIPIENTS_MAX).contains(&recipients.into()) => {
                Err(OpenError::Header)
            }
            () => Ok(Self { recipients: recipients.into(), is_signed: signature == ML_DSA_65 }),
        }
    }
}

/// Wraps the content key for one recipient.
fn wrap(
    key: &Secret<32>,
    recipient: &Recipient,
    stanza: &mut [u8; STANZA_BYTES],
) -> Result<(), CryptoError> {
    let (id, rest) = stanza.split_at_mut(ID_BYTES);
    id.copy_from_slice(&recipient.id().0);
    let (ciphertext, wrapped) = rest.split_first_chunk_mut().expect("it is longer");
    let shared = x_wing::encapsulate(recipient.public(), ciphertext)?;
    let (wrapped, tag) = wrapped.split_at_mut(32);
    let wrapping = wrapping(&shared)?;
    let key = key.expose();
    let seal = || wrapping.seal_out_of_place_scatter(once(), Aad::empty(), key, wrapped, &[], tag);
    Ok(without_residue::<STACK_BYTES, _>(seal)?)
}

/// Unwraps the content key, if one of `identities` can.
fn unwrap(
    stanzas: &[[u8; STANZA_BYTES]],
    identities: &[Identity],
) -> Result<Secret<32>, OpenError> {
    let id = |stanza: &[u8; STANZA_BYTES]| KeyId(*stanza.first_chunk().expect("it is longer"));
    let found = identities.iter().find_map(|identity| {
        let own = identity.recipient().id();
        stanzas.iter().find(|stanza| id(stanza) == own).map(|stanza| (identity, stanza))
    });
    let Some((identity, stanza)) = found else {
        return Err(OpenError::NoKey { recipients: stanzas.iter().map(id).collect() });
    };
    let (ciphertext, wrapped) = stanza[ID_BYTES..].split_first_chunk().expect("it is longer");
    let shared = identity.decapsulate(ciphertext).map_err(|error| match error {
        CryptoError::Refused => OpenError::Header,
        error => error.into(),
    })?;
    let (wrapped, tag) = wrapped.split_at(32);
    let wrapping = wrapping(&shared)?;
    Secret::new(|key| {
        let open = || wrapping.open_separate_gather(once(), Aad::empty(), wrapped, tag, key);
        without_residue::<STACK_BYTES, _>(open).map_err(|_| OpenError::Header)
    })
}

fn wrapping(shared: &Secret<32>) -> Result<LessSafeKey, CryptoError> {
    Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, shared.expose())?))
}

/// Returns the nonce for wrapping a key. It can be constant, because each shared secret wraps only
/// one key.
fn once() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

/// Derived from a content key and a header: the key of the chunks, and the commitment.
struct Derived(Secret<64>);

impl Derived {
    fn new(key: &Secret<32>, header: &[u8]) -> Result<Self, CryptoError> {
        let salt = digest::digest(&digest::SHA256, header);
        let info = b"tripod envelope 1";
        let derive = |derived: &mut [u8; 64]| {
            aws_lc::hkdf_sha256(key.expose(), salt.as_ref(), info, derived)
        };
        Secret::new(derive).map(Self)
    }

    fn chunks(self) -> Chunks {
        Chunks::new(self.0)
    }

    fn commitment(&self) -> &[u8] {
        &self.0.expose()[32..]
    }
}
