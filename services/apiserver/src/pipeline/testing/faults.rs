//! Injects Faults into requests. Their counts are in their status, so that all API servers share them.

use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value, json};
use tracing::Instrument as _;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;
use trireme_machinery::{duration, meta, time};
use trireme_telemetry::SpanExt as _;
use trireme_testing::fault::{self, Action, Spec};

use super::WatchFaults;
use crate::pipeline::{ApiResponse, Engine};
use crate::types::{Context, Objects, Reader as _, Request, Stored};

/// The audit annotation and span attribute with the name of the Fault that affected a request.
const FAULT: &str = "testing.trireme.dev/fault";
const MAX_RECORDED: usize = 500;

/// A stored Fault.
#[derive(Clone)]
pub(super) struct Fault {
    pub(super) stored: Arc<Stored>,
    pub(super) spec: Spec,
    pub(super) status: fault::Status,
}

impl Fault {
    pub(super) fn delay(&self) -> Option<Duration> {
        Some(Duration::from_nanos(duration::parse(self.spec.delay.as_ref()?).ok()?.try_into().ok()?))
    }

    /// The error for an affected request. It names the Fault, so that nobody takes it for a real one.
    fn error(&self, request: &Request) -> Status {
        let info = &request.info;
        let default = match self.spec.action {
            Action::CommitThenFail => 504,
            Action::TakeLease => 409,
            _ => 500,
        };
        let code = self.spec.code.unwrap_or(default);
        let verb = if info.verb == "create" { "POST" } else { "" };
        let reason = Status::generic(code, verb, &GroupResource::new("", ""), "", "").reason;
        let error = Status::failure(code, reason, format!("injected by the Fault {:?}", self.stored.name));
        if code == 429 { error.with_retry_after(1) } else { error }
    }
}

impl Engine {
    pub(super) fn faults(&self) -> Vec<Fault> {
        let all = self.testing.faults.iter().flat_map(|kind| self.reader.list(kind, None));
        let parse = |stored: Arc<Stored>| {
            let object = stored.value();
            let status = fault::Status::deserialize(&object["status"]).unwrap_or_default();
            Some(Fault { spec: Spec::deserialize(&object["spec"]).ok()?, status, stored })
        };
        all.filter_map(parse).collect()
    }

    pub(super) async fn dispatch_with_faults(
        &self,
        context: &Arc<Context>,
        request: &Request,
    ) -> Result<ApiResponse, Status> {
        let mut seen = describe(context);
        let mut faults = self.faults();
        faults.retain(|fault| fault.spec.matches(&seen));
        let [mut before, mut after] = [None, None];
        for fault in &faults {
            let action = fault.spec.action;
            let is_counted =
                matches!(action, Action::Fail | Action::Delay | Action::CommitThenFail | Action::TakeLease);
            if !is_counted || before.is_some() || !self.count(fault).await? {
                continue;
            }
            seen.fault = fault.stored.name.to_string();
            context.add_audit_annotation(FAULT, &seen.fault);
            context.warn(format!("the Fault {:?} affects this request", seen.fault));
            let span = context.child_span("injected fault");
            span.attribute(FAULT, seen.fault.clone());
            match action {
                Action::Delay => tokio::time::sleep(fault.delay().unwrap_or_default()).instrument(span).await,
                Action::CommitThenFail => after = Some(fault.error(request)),
                _ => before = Some(fault.error(request)),
            }
        }
        let mut outcome = match before {
            Some(error) => Err(error),
            None => self.dispatch_within_limits(context, request).await,
        };
        match &mut outcome {
            Ok(ApiResponse::Watch(watcher)) => watcher.inject(WatchFaults::new(self.clone(), seen.clone())),
            Ok(ApiResponse::Object(response)) => response.object.name().clone_into(&mut seen.name),
            _ => {}
        }
        let outcome = outcome.and_then(|response| after.map_or(Ok(response), Err));
        seen.code = outcome.as_ref().map_or_else(|error| error.code, ApiResponse::code);
        seen.trace = context
            .trace
            .trace_parent()
            .and_then(|it| Some(it.to_string().split('-').nth(1)?.to_owned()))
            .unwrap_or_default();
        for fault in faults.iter().filter(|fault| fault.spec.action == Action::Record) {
            self.record(fault, &seen).await;
        }
        outcome
    }

    /// Counts a matching request, and returns whether it is affected.
    pub(super) async fn count(&self, fault: &Fault) -> Result<bool, Status> {
        let mut is_affected = false;
        if !fault.spec.is_used_up(fault.status.matched) {
            self.update_status(fault, |status| {
                is_affected = fault.spec.affects(status.matched + 1);
                status.matched += u64::from(!fault.spec.is_used_up(status.matched));
                status.injected += u64::from(is_affected);
            })
            .await?;
        }
        Ok(is_affected)
    }

    async fn record(&self, fault: &Fault, request: &fault::Request) {
        let add = |status: &mut fault::Status| {
            let is_same = |old: &fault::Request| {
                [&old.verb, &old.resource, &old.namespace, &old.name]
                    == [&request.verb, &request.resource, &request.namespace, &request.name]
            };
            if !(request.is_for_lease() && status.requests.iter().any(is_same)) {
                status.matched += 1;
                status.requests.extend((status.requests.len() < MAX_RECORDED).then(|| request.clone()));
            }
        };
        if let Err(error) = self.update_status(fault, add).await {
            tracing::warn!(fault = &*fault.stored.name, %error, "failed to record a request");
        }
    }

    /// Does nothing if the Fault has been deleted.
    async fn update_status(
        &self,
        fault: &Fault,
        mut change: impl FnMut(&mut fault::Status) + Send,
    ) -> Result<(), Status> {
        let kind = self.testing.faults.as_ref().ok_or_else(Status::unknown_resource)?;
        let mut apply = |object: &mut Value| {
            if meta::uid(object) == &*fault.stored.uid {
                let mut status = fault::Status::deserialize(&object["status"]).unwrap_or_default();
                change(&mut status);
                object["status"] = json!(status);
            }
            Ok(())
        };
        let context = Context::internal("apiserver");
        match Objects::update(self, &context, kind, "", &fault.stored.name, "status", &mut apply).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// Puts a new Fault into effect before its creation returns.
    pub(super) async fn start_fault(&self, context: &Context, fault: &Value) -> Result<(), Status> {
        self.wait_until_cache_current(context).await?;
        let spec = Spec::deserialize(&fault["spec"]).map_err(Status::internal)?;
        let kinds = self.kinds();
        for entry in &spec.resources {
            let main = entry.split('/').next().unwrap_or_default();
            if !kinds.iter().any(|kind| fault::covers(main, &kind.group_resource().to_string())) {
                context.warn(format!("no resource is named {main:?}; use its plural, such as configmaps"));
            }
        }
        if spec.action != Action::TakeLease {
            return Ok(());
        }
        let leases = kinds.by_resource("coordination.k8s.io", "v1", "leases").ok_or_else(Status::unknown_resource)?;
        let namespace = spec.namespace.unwrap_or_default();
        let name = spec.name.unwrap_or_default();
        // An update would create a missing Lease.
        Objects::get(self, &leases, &namespace, &name).await?;
        let mut take = |lease: &mut Value| {
            let now = json!(time::format_micro(jiff::Timestamp::now()));
            let spec = &mut lease["spec"];
            spec["holderIdentity"] = json!(format!("fault-{}", meta::name(fault)));
            spec["leaseTransitions"] = json!(spec["leaseTransitions"].as_i64().unwrap_or_default() + 1);
            spec["acquireTime"] = now.clone();
            spec["renewTime"] = now;
            Ok(())
        };
        Objects::update(self, &Context::internal("apiserver"), &leases, &namespace, &name, "", &mut take)
            .await
            .map(drop)
    }
}

fn describe(context: &Context) -> fault::Request {
    let info = &context.info;
    let mut request = fault::Request::default();
    request.user.clone_from(&context.user.name);
    request.user_agent.clone_from(&context.user_agent);
    request.verb.clone_from(&info.verb);
    request.namespace.clone_from(&info.namespace);
    request.name.clone_from(&info.name);
    request.resource = match info.subresource.as_str() {
        "" => info.group_resource().to_string(),
        subresource => format!("{}/{subresource}", info.group_resource()),
    };
    request
}
