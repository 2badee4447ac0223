//! Auditing: records requests as the [`Policy`] specifies.
//!
//! Most requests have one event, when the response is complete. A long-running one, such as a watch or an exec, has one
//! when the response starts and one when its [`Ending`] is dropped.

mod backend;
mod event;
mod log;
mod policy;
mod queue;
mod webhook;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_machinery::status::Status;
use trireme_machinery::time;
use trireme_service::tasks::{OnPanic, Tasks};

pub(crate) use policy::Policy;

use self::log::Log;
use super::Answer;
use super::limit::is_long;
use super::stages::PANICKED;
use crate::config::AuditArgs;
use crate::contract::record::{Ending, Stage, Terms};
use crate::contract::{Context, Request, RequestInfo, UserInfo};
use crate::error::Error;
use crate::webhooks::{Clients, Remote};
use backend::{Backend, Destination};

/// The minimum time that a response waits for its event, even after the deadline.
const LATE: Duration = Duration::from_secs(1);

/// The audit policy and backends.
pub(crate) struct Audit {
    outlets: Arc<[Backend]>,
    policy: Policy,
}

/// The audit record of a response.
pub(super) struct Record {
    event: Value,
    /// Whether an event is recorded now, and whether one is recorded when the response ends.
    told: bool,
    ends: bool,
    outlets: Arc<[Backend]>,
    /// When the response stops waiting for the event.
    until: Instant,
    /// Stays open until the event is recorded.
    span: tracing::Span,
}

// === impl Audit ===

impl Audit {
    /// Sets up auditing from the flags, or returns `None` if they configure no backend. The writer tasks run until
    /// `end`.
    pub(crate) fn open(
        args: &AuditArgs,
        clients: &Clients,
        tasks: &Tasks,
        end: &CancellationToken,
    ) -> Result<Option<Self>, Error> {
        let policy = args.audit_policy_file.as_deref().map(Policy::load).transpose()?.unwrap_or_default();
        let mut outlets = Vec::new();
        if let Some(path) = &args.audit_log_path {
            let manner = args.log().map_err(Error::Flag)?;
            let log = Log::open(path, args.rotation()).map_err(|source| Error::Read { path: path.clone(), source })?;
            let (outlet, queue) = Backend::new(Destination::Log, &manner, end.clone());
            tasks.spawn("audit log", OnPanic::Shutdown, log.run(queue));
            outlets.push(outlet);
        }
        if let Some(path) = &args.audit_webhook_config_file {
            let manner = args.webhook().map_err(Error::Flag)?;
            let remote = Remote::load(clients, path);
            let remote = remote.map_err(|why| Error::Flag(format!("initializing audit webhook: {why}")))?;
            let (outlet, queue) = Backend::new(Destination::Webhook, &manner, end.clone());
            let sending = webhook::run(remote, args.audit_webhook_initial_backoff, queue);
            tasks.spawn("audit webhook", OnPanic::Shutdown, sending);
            outlets.push(outlet);
        }
        Ok((!outlets.is_empty()).then(|| Self { outlets: outlets.into(), policy }))
    }

    /// Returns how a request is audited. `user` is `None` if authentication failed.
    pub(super) fn terms(&self, user: Option<&UserInfo>, info: &RequestInfo) -> Terms {
        let terms = self.policy.terms(user, info);
        metrics::counter!("apiserver_audit_level_total", "level" => terms.level.name()).increment(1);
        terms
    }

    /// Records that a request was received. Returns whether it may proceed.
    pub(super) async fn received(&self, context: &Context, request: &Request) -> bool {
        if !context.audit.records(Stage::RequestReceived) || !context.user.is_known() {
            return true;
        }
        send(&self.outlets, &event::received(context, request), context.deadline).await
    }

    /// Returns a guard that records the request if its client disconnects before the response. The request may still
    /// take effect.
    pub(super) fn abandoned(&self, context: &Context, request: &Request) -> Option<Ending> {
        let is_told = context.audit.records(Stage::ResponseComplete);
        is_told.then(|| ending(event::abandoned(context, request), self.outlets.clone()))
    }

    /// Returns the audit record of a response, if there is one.
    pub(super) fn answered(
        &self,
        context: &Context,
        request: &Request,
        outcome: &Result<Answer, Status>,
        code: u16,
        span: tracing::Span,
    ) -> Option<Record> {
        let terms = context.audit;
        // A rejection before the user is known is recorded once, at the same stage as upstream.
        let is_known = context.user.is_known();
        let stage = match outcome {
            Err(status) if status.message == PANICKED => Stage::Panic,
            _ if !is_known || is_long(&context.info) => Stage::ResponseStarted,
            _ => Stage::ResponseComplete,
        };
        let ends = is_known && stage == Stage::ResponseStarted && terms.records(Stage::ResponseComplete);
        let told = terms.records(stage);
        if !ends && !told {
            return None;
        }
        let event = event::answered(context, request, outcome, code, stage);
        let until = context.deadline.max(Instant::now() + LATE);
        Some(Record { event, told, ends, outlets: self.outlets.clone(), until, span })
    }
}

/// Records a response. If its end is a separate stage, the returned guard records that.
pub(super) async fn store(record: Option<Record>) -> Option<Ending> {
    let Record { event, told, ends, outlets, until, span: _span } = record?;
    // Create the guard before waiting, so that a disconnect in the meantime still records the end.
    let ending = ends.then(|| ending(event.clone(), outlets.clone()));
    if told {
        // It is too late to reject the request.
        send(&outlets, &event, until).await;
    }
    ending
}

/// Sends an event to all backends concurrently, so that a disconnect while waiting for one does not keep it from the
/// others. Returns whether the request may proceed.
async fn send(outlets: &[Backend], event: &Value, until: Instant) -> bool {
    metrics::counter!("apiserver_audit_event_total").increment(1);
    let taken: Vec<_> = outlets.iter().map(|outlet| outlet.take(event, until)).collect();
    join_all(taken).await.into_iter().all(|goes_on| goes_on)
}

/// Returns a guard that records the event as the end of the response when it is dropped.
fn ending(mut event: Value, outlets: Arc<[Backend]>) -> Ending {
    Ending::new(move || {
        event["stage"] = json!(Stage::ResponseComplete.name());
        event["stageTimestamp"] = json!(time::format_micro(jiff::Timestamp::now()));
        metrics::counter!("apiserver_audit_event_total").increment(1);
        outlets.iter().for_each(|outlet| outlet.leave(&event));
    })
}

#[cfg(test)]
mod tests;
