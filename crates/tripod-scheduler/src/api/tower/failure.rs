//! The response that an HTTP or gRPC client gets when its request is refused or stopped.
//!
//! The headers follow the document "gRPC over HTTP2".

use std::fmt::Display;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Response, StatusCode};

use crate::reports::error::{SubmitError, TaskError};

/// The value of `Retry-After`. It is short, because a retry that comes too early can wait in the
/// scheduler's queue.
const RETRY_AFTER_SECONDS: u16 = 1;

/// The class of a failure. The values are gRPC status codes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Code {
    DeadlineExceeded = 4,
    ResourceExhausted = 8,
    Internal = 13,
    Unavailable = 14,
}

pub(super) trait RequestFailure: Display + Clone + Send + Sync + 'static {
    fn code(&self) -> Code;
}

impl RequestFailure for SubmitError {
    fn code(&self) -> Code {
        match self {
            Self::QueueFull { .. }
            | Self::BodiesFull { .. }
            | Self::Overloaded { .. }
            | Self::ShuttingDown => Code::Unavailable,
            Self::Unsatisfiable { .. } => Code::ResourceExhausted,
            _ => Code::Internal,
        }
    }
}

impl RequestFailure for TaskError {
    fn code(&self) -> Code {
        match self {
            Self::HeapLimit { .. } | Self::Unsatisfiable { .. } => Code::ResourceExhausted,
            Self::Refused(refusal) => refusal.code(),
            Self::TimedOut { .. } | Self::Expired => Code::DeadlineExceeded,
            _ => Code::Unavailable,
        }
    }
}

/// Whether the request is a gRPC call. gRPC-Web does not count, because it sends its status in the
/// body.
pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    let rest =
        headers.get(CONTENT_TYPE).and_then(|it| it.as_bytes().strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';', ..]))
}

pub(super) fn response(error: impl RequestFailure, is_grpc: bool) -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    if is_grpc {
        *response.headers_mut() = grpc_status(&error);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    } else {
        *response.status_mut() = match error.code() {
            Code::DeadlineExceeded | Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Code::ResourceExhausted | Code::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        if response.status() == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(RETRY_AFTER, RETRY_AFTER_SECONDS.into());
        }
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        *response.body_mut() = format!("{error}\n").into();
    }
    response.extensions_mut().insert(error);
    response
}

pub(super) fn grpc_status(error: &impl RequestFailure) -> HeaderMap {
    let encode = |byte: u8| match byte {
        b' '..=b'~' if byte != b'%' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    let message: String = error.to_string().bytes().map(encode).collect();
    let mut headers = HeaderMap::new();
    headers.insert("grpc-status", (error.code() as u16).into());
    headers.insert("grpc-message", message.try_into().expect("it is printable ASCII"));
    headers
}
