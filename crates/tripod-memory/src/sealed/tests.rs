//! Attacks by writing to the memory of ciphertexts, and values that two sealings must not share.

use std::assert_matches;
use std::collections::HashSet;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use super::*;
use crate::MemoryManager;

/// A vault whose buffers all have their own keys, or all share one.
fn vault(key_slots: u32) -> (MemoryManager, Vault) {
    let memory = MemoryManager::builder().background_collection(false).build().expect("it builds");
    let vault =
        Vault::builder(memory.root()).key_slots(key_slots).require(PageProtection::Unlocked);
    let vault = vault.build().expect("there are pages");
    (memory, vault)
}

fn filled(pool: &SealedPool, byte: u8) -> SealedBuffer {
    pool.write(100, |bytes| bytes.fill(byte)).expect("there is memory")
}

#[track_caller]
fn assert_damaged(buffer: &SealedBuffer) {
    let refused = buffer.open().map(|opened| opened.to_vec());
    assert_matches!(refused, Err(AccessError::Damaged));
}

#[test]
fn ciphertexts_are_valid_only_for_their_own_buffer_and_pool() {
    for key_slots in [0, 8] {
        let (memory, vault) = vault(key_slots);
        let pool = vault.pool(memory.root());
        let mut first = filled(&pool, 1);
        let mut second = filled(&pool, 2);
        let mut foreign = filled(&vault.pool(memory.root()), 3);

        // The handle's data is swapped too, so only the associated data can detect it.
        for other in [&mut second, &mut foreign] {
            first.swap_ciphertext(other);
            assert_damaged(&first);
            assert_damaged(other);
            first.swap_ciphertext(other);
            assert_eq!(first.open().expect("the original contents are authentic")[0], 1);
        }

        // Spliced from two authentic ciphertexts.
        let spliced =
            [&first.copy_ciphertext().0[..50], &second.copy_ciphertext().0[50..]].concat();
        first.write_ciphertext(&spliced, None);
        assert_damaged(&first);
        assert_eq!(vault.stats().failures, 5);
    }
}

#[test]
fn a_key_is_wiped_with_its_last_buffer_or_when_it_expires() {
    let ttl = Duration::from_secs(1000);
    for key_slots in [0, 8] {
        let (memory, vault) = vault(key_slots);
        let pool = vault.pool(memory.root());
        let [first, second] = [1, 2].map(|byte| filled(&pool, byte));
        let slots = [first.slot(), second.slot()];
        let keys = || slots.map(|slot| vault.key_in(slot));
        assert!(keys().iter().all(|key| *key != [0; 32]));
        first.shred();
        drop(second);
        assert_eq!(keys(), [[0; 32]; 2]);

        let brief = filled(&pool.with_ttl(ttl), 3);
        assert_ne!(brief.key(), [0; 32]);
        assert_eq!(memory.collect(Instant::now() + ttl, Duration::from_secs(1)).objects, 1);
        assert_eq!(brief.key(), [0; 32]);
    }
}

#[test]
fn buffers_expire_separately_even_with_a_shared_key() {
    let (memory, vault) = vault(0);
    let lasting = vault.pool(memory.root());
    let brief = filled(&lasting.with_ttl(Duration::from_nanos(1)), 1);
    let long = filled(&lasting.with_ttl(Duration::from_secs(1000)), 2);
    let endless = filled(&lasting, 3);
    assert_eq!(brief.key(), endless.key());
    assert_matches!(brief.open(), Err(AccessError::Expired));
    assert_eq!(long.open().expect("it has time")[0], 2);
    assert_eq!(endless.open().expect("it has no end")[0], 3);
}

#[test]
fn a_full_copy_of_ciphertext_and_handle_cannot_be_opened_once_the_key_is_shredded() {
    let (memory, vault) = vault(8);
    let pool = vault.pool(memory.root());
    let secret = filled(&pool, 1);
    let (text, sealing) = secret.copy_ciphertext();
    let slot = secret.slot();
    assert_eq!(secret.shred(), Shredded::Key);

    // The next buffer gets the same slot, so everything from which a key could be derived is the
    // same.
    let mut next = filled(&pool, 2);
    assert_eq!(next.slot(), slot);
    next.write_ciphertext(&text, Some(sealing));
    assert_damaged(&next);
}

#[test]
fn no_nonce_is_used_twice_with_a_key() {
    for key_slots in [0, 3, 64] {
        let (memory, vault) = vault(key_slots);
        let pool = vault.pool(memory.root());
        let seen = Mutex::new(HashSet::new());
        let rounds = if cfg!(miri) { 3 } else { 500 };
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..rounds * 3 {
                        let buffer = filled(&pool, 1);
                        // The slot stands for the key: its count continues over all keys.
                        let used = (buffer.slot(), buffer.copy_ciphertext().1.0);
                        assert!(seen.lock().expect("no panic").insert(used), "{used:?} again");
                    }
                });
            }
        });
        assert_eq!(seen.into_inner().expect("no panic").len(), 4 * rounds * 3);
        assert_eq!((vault.stats().own_keys, vault.stats().sharing), (0, 0));
    }
}

#[test]
fn threads_open_what_others_sealed_and_each_gets_its_own() {
    let (memory, vault) = vault(64);
    let pool = vault.pool(memory.root());
    let sealed: Vec<SealedBuffer> = (0..16).map(|byte| filled(&pool, byte)).collect();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..if cfg!(miri) { 1 } else { 100 } {
                    for (byte, buffer) in (0..).zip(&sealed) {
                        let opened = buffer.open().expect("it is authentic");
                        assert!(opened.iter().all(|&found| found == byte));
                    }
                }
            });
        }
    });
    assert_eq!(vault.stats().open_bytes, 0);
}

#[test]
fn an_expired_shared_key_keeps_its_slot_until_its_last_buffer_and_a_ninth_is_refused() {
    let (memory, vault) = vault(0);
    let ttl = Duration::from_secs(1000);
    let pool = vault.pool(memory.root()).with_ttl(ttl);
    let mut expired = Vec::new();
    for byte in 0..8 {
        expired.push(filled(&pool, byte));
        assert_eq!(memory.collect(Instant::now() + ttl, Duration::from_secs(1)).objects, 1);
    }
    assert_matches!(pool.write(1, |_| ()), Err(SealedPoolError::Key(_)));
    expired.pop();
    assert_eq!(filled(&pool, 1).shred(), Shredded::Key);
}

#[test]
fn contents_of_any_length_round_trip() {
    for suite in [Suite::Aegis256X4, Suite::Aes256Gcm] {
        let (memory, _) = vault(0);
        let vault = Vault::builder(memory.root()).suite(suite).require(PageProtection::Unlocked);
        let vault = vault.build().expect("there are pages");
        let pool = vault.pool(memory.root());
        for len in [0, 1, 15, 16, 17, 4095, 4096, 4097, 65_536, 100_001] {
            let pattern = |bytes: &mut [u8]| {
                bytes.iter_mut().zip(0_u32..).for_each(|(byte, at)| *byte = (at % 251) as u8);
            };
            let mut plain = vec![0; len];
            pattern(&mut plain);
            let mut buffer = memory.acquire(len).expect("there is memory");
            pattern(&mut buffer);
            let in_place = pool.seal(buffer).expect("there are keys");
            let written = pool.write(len, pattern).expect("there are keys");
            for sealed in [in_place, written] {
                assert!(len < 16 || sealed.copy_ciphertext().0 != plain);
                assert_eq!(&sealed.open().expect("it is authentic")[..], &plain);
            }
        }
    }
}

#[test]
fn bytes_beyond_the_length_are_wiped_when_a_buffer_is_sealed() {
    let (memory, vault) = vault(8);
    let mut buffer = memory.acquire(4096).expect("there is memory");
    buffer.fill(77);
    buffer.truncate(10);
    let place = buffer.as_ptr();
    drop(vault.pool(memory.root()).seal(buffer).expect("there are keys"));
    let again = memory.acquire_unwiped(4096).expect("there is memory");
    assert_eq!(again.as_ptr(), place);
    assert!(!again.windows(4).any(|bytes| bytes == [77; 4]));
}

#[test]
fn printing_a_buffer_reveals_no_contents() {
    let (memory, vault) = vault(8);
    let sealed = vault.pool(memory.root()).write(3, |bytes| bytes.fill(77)).expect("it seals");
    assert_eq!(format!("{sealed:?}"), "SealedBuffer { len: 3, .. }");
    assert_eq!(format!("{:?}", sealed.open().expect("it is authentic")), "Opened { len: 3, .. }");
    assert!(!format!("{vault:?}").contains("77, 77"));
}
