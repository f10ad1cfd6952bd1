//! Envelopes: encrypted data that leaves the process.
//!
//! The competitors call the cryptographic primitives directly, with prepared keys. Tripod creates
//! and opens whole envelopes as its users do, with a commitment and pooled buffers, and derives its
//! private key from a seed when it is needed.

use std::hint::black_box;
use std::io::Write;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use aws_lc_rs::kem::{DecapsulationKey, ML_KEM_768};
use tripod_memory::MemoryManager;
use tripod_memory::sealed::{Identity, Opener, Sealer};

use super::SealedArgs;
use crate::contender::{Contender, Side};
use crate::error::BenchError;
use crate::row::{Row, Unit};
use crate::target::Target;

const MICROS: Unit = Unit { name: "µs of CPU time", ns: 1000.0, operations_min: 100, warm_up: 20 };

const EXPORTED_BYTES: usize = 1 << 20;

/// Measures the rows of this part; see the module docs.
///
/// # Errors
/// As [`super::run`].
pub(super) fn run(args: &SealedArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let keys = Row {
        title: "an empty envelope, made and opened",
        threads: &[1],
        contenders: vec![empty_envelope(), bare_keys()],
        unit: MICROS,
        of_best_max: 2.0,
    };
    let export = Row {
        title: "1 MiB exported",
        threads: &[1],
        contenders: vec![export(), export_with_new_sealer(), bare_gcm()],
        unit: MICROS,
        // Seven tenths of the speed.
        of_best_max: 1.0 / 0.7,
    };
    super::measure([keys, export], args, out)
}

fn memory() -> MemoryManager {
    MemoryManager::builder().build().expect("the defaults are sound")
}

/// One encapsulation and one decapsulation, with the overhead of an envelope.
fn empty_envelope() -> Contender {
    Contender::new("tripod", Side::Tripod, || {
        let (memory, identity) = (memory(), Identity::generate().expect("there is memory"));
        let opener = Opener::new([identity.clone()]);
        move |_| {
            let sealer = Sealer::new([identity.recipient()]).expect("it is a recipient");
            let envelope = sealer.export(b"", memory.root()).expect("there is memory");
            let opened = opener.import(&envelope, memory.root());
            _ = black_box(opened.expect("it is for this identity"));
        }
    })
}

/// Both sides of ML-KEM-768 and of X25519, the latter with a separate key for each.
fn bare_keys() -> Contender {
    Contender::new("bare ML-KEM-768 and X25519", Side::Competitor, || {
        let private = DecapsulationKey::generate(&ML_KEM_768).expect("a key");
        let public = private.encapsulation_key().expect("it has one");
        let own = PrivateKey::generate(&X25519).expect("a key");
        let own_public = own.compute_public_key().expect("it has one");
        move |_| {
            let (ciphertext, shared) = public.encapsulate().expect("a secret");
            let found = private.decapsulate(ciphertext).expect("a secret");
            assert_eq!(shared.as_ref(), found.as_ref());
            let other = PrivateKey::generate(&X25519).expect("a key");
            let other_public = other.compute_public_key().expect("it has one");
            for (private, public) in [(&other, &own_public), (&own, &other_public)] {
                let public = UnparsedPublicKey::new(&X25519, public.as_ref());
                let shared = agree(private, public, (), |shared| Ok(black_box(shared[0])));
                _ = black_box(shared);
            }
        }
    })
}

fn export() -> Contender {
    Contender::new("tripod", Side::Tripod, || {
        let memory = memory();
        let bytes = vec![7; EXPORTED_BYTES];
        let identity = Identity::generate().expect("there is memory");
        let sealer = Sealer::new([identity.recipient()]).expect("it is a recipient");
        move |_| drop(black_box(sealer.export(&bytes, memory.root()).expect("there is memory")))
    })
}

fn export_with_new_sealer() -> Contender {
    Contender::new("tripod, a sealer for each", Side::Beside, || {
        let memory = memory();
        let bytes = vec![7; EXPORTED_BYTES];
        let identity = Identity::generate().expect("there is memory");
        move |_| {
            let sealer = Sealer::new([identity.recipient()]).expect("it is a recipient");
            drop(black_box(sealer.export(&bytes, memory.root()).expect("there is memory")));
        }
    })
}

/// Encrypts in place, repeatedly.
fn bare_gcm() -> Contender {
    Contender::new("bare AES-256-GCM", Side::Competitor, || {
        let key = UnboundKey::new(&AES_256_GCM, &[7; 32]).expect("the key has its length");
        let key = LessSafeKey::new(key);
        let mut bytes = vec![7; EXPORTED_BYTES];
        let mut nonce = [0; 12];
        move |number| {
            nonce[..8].copy_from_slice(&number.to_le_bytes());
            let nonce = Nonce::assume_unique_for_key(nonce);
            let sealed = key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut bytes);
            _ = black_box(sealed.expect("it is short enough"));
        }
    })
}
