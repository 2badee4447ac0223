//! The stream on which API servers send their transactions and read index requests.
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use trireme_proto::etcdserverpb::{TxnRequest, TxnResponse};
use trireme_proto::trireme::multiplex::v1::multiplex_server::Multiplex;
use trireme_proto::trireme::multiplex::v1::{Call, MAX_CALLS_IN_FLIGHT, Outcome, call, outcome};

use super::Api;

#[tonic::async_trait]
impl Multiplex for Api {
    type CallsStream = BoxStream<'static, Result<Outcome, Status>>;

    async fn calls(&self, request: Request<Streaming<Call>>) -> Result<Response<Self::CallsStream>, Status> {
        let api = self.clone();
        // At shutdown the stream ends after the calls in progress, so that the client moves to another member.
        let calls = request.into_inner().take_until(self.settings.shutdown.clone().cancelled_owned());
        let outcomes = calls.map(move |call| {
            let api = api.clone();
            async move { Ok(api.handle_call(call?).await) }
        });
        Ok(Response::new(outcomes.buffer_unordered(MAX_CALLS_IN_FLIGHT).boxed()))
    }
}

impl Api {
    /// Executes one call from an API server's stream. A failure becomes part of the outcome, and leaves the stream open.
    async fn handle_call(&self, call: Call) -> Outcome {
        let Call { id, timeout_micros, traceparent, quota, request, .. } = call;

        let execute = async {
            match request {
                Some(call::Request::Txn(txn)) => {
                    self.run_traced_txn(txn, &quota, &traceparent).await.map(outcome::Response::Txn)
                }
                Some(call::Request::ReadIndex(_)) => Ok(outcome::Response::ReadIndex(self.current_index().await?)),
                // An API server of a later release may know more types.
                _ => Err(Status::unimplemented("unknown type of call")),
            }
        };

        // gRPC enforces no deadline for a single message of a stream, so each call has its own timeout.
        let result = match tokio::time::timeout(Duration::from_micros(timeout_micros), execute).await {
            Ok(result) => result,
            Err(_) => Err(Status::deadline_exceeded("context deadline exceeded")),
        };

        // Outcomes are sent as they become ready, so the ID tells the client which call this one belongs to.
        let mut outcome = Outcome { id, ..Outcome::default() };
        match result {
            Ok(response) => outcome.response = Some(response),
            Err(status) => {
                outcome.code = status.code().into();
                outcome.message = status.message().to_owned();
            }
        }
        outcome
    }

    async fn run_traced_txn(&self, txn: TxnRequest, quota: &str, traceparent: &str) -> Result<TxnResponse, Status> {
        let mut span = crate::trace::txn_span(traceparent);
        let result = span.scope(self.run_txn(txn, quota)).await;
        result.map_err(|error| {
            span.fail(&error);
            error.into()
        })
    }
}
