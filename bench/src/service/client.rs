//! The clients: each sends its next request when it has the answer to the last one.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use fastrand::Rng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::{BYTES_MAX, BYTES_MIN, CONNECTIONS};

/// What the clients have seen.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// How long each answer took.
    pub(super) times: Vec<Duration>,
    pub(super) refused: u64,
}

/// Sends about `requests` requests over all connections.
///
/// # Errors
/// If a connection breaks, or an answer is wrong.
pub(super) async fn send(service: SocketAddr, requests: u64) -> io::Result<Seen> {
    let mut clients = JoinSet::new();
    for number in 0..CONNECTIONS {
        clients.spawn(client(service, number as u64, requests.div_ceil(CONNECTIONS as u64)));
    }
    let mut all = Seen::default();
    while let Some(seen) = clients.join_next().await {
        let Seen { times, refused } = seen??;
        all.times.extend(times);
        all.refused += refused;
    }
    Ok(all)
}

async fn client(service: SocketAddr, number: u64, requests: u64) -> io::Result<Seen> {
    let mut random = Rng::with_seed(number + 1);
    let mut stream = TcpStream::connect(service).await?;
    stream.set_nodelay(true)?;
    let mut seen = Seen::default();
    let mut text = Vec::new();
    for _ in 0..requests {
        let bytes = random.u64(BYTES_MIN..BYTES_MAX);
        let request = format!("GET /{bytes} HTTP/1.1\r\nhost: localhost\r\n\r\n");
        let begin = Instant::now();
        stream.write_all(request.as_bytes()).await?;
        text.clear();
        while !is_whole(&text) {
            if stream.read_buf(&mut text).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        seen.times.push(begin.elapsed());
        let text = String::from_utf8_lossy(&text);
        if text.starts_with("HTTP/1.1 503") {
            seen.refused += 1;
        } else if !text.ends_with(&format!("\r\n\r\n{}", 3 * bytes)) {
            return Err(io::Error::other(format!("{text:?} is no answer to {request:?}")));
        }
    }
    Ok(seen)
}

/// Whether an answer has arrived with its whole body.
fn is_whole(answer: &[u8]) -> bool {
    let answer = String::from_utf8_lossy(answer).to_ascii_lowercase();
    let Some((head, body)) = answer.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    length.is_none_or(|length| length.parse() == Ok(body.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_whole_with_the_last_byte_of_its_body() {
        let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n123";
        for end in 0..answer.len() {
            assert!(!is_whole(&answer[..end]), "{end}");
        }
        assert!(is_whole(answer));
    }
}
