//! A transport over HTTP/1.1.

use std::io::Read;
use std::time::{Duration, SystemTime};

use percent_encoding::percent_decode_str;
use ureq::config::ConfigBuilder;
use ureq::typestate::AgentScope;

use super::{
    Response, Transport, TransportError, basic_authorization, split_at_credentials,
    without_password,
};

/// The most bytes of a response body that are kept as the error message.
const MESSAGE_BYTES_MAX: u64 = 1024;

/// Sends requests over HTTP, with persistent connections.
///
/// With the feature `https`, an address may begin with `https://`. The server's certificate must
/// then come from an authority that the system trusts, or from one in the file that `SSL_CERT_FILE`
/// names. For proxies, implement [`Transport`].
///
/// An address may hold a user name and a password, as in `https://me:secret@host`. They are
/// percent-decoded as by curl: `%2F` is a slash, and a `%` without two hexadecimal digits is
/// itself. A header `Authorization` takes precedence.
#[derive(Debug)]
pub struct HttpTransport {
    agent: ureq::Agent,
}

impl HttpTransport {
    /// Creates a transport with this timeout for a whole request, from name resolution to the end
    /// of the response.
    #[must_use]
    pub fn new(timeout: Duration) -> Self {
        let config = config(timeout);
        #[cfg(feature = "https")]
        let config = config.tls_config(super::tls::trusting_system());
        Self { agent: config.build().new_agent() }
    }

    /// Like [`new`](Self::new), but trusts only the authorities in `pem`, the contents of a file of
    /// certificates.
    ///
    /// # Errors
    /// If `pem` is damaged or contains no certificate.
    #[cfg(feature = "https")]
    pub fn trusting(timeout: Duration, pem: &[u8]) -> Result<Self, super::CertificateError> {
        let config = config(timeout).tls_config(super::tls::trusting_file(pem)?);
        Ok(Self { agent: config.build().new_agent() })
    }
}

fn config(timeout: Duration) -> ConfigBuilder<AgentScope> {
    ureq::Agent::config_builder()
        .timeout_global(Some(timeout))
        .http_status_as_error(false)
        .max_redirects(0)
        .max_redirects_will_error(false)
        .proxy(None)
        .user_agent(concat!("tripod-metrics/", env!("CARGO_PKG_VERSION")))
}

impl Default for HttpTransport {
    /// Creates a transport with a timeout of 10 seconds.
    fn default() -> Self {
        Self::new(Duration::from_secs(10))
    }
}

impl Transport for HttpTransport {
    fn post(
        &mut self,
        url: &str,
        headers: &[(String, String)],
        body: &[u8],
    ) -> Result<Response, TransportError> {
        let mut request = self.agent.post(url);
        for (name, value) in headers {
            request = request.header(name, value);
        }
        // Without this header, `ureq` would send the credentials as they are written.
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("authorization"))
            && let Some(value) = authorization_in(url)
        {
            request = request.header("Authorization", value);
        }
        let failed = |reason| TransportError { url: without_password(url), reason };
        let is_https = url.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"));
        if is_https && cfg!(not(feature = "https")) {
            return Err(failed("HTTPS needs the feature `https` of tripod".to_owned()));
        }
        let mut answer = request.send(body).map_err(|error| failed(error.to_string()))?;
        let header = |name| answer.headers().get(name).and_then(|value| value.to_str().ok());
        let retry_after = header("retry-after")
            .and_then(|text| retry_after(text, header("date"), SystemTime::now()));
        // The status has arrived; if the body is cut off, only the message is shorter.
        let mut body = Vec::new();
        let _ = answer.body_mut().as_reader().take(MESSAGE_BYTES_MAX).read_to_end(&mut body);
        Ok(Response {
            status: answer.status().as_u16(),
            retry_after,
            message: String::from_utf8_lossy(&body).trim().to_owned(),
        })
    }
}

/// The value of the header `Authorization` for the user name and password in `url`, if it has them.
fn authorization_in(url: &str) -> Option<String> {
    let (_, credentials, _) = split_at_credentials(url)?;
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    Some(basic_authorization(Vec::from_iter(percent_decode_str(&format!("{user}:{password}")))))
}

/// Parses the delay in a `Retry-After` header, which gives seconds or a date (RFC 9110, 10.2.3). A
/// date is compared with the response's `Date` header, so that the receiver's own clock is used.
/// Without that header, it is compared with `now`.
fn retry_after(text: &str, date: Option<&str>, now: SystemTime) -> Option<Duration> {
    let text = text.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let until = httpdate::parse_http_date(text).ok()?;
    let since = date.and_then(|date| httpdate::parse_http_date(date).ok()).unwrap_or(now);
    Some(until.duration_since(since).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::oracle;

    #[test]
    fn a_delay_may_be_a_date() {
        let now = UNIX_EPOCH + Duration::from_secs(784_111_777);
        let after = |text, date| retry_after(text, date, now).map(|delay| delay.as_secs());
        assert_eq!(after(" 120 ", None), Some(120));
        assert_eq!(after("Sun, 06 Nov 1994 08:50:37 GMT", None), Some(60));
        assert_eq!(after("Sunday, 06-Nov-94 08:50:37 GMT", None), Some(60));
        let date = Some("Sun, 06 Nov 1994 08:50:27 GMT");
        assert_eq!(after("Sun, 06 Nov 1994 08:50:37 GMT", date), Some(10));
        assert_eq!(after("Sun, 06 Nov 1994 07:00:00 GMT", None), Some(0));
        assert_eq!(after("soon", None), None);
    }

    #[test]
    fn a_long_error_keeps_its_beginning() {
        let (port, _requests) =
            oracle::serve(|_| ("HTTP/1.1 400 Bad Request".to_owned(), vec![b'x'; 5000]));
        let url = format!("http://127.0.0.1:{port}/");
        let answer = HttpTransport::default().post(&url, &[], b"").unwrap();
        assert_eq!(answer.message, "x".repeat(1024));
    }

    #[test]
    fn the_answer_comes_back_whatever_its_status() {
        let (port, requests) = oracle::serve(|request| {
            let status = match request.head.split(' ').nth(1) {
                Some("/moved") => "302 Found\r\nLocation: /else",
                Some("/busy") => "429 Too Many Requests\r\nRetry-After: 7",
                _ => "204 No Content",
            };
            (format!("HTTP/1.1 {status}"), b" slowly, please\n".to_vec())
        });
        let mut transport = HttpTransport::default();
        let headers = [("X-Test".to_owned(), "one".to_owned())];
        let mut post = |path: &str| {
            let url = format!("http://127.0.0.1:{port}{path}");
            let answer = transport.post(&url, &headers, path.as_bytes()).unwrap();
            let request = requests.recv().unwrap();
            assert_eq!(request.header("x-test"), Some("one"));
            assert!(request.header("user-agent").unwrap().starts_with("tripod-metrics/"));
            assert_eq!(request.body, path.as_bytes());
            answer
        };
        assert_eq!(post("/moved").status, 302);
        let busy = post("/busy");
        assert_eq!((busy.status, busy.retry_after), (429, Some(Duration::from_secs(7))));
        assert_eq!(busy.message, "slowly, please");
    }

    #[test]
    fn credentials_in_the_address_are_decoded_as_by_curl() {
        let (port, requests) = oracle::serve(|_| ("HTTP/1.1 204 No Content".to_owned(), vec![]));
        let sent = |credentials: &str, headers: &[(String, String)]| {
            let url = format!("http://{credentials}127.0.0.1:{port}/a@b?c@d");
            HttpTransport::default().post(&url, headers, b"").unwrap();
            requests.recv().unwrap().header("authorization").map(str::to_owned)
        };
        for (written, meant) in [
            ("a%40b:p%2Fw%3a%25@", &b"a@b:p/w:%"[..]),
            ("me:%2541%FF%20@", b"me:%41\xff "),
            ("me:5%zz%4+:100%@", b"me:5%zz%4+:100%"),
            ("me:a@b@", b"me:a@b"),
            ("me@", b"me:"),
        ] {
            assert_eq!(sent(written, &[]), Some(basic_authorization(meant)), "{written}");
        }
        assert_eq!(sent("", &[]), None);
        let token = [("authorization".to_owned(), "Bearer t".to_owned())];
        assert_eq!(sent("me:secret@", &token).as_deref(), Some("Bearer t"));
    }

    #[test]
    fn an_unreachable_receiver_is_named() {
        let mut transport = HttpTransport::new(Duration::from_secs(5));
        let error = transport.post("http://127.0.0.1:1/api", &[], b"").unwrap_err();
        assert!(
            error.to_string().starts_with("no response from http://127.0.0.1:1/api: "),
            "{error}"
        );
        assert!(transport.post("https://127.0.0.1:1/", &[], b"").is_err());
    }
}
