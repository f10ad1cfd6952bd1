//! Checks the parameters in the path, the query and the headers of a request.

use axum::http::HeaderName;
use axum::http::request::Parts;
use tripod_api::{Problem, QueryError};

use super::limits::ExceededLimit;
use super::route::Parameter;
use crate::problems::malformed;

/// Refuses a parameter that the route does not have, a repeated one, and a bad number. Any of these
/// would otherwise be ignored, and a request might change tasks that its sender has not meant.
pub(crate) fn check_names(parameters: &[Parameter], query: &str) -> Result<(), Problem> {
    let known = || parameters.iter().filter(|known| known.location == "query");
    let mut seen = Vec::new();
    // A client that accepts old data says so in each of its reads.
    for (name, value) in form_urlencoded::parse(query.as_bytes()).filter(|it| it.0 != "stale") {
        let Some(Parameter { schema, .. }) = known().find(|known| known.name == name) else {
            let names = Vec::from_iter(known().map(|known| known.name)).join(", ");
            let names = if names.is_empty() { "none" } else { &names };
            return Err(malformed(format!(
                "unknown parameter `{name}`; known parameters: {names}"
            )));
        };
        if schema["type"] == "integer" && value.parse::<u64>().is_err() {
            return Err(malformed(QueryError::invalid(&name, &value, "write a whole number")));
        }
        if schema["type"] != "array" && seen.contains(&name) {
            return Err(malformed(format!("the parameter `{name}` may be given only once")));
        }
        seen.extend((schema["type"] != "array").then_some(name));
    }
    Ok(())
}

/// Checks the lengths of the parameters of a request; `in_path` is the value of the path parameter.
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
        let Some(index) = parameters.iter().position(is_named) else { continue };
        counts[index] += 1;
        parameters[index].limits.of_each().check_text(&name, &value)?;
    }
    let mut counted = parameters.iter().zip(counts);
    counted.try_for_each(|(known, count)| known.limits.check_count(known.name, count))
}
