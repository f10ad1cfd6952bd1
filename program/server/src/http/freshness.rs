//! Lets a client accept old data from a member. By default, a member answers only once it has every
//! change that any member acknowledged before the request, including changes of tokens.

use axum::http::{HeaderMap, Uri};
use tripod::queue::cluster::Cluster;
use tripod_api::{Problem, QueryError};
use tripod_text::units::whole_ms;

use crate::problems::malformed;

/// Removes the parameter `stale` from a request, and returns its value.
pub(crate) fn take_stale(uri: &mut Uri) -> Result<bool, Problem> {
    let pairs = uri.query().unwrap_or_default().split('&');
    let Some(value) = pairs.clone().find_map(|pair| pair.strip_prefix("stale=")) else {
        return Ok(false);
    };
    let is_stale = value
        .parse()
        .map_err(|_| malformed(QueryError::invalid("stale", value, "write true or false")))?;
    let rest: Vec<_> = pairs.filter(|pair| !pair.starts_with("stale=")).collect();
    *uri = format!("{}?{}", uri.path(), rest.join("&")).parse().expect("these are parts of a URI");
    Ok(is_stale)
}

/// Adds headers with the index of the member's last change and, for a stale response, its maximum
/// age.
pub(crate) fn describe(cluster: &Cluster, is_stale: bool, headers: &mut HeaderMap) {
    headers.insert("tripod-index", cluster.index().into());
    if is_stale && let Some(age) = cluster.staleness() {
        headers.insert("tripod-stale-ms", whole_ms(age).into());
    }
}
