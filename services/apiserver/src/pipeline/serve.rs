//! The entry points of the pipeline, and the order of its [stages](super::stages).
//!
//! Every request passes [`Engine::enter`] and ends in [`Engine::finish`]. The entry points differ only in what happens in
//! between.

use std::sync::Arc;

use bytes::Bytes;
use trireme_machinery::status::Status;

use super::ApiResponse;
use super::engine::Engine;
use super::limit::Permit;
use super::stages::Call;
use crate::contract::record::AuditGuard;
use crate::contract::{Context, Request};

/// The result for the REST or gRPC endpoint to send.
pub(crate) struct Served {
    /// The request context: warnings, ids, trace.
    pub(crate) context: Arc<Context>,
    /// The response or error.
    pub(crate) outcome: Result<ApiResponse, Status>,
}

/// A request that the endpoint handles itself. Its response is reported with [`Engine::passed`].
pub(crate) struct Admitted {
    /// Its context and span.
    pub(crate) call: Call,
    /// Held until the response starts.
    _permit: Permit,
}

impl Engine {
    /// Serves a request.
    pub(crate) async fn serve(&self, request: &Request) -> Served {
        let (call, permit) = self.enter(request).await;
        let outcome = call.run(permit, self.execute(&call, request)).await;
        self.respond(call, request, outcome).await
    }

    /// Serves a request whose body has not been read yet. The body is read only after authorization, and under the
    /// request's deadline.
    pub(crate) async fn serve_with(
        &self,
        request: &mut Request,
        body: impl Future<Output = Result<Bytes, Status>>,
    ) -> Served {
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
    pub(crate) async fn reject(&self, request: &Request, rejection: Status) -> Served {
        let (call, permit) = self.enter(request).await;
        let outcome = permit.and(Err(rejection));
        self.respond(call, request, outcome).await
    }

    /// Admits a request that the endpoint handles itself.
    pub(crate) async fn admit(&self, request: &Request) -> Result<Admitted, Box<Served>> {
        match self.enter(request).await {
            (call, Ok(permit)) => {
                self.audit_if_abandoned(&call.context, request);
                Ok(Admitted { call, _permit: permit })
            }
            (call, Err(rejection)) => Err(Box::new(self.respond(call, request, Err(rejection)).await)),
        }
    }

    /// Reports that an admitted request's response has started. Drop the result when the response ends.
    pub(crate) async fn passed(&self, admitted: &Admitted, request: &Request, code: u16) -> Option<AuditGuard> {
        self.finish(&admitted.call, request, &Ok(ApiResponse::proxied(code))).await
    }

    /// The stages before a request is executed, in order. A rejected request still has a [`Call`], because it is
    /// counted and audited like any other.
    async fn enter(&self, request: &Request) -> (Call, Result<Permit, Status>) {
        let (mut context, arrived) = Self::new_context(request);
        let identified = async {
            context.deadline = self.deadline(request, arrived)?;
            self.authenticate(&mut context, request).await
        };
        let identified = identified.await;
        let audited = self.audit_arrival(&mut context, request).await;
        if let Err(rejection) = audited.and(identified) {
            return (Call::untraced(context, arrived), Err(rejection));
        }
        let flow = self.classify(&mut context, request, arrived);
        let call = self.start_trace(context, request, arrived);
        let admitted = async {
            let permit = self.limits.admit(&call.context, flow.as_ref()).await?;
            call.within_deadline(self.authorize(&call.context, request)).await?;
            Ok(permit)
        };
        let permit = call.isolated(admitted).await;
        (call, permit)
    }

    async fn respond(&self, call: Call, request: &Request, mut outcome: Result<ApiResponse, Status>) -> Served {
        let finished = self.finish(&call, request, &outcome);
        let ending = finished.await;
        if let (Ok(response), Some(ending)) = (&mut outcome, ending) {
            response.ends_with(ending);
        }
        Served { context: call.context, outcome }
    }
}
