//! The entry points of the pipeline, and the order of its [stages](super::stages).
//!
//! Every request passes [`Engine::enter`] and ends in [`Engine::finish`]. The entry points differ only in what happens
//! in between.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt as _, TryFutureExt as _};
use trireme_machinery::status::Status;

use super::ApiResponse;
use super::engine::Engine;
use super::limit::Permit;
use super::stages::Call;
use crate::error::panicked;
use crate::types::audit::AuditGuard;
use crate::types::{Context, Request};

/// The result for the REST or gRPC endpoint to send.
pub(crate) struct Completion {
    /// The request context: warnings, ids, trace.
    pub(crate) context: Arc<Context>,
    /// The response or error.
    pub(crate) outcome: Result<ApiResponse, Status>,
}

/// A request that the endpoint handles itself. Its response is reported with [`Engine::response_started`].
pub(crate) struct AdmittedRequest {
    /// Its context and span.
    pub(crate) call: Call,
    /// Held until the response starts.
    _permit: Permit,
}

impl Engine {
    /// Serves a request.
    pub(crate) async fn serve(&self, request: &Request) -> Completion {
        let (call, permit) = self.enter(request).await;
        let outcome = call.run(permit, self.execute(&call, request)).await;
        self.respond(call, request, outcome).await
    }

    /// Like [`Self::serve`], for a task that has other work. The panic's own message is in the log.
    pub(crate) fn serve_catching_panics(&self, request: &Request) -> impl Future<Output = Result<Completion, Status>> {
        AssertUnwindSafe(self.serve(request)).catch_unwind().map_err(|_| panicked())
    }

    /// Serves a request whose body has not been read yet. The body is read only after authorization, and under the
    /// request's deadline.
    pub(crate) async fn serve_with_body(
        &self,
        request: &mut Request,
        body: impl Future<Output = Result<Bytes, Status>>,
    ) -> Completion {
        let (call, permit) = self.enter(request).await;
        let work = async {
            request.body = self.read_body(&call, body).await?;
            self.execute(&call, request).await
        };
        let outcome = call.run(permit, work).await;
        self.respond(call, request, outcome).await
    }

    /// Rejects a request that the endpoint cannot pass to the engine. An unauthorized caller gets only the
    /// authorization error.
    pub(crate) async fn reject(&self, request: &Request, rejection: Status) -> Completion {
        let (call, permit) = self.enter(request).await;
        let outcome = permit.and(Err(rejection));
        self.respond(call, request, outcome).await
    }

    /// Admits a request that the endpoint handles itself.
    pub(crate) async fn admit(&self, request: &Request) -> Result<AdmittedRequest, Box<Completion>> {
        match self.enter(request).await {
            (call, Ok(permit)) => {
                self.audit_on_disconnect(&call.context, request);
                Ok(AdmittedRequest { call, _permit: permit })
            }
            (call, Err(rejection)) => Err(Box::new(self.respond(call, request, Err(rejection)).await)),
        }
    }

    /// Reports that an admitted request's response has started. Drop the result when the response ends.
    pub(crate) async fn response_started(
        &self,
        admitted: &AdmittedRequest,
        request: &Request,
        code: u16,
    ) -> Option<AuditGuard> {
        self.finish(&admitted.call, request, &Ok(ApiResponse::proxied(code))).await
    }

    /// Runs the stages that precede a request's execution, and returns its permit to run or its rejection. A rejected
    /// request still has a [`Call`], because it is counted and audited like any other.
    async fn enter(&self, request: &Request) -> (Call, Result<Permit, Status>) {
        let (mut context, arrived_at) = Self::new_context(request);
        self.stamp_arrival(&mut context);

        // In a large cluster, the nodes' Lease renewals wait here briefly, so that they reach the store together.
        self.wait_for_heartbeat_batch(&request.info).await;

        // The deadline comes first, because authentication may call other services.
        let authenticate = async {
            context.deadline = self.deadline(request, arrived_at)?;
            self.authenticate(&mut context, request).await
        };
        let authenticated = authenticate.await;

        // A request that has failed authentication is audited too. If both have failed, the audit's error is reported.
        let audited = self.audit_arrival(&mut context, request).await;
        if let Err(rejection) = audited.and(authenticated) {
            return (Call::untraced(context, arrived_at), Err(rejection));
        }

        // The flow, by which API Priority and Fairness queues the request, and the trace both depend on the user.
        let flow = self.classify(&mut context, request, arrived_at);
        let call = self.start_trace(context, request, arrived_at);

        // The request waits for a concurrency slot, and holds it during authorization too.
        let admit = async {
            let permit = self.limits.admit(&call.context, flow.as_ref()).await?;
            call.within_deadline(self.authorize(&call.context, request)).await?;
            Ok(permit)
        };
        let permit = call.catch_panic(admit).await;
        (call, permit)
    }

    /// Records a request's outcome in the trace, the metrics and the audit log, and hands it to the endpoint.
    async fn respond(&self, call: Call, request: &Request, mut outcome: Result<ApiResponse, Status>) -> Completion {
        let finished = self.finish(&call, request, &outcome);
        let guard = finished.await;

        // A streamed response, such as a watch, is audited again when it ends and drops the guard.
        if let (Ok(response), Some(guard)) = (&mut outcome, guard) {
            response.attach_audit_guard(guard);
        }
        Completion { context: call.context, outcome }
    }
}
