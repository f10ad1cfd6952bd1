//! A service whose handlers submit tasks, beside other tasks that wait for as long as it lives.

use std::future::pending;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::routing::post;
use futures_util::future::{BoxFuture, try_join_all};
use serde_json::Value;
use tripod::Tripod;

use super::{Answer, ROUTE, failure};
use crate::Result;
use crate::work::{digest, query_database};

/// More than there are processors.
const LONG_POLLS: usize = 16;
const MAILS_OF_AN_UPLOAD: usize = 4;

/// Sends mails about the uploaded orders, each in a task of its own.
pub fn routes(tripod: Option<Tripod>) -> Result<Router> {
    for _ in 0..LONG_POLLS {
        drop(spawn(tripod.as_ref(), pending::<()>())?);
    }
    Ok(Router::new().route(ROUTE, post(upload)).with_state(tripod))
}

async fn upload(State(tripod): State<Option<Tripod>>, body: Bytes) -> Answer<String> {
    let mut orders: Vec<Value> = serde_json::from_slice(&body).map_err(failure)?;
    let mut mails = Vec::new();
    for left in (0..MAILS_OF_AN_UPLOAD).rev() {
        let part = orders.split_off(orders.len() * left / (left + 1));
        mails.push(spawn(tripod.as_ref(), send(part)).map_err(failure)?);
    }
    let receipts = try_join_all(mails).await.map_err(failure)?;
    Ok(receipts.into_iter().collect::<Result<Vec<_>>>().map_err(failure)?.join("+"))
}

async fn send(orders: Vec<Value>) -> Result<String> {
    let text = serde_json::to_vec_pretty(&orders)?;
    query_database().await;
    Ok(digest(&text))
}

/// Starts `work` as a task of Tripod or of tokio, and returns a future for its result.
fn spawn<T: Send + 'static>(
    tripod: Option<&Tripod>,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<BoxFuture<'static, Result<T>>> {
    Ok(if let Some(tripod) = tripod {
        let handle = tripod.submit(work)?;
        Box::pin(async { Ok(handle.await?) })
    } else {
        let handle = tokio::spawn(work);
        Box::pin(async { Ok(handle.await?) })
    })
}
