//! The parameters of a request: from the URL and, for a POST, from the form in its body.

use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::{Method, header};

use super::BODY_BYTES_MAX;

/// Names and values in the given order.
#[derive(Debug, Default)]
pub(super) struct Parameters(Vec<(String, String)>);

/// Why a parameter is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ParameterError {
    #[error("cannot parse {0:?} to a valid timestamp")]
    Time(String),
    #[error("cannot parse {0:?} to a valid duration")]
    Duration(String),
    #[error("the request body cannot be read or exceeds {BODY_BYTES_MAX} bytes")]
    Body,
}

impl Parameters {
    /// Reads the parameters of a request. The parameters of the form come before the parameters of
    /// the URL.
    pub(super) async fn of(request: Request) -> Result<Self, ParameterError> {
        let mut parameters = Self::default();
        let (head, body) = request.into_parts();
        let is_form = head
            .headers
            .get(header::CONTENT_TYPE)
            .and_then(|kind| kind.to_str().ok())
            .is_some_and(|kind| kind.starts_with("application/x-www-form-urlencoded"));
        if head.method == Method::POST && is_form {
            let body = to_bytes(body, BODY_BYTES_MAX).await.map_err(|_| ParameterError::Body)?;
            parameters.add(&body);
        }
        parameters.add(head.uri.query().unwrap_or_default().as_bytes());
        Ok(parameters)
    }

    fn add(&mut self, form: &[u8]) {
        self.0.extend(form_urlencoded::parse(form).into_owned());
    }

    /// The first value of a parameter; empty if it is missing.
    pub(super) fn get(&self, name: &str) -> &str {
        self.all(name).next().unwrap_or_default()
    }

    /// All values of a parameter.
    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(own, _)| own == name).map(|(_, value)| &**value)
    }
}

/// Parses a time in seconds or RFC 3339, and returns milliseconds since 1970.
pub(super) fn time_ms(text: &str) -> Result<i64, ParameterError> {
    let bad = || ParameterError::Time(text.to_owned());
    if let Ok(seconds) = text.parse::<f64>() {
        let ms = (seconds * 1000.0).round();
        return (ms.abs() < 9e15).then_some(ms as i64).ok_or_else(bad);
    }
    text.parse().map(jiff::Timestamp::as_millisecond).map_err(|_| bad())
}

fn digits(text: &str) -> Option<i64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

/// Parses a duration in seconds or units such as `1h30m`, and returns milliseconds; may be 0 or
/// negative.
pub(super) fn duration_ms(text: &str) -> Result<i64, ParameterError> {
    let bad = || ParameterError::Duration(text.to_owned());
    if let Ok(seconds) = text.parse::<f64>() {
        let ms = seconds * 1000.0;
        return (ms.abs() < 9e15).then_some(ms as i64).ok_or_else(bad);
    }
    units_ms(text).ok_or_else(bad)
}

/// Parses a duration such as `1h30m` into milliseconds. Each unit may occur at most once, in
/// descending order from years to milliseconds.
fn units_ms(text: &str) -> Option<i64> {
    const UNITS: [(&str, i64); 7] = [
        ("y", 365 * 86_400_000),
        ("w", 7 * 86_400_000),
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("m", 60_000),
        ("s", 1_000),
        ("ms", 1),
    ];
    let mut rest = text;
    let mut units = &UNITS[..];
    let mut total_ms = 0_i64;
    while !rest.is_empty() {
        let unit_and_more = rest.trim_start_matches(|c: char| c.is_ascii_digit());
        let count = digits(&rest[..rest.len() - unit_and_more.len()])?;
        rest = unit_and_more.trim_start_matches(|c: char| c.is_ascii_alphabetic());
        let unit = &unit_and_more[..unit_and_more.len() - rest.len()];
        let place = units.iter().position(|(name, _)| *name == unit)?;
        total_ms = total_ms.checked_add(count.checked_mul(units[place].1)?)?;
        units = &units[place + 1..];
    }
    (!text.is_empty()).then_some(total_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_are_decoded() {
        let mut parameters = Parameters::default();
        parameters.add(b"query=a%2Bb+%7B%7D&match[]=x&match%5B%5D=%C3%A9&bad=%zz%4&empty");
        assert_eq!(parameters.get("query"), "a+b {}");
        assert_eq!(parameters.all("match[]").collect::<Vec<_>>(), ["x", "é"]);
        assert_eq!(parameters.get("bad"), "%zz%4");
        assert_eq!((parameters.get("empty"), parameters.get("missing")), ("", ""));
    }

    #[track_caller]
    fn time(text: &str, expected: Option<i64>) {
        assert_eq!(time_ms(text).ok(), expected, "{text}");
    }

    #[test]
    fn moments_are_seconds_or_rfc3339() {
        time("1700000000.1234", Some(1_700_000_000_123));
        time("-1.5", Some(-1500));
        time("1.7e9", Some(1_700_000_000_000));
        time("2023-11-14T22:13:20Z", Some(1_700_000_000_000));
        time("2023-11-14T23:43:20.25+01:30", Some(1_700_000_000_250));
        time("1969-12-31T23:59:59.999Z", Some(-1));
        for bad in [
            "",
            "now",
            "NaN",
            "Inf",
            "1e300",
            "2023-02-29T00:00:00Z",
            "2023-11-14",
            "2023-11-14T24:00:00Z",
            "2023-11-14T22:13:20",
            "2023-11-14T22:13:20+1:00",
            "2023-11-14T22:13:20.1.2Z",
            "２023-11-14T22:13:20Z",
        ] {
            time(bad, None);
        }
    }

    #[track_caller]
    fn duration(text: &str, expected: Option<i64>) {
        assert_eq!(duration_ms(text).ok(), expected, "{text}");
    }

    #[test]
    fn durations_are_seconds_or_units() {
        duration("15", Some(15_000));
        duration("0.25", Some(250));
        duration("1h30m", Some(5_400_000));
        duration("1y2w3d4h5m6s7ms", Some(33_019_506_007));
        duration("0", Some(0));
        for bad in ["", "m", "5x", "1m1h", "1m1m", "1.5h", "-1m", "999999999999y"] {
            duration(bad, None);
        }
    }
}
