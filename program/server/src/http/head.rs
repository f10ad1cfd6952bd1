//! Checks the lengths of the parameters in the path, the query and the headers of a request.

use axum::http::HeaderName;
use axum::http::request::Parts;

use super::limits::ExceededLimit;
use super::route::Parameter;

/// Checks the parameters of a request; `in_path` is the value of the path parameter.
pub(crate) fn check(
    parameters: &[Parameter],
    head: &Parts,
    in_path: &str,
) -> Result<(), ExceededLimit> {
    for parameter in parameters {
        match parameter.location {
            "path" => parameter.limits.check_text(parameter.name, in_path)?,
            "header" => {
                // Compare names directly. The parameter's name has capitals, which a lookup in the
                // map would first have to convert.
                let is_named =
                    |name: &HeaderName| name.as_str().eq_ignore_ascii_case(parameter.name);
                let values = head.headers.iter().filter(|(name, _)| is_named(name));
                for value in values.filter_map(|(_, value)| value.to_str().ok()) {
                    parameter.limits.check_text(parameter.name, value)?;
                }
            }
            _ => {}
        }
    }
    head.uri.query().map_or(Ok(()), |query| check_query(parameters, query))
}

/// Checks the parameters of a query. The values of a repeated parameter form a list.
fn check_query(parameters: &[Parameter], query: &str) -> Result<(), ExceededLimit> {
    let mut counts = vec![0; parameters.len()];
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        let is_named = |known: &Parameter| known.location == "query" && known.name == name;
        // Unknown parameters are refused later, when the query is parsed.
        let Some(index) = parameters.iter().position(is_named) else { continue };
        counts[index] += 1;
        parameters[index].limits.of_each().check_text(&name, &value)?;
    }
    let mut counted = parameters.iter().zip(counts);
    counted.try_for_each(|(known, count)| known.limits.check_count(known.name, count))
}
