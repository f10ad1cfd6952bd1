//! Buffers that are sealed and opened in memory.
//!
//! Tripod's time is that of a complete operation, including internal steps: creating and destroying
//! a key for each sealed buffer, and the secret pages for opened buffers, which are wiped
//! afterwards. The plain ciphers have one key and prepared buffers. A throughput of 0.8 of theirs
//! is 1.25 times their time.
//!
//! Tripod wipes opened contents when the buffer is closed. The targets are relative to a cipher
//! whose caller does the same; one that does not is shown for comparison.
#![allow(unsafe_code, reason = "only the C function of libaegis decrypts into another buffer")]

use std::hint::black_box;
use std::io::Write;
use std::time::{Duration, Instant};

use aegis::aegis256x4::Aegis256X4;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use tripod_memory::MemoryManager;
use tripod_memory::sealed::{Suite, Vault};

use super::SealedArgs;
use crate::burst::Took;
use crate::contender::{Contender, Side};
use crate::cpu;
use crate::error::BenchError;
use crate::row::{Row, Unit};
use crate::target::Target;

const KEY: [u8; 32] = [7; 32];

/// The lengths of the rows, with the required share of the plain cipher's throughput.
const SHORT: (usize, f64) = (4 << 10, 0.6);
const LONG: (usize, f64) = (64 << 10, 0.8);

/// Measures the rows of this part; see the module docs.
///
/// # Errors
/// As [`super::run`].
pub(super) fn run(args: &SealedArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    super::measure(rows(), args, out)
}

fn rows() -> Vec<Row> {
    use Suite::{Aegis256X4, Aes256Gcm};
    vec![
        seal("4 KiB sealed, AEGIS-256X4", Aegis256X4, SHORT),
        seal("64 KiB sealed, AEGIS-256X4", Aegis256X4, LONG),
        seal("4 KiB sealed, AES-256-GCM", Aes256Gcm, SHORT),
        seal("64 KiB sealed, AES-256-GCM", Aes256Gcm, LONG),
        open("4 KiB opened, AEGIS-256X4", Aegis256X4, SHORT),
        open("64 KiB opened, AEGIS-256X4", Aegis256X4, LONG),
        open("4 KiB opened, AES-256-GCM", Aes256Gcm, SHORT),
        open("64 KiB opened, AES-256-GCM", Aes256Gcm, LONG),
        shred(),
    ]
}

/// The competitors that wipe opened contents.
const WIPED: [&str; 2] = ["AEGIS-256X4, then wiped", "AES-256-GCM, then wiped"];

fn row(title: &'static str, share: f64, contenders: Vec<Contender>) -> Row {
    Row { title, threads: &[1, 2], contenders, unit: Unit::CPU_NANOS, of_best_max: 1.0 / share }
}

fn vault(suite: Suite) -> (MemoryManager, Vault) {
    let memory = MemoryManager::builder().budget_bytes(1 << 30).build().expect("it builds");
    let vault = Vault::builder(memory.root()).suite(suite).build().expect("there are locked pages");
    (memory, vault)
}

fn seal(title: &'static str, suite: Suite, (len, share): (usize, f64)) -> Row {
    let (memory, vault) = vault(suite);
    let pool = vault.pool(memory.root());
    let tripod = Contender::new("tripod", Side::Tripod, move || {
        let memory = memory.clone();
        let pool = pool.clone();
        move |_| {
            let buffer = memory.acquire_unwiped(len).expect("the budget is large");
            black_box(pool.seal(buffer).expect("there are keys")).shred();
        }
    });
    let bare = match suite {
        Suite::Aes256Gcm => bare_gcm(len),
        _ => bare_aegis(len),
    };
    row(title, share, vec![tripod, bare])
}

/// Each call encrypts the output of the previous one.
fn bare_aegis(len: usize) -> Contender {
    Contender::new("bare AEGIS-256X4", Side::Competitor, move || {
        let mut bytes = vec![0; len];
        let mut nonce = [0; 32];
        move |number| {
            nonce[..8].copy_from_slice(&number.to_le_bytes());
            let sealed = Aegis256X4::<16>::new(&KEY, &nonce).encrypt_in_place(&mut bytes, b"");
            black_box(sealed);
        }
    })
}

fn gcm() -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &KEY).expect("the key has its length"))
}

fn bare_gcm(len: usize) -> Contender {
    Contender::new("bare AES-256-GCM", Side::Competitor, move || {
        let key = gcm();
        let mut bytes = vec![0; len];
        let mut nonce = [0; 12];
        move |number| {
            nonce[..8].copy_from_slice(&number.to_le_bytes());
            let nonce = Nonce::assume_unique_for_key(nonce);
            let sealed = key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut bytes);
            _ = black_box(sealed.expect("it is short enough"));
        }
    })
}

fn open(title: &'static str, suite: Suite, (len, share): (usize, f64)) -> Row {
    let (memory, vault) = vault(suite);
    let pool = vault.pool(memory.root());
    let tripod = Contender::new("tripod", Side::Tripod, move || {
        let sealed = pool.write(len, |bytes| bytes.fill(7)).expect("there are keys");
        move |_| {
            let opened = sealed.open().expect("it is whole");
            assert_eq!(black_box(&opened)[0], 7);
        }
    });
    let others = match suite {
        Suite::Aes256Gcm => [
            open_gcm(WIPED[1], Side::Competitor, len),
            open_gcm("(bare AES-256-GCM)", Side::Beside, len),
        ],
        _ => [
            open_aegis(WIPED[0], Side::Competitor, len),
            open_aegis("(bare AEGIS-256X4)", Side::Beside, len),
        ],
    };
    row(title, share, std::iter::once(tripod).chain(others).collect())
}

/// What a competitor does with opened contents.
fn close(side: Side, opened: &mut [u8]) {
    if side == Side::Competitor {
        opened.fill(0);
        black_box(opened);
    }
}

fn open_gcm(name: &'static str, side: Side, len: usize) -> Contender {
    Contender::new(name, side, move || {
        let key = gcm();
        let mut sealed = vec![7; len];
        let mut opened = vec![0; len];
        let nonce = || Nonce::assume_unique_for_key([0; 12]);
        let tag = key.seal_in_place_separate_tag(nonce(), Aad::empty(), &mut sealed);
        let tag = tag.expect("it is short enough");
        move |_| {
            key.open_separate_gather(nonce(), Aad::empty(), &sealed, tag.as_ref(), &mut opened)
                .expect("it is whole");
            assert_eq!(black_box(&opened)[0], 7);
            close(side, &mut opened);
        }
    })
}

unsafe extern "C" {
    fn aegis256x4_decrypt_detached(
        m: *mut u8,
        c: *const u8,
        clen: usize,
        mac: *const u8,
        maclen: usize,
        ad: *const u8,
        adlen: usize,
        npub: *const u8,
        k: *const u8,
    ) -> i32;
}

fn open_aegis(name: &'static str, side: Side, len: usize) -> Contender {
    const NONCE: [u8; 32] = [0; 32];
    Contender::new(name, side, move || {
        let mut sealed = vec![7; len];
        let mut opened = vec![0; len];
        let tag = Aegis256X4::<16>::new(&KEY, &NONCE).encrypt_in_place(&mut sealed, b"");
        move |_| {
            let (to, from, bound): (_, _, &[u8]) = (opened.as_mut_ptr(), sealed.as_ptr(), b"");
            // SAFETY: both texts have `len` bytes, and the other arguments have the sizes that
            // AEGIS-256 requires.
            let result = unsafe {
                aegis256x4_decrypt_detached(
                    to,
                    from,
                    len,
                    tag.as_ptr(),
                    tag.len(),
                    bound.as_ptr(),
                    0,
                    NONCE.as_ptr(),
                    KEY.as_ptr(),
                )
            };
            assert_eq!((result, black_box(&opened)[0]), (0, 7));
            close(side, &mut opened);
        }
    })
}

/// Only the destruction of a buffer, timed individually: each is sealed before the measurement.
/// Reading the clock is included. A program without sealed buffers has to overwrite the contents
/// instead.
fn shred() -> Row {
    let of = |name, side, len| {
        let (memory, vault) = vault(Suite::default());
        let pool = vault.pool(memory.root());
        Contender::timed(name, side, move |burst| {
            cpu::pin(0);
            let mut taken = Duration::ZERO;
            for _ in 0..burst.operations {
                let buffer = memory.acquire_unwiped(len).expect("there is memory");
                let sealed = pool.seal(buffer).expect("there are keys");
                let begin = Instant::now();
                black_box(sealed.shred());
                taken += begin.elapsed();
            }
            let ns = taken.as_secs_f64() * 1e9 / burst.operations as f64;
            Took { ns, wall_per_cpu: 1.0 }
        })
    };
    Row {
        title: "shredded",
        threads: &[1],
        contenders: vec![
            of("tripod, 1 MiB", Side::Tripod, 1 << 20),
            of("tripod, 64 bytes", Side::Beside, 64),
            Contender::new("1 MiB wiped", Side::Competitor, || {
                let mut bytes = vec![7; 1 << 20];
                move |_| close(Side::Competitor, &mut bytes)
            }),
        ],
        unit: Unit { name: "ns", ns: 1.0, operations_min: 200, warm_up: 0 },
        of_best_max: 1.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::burst::Burst;

    #[test]
    fn every_contender_of_every_row_does_its_work() {
        for row in rows() {
            for contender in &row.contenders {
                let sample = contender.measure(Burst { threads: 1, operations: 20, warm_up: 2 });
                assert!(sample.expect("it is whole").ns > 0.0, "{}, {}", row.title, contender.name);
            }
        }
    }
}
