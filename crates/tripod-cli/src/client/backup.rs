//! Fetches a backup from a server.

use std::io::{self, Read};

use axum::body::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use tokio::runtime::{Builder, Runtime};

use super::server::Server;
use super::{ClientError, ServerArgs};
use crate::serve::backup::ROUTE;

/// The bytes of a backup, as they arrive. An error of reading has a [`ClientError`] inside.
pub(crate) struct Download {
    parts: BoxStream<'static, Result<Bytes, ClientError>>,
    part: Bytes,
    runtime: Runtime,
}

impl Download {
    pub(crate) fn begin(server: &ServerArgs) -> Result<Self, ClientError> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime =
            runtime.map_err(|error| ClientError::Failed(format!("cannot start: {error}")))?;
        let parts = runtime.block_on(Server::find(server)?.stream(ROUTE))?.fuse().boxed();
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
