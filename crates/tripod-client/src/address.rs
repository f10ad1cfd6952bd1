//! The address of a server, and lists of addresses for the members of a cluster.

use std::fmt;
use std::path::PathBuf;

use axum::http::Uri;

#[derive(Debug, thiserror::Error)]
#[error("invalid server address {0:?}; write http://HOST:PORT, https://HOST or unix:PATH")]
pub struct InvalidAddress(String);

/// Where a server listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// A socket in the file system.
    Socket(PathBuf),
    Network {
        is_tls: bool,
        /// An IP address without brackets, or a name.
        host: String,
        port: u16,
        /// The path before `/v1`, for a server behind a proxy; without a trailing slash.
        prefix: String,
    },
}

fn parse(text: &str) -> Option<Address> {
    if let Some(path) = text.strip_prefix("unix:") {
        // `unix:///run/...` is valid as well.
        let path = path.trim_prefix("//");
        return (!path.is_empty()).then(|| Address::Socket(path.into()));
    }
    let uri: Uri = text.parse().ok()?;
    let is_tls = match uri.scheme_str()? {
        "http" => false,
        "https" => true,
        _ => return None,
    };
    let host = uri.host()?.trim_matches(['[', ']']).to_owned();
    let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    let prefix = uri.path().trim_end_matches('/').to_owned();
    // This refuses `http://a,b`: each address of a list needs its own scheme.
    let is_one = !uri.authority()?.as_str().contains(',');
    (!host.is_empty() && is_one && uri.query().is_none()).then_some(Address::Network {
        is_tls,
        host,
        port,
        prefix,
    })
}

impl Address {
    /// Parses one or more addresses. A path may contain commas, so only a comma before a scheme is
    /// a separator.
    pub fn parse_list(text: &str) -> Result<Vec<Address>, InvalidAddress> {
        if let Some(Address::Socket(path)) = parse(text)
            && path.exists()
        {
            return Ok(vec![Address::Socket(path)]);
        }
        let begins_address = |rest: &str| {
            let rest = rest.trim_start().to_ascii_lowercase();
            ["http://", "https://", "unix:"].iter().any(|scheme| rest.starts_with(scheme))
        };
        let mut parts: Vec<String> = Vec::new();
        for piece in text.split(',') {
            match parts.last_mut() {
                Some(part) if !begins_address(piece) => part.extend([",", piece]),
                _ => parts.push(piece.to_owned()),
            }
        }
        let is_padding = |c: char| c == ',' || c == '\u{feff}' || c.is_whitespace();
        let parse_part = |part: &String| {
            let part = if parts.len() > 1 { part.trim_matches(is_padding) } else { part };
            parse(part).ok_or_else(|| InvalidAddress(part.to_owned()))
        };
        parts.iter().map(parse_part).collect()
    }

    /// The value of the header `Host`.
    pub(crate) fn authority(&self) -> String {
        match self {
            Self::Socket(_) => "localhost".to_owned(),
            Self::Network { host, port, .. } if host.contains(':') => format!("[{host}]:{port}"),
            Self::Network { host, port, .. } => format!("{host}:{port}"),
        }
    }

    /// The path before `/v1`.
    pub(crate) fn prefix(&self) -> &str {
        match self {
            Self::Socket(_) => "",
            Self::Network { prefix, .. } => prefix,
        }
    }

    /// Whether this is a Unix socket. Only then is the server known to run on this machine, so that
    /// commands can use the client's working directory.
    pub const fn is_local(&self) -> bool {
        matches!(self, Self::Socket(_))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => path.display().fmt(f),
            Self::Network { is_tls, prefix, .. } => {
                let scheme = if *is_tls { "https" } else { "http" };
                write!(f, "{scheme}://{}{prefix}", self.authority())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed_and_formatted() {
        for (text, shown) in [
            ("http://localhost:8747", "http://localhost:8747"),
            ("https://tasks.example/", "https://tasks.example:443"),
            ("https://tasks.example/a/b/", "https://tasks.example:443/a/b"),
            ("http://[::1]:80", "http://[::1]:80"),
            ("unix:/run/a b.sock", "/run/a b.sock"),
            ("unix:///run/x.sock", "/run/x.sock"),
        ] {
            assert_eq!(parse(text).map(|address| address.to_string()).as_deref(), Some(shown));
        }
    }

    #[test]
    fn only_a_comma_before_a_scheme_parts_a_list() {
        let shown = |text| {
            Address::parse_list(text).map(|all| Vec::from_iter(all.iter().map(Address::to_string)))
        };
        assert_eq!(shown("unix:/run/a,b, c.sock").unwrap(), ["/run/a,b, c.sock"]);
        assert_eq!(shown("http://a/x,y").unwrap(), ["http://a:80/x,y"]);
        assert_eq!(
            shown("http://a:1, HTTPS://b,unix:/c,d,,http://e,\r\n").unwrap(),
            ["http://a:1", "https://b:443", "/c,d", "http://e:80"]
        );
        for text in ["http://a,b", "http://a:1,b:2", "http://a,http://"] {
            assert!(shown(text).is_err(), "{text}");
        }
    }

    #[test]
    fn invalid_addresses_are_refused() {
        for text in
            ["", "localhost:8747", "ftp://x", "http://", "unix:", "/run/x.sock", "http://x/?a=b"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
