//! Limits what an unauthenticated caller can make the server read.
//!
//! A call's message names the request, so it is decoded before the pipeline authenticates and audits it. Only a call
//! that sends more than [`MAX_UNAUTHENTICATED_BYTES`] is authenticated here first, so ordinary calls are authenticated
//! once.

use async_stream::try_stream;
use bytes::Bytes;
use futures::Stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use trireme_machinery::status::Status;

use super::convert::{self, Caller};
use crate::pipeline::Engine;

/// The maximum number of body bytes that are read before the caller is authenticated.
const MAX_UNAUTHENTICATED_BYTES: usize = 64 << 10;

/// Wraps a call's body in the limit.
pub(super) fn limit(engine: &Engine, call: http::Request<Body>) -> http::Request<Body> {
    let (mut parts, body) = call.into_parts();
    let metadata = MetadataMap::from_headers(std::mem::take(&mut parts.headers));
    let caller = Caller::new(&metadata, &parts.extensions, engine);
    parts.headers = metadata.into_headers();
    let engine = engine.clone();
    let authenticate = move || Box::pin(async move { engine.require_credentials(caller.into_credentials()).await });
    http::Request::from_parts(parts, Body::new(StreamBody::new(frames(body, authenticate))))
}

fn frames<F>(
    mut body: Body,
    authenticate: impl FnOnce() -> F,
) -> impl Stream<Item = Result<Frame<Bytes>, tonic::Status>>
where
    F: Future<Output = Result<(), Status>>,
{
    try_stream! {
        let (mut bytes_read, mut authenticate) = (0_usize, Some(authenticate));
        while let Some(frame) = body.frame().await {
            let frame = frame?;
            bytes_read = bytes_read.saturating_add(frame.data_ref().map_or(0, Bytes::len));
            if let Some(authenticate) = authenticate.take_if(|_| bytes_read > MAX_UNAUTHENTICATED_BYTES) {
                authenticate().await.map_err(|status| convert::grpc_status(&status))?;
            }
            yield frame;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;

    /// Reads a body of `count` 32 KiB frames, and returns the status code of each frame.
    async fn read(count: usize, auth_result: Result<(), Status>) -> Vec<tonic::Code> {
        let frame = |_| Ok::<_, tonic::Status>(Frame::data(Bytes::from(vec![0; 32 << 10])));
        let body = Body::new(StreamBody::new(futures::stream::iter(0..count).map(frame)));
        let frames = frames(body, || async { auth_result });
        frames.map(|frame| frame.map_or_else(|status| status.code(), |_| tonic::Code::Ok)).collect().await
    }

    #[tokio::test]
    async fn limits_unauthenticated_body_size() {
        use tonic::Code::{Ok as Read, Unauthenticated};
        let rejected = || Err(Status::unauthorized("Unauthorized"));
        assert_eq!(read(2, rejected()).await, [Read, Read]);
        assert_eq!(read(100, rejected()).await, [Read, Read, Unauthenticated]);
        assert_eq!(read(100, Ok(())).await, [Read; 100]);
    }
}
