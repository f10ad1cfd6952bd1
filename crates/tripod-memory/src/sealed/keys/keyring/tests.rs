use std::assert_matches;

use super::*;
use crate::MemoryManager;
use crate::sealed::secret::residue::tests::{fresh, has_any_of, left_by};
use crate::sealed::{Opener, Sealer};

const QUICK: KdfParams = KdfParams { memory_kib: 8, passes: 1, lanes: 1 };

fn password(text: &str) -> Password {
    Password::read(text.as_bytes()).expect("a short line")
}

fn written(keyring: &Keyring, secret: Option<&str>) -> Vec<u8> {
    let secret = secret.map(password);
    let mut file = Vec::new();
    keyring
        .write_to(&mut file, secret.as_ref().map(|secret| (secret, QUICK)))
        .expect("a Vec takes all");
    file
}

fn read(file: &[u8], secret: &str) -> Result<Keyring, KeyFileError> {
    Keyring::read_from(file, || Ok(password(secret)))
}

#[test]
fn no_byte_of_a_file_can_be_changed_or_missing() {
    let keyring = Keyring::generate(5).unwrap();
    for secret in [None, Some("a")] {
        let file = written(&keyring, secret);
        assert_eq!(read(&file, "a").unwrap().newest().created_s, 5);
        for at in 0..file.len() {
            assert_matches!(read(&file[..at], "a"), Err(KeyFileError::NoKeys), "{at} bytes");
            // This bit does not increase the cost beyond what a test has time for.
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(read(&changed, "a").is_err(), "byte {at}");
        }
    }
}

#[test]
fn a_password_is_needed_and_hides_the_seeds() {
    let keyring = Keyring::generate(5).unwrap();
    let plain = written(&keyring, None);
    let hidden = written(&keyring, Some("right"));
    assert_matches!(read(&hidden, "wrong"), Err(KeyFileError::Wrong));
    let seed = &keyring.newest().identity.seed.expose()[..];
    let has_seed = |file: &[u8]| file.windows(seed.len()).any(|part| part == seed);
    assert!(has_seed(&plain) && !has_seed(&hidden));
    let again = written(&keyring, Some("right"));
    assert!(again[HEADER_BYTES..] != hidden[HEADER_BYTES..], "a salt is used once");
}

#[test]
fn a_file_cannot_require_unlimited_work() {
    let mut file = written(&Keyring::generate(5).unwrap(), Some("a"));
    file[15] = 0xff;
    let asked = || unreachable!("the file is refused before the password is read");
    let refused = Keyring::read_from(&file[..], asked);
    assert_matches!(refused, Err(KeyFileError::Stretching { .. }));
}

#[test]
fn parameters_above_the_limits_are_not_written() {
    let keyring = Keyring::generate(5).unwrap();
    let password = password("a");
    for (memory_kib, passes) in [(1 << 30, 1), ((1 << 20) + 1, 1), (1 << 20, 5), (8, u32::MAX)] {
        let kdf_params = KdfParams { memory_kib, passes, lanes: 1 };
        let mut file = Vec::new();
        let refused = keyring.write_to(&mut file, Some((&password, kdf_params)));
        let asked = KeyFileError::Stretching { memory_kib, passes }.to_string();
        assert_eq!((refused.unwrap_err().to_string(), file.len()), (asked, 0));
    }
}

#[test]
fn a_new_key_is_the_newest_even_if_the_clock_was_set_back() {
    let mut keyring = Keyring::generate(1000).unwrap();
    keyring.rotate(500).unwrap();
    let newest = keyring.newest().identity.recipient().clone();
    keyring.merge(&Keyring::generate(700).unwrap()).unwrap();
    assert_eq!(*keyring.newest().identity.recipient(), newest);
}

#[test]
fn a_full_keyring_refuses_keys() {
    let mut keyring = Keyring::generate(0).unwrap();
    for created_s in 1..Keyring::KEYS_MAX as u64 {
        keyring.rotate(created_s).unwrap();
    }
    assert_matches!(keyring.rotate(99), Err(KeyFileError::Full));
    assert_matches!(keyring.merge(&Keyring::generate(0).unwrap()), Err(KeyFileError::Full));
    let back = read(&written(&keyring, Some("a")), "a").unwrap();
    assert_eq!(back.keys().len(), Keyring::KEYS_MAX);
    for (one, other) in back.keys().iter().zip(keyring.keys()) {
        assert_eq!(one.identity.recipient(), other.identity.recipient());
        assert_eq!(one.signer.verifier(), other.signer.verifier());
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it reads /proc")]
fn sealing_and_opening_leave_no_key_on_the_stack() {
    let memory = MemoryManager::builder().build().unwrap();
    let key = Key::generate(0).unwrap();
    let plain = fresh(109);
    let mut envelope = Vec::new();
    let sealing = left_by(|| {
        let sealer = Sealer::new([key.identity.recipient()]).unwrap().signed_by(&key.signer);
        envelope = sealer.export(&plain, memory.root()).unwrap().to_vec();
    });
    let opening = left_by(|| {
        let opener = Opener::new([key.identity.clone()]);
        assert!(*opener.import(&envelope, memory.root()).unwrap() == plain[..]);
    });
    let secrets = [&plain[..], key.identity.seed.expose(), key.signer.seed.expose()];
    let are_left = [sealing, opening].map(|left| secrets.map(|secret| has_any_of(&left, secret)));
    assert_eq!(are_left, [[false; 3]; 2]);
}

#[test]
fn a_password_saved_on_windows_is_the_same_and_opens_older_files() {
    let keyring = Keyring::generate(7).unwrap();
    let locked_by = |text| {
        let mut file = Vec::new();
        keyring.write_to(&mut file, Some((&password(text), QUICK))).unwrap();
        file
    };
    let opens = |text, file: &[u8]| Keyring::read_from(file, || Ok(password(text))).is_ok();
    let file = locked_by("secret");
    for text in ["secret\n", "secret\r\n", "\u{feff}secret\r\n"] {
        assert!(opens(text, &file), "{text:?}");
    }
    // Only the last carriage return is ignored, so the key belongs to `secret\r`, as in older
    // files.
    let file = locked_by("secret\r\r");
    assert!(opens("secret\r\n", &file));
    assert!(!opens("secret\n", &file));
}

#[test]
fn utf_16_is_refused_for_new_passwords() {
    let utf16 = Password::read(&b"\xff\xfes\0e\0c\0\r\0\n\0"[..]).unwrap();
    let refused = Keyring::generate(7).unwrap().write_to(Vec::new(), Some((&utf16, QUICK)));
    assert!(refused.unwrap_err().to_string().contains("save it as UTF-8"));
}
