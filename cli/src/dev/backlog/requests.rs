//! Sends the backlog's writes. They are retried, and most of them are not traced.

use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use http_body_util::BodyExt as _;
use serde_json::Value;
use tokio::time::{sleep, timeout};
use trireme_inspect::access::Api;

use crate::dev::objects;

const MAX_ATTEMPTS: u32 = 30;
const RETRY_DELAY: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether a write, and all the work that follows from it, is recorded as a trace.
#[derive(Clone, Copy)]
pub(super) enum Tracing {
    On,
    Off,
}

/// The result of one request.
enum Attempt {
    Done,
    /// Another attempt can succeed, as it does once a replaced service is back.
    Unavailable(anyhow::Error),
    Refused(anyhow::Error),
}

/// Creates an object, unless it exists.
pub(super) async fn create(api: &Api, collection: &str, object: &Value, tracing: Tracing) -> anyhow::Result<()> {
    let body = Bytes::from(object.to_string());
    let result = retry(async || send(api, Method::POST, collection, body.clone(), tracing).await).await;
    result.with_context(|| format!("failed to create an object in {collection}"))
}

/// Deletes an object, if it exists.
pub(super) async fn delete(api: &Api, path: &str) -> anyhow::Result<()> {
    let result = retry(async || send(api, Method::DELETE, path, Bytes::new(), Tracing::Off).await).await;
    result.with_context(|| format!("failed to delete {path}"))
}

async fn retry(attempt: impl AsyncFn() -> Attempt) -> anyhow::Result<()> {
    let mut failures = 0;

    loop {
        let error = match attempt().await {
            Attempt::Done => return Ok(()),
            Attempt::Refused(error) => return Err(error),
            Attempt::Unavailable(error) => error,
        };

        failures += 1;
        if failures == MAX_ATTEMPTS {
            return Err(error.context(format!("the request has failed {failures} times in a row")));
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn send(api: &Api, method: Method, path: &str, body: Bytes, tracing: Tracing) -> Attempt {
    // An earlier attempt may have succeeded although its response was lost.
    let already_done = if method == Method::DELETE { StatusCode::NOT_FOUND } else { StatusCode::CONFLICT };

    let (code, body) = match timeout(REQUEST_TIMEOUT, exchange(api, method, path, body, tracing)).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => return Attempt::Unavailable(error),
        Err(_) => return Attempt::Unavailable(anyhow!("no response within {} s", REQUEST_TIMEOUT.as_secs())),
    };
    if code.is_success() || code == already_done {
        return Attempt::Done;
    }

    // A load balancer's error is not a Status.
    let status: Value = serde_json::from_slice(&body).unwrap_or_default();
    let error = match status["message"].as_str() {
        Some(message) => anyhow!("{message}"),
        None => anyhow!("{code}"),
    };

    if code.is_server_error() || code == StatusCode::TOO_MANY_REQUESTS {
        Attempt::Unavailable(error)
    } else {
        Attempt::Refused(error)
    }
}

async fn exchange(
    api: &Api,
    method: Method,
    path: &str,
    body: Bytes,
    tracing: Tracing,
) -> anyhow::Result<(StatusCode, Bytes)> {
    let mut request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");

    if let Tracing::Off = tracing {
        // The flags `00` mean "not sampled". The decision is stored with the object, so the controllers follow it too.
        let trace_id = rand::random::<u128>().max(1);
        request = request.header("traceparent", format!("00-{trace_id:032x}-0000000000000001-00"));
    }

    let response = api.forward(request.body(body)?).await.map_err(objects::error)?;
    let code = response.status();
    Ok((code, response.into_body().collect().await?.to_bytes()))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// The result, and the number of attempts, if the server is unavailable this many times.
    async fn retry_after(failures: u32) -> (anyhow::Result<()>, u32) {
        let attempts = Cell::new(0);
        let result = retry(async || {
            attempts.set(attempts.get() + 1);
            if attempts.get() > failures { Attempt::Done } else { Attempt::Unavailable(anyhow!("no leader")) }
        });
        (result.await, attempts.get())
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_is_tried_thirty_times() {
        let (result, attempts) = retry_after(29).await;
        assert!(result.is_ok() && attempts == 30);

        let (result, attempts) = retry_after(30).await;
        assert_eq!(format!("{:#}", result.unwrap_err()), "the request has failed 30 times in a row: no leader");
        assert_eq!(attempts, 30);
    }
}
