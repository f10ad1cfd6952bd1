//! Appending to a buffer through [`Write`].
//!
//! Data is appended after the visible bytes, directly in the buffer's memory, up to the capacity.
//! Nothing is allocated or moved. Reading needs no code here: a slice implements `Read`, and a
//! `Cursor` keeps a position.

use std::io::{self, Write};

use super::Buffer;

/// Appends up to the capacity. Like a full slice, a full buffer accepts 0 bytes, so `write_all`
/// fails with [`WriteZero`](io::ErrorKind::WriteZero).
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// use std::io::Write;
///
/// let mut buffer = MemoryManager::builder().build()?.acquire_empty(64)?;
/// write!(buffer, "{} and {}", 1, 2)?;
/// assert_eq!(&buffer[..], b"1 and 2");
/// assert!(buffer.write_all(&[0; 64]).is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut spare = self.spare_capacity();
        let added = spare.write(bytes)?;
        self.set_len(self.len() + added);
        Ok(added)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
