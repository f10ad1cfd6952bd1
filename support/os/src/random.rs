//! Random bytes from the system, good enough for secrets.

use std::io;

pub fn fill(bytes: &mut [u8]) -> io::Result<()> {
    getrandom::fill(bytes).map_err(io::Error::other)
}
