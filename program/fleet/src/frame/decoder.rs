//! Finds frames in a stream of bytes.

use std::io;

use serde::de::DeserializeOwned;
use tokio::net::unix::pipe;
use tripod_os::process::pipes;

use super::PAYLOAD_BYTES_MAX;

/// The buffer grows from the first size to the second while reads fill it. A thousand idle workers
/// need little.
const READ_BYTES: [usize; 2] = [4 << 10, 256 << 10];

/// A pipe is enlarged once a single read returns this much. Not all pipes are enlarged, since a
/// user may have only a few dozen large pipes.
const BUSY_BYTES: usize = 64 << 10;

/// The size limit for the frames that one side accepts. A longer frame is an error.
#[derive(Debug, Clone, Copy)]
pub struct FrameLimits {
    line_bytes: usize,
}

impl FrameLimits {
    pub const OF_WORKER: Self = Self { line_bytes: 64 << 10 };
    /// The limit for frames from the client. It is large because a line holds the arguments of a
    /// command, in up to six characters for each byte.
    pub const OF_CLIENT: Self = Self { line_bytes: 64 << 20 };
}

#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    #[error("a frame is longer than {0} bytes")]
    TooLong(usize),
    #[error(
        "a frame does not begin with its length, or does not end there; perhaps a login script has left a program that prints"
    )]
    Framing,
    #[error("a frame is invalid: {0}")]
    Json(#[from] serde_json::Error),
}

#[derive(Debug)]
pub struct Decoder {
    limits: FrameLimits,
    /// The bytes that are not decoded yet are `bytes[start..end]`.
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    is_busy: bool,
    /// The total length of the frames that were taken.
    position: u64,
    /// The position that was last confirmed to the other side.
    confirmed: u64,
}

impl Decoder {
    pub fn new(limits: FrameLimits) -> Self {
        Self {
            limits,
            bytes: vec![0; READ_BYTES[0]],
            start: 0,
            end: 0,
            is_busy: false,
            position: 0,
            confirmed: 0,
        }
    }

    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Notes that the next frame continues the stream of an earlier connection at `position`.
    pub(crate) fn continue_at(&mut self, position: u64) {
        self.position = position;
        self.confirmed = position;
    }

    /// The position to tell the other side, if it has advanced by more than `bytes_min` since the
    /// last time.
    pub(crate) fn position_to_confirm(&mut self, bytes_min: u64) -> Option<u64> {
        (self.position - self.confirmed > bytes_min).then(|| {
            self.confirmed = self.position;
            self.position
        })
    }

    /// Whether the bytes that have not been decoded yet end with `text`.
    pub(crate) fn ends_with(&self, text: &str) -> bool {
        self.bytes[self.start..self.end].ends_with(text.as_bytes())
    }

    /// Waits for one frame. `None` if the stream ends or is invalid.
    pub(crate) async fn next_frame<T: DeserializeOwned>(
        &mut self,
        pipe: &pipe::Receiver,
    ) -> Option<T> {
        loop {
            if let Some((frame, _)) = self.frame().ok()? {
                return Some(frame);
            }
            self.read(pipe).await.then_some(())?;
        }
    }

    /// Lets `read` add bytes, and returns their number.
    pub fn fill(&mut self, read: impl FnOnce(&mut [u8]) -> io::Result<usize>) -> io::Result<usize> {
        let was_full = self.end == self.bytes.len();
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        if self.end == self.bytes.len() || (was_full && self.bytes.len() < READ_BYTES[1]) {
            self.bytes.resize(2 * self.bytes.len(), 0);
        }
        let len = read(&mut self.bytes[self.end..])?;
        self.end += len;
        Ok(len)
    }

    /// Waits for more bytes; false at the end of the stream. Cancel-safe.
    pub(crate) async fn read(&mut self, pipe: &pipe::Receiver) -> bool {
        // A stream that is always ready must not keep the other tasks from running.
        tokio::task::coop::consume_budget().await;
        while pipe.readable().await.is_ok() {
            match self.fill(|room| pipe.try_read(room)) {
                Ok(len) if len >= BUSY_BYTES && !self.is_busy => {
                    self.is_busy = true;
                    pipes::enlarge(pipe);
                    return true;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read.is_ok_and(|len| len > 0),
            }
        }
        false
    }

    /// Takes the next line, for plain text: what comes before the frames, or the standard error of
    /// a carrier. A line that is too long is returned in parts.
    pub(crate) fn line(&mut self) -> Option<&[u8]> {
        let rest = &self.bytes[self.start..self.end];
        let too_long = (rest.len() > self.limits.line_bytes).then_some(self.limits.line_bytes);
        let len = memchr::memchr(b'\n', rest).or(too_long)?;
        self.start += len + 1;
        Some(&rest[..len])
    }

    /// Takes the next frame and its payload, if all of it has arrived.
    pub fn frame<T: DeserializeOwned>(&mut self) -> Result<Option<(T, &[u8])>, FrameError> {
        let rest = &self.bytes[self.start..self.end];
        let line_bytes = self.limits.line_bytes;
        let Some(len) = memchr::memchr(b'\n', &rest[..rest.len().min(line_bytes)]) else {
            return if rest.len() < line_bytes {
                Ok(None)
            } else {
                Err(FrameError::TooLong(line_bytes))
            };
        };
        let line = &rest[..len];
        let rest = &rest[len + 1..];
        let (digits, json) = line.split_at(memchr::memchr(b' ', line).ok_or(FrameError::Framing)?);
        let payload_bytes = str::from_utf8(digits).ok().and_then(|text| text.parse().ok());
        let payload_bytes: usize = payload_bytes.ok_or(FrameError::Framing)?;
        if payload_bytes > PAYLOAD_BYTES_MAX {
            return Err(FrameError::TooLong(PAYLOAD_BYTES_MAX));
        }
        match rest.get(payload_bytes) {
            None => Ok(None),
            Some(b'\n') => {
                self.start += len + payload_bytes + 2;
                self.position += (len + payload_bytes + 2) as u64;
                Ok(Some((serde_json::from_slice(json)?, &rest[..payload_bytes])))
            }
            Some(_) => Err(FrameError::Framing),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::io::Read;
    use std::os::unix::ffi::OsStringExt;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::super::{Bytes, encode};
    use super::*;

    fn decode(mut stream: &[u8], step: u64) -> Result<Vec<(Bytes, Vec<u8>)>, FrameError> {
        let mut decoder = Decoder::new(FrameLimits::OF_WORKER);
        let mut frames = Vec::new();
        while decoder.fill(|room| (&mut stream).take(step).read(room)).unwrap() > 0 {
            while let Some((frame, payload)) = decoder.frame()? {
                frames.push((frame, payload.to_vec()));
            }
        }
        Ok(frames)
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn frames_come_back_however_the_stream_is_cut(
            frames in vec((vec(any::<u8>(), 0..9), vec(any::<u8>(), 0..6000)), 0..5),
            step in 1..9000_u64,
        ) {
            let frames = Vec::from_iter(frames.into_iter().map(|(name, payload)| (Bytes(OsString::from_vec(name)), payload)));
            let mut stream = Vec::new();
            frames.iter().for_each(|(name, payload)| encode(&mut stream, name, payload));
            prop_assert_eq!(decode(&stream, step).unwrap(), frames);
        }
    }

    #[test]
    fn what_is_no_frame_or_too_long_is_refused_at_once() {
        let endless = format!("0 \"{}", "x".repeat(70_000));
        for (stream, problem) in [
            ("Welcome!\n", "begin with its length"),
            ("1 \"\"\nab\n", "does not end there"),
            ("65537 \"\"\n", "longer than 65536"),
            ("0 {\n\n", "invalid"),
            (&endless, "longer than 65536"),
        ] {
            let error = decode(stream.as_bytes(), 1000).unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }
}
