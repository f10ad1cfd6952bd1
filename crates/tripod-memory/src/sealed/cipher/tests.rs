//! Test vectors, and properties that a naive cipher would not have.

use super::*;
use crate::sealed::secret::residue::tests::{fresh, has_any_of, left_by};

fn bytes(hex: &str) -> Vec<u8> {
    let digit = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
    (0..hex.len()).step_by(2).map(digit).collect()
}

struct Answer {
    suite: Suite,
    key: &'static str,
    nonce: &'static str,
    bound: &'static str,
    text: &'static str,
    sealed: &'static str,
    tag: &'static str,
}

/// Test case 16 of "The Galois/Counter Mode of Operation" (McGrew and Viega, 2005), and test
/// vectors 1 and 2 for AEGIS-256X4 of draft-irtf-cfrg-aegis-aead.
const ANSWERS: [Answer; 3] = [
    Answer {
        suite: Suite::Aes256Gcm,
        key: "feffe9928665731c6d6a8f9467308308feffe9928665731c6d6a8f9467308308",
        nonce: "cafebabefacedbaddecaf888",
        bound: "feedfacedeadbeeffeedfacedeadbeefabaddad2",
        text: "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a72\
               1c3c0c95956809532fcf0e2449a6b525b16aedf5aa0de657ba637b39",
        sealed: "522dc1f099567d07f47f37a32a84427d643a8cdcbfe5c0c97598a2bd2555d1aa\
                 8cb08e48590dbb3da7b08b1056828838c5f61e6393ba7a0abcc9f662",
        tag: "76fc6ece0f4e1768cddf8853bb2d551b",
    },
    Answer {
        suite: Suite::Aegis256X4,
        key: "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f",
        nonce: "101112131415161718191a1b1c1d1e1f202122232425262728292a2b2c2d2e2f",
        bound: "",
        text: "",
        sealed: "",
        tag: "3b7fee6cee7bf17888ad11ed2397beb4",
    },
    Answer {
        suite: Suite::Aegis256X4,
        key: "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f",
        nonce: "101112131415161718191a1b1c1d1e1f202122232425262728292a2b2c2d2e2f",
        bound: "0102030401020304",
        text: "04050607040506070405060704050607040506070405060704050607040506070405060704050607\
               04050607040506070405060704050607040506070405060704050607040506070405060704050607\
               04050607040506070405060704050607040506070405060704050607040506070405060704050607",
        sealed: "bfc2085b7e8017da99b0b6d646ae4d01f4ba8f2e7dfca1d759ae48a135139b9aaac6b4f5db810d42\
                 6be1fdaff4e1454153a34b11da78ed7e418ee2ee9853042e95536aecbb694cea1b16a478eb0d4d1b\
                 f6509b1ce652a45af58e0e46ffccfa2d0426e702391d2ff5813808b81748a490dd656465fed61f09",
        tag: "b63b611b13975e2f3dc3cb6c2397bfcd",
    },
];

#[test]
fn known_answers_come_out_both_ways() {
    for answer in ANSWERS {
        let suite = answer.suite;
        let key: Key = bytes(answer.key).try_into().expect("32 bytes");
        let mut nonce = [0; 32];
        let own = bytes(answer.nonce);
        nonce[..own.len()].copy_from_slice(&own);
        let bound = bytes(answer.bound);
        let text = bytes(answer.text);
        let sealed = bytes(answer.sealed);

        let mut in_place = text.clone();
        let tag = real::encrypt_in_place(suite, &key, &nonce, &bound, &mut in_place);
        assert_eq!((&in_place, &tag[..]), (&sealed, &bytes(answer.tag)[..]), "{suite:?}");

        let mut apart = vec![0; text.len()];
        assert_eq!(real::encrypt(suite, &key, &nonce, &bound, &text, &mut apart), tag);
        assert_eq!(apart, sealed);

        let mut opened = vec![0; text.len()];
        let result = real::decrypt(suite, &key, (&nonce, &tag), &bound, &sealed, &mut opened);
        assert_eq!((result, opened), (Ok(()), text));
    }
}

/// A repeating pad, as with a simple XOR, would show in the encryption of zeroes.
#[test]
fn zeroes_show_no_pattern_and_nonces_change_the_ciphertext() {
    for suite in [Suite::Aegis256X4, Suite::Aes256Gcm] {
        let seal = |number| {
            let mut text = vec![0; 64 << 10];
            seal_in_place(suite, &[7; 32], Nonce(number), b"", &mut text);
            text
        };
        let first = seal(1);
        let mut blocks: Vec<&[u8]> = first.chunks(16).collect();
        blocks.sort_unstable();
        blocks.dedup();
        assert_eq!(blocks.len(), 4096, "{suite:?}");
        let same = first.iter().zip(seal(2)).filter(|(one, other)| **one == *other).count();
        // Of 65,536 random bytes, about 256 are equal, plus or minus 16.
        assert!((128..512).contains(&same), "{suite:?}: {same}");
    }
}

#[test]
fn each_flipped_bit_is_refused() {
    for suite in [Suite::Aegis256X4, Suite::Aes256Gcm] {
        let key = [7; 32];
        let mut sealed = vec![3; 100];
        let bound = *b"bound";
        let tag = seal_in_place(suite, &key, Nonce(1), &bound, &mut sealed);
        let open = |key: &Key, number, tag: &Tag, bound: &[u8], sealed: &[u8]| {
            open(suite, key, (number, tag), bound, sealed, &mut vec![0; sealed.len()])
        };
        assert_eq!(open(&key, 1, &tag, &bound, &sealed), Ok(()));
        assert_eq!(open(&key, 2, &tag, &bound, &sealed), Err(AuthenticationFailed));
        assert_eq!(open(&key, 1, &tag, &bound, &sealed[..99]), Err(AuthenticationFailed));
        let flip = |bytes: &mut [u8], bit: usize| bytes[bit / 8] ^= 1 << (bit % 8);
        for bit in 0..sealed.len() * 8 {
            let mut other = sealed.clone();
            flip(&mut other, bit);
            assert_eq!(open(&key, 1, &tag, &bound, &other), Err(AuthenticationFailed));
        }
        for bit in 0..TAG_BYTES * 8 {
            let mut other = tag;
            flip(&mut other, bit);
            assert_eq!(open(&key, 1, &other, &bound, &sealed), Err(AuthenticationFailed));
        }
        for bit in 0..bound.len() * 8 {
            let mut other = bound;
            flip(&mut other, bit);
            assert_eq!(open(&key, 1, &tag, &other, &sealed), Err(AuthenticationFailed));
        }
        for bit in 0..key.len() * 8 {
            let mut other = key;
            flip(&mut other, bit);
            assert_eq!(open(&other, 1, &tag, &bound, &sealed), Err(AuthenticationFailed));
        }
    }
}

/// A key, a text that does not fill its last block, and the ciphertext.
struct Traces {
    key: Box<Key>,
    plain: Vec<u8>,
    sealed: Vec<u8>,
    tag: Tag,
}

impl Traces {
    fn new(suite: Suite, len: usize) -> Self {
        let key: Box<Key> = fresh(32).into_boxed_slice().try_into().expect("32 bytes");
        let plain = fresh(len);
        let mut sealed = vec![0; len];
        let tag = seal(suite, &key, Nonce(1), b"", &plain, &mut sealed);
        Self { key, plain, sealed, tag }
    }

    /// Whether a cipher has left some of them on the stack, including the key stream.
    fn are_left_by(&self, work: impl FnOnce(&mut [u8]) + Send) -> bool {
        let mut text = vec![0; self.plain.len()];
        let left = left_by(|| work(&mut text));
        let stream = self.plain.iter().zip(&self.sealed).map(|(plain, sealed)| plain ^ sealed);
        let secrets = [self.key.to_vec(), self.plain.clone(), stream.collect()];
        secrets.iter().any(|secret| has_any_of(&left, secret))
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it reads /proc")]
fn neither_keys_nor_contents_stay_on_the_stack() {
    for suite in [Suite::Aegis256X4, Suite::Aes256Gcm] {
        for len in [32, 100, 4096, 4109] {
            let traces = Traces::new(suite, len);
            let Traces { key, plain, sealed, tag } = &traces;
            let is_left = [
                traces.are_left_by(|text| {
                    text.copy_from_slice(plain);
                    seal_in_place(suite, key, Nonce(1), b"", text);
                }),
                traces.are_left_by(|text| _ = seal(suite, key, Nonce(1), b"", plain, text)),
                traces.are_left_by(|text| {
                    open(suite, key, (1, tag), b"", sealed, text).expect("it is authentic");
                }),
            ];
            assert_eq!(is_left, [false; 3], "{suite:?}, {len} bytes");
        }
        // The ciphers must leave something of these, or the test proves nothing.
        let traces = Traces::new(suite, 109);
        let Traces { key, sealed, tag, .. } = &traces;
        assert!(traces.are_left_by(|text| {
            let opened = real::decrypt(suite, key, (&nonce(1), tag), b"", sealed, text);
            opened.expect("it is authentic");
        }));
    }
}
