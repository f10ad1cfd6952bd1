use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;

fn filled<const N: usize>(byte: u8) -> Secret<N> {
    Secret::new::<SecretError>(|bytes| {
        assert!(bytes.iter().all(|&byte| byte == 0), "a slot has bytes of an earlier secret");
        bytes.fill(byte);
        Ok(())
    })
    .expect("there is memory")
}

#[test]
fn secrets_of_any_size_keep_apart_and_leave_zeroes() {
    // More than the slots of one page, three times.
    for _ in 0..3 {
        let keys: Vec<Secret<32>> = (0..100).map(filled).collect();
        let odd = filled::<65>(1);
        let long = filled::<5000>(2);
        for (byte, key) in (0..).zip(&keys) {
            assert_eq!(key.expose(), &[byte; 32]);
        }
        assert!(odd.expose().iter().all(|&byte| byte == 1));
        assert!(long.expose().iter().all(|&byte| byte == 2));
    }
}

#[test]
fn a_secret_that_was_not_finished_is_wiped() {
    #[derive(Debug, PartialEq)]
    struct Unfinished;
    impl From<SecretError> for Unfinished {
        fn from(error: SecretError) -> Self {
            panic!("{error}")
        }
    }
    // A length that no other test uses, so that the slot is the same each time.
    const LEN: usize = 300;
    for _ in 0..2 {
        let refused = Secret::<LEN>::new(|bytes| {
            assert_eq!(bytes, &[0; LEN]);
            bytes.fill(1);
            Err(Unfinished)
        });
        assert_eq!(refused.err(), Some(Unfinished));
        let panicked = catch_unwind(AssertUnwindSafe(|| {
            Secret::<LEN>::new::<SecretError>(|bytes| {
                assert_eq!(bytes, &[0; LEN]);
                bytes.fill(2);
                panic!("on purpose")
            })
        }));
        assert!(panicked.is_err());
    }
}

#[test]
fn debug_shows_no_byte() {
    assert_eq!(format!("{:?}", filled::<32>(77)), "Secret { .. }");
}
