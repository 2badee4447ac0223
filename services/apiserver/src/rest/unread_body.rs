//! Response bodies that hold on to the unread part of the request body.

use std::pin::Pin;
use std::task::{Context, Poll};

use actix_web::HttpResponse;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use bytes::Bytes;

/// A response body, and the unread rest of the request's body.
///
/// If a chunked request body is dropped, the server waits indefinitely for the rest of it so that it can reuse the
/// connection. If the body is still held when the response completes, the server closes the connection.
struct GuardedBody<R> {
    body: BoxBody,
    _guard: R,
}

/// Wraps a response so that it closes the connection if the request's body has not ended by then.
pub(crate) fn hold_until_sent<R: Unpin + 'static>(response: HttpResponse, guard: R) -> HttpResponse {
    response.map_body(|_, body| BoxBody::new(GuardedBody { body, _guard: guard }))
}

impl<R: Unpin> MessageBody for GuardedBody<R> {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        self.body.as_pin_mut().poll_next(cx)
    }
}
