//! Writes HTTP requests and reads their responses, without a client that could hide what is sent.

use std::io::{BufRead, BufReader, Read, Write};

use serde_json::Value;

pub(crate) const JSON: &str = "Content-Type: application/json\r\n";
pub(crate) const CLOSE: &str = "Connection: close\r\n";

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: Value,
}

/// Serializes a body. `null` becomes an empty text, because a route without a body may close the
/// connection before it arrives.
pub(crate) fn text(body: &Value) -> String {
    if body.is_null() { String::new() } else { body.to_string() }
}

/// The text of a request. Each of the `headers` ends its line; without one for the host, that is
/// `localhost`.
pub(crate) fn request(method: &str, path: &str, headers: &str, body: &str) -> String {
    head(method, path, &format!("Content-Length: {}\r\n{headers}", body.len())) + body
}

/// The head of a request, whose `headers` say how long its body is.
pub(crate) fn head(method: &str, path: &str, headers: &str) -> String {
    let host = if headers.contains("Host:") { "" } else { "Host: localhost\r\n" };
    format!("{method} {path} HTTP/1.1\r\n{host}{headers}\r\n")
}

/// Sends the only request of a connection, and reads the response.
pub(crate) fn ask(
    mut stream: impl Read + Write,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> Reply {
    let request = request(method, path, &format!("{CLOSE}{headers}"), body);
    stream.write_all(request.as_bytes()).unwrap();
    read(stream)
}

pub(crate) fn read(stream: impl Read) -> Reply {
    let mut stream = BufReader::new(stream);
    let mut text = String::new();
    // After the response to a body that is too large, reading fails.
    while stream.read_line(&mut text).is_ok_and(|len| len > 0) {}
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{text:?}"));
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    let body = serde_json::from_str(body).unwrap_or_else(|_| body.into());
    Reply { status, head: head.to_owned(), body }
}
