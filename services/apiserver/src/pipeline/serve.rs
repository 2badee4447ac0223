//! The stages of a request: authenticate, trace, limit, authorize, dispatch, audit.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::time::{Instant, timeout_at};
use tracing::Instrument as _;
use trireme_machinery::duration;
use trireme_machinery::status::Status;
use trireme_telemetry::SpanExt as _;
use trireme_telemetry::attributes::{ERROR_TYPE, HTTP_STATUS, OBJECT, REVISION};

use super::audit::{self, Record};
use super::engine::Engine;
use super::limit::{Permit, is_long};
use super::{Answer, measure};
use crate::auth::{Attributes, Selectors, impersonation};
use crate::contract::context::Impersonator;
use crate::contract::record::{Ending, Terms};
use crate::contract::{Context, Request, UserInfo};
use crate::error::overdue;
use crate::flowcontrol::Flow;

/// The extra time after the client's timeout in which a request may report that it timed out.
const LAST_WORDS: Duration = Duration::from_millis(200);

/// The message for a request that panicked.
pub(crate) const PANICKED: &str = "This request caused apiserver to panic. Look in the logs for details.";

/// The result for the REST or gRPC endpoint to send.
pub(crate) struct Served {
    /// The request context: warnings, ids, trace.
    pub(crate) context: Context,
    /// The response or error.
    pub(crate) outcome: Result<Answer, Status>,
}

/// A request that the endpoint handles itself. Its response is reported with [`Engine::passed`].
pub(crate) struct Admitted {
    /// The request context.
    pub(crate) context: Arc<Context>,
    /// Its span.
    pub(crate) span: tracing::Span,
    arrived: Instant,
    /// Held until the response starts.
    _place: Permit,
}

/// A request in progress. If it is dropped early, the client disconnected or timed out and gets no response.
struct InFlight<'a> {
    engine: &'a Engine,
    context: &'a Context,
    request: &'a Request,
    is_over: bool,
}

// === impl Underway ===

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            self.engine.may_end(self.context, self.request);
        }
    }
}

// === impl Engine ===

impl Engine {
    /// Serves a request.
    pub(crate) async fn serve(&self, request: &Request) -> Served {
        let arrived = Instant::now();
        let (context, span, flow) = match self.open(request, arrived).await {
            Ok(opened) => opened,
            Err(served) => return *served,
        };
        let outcome = self.guarded(&context, &span, flow, self.authorized(&context, request)).await;
        self.served(context, request, outcome, &span, arrived).await
    }

    /// Serves a request whose body has not been read yet. The body is read only after authorization, and under the
    /// request's deadline.
    pub(crate) async fn serve_with(
        &self,
        request: &mut Request,
        body: impl Future<Output = Result<Bytes, Status>>,
    ) -> Served {
        let arrived = Instant::now();
        let (context, span, flow) = match self.open(request, arrived).await {
            Ok(opened) => opened,
            Err(served) => return *served,
        };
        let work = async {
            self.authorize(&context, request).await?;
            request.body = match timeout_at(arrived + self.request_timeout, body).await {
                Ok(body) => body?,
                Err(_) => return Err(Status::timeout("request did not complete within the allotted timeout", 0)),
            };
            self.work(&context, request).await
        };
        let outcome = self.guarded(&context, &span, flow, work).await;
        self.served(context, request, outcome, &span, arrived).await
    }

    /// Runs a request within its limits. A panic fails only that request.
    async fn guarded(
        &self,
        context: &Context,
        span: &tracing::Span,
        flow: Option<Flow>,
        work: impl Future<Output = Result<Answer, Status>>,
    ) -> Result<Answer, Status> {
        let span = context.trace.own().map_or_else(tracing::Span::none, |_| span.clone());
        let work = self.limited(context, flow, work).instrument(span);
        // The panic's own message is in the log.
        AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|_| Err(Status::internal(PANICKED)))
    }

    /// Admits a request that the endpoint handles itself: authenticates it, acquires its slot, and authorizes it.
    pub(crate) async fn admit(&self, request: &Request) -> Result<Admitted, Box<Served>> {
        let arrived = Instant::now();
        let (context, span, flow) = self.open(request, arrived).await?;
        let admitted = async {
            let place = self.limits.admit(&context, flow.as_ref()).await?;
            self.authorize(&context, request).await?;
            Ok::<_, Status>(place)
        };
        let outcome = admitted.instrument(span.clone()).await;
        match outcome {
            Ok(place) => {
                self.may_end(&context, request);
                Ok(Admitted { context: Arc::new(context), span, arrived, _place: place })
            }
            Err(refusal) => {
                let outcome = Err(refusal);
                let record = self.close(&context, request, &outcome, &span, arrived);
                audit::store(record).await;
                Err(Box::new(Served { context, outcome }))
            }
        }
    }

    /// Records metrics and the audit event once an admitted request's response starts. Drop the result when the
    /// response ends.
    pub(crate) async fn passed(&self, admitted: &Admitted, request: &Request, code: u16) -> Option<Ending> {
        let record = {
            let answer = Ok(Answer::written_elsewhere(code));
            self.close(&admitted.context, request, &answer, &admitted.span, admitted.arrived)
        };
        audit::store(record).await
    }

    /// Rejects a request that the endpoint cannot pass to the engine. An unauthorized caller gets only the
    /// authorization error.
    pub(crate) async fn refuse(&self, request: &Request, refusal: Status) -> Served {
        let arrived = Instant::now();
        let (context, span, flow) = match self.open(request, arrived).await {
            Ok(opened) => opened,
            Err(served) => return *served,
        };
        let work = async { self.authorize(&context, request).await.and(Err(refusal)) };
        let outcome = self.guarded(&context, &span, flow, work).await;
        self.served(context, request, outcome, &span, arrived).await
    }

    /// Records metrics and the audit event for an outcome, and returns the result to send.
    async fn served(
        &self,
        context: Context,
        request: &Request,
        mut outcome: Result<Answer, Status>,
        span: &tracing::Span,
        arrived: Instant,
    ) -> Served {
        let record = self.close(&context, request, &outcome, span, arrived);
        let ending = audit::store(record).await;
        if let (Ok(answer), Some(ending)) = (&mut outcome, ending) {
            answer.ends_with(ending);
        }
        Served { context, outcome }
    }

    /// Authenticates the request, classifies its flow, and opens its span. Rejections here are counted and audited like
    /// any other.
    async fn open(
        &self,
        request: &Request,
        arrived: Instant,
    ) -> Result<(Context, tracing::Span, Option<Flow>), Box<Served>> {
        let mut context = Context::new(request.info.clone(), UserInfo::default());
        context.user_agent.clone_from(&request.user_agent);
        context.source = request.source;
        context.fence.clone_from(&request.fence);
        if let Some(id) = &request.audit_id {
            context.audit_id.clone_from(id);
        }
        let mut known = match self.deadline(request, arrived) {
            Ok(deadline) => {
                context.deadline = deadline;
                self.known(&mut context, request).await
            }
            Err(refusal) => Err(refusal),
        };
        if let Some(audit) = &self.audit {
            let caller = context.impersonator.as_ref().map_or(&context.user, |behind| &behind.user);
            context.audit = audit.terms(Some(caller).filter(|caller| caller.is_known()), &context.info);
            if !audit.received(&context, request).await {
                metrics::counter!("apiserver_audit_requests_rejected_total").increment(1);
                // No further audit events are recorded for it.
                context.audit = Terms::default();
                known = Err(Status::internal("failed to store audit event"));
            }
        }
        if let Err(refusal) = known {
            let outcome = Err(refusal);
            let record = self.close(&context, request, &outcome, &tracing::Span::none(), arrived);
            audit::store(record).await;
            return Err(Box::new(Served { context, outcome }));
        }
        let flow = self.flow(request, &context, arrived);
        context.flow = flow.as_ref().map(|flow| flow.schema.ids.clone());
        let span = self.open_span(request, &context);
        // A span that waits for the object is not entered yet.
        if context.trace.is_recorded() {
            let took = i64::try_from(arrived.elapsed().as_micros()).unwrap_or(i64::MAX);
            span.in_scope(|| context.step("authenticate").attribute("took_us", took));
        }
        Ok((context, span, flow))
    }

    /// Runs [`Self::identify`], and retries a failure that occurred while the server was starting.
    async fn known(&self, context: &mut Context, request: &Request) -> Result<(), Status> {
        let first = self.identify(context, request).await;
        match first {
            Err(refusal) if self.warmed(&refusal, context.deadline).await => self.identify(context, request).await,
            outcome => outcome,
        }
    }

    /// Authenticates the request and resolves impersonation.
    async fn identify(&self, context: &mut Context, request: &Request) -> Result<(), Status> {
        let parts = self.parts()?;
        let asking = parts.authenticator.authenticate(&request.credentials, &request.info.path);
        // Authentication may call other services.
        let known = timeout_at(context.deadline, asking).await;
        context.user = known.unwrap_or_else(|_| Err(Status::unauthorized("Unauthorized")))?;
        let (asked, headers) = (Attributes::of(&request.info), &request.credentials.headers);
        // Most requests do not impersonate.
        if headers.is_empty() {
            return Ok(());
        }
        let (caller, judge) = (&context.user, parts.authorizer.judge());
        let other = judge.settle(context.deadline, || impersonation::apply(&judge, caller, &asked, headers)).await?;
        if let Some(other) = other {
            let user = std::mem::replace(&mut context.user, other.user);
            context.impersonator = Some(Impersonator { user, constraint: other.constraint });
        }
        Ok(())
    }

    async fn limited(
        &self,
        context: &Context,
        flow: Option<Flow>,
        work: impl Future<Output = Result<Answer, Status>>,
    ) -> Result<Answer, Status> {
        let place = self.limits.admit(context, flow.as_ref()).await?;
        if is_long(&context.info) {
            let mut outcome = work.await;
            if let Ok(Answer::Watch(watcher)) = &mut outcome {
                watcher.begins_from(place, context.deadline);
            }
            return outcome;
        }
        timeout_at(context.deadline + LAST_WORDS, work).await.unwrap_or_else(|_| Err(overdue()))
    }

    async fn authorized(&self, context: &Context, request: &Request) -> Result<Answer, Status> {
        self.authorize(context, request).await?;
        self.work(context, request).await
    }

    /// Executes the request. It is audited even if the client disconnects, since it may still take effect.
    async fn work(&self, context: &Context, request: &Request) -> Result<Answer, Status> {
        let mut underway = InFlight { engine: self, context, request, is_over: false };
        let outcome = self.dispatch(context, request).await;
        underway.is_over = true;
        outcome
    }

    /// From here on, the request is audited even if it ends without a response.
    fn may_end(&self, context: &Context, request: &Request) {
        context.ends_with(self.audit.as_ref().and_then(|audit| audit.abandoned(context, request)));
    }

    async fn authorize(&self, context: &Context, request: &Request) -> Result<(), Status> {
        let _span = context.step("authorize");
        let selectors = selectors(request);
        let attributes = Attributes::of(&context.info).selecting(&selectors);
        let authorizer = &self.parts()?.authorizer;
        let mut decision = authorizer.authorize(context, &attributes).await;
        let mut refusal = decision.refusal(&context.user, &attributes);
        if let Some(first) = &refusal
            && self.warmed(first, context.deadline).await
        {
            decision = authorizer.authorize(context, &attributes).await;
            refusal = decision.refusal(&context.user, &attributes);
        }
        if self.audit.is_some() {
            let is_undecided = refusal.is_some() && decision.error.is_some();
            if !is_undecided {
                context.annotate("authorization.k8s.io/decision", if refusal.is_none() { "allow" } else { "forbid" });
            }
            let reason = if is_undecided { "internal error".to_owned() } else { decision.reason };
            context.annotate("authorization.k8s.io/reason", reason);
        }
        match refusal {
            Some(refusal) => Err(refusal),
            // Fail-open webhooks time out at the deadline, which the client chooses. Stop here, so that it cannot
            // bypass them.
            None if context.remaining().is_zero() => Err(overdue()),
            None if request.info.is_resource => self.filled(context.deadline).await,
            None => Ok(()),
        }
    }

    /// Returns the request's deadline.
    fn deadline(&self, request: &Request, arrived: Instant) -> Result<Instant, Status> {
        let most = self.request_timeout;
        // Long-running requests have their own timeouts, and a proxied request's parameters belong to its backend.
        if is_long(&request.info) {
            return Ok(arrived + most);
        }
        let Some(text) = request.param("timeout").filter(|text| !text.is_empty()) else { return Ok(arrived + most) };
        let asked = duration::parse(text)
            .map_err(|why| Status::bad_request(format!("invalid timeout specified in the request URL - {why}")))?;
        // A zero or negative timeout counts as unset.
        let asked = u64::try_from(asked).ok().filter(|nanoseconds| *nanoseconds > 0).map(Duration::from_nanos);
        Ok(arrived + asked.map_or(most, |asked| asked.min(most)))
    }

    /// Records a response's metrics, and returns its audit record.
    fn close(
        &self,
        context: &Context,
        request: &Request,
        outcome: &Result<Answer, Status>,
        span: &tracing::Span,
        arrived: Instant,
    ) -> Option<Record> {
        let code = outcome.as_ref().map_or_else(|status| status.code, Answer::code);
        context.forget_ending();
        context.trace.close();
        if context.trace.own().is_some() {
            span.attribute(HTTP_STATUS, i64::from(code));
            if context.written() > 0 {
                span.attribute(REVISION, context.written());
            }
            // A create request has no name in its path.
            if let (Ok(Answer::Object(answer)), "") = (outcome, context.info.name.as_str()) {
                span.attribute(OBJECT, answer.object.name().to_owned());
            }
            if code >= 500 {
                span.attribute(ERROR_TYPE, code.to_string());
                span.fail(outcome.as_ref().err().map(|status| status.message.clone()).unwrap_or_default());
            }
        }
        measure::count(&self.kinds(), request, code, arrived.elapsed());
        let audit = self.audit.as_ref()?;
        let step = span.in_scope(|| context.step("audit"));
        audit.answered(context, request, outcome, code, step)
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
