//! The service through which API servers collect this member's spans.
use tonic::{Request, Response, Status};
use trireme_proto::trireme::spans::v1::spans_server::Spans;
use trireme_proto::trireme::spans::v1::{TakeRequest, TakeResponse};

use super::Api;

#[tonic::async_trait]
impl Spans for Api {
    async fn take(&self, request: Request<TakeRequest>) -> Result<Response<TakeResponse>, Status> {
        let mut response = TakeResponse::default();
        match request.get_ref().release_write {
            0 => response.batch = trireme_telemetry::outbox::take(),
            write => trireme_telemetry::detail::release(write.into()),
        }
        Ok(Response::new(response))
    }
}
