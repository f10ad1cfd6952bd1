//! Carries the requests of a [`RemoteQueue`](tripod::queue::RemoteQueue), which does its own
//! retries.

use std::pin::Pin;

use axum::body::Bytes;
use axum::http::Method;
use tripod::queue::{QueueError, Transport};
use tripod_api::RawValue;

use crate::{Client, ClientError};

impl Transport for Client {
    fn send<'a>(
        &'a self,
        method: &'static str,
        path: &'a str,
        body: &'a [u8],
    ) -> Pin<Box<dyn Future<Output = Result<Vec<u8>, QueueError>> + Send + 'a>> {
        let answer = async move {
            let method = Method::try_from(method).map_err(axum::http::Error::from)?;
            let json: Box<RawValue> =
                self.request_json(method, path, Bytes::copy_from_slice(body)).await?;
            Ok(Box::<str>::from(json).into_string().into_bytes())
        };
        Box::pin(async move { answer.await.map_err(to_queue_error) })
    }
}

fn to_queue_error(error: ClientError) -> QueueError {
    let detail = error.to_string();
    let status = match error {
        ClientError::Refused(problem) => problem.status,
        ClientError::NoToken => 401,
        // The token is not a valid header value. No server would accept it, so this is not an
        // outage.
        ClientError::InvalidHead(_) => 400,
        // A proxy has refused the request as too large. Other refusals by a proxy count as outages,
        // since they end when its server is back.
        ClientError::Unexpected { problem, .. } if problem.starts_with("413") => 413,
        _ => return QueueError::Unreachable(detail),
    };
    QueueError::Server { status, detail }
}
