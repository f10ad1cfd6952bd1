use super::*;
use crate::sealed::secret::residue::tests::{fresh, has_any_of, left_by};

const QUICK: KdfParams = KdfParams { memory_kib: 8, passes: 1, lanes: 1 };

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it reads /proc")]
fn neither_a_password_nor_its_key_stays_on_the_stack() {
    let secret: Vec<u8> = fresh(40).iter().map(|byte| byte | 0x80).collect();
    let password = Password::read(&secret[..]).unwrap();
    let mut key = None;
    let left = left_by(|| key = password.key(QUICK, &[7; 16]).ok());
    let key = key.expect("there is memory");
    assert!(!has_any_of(&left, &secret) && !has_any_of(&left, key.expose()));

    // Argon2 alone must leave the key on the stack, or the test proves nothing.
    let params = Params::new(QUICK.memory_kib, QUICK.passes, QUICK.lanes, Some(32)).unwrap();
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    let mut same = vec![0; 32];
    let left = left_by(|| argon2.hash_password_into(&secret, &[7; 16], &mut same).unwrap());
    assert_eq!(same, key.expose());
    assert!(has_any_of(&left, &same));
}
