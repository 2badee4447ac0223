//! Limits what a caller can make the server buffer.
//!
//! A call's message names the request, so it is decoded before the pipeline authenticates and audits it. Only a call
//! that sends more than [`MAX_UNAUTHENTICATED_BYTES`] is authenticated here first, so ordinary calls are authenticated
//! once. A large message is also charged to the memory budget, and must arrive within the request timeout.

use std::sync::Arc;
use std::time::Duration;

use async_stream::try_stream;
use bytes::Bytes;
use futures::Stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use trireme_machinery::status::Status;

use super::convert::{self, Caller};
use crate::error::timed_out;
use crate::pipeline::{BodyReservation, Engine};

/// The maximum number of body bytes that are read before the caller is authenticated.
const MAX_UNAUTHENTICATED_BYTES: usize = 64 << 10;
/// A message's prefix: a flag and its length.
const PREFIX_LEN: usize = 5;

/// The room for a call's largest message. It is in the call's extensions, and a handler holds it while it has the
/// message.
pub(super) type Buffer = Arc<Mutex<BodyReservation>>;

/// The position in a call's sequence of messages.
#[derive(Default)]
struct Messages {
    prefix: [u8; PREFIX_LEN],
    /// The received length of the current message, with its prefix.
    received: usize,
    /// The greatest such length so far. The decoder's buffer does not shrink.
    largest: usize,
}

impl Messages {
    fn advance(&mut self, mut bytes: &[u8]) {
        while let Some(&first) = bytes.first() {
            let len = match self.prefix.get_mut(self.received) {
                Some(byte) => {
                    *byte = first;
                    1
                }
                None => bytes.len().min(self.message_len() - self.received),
            };
            (self.received, bytes) = (self.received + len, &bytes[len..]);
            self.largest = self.largest.max(self.received);
            if self.received == self.message_len() {
                self.received = 0;
            }
        }
    }

    fn message_len(&self) -> usize {
        let [_, length @ ..] = self.prefix;
        PREFIX_LEN + u32::from_be_bytes(length) as usize
    }
}

/// Wraps a call's body in the limits.
pub(super) fn limit(engine: &Engine, call: http::Request<Body>) -> http::Request<Body> {
    let (mut parts, body) = call.into_parts();
    let metadata = MetadataMap::from_headers(std::mem::take(&mut parts.headers));
    let caller = Caller::new(&metadata, &parts.extensions, engine);
    parts.headers = metadata.into_headers();
    let (buffer, timeout) = (Arc::new(Mutex::new(engine.memory.for_body())), engine.request_timeout);
    parts.extensions.insert::<Buffer>(buffer.clone());
    let engine = engine.clone();
    let authenticate = move || Box::pin(async move { engine.require_credentials(caller.into_credentials()).await });
    http::Request::from_parts(parts, Body::new(StreamBody::new(frames(body, buffer, timeout, authenticate))))
}

fn frames<F>(
    mut body: Body,
    buffer: Buffer,
    timeout: Duration,
    authenticate: impl FnOnce() -> F,
) -> impl Stream<Item = Result<Frame<Bytes>, tonic::Status>>
where
    F: Future<Output = Result<(), Status>>,
{
    let reject = |status: Status| convert::grpc_status(&status);
    try_stream! {
        let (mut bytes_read, mut authenticate) = (0_usize, Some(authenticate));
        let (mut messages, mut deadline) = (Messages::default(), None);
        loop {
            let next = match deadline {
                Some(deadline) => timeout_at(deadline, body.frame()).await.map_err(|_| reject(timed_out())),
                None => Ok(body.frame().await),
            };
            let Some(frame) = next? else { break };
            let frame = frame?;
            let data = frame.data_ref().map_or(&[][..], |data| &data[..]);
            bytes_read = bytes_read.saturating_add(data.len());
            if let Some(authenticate) = authenticate.take_if(|_| bytes_read > MAX_UNAUTHENTICATED_BYTES) {
                authenticate().await.map_err(reject)?;
            }
            messages.advance(data);
            let grown = buffer.lock().grow_to(messages.largest);
            grown.map_err(reject)?;
            if deadline.is_none() && !buffer.lock().is_empty() {
                deadline = Instant::now().checked_add(timeout);
            }
            yield frame;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;
    use crate::pipeline::MemoryBudget;

    /// Reads a body of `count` 32 KiB frames, and returns the status code of each frame.
    async fn read(count: usize, auth_result: Result<(), Status>) -> Vec<tonic::Code> {
        let frame = |_| Ok::<_, tonic::Status>(Frame::data(Bytes::from(vec![0; 32 << 10])));
        let body = Body::new(StreamBody::new(futures::stream::iter(0..count).map(frame)));
        let frames = frames(body, Arc::new(Mutex::new(MemoryBudget::default().for_body())), Duration::MAX, || async {
            auth_result
        });
        frames.map(|frame| frame.map_or_else(|status| status.code(), |_| tonic::Code::Ok)).collect().await
    }

    #[test]
    fn a_stream_is_charged_for_its_largest_message() {
        let message = |len: u16| [&[0, 0, 0][..], &len.to_be_bytes(), &vec![7; len.into()]].concat();
        let mut messages = Messages::default();
        [300, 0, 1000, 20].map(message).concat().repeat(100).chunks(3).for_each(|bytes| messages.advance(bytes));
        assert_eq!((messages.largest, messages.received), (PREFIX_LEN + 1000, 0));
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
