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
fn ciphertexts_are_valid_only_for_their_own_buffer_pool_and_time() {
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

        let (old, sealing) = first.copy_ciphertext();
        first.open_mut().expect("it is authentic").fill(9);
        let (new, _) = first.copy_ciphertext();
        assert_ne!(old, new);
        first.write_ciphertext(&old, None);
        assert_damaged(&first);
        first.write_ciphertext(&new, None);
        assert_eq!(first.open().expect("it is the newest")[0], 9);

        // Spliced from two authentic ciphertexts.
        let spliced = [&old[..50], &new[50..]].concat();
        first.write_ciphertext(&spliced, None);
        assert_damaged(&first);
        assert_eq!(vault.stats().failures, 6);

        // An attacker who can also write to the handle can restore an old state, but only while the
        // key exists.
        first.write_ciphertext(&old, Some(sealing));
        assert_eq!(first.open().expect("the handle says so")[0], 1);
        if key_slots > 0 {
            assert_eq!(first.rekey().expect("it is authentic"), Shredded::Key);
            first.write_ciphertext(&old, Some(sealing));
            assert_damaged(&first);
        }
    }
}

#[test]
fn rekeying_gives_a_buffer_a_new_key_of_its_own() {
    let (memory, vault) = vault(1);
    let pool = vault.pool(memory.root());
    let mut own = filled(&pool, 1);
    let mut sharing = filled(&pool, 2);
    let other = filled(&pool, 3);
    let mut keys = HashSet::from([own.key(), sharing.key()]);

    // Another share of the same key would not be a new key.
    let refused = sharing.rekey().expect_err("all slots are in use");
    assert_matches!(refused, AccessError::Key(_));
    assert_eq!((sharing.open().expect("the old key is kept")[0], sharing.key()), (2, other.key()));

    // A buffer with its own slot keeps it, even after a rotation.
    assert_eq!(own.rekey().expect("it is authentic"), Shredded::Key);
    assert!(keys.insert(own.key()));
    vault.rotate();
    own.open_mut().expect("it is authentic")[0] = 4;
    assert!(keys.insert(own.key()));
    assert_eq!((own.open().expect("it is authentic")[0], vault.stats().own_keys), (4, 1));

    assert_eq!(own.shred(), Shredded::Key);
    let old = sharing.rekey().expect("a slot is free");
    assert_eq!(old, Shredded::Ciphertext { sharing: 1 });
    assert!(keys.insert(sharing.key()));
    assert_eq!((sharing.shred(), other.shred()), (Shredded::Key, Shredded::Key));
}

#[test]
fn a_key_is_wiped_with_its_last_buffer_or_when_it_expires() {
    let ttl = Duration::from_secs(1000);
    for key_slots in [0, 8] {
        let (memory, vault) = vault(key_slots);
        let pool = vault.pool(memory.root());
        let first = filled(&pool, 1);
        let second = filled(&pool, 2);
        vault.rotate();
        let brief = filled(&pool.with_ttl(ttl), 3);
        vault.rotate();
        let other = filled(&pool, 4);

        let slots = [first.slot(), second.slot(), brief.slot()];
        let keys = || slots.map(|slot| other.key_in(slot));
        assert!(keys().iter().all(|key| *key != [0; 32]));
        first.shred();
        drop(second);
        assert_eq!(memory.collect(Instant::now() + ttl, Duration::from_secs(1)).objects, 1);
        assert_eq!(keys(), [[0; 32]; 3]);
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
fn new_buffers_do_not_prolong_keys_of_earlier_rotations() {
    let (memory, vault) = vault(0);
    let pool = vault.pool(memory.root());
    let ttl = Duration::from_secs(1000);
    let old = filled(&pool.with_ttl(ttl), 1);
    vault.rotate();
    let new = filled(&pool, 2);
    assert_eq!(memory.collect(Instant::now() + ttl, Duration::from_secs(1)).objects, 1);
    assert_matches!(old.open(), Err(AccessError::Expired));
    assert_eq!(new.open().expect("it has no end")[0], 2);
}

#[test]
fn contents_that_expire_while_open_for_writing_are_lost() {
    let ttl = Duration::from_secs(1000);
    for key_slots in [0, 8] {
        let (memory, vault) = vault(key_slots);
        let pool = vault.pool(memory.root()).with_ttl(ttl);
        let mut by_clock = filled(&pool, 1);
        let mut by_collector = filled(&pool, 2);
        by_clock.open_mut().expect("it has time").force_expiry();
        assert_matches!(by_clock.open(), Err(AccessError::Expired));

        let opened = by_collector.open_mut().expect("it has time");
        let wiped = memory.collect(Instant::now() + ttl, Duration::from_secs(1)).objects;
        assert_eq!(wiped, if key_slots == 0 { 1 } else { 2 });
        // The next sealing would use a new key.
        vault.rotate();
        drop(opened);
        assert_matches!(by_collector.open(), Err(AccessError::Expired));
        assert_eq!(vault.stats().rekeys, 0);
    }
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
                    for round in 0..rounds {
                        let mut buffer = filled(&pool, 1);
                        for _ in 0..3 {
                            // Uses the slot to identify the key, because its count continues over
                            // all keys.
                            let used = (buffer.slot(), buffer.copy_ciphertext().1.0);
                            assert!(seen.lock().expect("no panic").insert(used), "{used:?} again");
                            buffer.open_mut().expect("it is authentic")[0] = 2;
                        }
                        if round % 100 == 0 {
                            vault.rotate();
                        }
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
fn a_shared_key_lasts_until_its_last_buffer_and_a_ninth_is_refused() {
    let (memory, vault) = vault(0);
    let pool = vault.pool(memory.root());
    let mut generations = Vec::new();
    for byte in 0..8 {
        generations.push(filled(&pool, byte));
        vault.rotate();
    }
    let refused = pool.write(1, |_| ()).expect_err("all shared keys are old and in use");
    assert_matches!(refused, SealedPoolError::Key(_));
    for (byte, buffer) in (0..).zip(&generations) {
        assert_eq!(buffer.open().expect("its key is there")[0], byte);
    }
    // If there is no new key, it keeps the old one.
    generations[0].open_mut().expect("its key is there")[0] = 77;
    assert_eq!(generations[0].open().expect("its key is there")[0], 77);
    generations.pop();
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
                assert_eq!(sealed.len(), len);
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
    let again = memory.acquire(4096).expect("there is memory");
    assert_eq!(again.as_ptr(), place);
    assert!(!again.windows(4).any(|bytes| bytes == [77; 4]));
}

#[test]
fn printing_a_buffer_reveals_no_contents() {
    let (memory, vault) = vault(8);
    let mut sealed = vault.pool(memory.root()).write(3, |bytes| bytes.fill(77)).expect("it seals");
    assert_eq!(format!("{sealed:?}"), "SealedBuffer { len: 3, .. }");
    assert_eq!(format!("{:?}", sealed.open().expect("it is authentic")), "Opened { len: 3, .. }");
    assert_eq!(
        format!("{:?}", sealed.open_mut().expect("it is authentic")),
        "OpenedMut { len: 3, .. }"
    );
    assert!(!format!("{vault:?}").contains("77, 77"));
}
