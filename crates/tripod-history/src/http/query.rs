//! The routes that run queries.

use std::time::Duration;

use axum::extract::{Request, State};

use super::answer::{Data, ErrorResponse, RouteResult};
use super::lookup::span;
use super::parameters::{Parameters, duration_ms, time_ms};
use super::{Api, SeriesExemplars, json};
use crate::matcher::Matcher;
use crate::promql::{ErrorKind, selectors};

pub(super) async fn instant(State(api): State<Api>, request: Request) -> RouteResult {
    let parameters = Parameters::of(request).await?;
    let time_ms = match parameters.get("time") {
        "" => (api.now)(),
        text => time_ms(text).map_err(|error| {
            ErrorResponse::bad_data(format!("Invalid time value for 'time': {error}")).about("time")
        })?,
    };
    let timeout = timeout(&api, &parameters)?;
    let text = parameters.get("query").to_owned();
    let work = move |api: Api| {
        let value = api.engine.instant(&*api.source, &text, time_ms).map_err(|error| {
            let about_query = error.kind() == ErrorKind::BadQuery;
            let failure = ErrorResponse::from(error);
            if about_query { failure.about("query") } else { failure }
        })?;
        Ok(Data(json::query_value(&value)))
    };
    api.run(timeout, work).await
}

pub(super) async fn range(State(api): State<Api>, request: Request) -> RouteResult {
    let parameters = Parameters::of(request).await?;
    let moment = |name| {
        time_ms(parameters.get(name)).map_err(|error| ErrorResponse::from(error).about(name))
    };
    let start_ms = moment("start")?;
    let end_ms = moment("end")?;
    if end_ms < start_ms {
        let message = "end timestamp must not be before start time";
        return Err(ErrorResponse::bad_data(message).about("end"));
    }
    let step_ms = duration_ms(parameters.get("step"))
        .map_err(|error| ErrorResponse::from(error).about("step"))?;
    if step_ms <= 0 {
        let message = "zero or negative query resolution step widths are not accepted. Try a positive integer";
        return Err(ErrorResponse::bad_data(message).about("step"));
    }
    let timeout = timeout(&api, &parameters)?;
    let text = parameters.get("query").to_owned();
    let work = move |api: Api| {
        let value = api.engine.range(&*api.source, &text, start_ms, end_ms, step_ms)?;
        Ok(Data(json::query_value(&value)))
    };
    api.run(timeout, work).await
}

/// The exemplars of all series in a query.
pub(super) async fn exemplars(State(api): State<Api>, request: Request) -> RouteResult {
    let parameters = Parameters::of(request).await?;
    let (start_ms, end_ms) = span(&parameters)?;
    let selectors = selectors(parameters.get("query"))?;
    let timeout = api.timeout;
    let work = move |api: Api| {
        let is_wanted = |series: &SeriesExemplars| {
            let matches =
                |matchers: &Vec<Matcher>| matchers.iter().all(|own| own.matches(&series.labels));
            selectors.iter().any(matches)
        };
        let mut found: Vec<_> = (api.exemplars)().into_iter().filter(is_wanted).collect();
        for series in &mut found {
            series.exemplars.retain(|own| (start_ms..=end_ms).contains(&own.time_ms));
        }
        found.retain(|series| !series.exemplars.is_empty());
        let mut out = String::new();
        json::list(&mut out, &found, json::series_exemplars);
        Ok(Data(out))
    };
    api.run(timeout, work).await
}

/// The time limit of the query: the limit that the request asks for, but at most the API's own
/// limit.
fn timeout(api: &Api, parameters: &Parameters) -> Result<Duration, ErrorResponse> {
    let text = parameters.get("timeout");
    if text.is_empty() {
        return Ok(api.timeout);
    }
    let ms = duration_ms(text).map_err(|error| ErrorResponse::from(error).about("timeout"))?;
    Ok(api.timeout.min(Duration::from_millis(ms.max(0).unsigned_abs())))
}
