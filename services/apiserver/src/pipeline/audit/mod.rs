//! Auditing: records requests as the [`Policy`] specifies.
//!
//! Most requests have one event, when the response is complete. A long-running one, such as a watch or an exec, has one
//! when the response starts and one when its [`AuditGuard`] is dropped.

mod backend;
mod event;
mod log;
mod policy;
mod queue;
mod webhook;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_machinery::status::{Status, Termination};
use trireme_service::tasks::{OnPanic, Tasks};
use trireme_telemetry::Step;

pub(crate) use policy::Policy;

use self::event::Event;
use self::log::Log;
use super::ApiResponse;
use super::limit::is_long_running;
use crate::config::AuditArgs;
use crate::error::Error;
use crate::types::audit::{AuditGuard, AuditSettings, Stage};
use crate::types::{Context, Request, RequestInfo, UserInfo};
use crate::webhooks::{Clients, RemoteWebhook};
use backend::{Backend, Destination};

/// The minimum time that a response waits for its event, even after the deadline.
const MIN_WAIT: Duration = Duration::from_secs(1);

/// The audit policy and backends.
pub(crate) struct Audit {
    backends: Arc<[Backend]>,
    policy: Policy,
}

/// The audit record of a response.
pub(super) struct Record {
    event: Event,
    /// Whether an event is recorded now, and whether one is recorded when the response ends.
    records_now: bool,
    records_end: bool,
    backends: Arc<[Backend]>,
    /// When the response stops waiting for the event.
    deadline: Instant,
    /// Ends when the event is recorded.
    step: Option<Step>,
}

// === impl Audit ===

impl Audit {
    /// Sets up auditing from the flags, or returns `None` if they configure no backend. The writer tasks run until
    /// `shutdown` is cancelled.
    pub(crate) fn open(
        args: &AuditArgs,
        clients: &Clients,
        tasks: &Tasks,
        shutdown: &CancellationToken,
    ) -> Result<Option<Self>, Error> {
        let policy = args.audit_policy_file.as_deref().map(Policy::load).transpose()?.unwrap_or_default();
        let mut backends = Vec::new();
        if let Some(path) = &args.audit_log_path {
            let options = args.log_options().map_err(Error::InvalidFlag)?;
            let log =
                Log::open(path, args.rotation()).map_err(|source| Error::ReadConfig { path: path.clone(), source })?;
            let (backend, queue) = Backend::new(Destination::Log, &options, shutdown.clone());
            tasks.spawn("audit log", OnPanic::Shutdown, log.run(queue));
            backends.push(backend);
        }
        if let Some(path) = &args.audit_webhook_config_file {
            let options = args.webhook_options().map_err(Error::InvalidFlag)?;
            let remote = RemoteWebhook::load(clients, path);
            let remote =
                remote.map_err(|reason| Error::InvalidFlag(format!("initializing audit webhook: {reason}")))?;
            let (backend, queue) = Backend::new(Destination::Webhook, &options, shutdown.clone());
            let sender = webhook::run(remote, args.audit_webhook_initial_backoff, queue);
            tasks.spawn("audit webhook", OnPanic::Shutdown, sender);
            backends.push(backend);
        }
        Ok((!backends.is_empty()).then(|| Self { backends: backends.into(), policy }))
    }

    /// Returns how a request is audited. `user` is `None` if authentication failed.
    pub(super) fn settings(&self, user: Option<&UserInfo>, info: &RequestInfo) -> AuditSettings {
        let settings = self.policy.settings(user, info);
        metrics::counter!("apiserver_audit_level_total", "level" => settings.level.name()).increment(1);
        settings
    }

    /// Records that a request was received. Returns whether it may proceed.
    pub(super) async fn record_received(&self, context: &Context, request: &Request) -> bool {
        if !context.audit.includes_stage(Stage::RequestReceived) || !context.user.is_identified() {
            return true;
        }
        send(&self.backends, &event::received(context, request), context.deadline).await
    }

    /// Returns a guard that records the request if its client disconnects before the response. The request may still
    /// take effect.
    pub(super) fn disconnect_guard(&self, context: &Context, request: &Request) -> Option<AuditGuard> {
        let is_recorded = context.audit.includes_stage(Stage::ResponseComplete);
        is_recorded.then(|| completion_guard(event::abandoned(context, request), self.backends.clone()))
    }

    /// Returns the audit record of a response, if there is one.
    pub(super) fn response_record(
        &self,
        context: &Context,
        request: &Request,
        outcome: &Result<ApiResponse, Status>,
        code: u16,
    ) -> Option<Record> {
        let settings = context.audit;
        // A rejection before the user is known is recorded once, at the same stage as upstream.
        let is_identified = context.user.is_identified();
        let stage = match outcome {
            Err(status) if status.termination == Some(Termination::Panic) => Stage::Panic,
            _ if !is_identified || is_long_running(&context.info) => Stage::ResponseStarted,
            _ => Stage::ResponseComplete,
        };
        let records_end =
            is_identified && stage == Stage::ResponseStarted && settings.includes_stage(Stage::ResponseComplete);
        let records_now = settings.includes_stage(stage);
        if !records_end && !records_now {
            return None;
        }
        let step = context.trace.step("audit");
        let event = event::responded(context, request, outcome, code, stage);
        let deadline = context.deadline.max(Instant::now() + MIN_WAIT);
        Some(Record { event, records_now, records_end, backends: self.backends.clone(), deadline, step })
    }
}

/// Records a response. If its end is a separate stage, the returned guard records that.
pub(super) async fn record_response(record: Option<Record>) -> Option<AuditGuard> {
    let Record { event, records_now, records_end, backends, deadline, step: _step } = record?;
    // Create the guard before waiting, so that a disconnect in the meantime still records the end.
    let guard = records_end.then(|| completion_guard(event.clone(), backends.clone()));
    if records_now {
        // It is too late to reject the request.
        send(&backends, &event, deadline).await;
    }
    guard
}

/// Sends an event to all backends concurrently, so that a disconnect while waiting for one does not keep it from the
/// others. Returns whether the request may proceed.
async fn send(backends: &[Backend], event: &Event, deadline: Instant) -> bool {
    metrics::counter!("apiserver_audit_event_total").increment(1);
    let results: Vec<_> = backends.iter().map(|backend| backend.record(event, deadline)).collect();
    join_all(results).await.into_iter().all(|may_proceed| may_proceed)
}

/// Returns a guard that records the event as the end of the response when it is dropped.
fn completion_guard(mut event: Event, backends: Arc<[Backend]>) -> AuditGuard {
    AuditGuard::new(move || {
        event.advance(Stage::ResponseComplete);
        metrics::counter!("apiserver_audit_event_total").increment(1);
        backends.iter().for_each(|backend| backend.record_nowait(&event));
    })
}

#[cfg(test)]
mod tests;
