//! Appending to a buffer from readers and through [`Write`].
//!
//! Data is appended after the visible bytes, directly in the buffer's memory, up to the capacity.
//! Nothing is allocated or moved. Reading needs no code here: a slice implements `Read`, and a
//! `Cursor` keeps a position.

use std::io::{self, Read, Write};

use super::Buffer;

impl Buffer {
    /// Reads once from `reader` and appends the data; returns how many bytes were added.
    ///
    /// 0 means that the reader is at its end or the buffer is full;
    /// [`spare_capacity`](Self::spare_capacity) tells which. The equivalent with tokio is
    /// `AsyncReadExt::read_buf(&mut buffer)`.
    ///
    /// # Errors
    /// The reader's error. The visible bytes are then unchanged.
    ///
    /// # Panics
    /// If the reader reports more bytes than it had room for.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let mut buffer = memory.acquire_empty(4096)?;
    /// let mut file = std::fs::File::open("Cargo.toml")?;
    /// while buffer.read_from(&mut file)? > 0 {}
    /// assert!(buffer.len() < buffer.capacity(), "the file may be longer than the buffer");
    /// assert!(buffer.starts_with(b"[package]"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// With tokio:
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// use tokio::io::AsyncReadExt;
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let memory = MemoryManager::builder().build()?;
    /// # let (mut socket, mut peer) = tokio::io::duplex(64);
    /// # tokio::io::AsyncWriteExt::write_all(&mut peer, b"hello").await?;
    /// # drop(peer);
    /// let mut buffer = memory.acquire_empty(4096)?;
    /// while socket.read_buf(&mut buffer).await? > 0 {}
    /// assert_eq!(&buffer[..], b"hello");
    /// # Ok(())
    /// # }
    /// ```
    pub fn read_from(&mut self, reader: &mut (impl Read + ?Sized)) -> io::Result<usize> {
        let spare = self.spare_capacity();
        let room = spare.len();
        if room == 0 {
            return Ok(0);
        }
        let added = reader.read(spare)?;
        assert!(added <= room, "the reader reported {added} bytes, but had room for {room}");
        self.set_len(self.len() + added);
        Ok(added)
    }
}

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
