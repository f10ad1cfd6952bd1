//! Changed envelopes of `tripod-memory`: refused, as a buffer and as a stream, unless nothing has
//! changed. The first byte says whether the others are changes to one, or bytes to be read as an
//! envelope and as keys.
//!
//! Run by `cargo +nightly fuzz run --features sealed envelope`.
#![no_main]

use std::io::Read;
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use tripod_memory::MemoryManager;
use tripod_memory::sealed::{Identity, Keyring, Opener, Password, Sealer};

/// A short envelope with a signature, a long one without, and who opens both.
struct Known {
    memory: MemoryManager,
    opener: Opener,
    envelopes: [(Vec<u8>, Vec<u8>); 2],
}

static KNOWN: LazyLock<Known> = LazyLock::new(|| {
    let memory = MemoryManager::builder().build().unwrap();
    let identity = Identity::generate().unwrap();
    let seal = |sealer: &Sealer, plain: Vec<u8>| {
        let envelope = sealer.export(&plain, memory.root()).unwrap().to_vec();
        (envelope, plain)
    };
    let sealer = Sealer::new([identity.recipient()]).unwrap();
    let long = seal(&sealer, vec![1; (2 << 16) + 9]);
    let keyring = Keyring::generate(0).unwrap();
    let short = seal(&sealer.signed_by(&keyring.newest().signer), vec![2; 100]);
    Known { opener: Opener::new([identity]), envelopes: [long, short], memory }
});

fuzz_target!(|bytes: &[u8]| match bytes.split_first() {
    Some((&which @ 0..2, changes)) => {
        let (envelope, plain) = &KNOWN.envelopes[usize::from(which)];
        let changed = change(envelope, changes);
        let opened = open(&changed);
        assert_eq!(opened.is_some(), changed == *envelope);
        assert!(opened.is_none_or(|opened| opened == *plain));
    }
    Some((_, bytes)) => {
        assert!(open(bytes).is_none());
        let _ = Keyring::read_from(bytes, || Password::read(&b""[..]));
    }
    None => {}
});

/// Opens it in both ways, which have to agree.
fn open(envelope: &[u8]) -> Option<Vec<u8>> {
    let Known { memory, opener, .. } = &*KNOWN;
    let imported = opener.import(envelope, memory.root()).ok();
    let mut streamed = Vec::new();
    let is_read = opener.reader(envelope, memory.root()).is_ok_and(|mut reader| {
        reader.read_to_end(&mut streamed).is_ok() && reader.into_inner().is_empty()
    });
    assert_eq!(is_read, imported.is_some());
    imported.inspect(|imported| assert!(imported[..] == streamed[..]))?;
    Some(streamed)
}

/// Carries out changes of five bytes each: what, where in three bytes, and with what.
fn change(envelope: &[u8], changes: &[u8]) -> Vec<u8> {
    let mut changed = envelope.to_vec();
    for &[what, a, b, c, with] in changes.as_chunks().0 {
        let at = u32::from_le_bytes([a, b, c, 0]) as usize % (changed.len() + 1);
        match what % 5 {
            0 if at < changed.len() => changed[at] ^= with,
            1 => changed.truncate(at),
            2 => changed.insert(at, with),
            3 if at < changed.len() => drop(changed.remove(at)),
            _ => {
                let end = changed.len().min(at + 16 * usize::from(with));
                let copy = changed[at..end].to_vec();
                changed.splice(at..at, copy);
            }
        }
    }
    changed
}
