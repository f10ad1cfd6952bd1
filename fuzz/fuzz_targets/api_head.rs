//! Any bytes as the headers `Host` and `Origin` of a request to `tripod serve`. If the server takes
//! them for this machine, browsers do too; otherwise a page of another site could use a server
//! without tokens.
//!
//! Run by `cargo +nightly fuzz run api_head`; the inputs to begin with are in `fuzz/seeds`.
#![no_main]

use libfuzzer_sys::fuzz_target;
use url::{Host, Url};

#[path = "../../program/server/src/access/origin.rs"]
mod origin;

/// The part before the first line feed is the host, the rest is the origin.
fuzz_target!(|bytes: &[u8]| {
    let end = bytes.iter().position(|byte| *byte == b'\n').unwrap_or(bytes.len());
    let host = &bytes[..end];
    let origin = &bytes[(end + 1).min(bytes.len())..];
    if !origin::is_loopback(host) {
        return;
    }
    let host_text = std::str::from_utf8(host).expect("a name of this machine is text");
    if !host.is_empty()
        && let Ok(url) = Url::parse(&format!("http://{host_text}/"))
    {
        assert!(is_this_machine(&url), "{host_text:?} is {url}");
    }
    if origin::is_from(origin, host) {
        let origin = std::str::from_utf8(origin).expect("it ends with the host");
        let url = Url::parse(origin);
        assert!(url.is_err() || url.as_ref().is_ok_and(is_this_machine), "{origin:?} is {url:?}");
    }
});

fn is_this_machine(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}
