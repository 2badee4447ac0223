//! The stages of a request, in the order in which [`serve`](super::serve) runs them: deadline, authentication, audit of
//! the arrival, flow classification, tracing, concurrency limit, authorization, body, execution, and finally metrics
//! and audit of the response.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::time::{Instant, timeout_at};
use tracing::Instrument as _;
use trireme_machinery::duration;
use trireme_machinery::status::Status;

use super::causes::may_be_controller;
use super::engine::Engine;
use super::limit::{Permit, is_long_running};
use super::{ApiResponse, audit, request_metrics};
use crate::auth::{Attributes, Selectors, impersonation};
use crate::error::{panicked, timed_out};
use crate::flowcontrol::Flow;
use crate::types::audit::{AuditGuard, AuditSettings};
use crate::types::context::Impersonator;
use crate::types::user::ANONYMOUS;
use crate::types::{Context, Credentials, Request, UserInfo};

/// The extra time after the client's timeout in which a request may report that it timed out.
const TIMEOUT_GRACE: Duration = Duration::from_millis(200);

/// A request's state between the stages.
pub(crate) struct Call {
    pub(crate) context: Arc<Context>,
    pub(crate) span: tracing::Span,
    pub(super) arrived_at: Instant,
}

/// A request in progress. If it is dropped early, the client disconnected or timed out and gets no response.
struct InFlight<'a> {
    engine: &'a Engine,
    context: &'a Context,
    request: &'a Request,
    is_done: bool,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if !self.is_done {
            self.engine.audit_on_disconnect(self.context, self.request);
        }
    }
}

// === impl Call ===

impl Call {
    /// The call of a request that was rejected before its trace started.
    pub(super) fn untraced(context: Context, arrived_at: Instant) -> Self {
        Self { context: Arc::new(context), span: tracing::Span::none(), arrived_at }
    }

    /// Runs `work` if the request was admitted. It holds the permit until it is done; a watch, until its initial events
    /// are delivered.
    pub(super) async fn run(
        &self,
        permit: Result<Permit, Status>,
        work: impl Future<Output = Result<ApiResponse, Status>>,
    ) -> Result<ApiResponse, Status> {
        let permit = permit?;
        // Pinned here, so that the wrappers hold a reference instead of copies of a large future.
        let work = pin!(work);
        let mut outcome = self.catch_panic(self.within_deadline(work)).await;
        if let Ok(ApiResponse::Watch(watcher)) = &mut outcome {
            watcher.hold_until_initial_events(permit, self.context.deadline);
        }
        outcome
    }

    /// Runs `work` in the request's span. A panic fails only this request.
    pub(super) async fn catch_panic<T>(&self, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        // A span that is deferred until the request's object is known is not entered yet.
        let span = self.context.trace.trace_parent().map_or_else(tracing::Span::none, |_| self.span.clone());
        // The panic's own message is in the log.
        AssertUnwindSafe(work.instrument(span)).catch_unwind().await.unwrap_or_else(|_| Err(panicked()))
    }

    /// Cancels `work` at the deadline, unless the request is long-running.
    pub(super) async fn within_deadline<T>(&self, work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        if is_long_running(&self.context.info) {
            return work.await;
        }
        timeout_at(self.context.deadline + TIMEOUT_GRACE, work).await.unwrap_or_else(|_| Err(timed_out()))
    }
}

// === impl Engine ===

impl Engine {
    /// Returns the context of a request whose user is not known yet, and its time of arrival.
    pub(super) fn new_context(request: &Request) -> (Context, Instant) {
        let arrived_at = Instant::now();
        let mut context = Context::new(request.info.clone(), UserInfo::default());
        context.user_agent.clone_from(&request.user_agent);
        context.source_ip = request.source;
        context.fence.clone_from(&request.fence);
        if let Some(id) = &request.audit_id {
            context.audit_id.clone_from(id);
        }
        (context, arrived_at)
    }

    /// Returns the request's deadline.
    pub(super) fn deadline(&self, request: &Request, arrived_at: Instant) -> Result<Instant, Status> {
        let max = self.request_timeout;
        // Long-running requests have their own timeouts, and a proxied request's parameters belong to its backend.
        if is_long_running(&request.info) {
            return Ok(arrived_at + max);
        }
        let Some(text) = request.param("timeout").filter(|text| !text.is_empty()) else { return Ok(arrived_at + max) };
        let requested = duration::parse(text).map_err(|reason| {
            Status::bad_request(format!("invalid timeout specified in the request URL - {reason}"))
        })?;
        // A zero or negative timeout counts as unset.
        let requested = u64::try_from(requested).ok().filter(|nanoseconds| *nanoseconds > 0).map(Duration::from_nanos);
        Ok(arrived_at + requested.map_or(max, |requested| requested.min(max)))
    }

    /// Sets the request's user. A failure that occurred while the server was starting is retried.
    pub(super) async fn authenticate(&self, context: &mut Context, request: &Request) -> Result<(), Status> {
        match self.resolve_user(context, request).await {
            Err(rejection) if self.should_retry_after_startup(&rejection, context.deadline).await => {
                self.resolve_user(context, request).await
            }
            outcome => outcome,
        }
    }

    /// Rejects invalid and anonymous credentials, for an endpoint that has not read its request yet.
    pub(crate) async fn require_credentials(&self, credentials: Credentials) -> Result<(), Status> {
        let request = Request { credentials, ..Request::default() };
        let (mut context, _) = Self::new_context(&request);
        match self.verify_credentials(&mut context, &request).await {
            Err(rejection) if self.should_retry_after_startup(&rejection, context.deadline).await => {
                self.verify_credentials(&mut context, &request).await?;
            }
            outcome => outcome?,
        }
        if context.user.name == ANONYMOUS { Err(Status::unauthorized("Unauthorized")) } else { Ok(()) }
    }

    async fn resolve_user(&self, context: &mut Context, request: &Request) -> Result<(), Status> {
        self.verify_credentials(context, request).await?;
        self.impersonate(context, request).await
    }

    async fn verify_credentials(&self, context: &mut Context, request: &Request) -> Result<(), Status> {
        let user = self.components()?.authenticator.authenticate(&request.credentials, &request.info.path);
        // Authentication may call other services.
        let user = timeout_at(context.deadline, user).await;
        context.user = user.unwrap_or_else(|_| Err(Status::unauthorized("Unauthorized")))?;
        Ok(())
    }

    async fn impersonate(&self, context: &mut Context, request: &Request) -> Result<(), Status> {
        let headers = &request.credentials.headers;
        // Most requests do not impersonate.
        if headers.is_empty() {
            return Ok(());
        }
        let (caller, attributes) = (&context.user, Attributes::from_request(&request.info));
        let authorizer = self.components()?.authorizer.decider();
        let resolve = || impersonation::impersonated_user(&authorizer, caller, &attributes, headers);
        let impersonated = authorizer.run_with_webhooks(context.deadline, resolve).await?;
        if let Some(impersonated) = impersonated {
            let user = std::mem::replace(&mut context.user, impersonated.user);
            context.impersonator = Some(Impersonator { user, constraint: impersonated.constraint });
        }
        Ok(())
    }

    /// Chooses the audit level, and records that the request was received. Fails if a strict backend cannot.
    pub(super) async fn audit_arrival(&self, context: &mut Context, request: &Request) -> Result<(), Status> {
        let Some(audit) = &self.audit else { return Ok(()) };
        let caller = context.impersonator.as_ref().map_or(&context.user, |impersonator| &impersonator.user);
        context.audit = audit.settings(Some(caller).filter(|caller| caller.is_identified()), &context.info);
        if audit.record_received(context, request).await {
            return Ok(());
        }
        metrics::counter!("apiserver_audit_requests_rejected_total").increment(1);
        // No further audit events are recorded for it.
        context.audit = AuditSettings::default();
        Err(Status::internal("failed to store audit event"))
    }

    /// Finds the request's flow, for API Priority and Fairness.
    pub(super) fn classify(&self, context: &mut Context, request: &Request, arrived_at: Instant) -> Option<Flow> {
        let flow = self.find_flow(request, context, arrived_at)?;
        context.flow = Some(flow.schema.ids.clone());
        Some(flow)
    }

    /// Opens the request's span. That depends on the user, so authentication is recorded afterwards.
    pub(super) fn start_trace(&self, mut context: Context, request: &Request, arrived_at: Instant) -> Call {
        let elapsed = arrived_at.elapsed();
        let is_command = request.session.is_some();
        context.trace.is_detailed = is_command && (self.has_full_traces || request.info.is_mutating());
        let is_users_write = request.info.is_mutating() && (is_command || !may_be_controller(&context.user));
        context.trace.is_compact = !self.has_full_traces && !is_users_write;
        let span = self.open_span(request, &context);
        if context.trace.is_recorded() && elapsed >= context.trace.min_step_duration() {
            let elapsed_micros = i64::try_from(elapsed.as_micros()).unwrap_or(i64::MAX);
            context.trace.detail("authenticate").attribute("took_us", elapsed_micros);
        }
        Call { context: Arc::new(context), span, arrived_at }
    }

    /// Authorizes the request. A resource request then waits until the watch cache has synced.
    pub(super) async fn authorize(&self, context: &Context, request: &Request) -> Result<(), Status> {
        let _step = context.trace.step("authorize");
        let selectors = selectors(request);
        let attributes = Attributes::from_request(&context.info).with_selectors(&selectors);
        let authorizer = &self.components()?.authorizer;
        let mut decision = authorizer.authorize(context, &attributes).await;
        let mut rejection = decision.rejection(&context.user, &attributes);
        if let Some(first) = &rejection
            && self.should_retry_after_startup(first, context.deadline).await
        {
            decision = authorizer.authorize(context, &attributes).await;
            rejection = decision.rejection(&context.user, &attributes);
        }
        if self.audit.is_some() {
            let is_undecided = rejection.is_some() && decision.error.is_some();
            if !is_undecided {
                context.add_audit_annotation(
                    "authorization.k8s.io/decision",
                    if rejection.is_none() { "allow" } else { "forbid" },
                );
            }
            let reason = if is_undecided { "internal error".to_owned() } else { decision.reason };
            context.add_audit_annotation("authorization.k8s.io/reason", reason);
        }
        match rejection {
            Some(rejection) => Err(rejection),
            // Fail-open webhooks time out at the deadline, which the client chooses. Stop here, so that it cannot
            // bypass them.
            None if context.remaining().is_zero() => Err(timed_out()),
            None if request.info.is_resource => self.wait_for_cache_sync(context.deadline).await,
            None => Ok(()),
        }
    }

    /// Reads the body within the server's request timeout.
    pub(super) async fn read_body(
        &self,
        call: &Call,
        body: impl Future<Output = Result<Bytes, Status>>,
    ) -> Result<Bytes, Status> {
        let result = timeout_at(call.arrived_at + self.request_timeout, body).await;
        result.unwrap_or_else(|_| Err(Status::timeout("request did not complete within the allotted timeout", 0)))
    }

    /// Executes the request. It is audited even if the client disconnects, since it may still take effect.
    pub(super) async fn execute(&self, call: &Call, request: &Request) -> Result<ApiResponse, Status> {
        let context = &call.context;
        let mut in_flight = InFlight { engine: self, context, request, is_done: false };
        let outcome = self.dispatch_with_testing(context, request).await;
        in_flight.is_done = true;
        outcome
    }

    /// From here on, the request is audited even if it ends without a response.
    pub(super) fn audit_on_disconnect(&self, context: &Context, request: &Request) {
        context.set_audit_guard(self.audit.as_ref().and_then(|audit| audit.disconnect_guard(context, request)));
    }

    /// Records the outcome in the trace, the metrics and the audit log. The result audits the end of a streamed
    /// response when it is dropped.
    pub(super) fn finish(
        &self,
        call: &Call,
        request: &Request,
        outcome: &Result<ApiResponse, Status>,
    ) -> impl Future<Output = Option<AuditGuard>> + use<> {
        let Call { context, arrived_at, .. } = call;
        let code = outcome.as_ref().map_or_else(|status| status.code, ApiResponse::code);
        context.disarm_audit_guard();
        self.end_trace(call, request, outcome, code);
        request_metrics::record(&self.kinds(), request, code, arrived_at.elapsed(), context.waited());
        if let Err(status) = outcome {
            request_metrics::record_termination(&self.kinds(), request, status);
        }
        let record = self.audit.as_ref().and_then(|audit| audit.response_record(context, request, outcome, code));
        audit::record_response(record)
    }
}

/// The request's selectors, if they can be parsed. Some authorizers use them.
fn selectors(request: &Request) -> Selectors {
    if !matches!(request.info.verb.as_str(), "list" | "watch" | "deletecollection") {
        return Selectors::default();
    }
    let text = |name: &str| request.param(name).unwrap_or_default();
    Selectors::parse(text("fieldSelector"), text("labelSelector"))
}
