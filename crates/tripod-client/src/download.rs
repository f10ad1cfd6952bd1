//! Reads a long response, such as a backup, from blocking code.

use std::io::{self, Read};

use axum::body::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use tokio::runtime::Runtime;

use crate::{Client, ClientError};

/// The bytes of a response, as they arrive. A read error contains a [`ClientError`].
#[allow(missing_debug_implementations, reason = "the stream has none")]
pub struct Download {
    parts: BoxStream<'static, Result<Bytes, ClientError>>,
    part: Bytes,
    runtime: Runtime,
}

impl Download {
    /// Sends a GET request; `runtime` drives the connection during each read.
    pub fn start(client: &Client, path: &str, runtime: Runtime) -> Result<Self, ClientError> {
        let parts = runtime.block_on(client.stream(path))?.fuse().boxed();
        Ok(Self { parts, part: Bytes::new(), runtime })
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() {
            let Some(part) = self.runtime.block_on(self.parts.next()) else { return Ok(0) };
            self.part = part.map_err(io::Error::other)?;
        }
        let len = buffer.len().min(self.part.len());
        buffer[..len].copy_from_slice(&self.part.split_to(len));
        Ok(len)
    }
}
