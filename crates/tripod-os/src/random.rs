//! Random bytes for secrets.

use std::io;

use rustix::rand::{GetRandomFlags, getrandom};

/// Fills `bytes`, of which there must be at most 256: the kernel then never returns fewer.
pub fn fill(bytes: &mut [u8]) -> io::Result<()> {
    assert!(bytes.len() <= 256);
    getrandom(bytes, GetRandomFlags::empty())?;
    Ok(())
}
