//! Injects Faults into requests. Their counts are in their status, so that all API servers share them.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::time::timeout_at;
use tracing::Instrument as _;
use trireme_machinery::codec::yaml;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::status::Status;
use trireme_machinery::{duration, meta, time};
use trireme_telemetry::SpanExt as _;
use trireme_testing::fault::{self, Action, LEADER_ANNOTATION, Spec};

use super::WatchFaults;
use crate::pipeline::update::OPTIMISTIC_LOCK_MESSAGE;
use crate::pipeline::{ApiResponse, Engine};
use crate::types::{Context, Objects, Reader as _, Request, Stored};

/// The audit annotation and span attribute with the name of the Fault that affected a request.
const FAULT: &str = "testing.trireme.dev/fault";
const MAX_RECORDED: usize = 500;

/// A stored Fault.
#[derive(Clone)]
pub(super) struct Fault {
    pub(super) stored: Arc<Stored>,
    pub(super) spec: Arc<Spec>,
    pub(super) status: Arc<fault::Status>,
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
            Action::TakeLease | Action::Conflict => 409,
            Action::CommitThenHold => 503,
            _ => 500,
        };
        let code = self.spec.code.unwrap_or(default);
        let verb = if info.verb == "create" { "POST" } else { "" };
        let reason = Status::generic(code, verb, &GroupResource::new("", ""), "", "").reason;
        let mut message = format!("injected by the Fault {:?}", self.stored.name);
        if self.spec.action == Action::Conflict {
            // Some clients recognize a conflict by this text.
            message = format!(
                "{} ({message})",
                Status::conflict(&info.group_resource(), &info.name, OPTIMISTIC_LOCK_MESSAGE).message
            );
        }
        let error = Status::failure(code, reason, message);
        if code == 429 { error.with_retry_after(1) } else { error }
    }
}

impl Engine {
    /// Every open watch calls this for each recorded request, so each version of a Fault is parsed only once.
    pub(super) fn faults(&self) -> Vec<Fault> {
        let Some(kind) = &self.testing.faults else { return Vec::new() };
        let mut parsed = self.testing.parsed_faults.lock();
        let parse = |stored: Arc<Stored>| {
            if let Some(known) = parsed.iter().find(|known| Arc::ptr_eq(&known.stored, &stored)) {
                return Some(known.clone());
            }
            let object = stored.value();
            let status = Arc::new(fault::Status::deserialize(&object["status"]).unwrap_or_default());
            Some(Fault { spec: Arc::new(Spec::deserialize(&object["spec"]).ok()?), status, stored })
        };
        *parsed = self.reader.list(kind, None).into_iter().filter_map(parse).collect();
        parsed.clone()
    }

    pub(super) async fn dispatch_with_faults(
        &self,
        context: &Arc<Context>,
        request: &Request,
    ) -> Result<ApiResponse, Status> {
        let mut seen = describe(context, request);
        let mut faults = self.faults();
        let has_cut_off = |fault: &&Fault| fault.spec.action == Action::CommitThenHold && fault.status.injected > 0;
        if let Some(fault) = faults.iter().filter(has_cut_off).find(|fault| fault.spec.is_sender_of(&seen)) {
            self.wait_until_deleted(context, fault).await;
            return Err(fault.error(request));
        }
        faults.retain(|fault| fault.spec.matches(&seen));
        let mut request = Cow::Borrowed(request);
        let [mut before, mut after] = [None, None];
        let mut holder = None;
        for fault in &faults {
            let action = fault.spec.action;
            let is_counted = !matches!(action, Action::HoldEvents | Action::ExpireWatch | Action::Record);
            if !is_counted || before.is_some() || !self.count(fault).await? {
                continue;
            }
            if action == Action::Conflict && !(seen.can_conflict && self.touch(&request).await.is_ok()) {
                self.update_status(fault, |status| status.injected = status.injected.saturating_sub(1)).await?;
                continue;
            }
            seen.fault = fault.stored.name.to_string();
            context.add_audit_annotation(FAULT, &seen.fault);
            context.warn(format!("the Fault {:?} affects this request", seen.fault));
            let span = context.child_span("injected fault");
            span.attribute(FAULT, seen.fault.clone());
            match action {
                Action::Delay => tokio::time::sleep(fault.delay().unwrap_or_default()).instrument(span).await,
                Action::Hold => self.wait_until_deleted(context, fault).instrument(span).await,
                Action::CommitThenFail => after = Some(fault.error(&request)),
                Action::CommitThenHold => holder = Some(fault),
                Action::StaleList => read_at(request.to_mut(), fault.spec.revision.unwrap_or_default()),
                _ => before = Some(fault.error(&request)),
            }
        }
        let mut outcome = match before {
            Some(error) => Err(error),
            None => self.dispatch_within_limits(context, &request).await,
        };
        seen.revision = u64::try_from(context.written_revision()).ok().filter(|revision| *revision > 0);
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
        let Some(fault) = holder else { return outcome };
        self.wait_until_deleted(context, fault).await;
        Err(fault.error(&request))
    }

    /// Also returns at the request's deadline.
    async fn wait_until_deleted(&self, context: &Context, fault: &Fault) {
        let Some(kind) = &self.testing.faults else { return };
        loop {
            let snapshot_id = self.cache.snapshot_id(&kind.storage);
            let exists = self.reader.get(kind, "", &fault.stored.name).is_some_and(|it| it.uid == fault.stored.uid);
            let change = self.cache.wait_for_change(&kind.storage, snapshot_id);
            if !exists || timeout_at(context.deadline, change).await.is_err() {
                return;
            }
        }
    }

    /// Changes the request's object and changes it back. A client may rely on the event that comes with a real conflict.
    async fn touch(&self, request: &Request) -> Result<(), Status> {
        let info = &request.info;
        let kind = self.target(info)?.kind;
        // An update would create a missing object of some kinds.
        Objects::get(self, &kind, &info.namespace, &info.name).await?;
        let context = Context::internal("apiserver");
        for is_marked in [true, false] {
            let mut mark = |object: &mut Value| {
                match is_marked {
                    true => meta::set_annotation(object, FAULT, "Conflict"),
                    false => drop(meta::remove_annotation(object, FAULT)),
                }
                Ok(())
            };
            Objects::update(self, &context, &kind, &info.namespace, &info.name, "", &mut mark).await?;
        }
        Ok(())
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
            if !(request.leader_election && status.requests.iter().any(is_same)) {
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

fn read_at(list: &mut Request, revision: u64) {
    // A cache ignores the limit.
    list.query.retain(|(name, _)| !matches!(name.as_str(), "resourceVersion" | "resourceVersionMatch" | "limit"));
    list.query.push(("resourceVersion".to_owned(), revision.to_string()));
    list.query.push(("resourceVersionMatch".to_owned(), "Exact".to_owned()));
}

fn describe(context: &Context, original: &Request) -> fault::Request {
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
    // Protobuf has the annotation as text too.
    let has_lock = || original.body.windows(LEADER_ANNOTATION.len()).any(|it| it == LEADER_ANNOTATION.as_bytes());
    request.leader_election =
        request.is_for_lease() || (matches!(request.resource.as_str(), "configmaps" | "endpoints") && has_lock());
    let has_version = || yaml::parse(&original.body).is_ok_and(|it| !meta::resource_version(&it.value).is_empty());
    request.can_conflict = info.verb == "update" || (info.verb == "patch" && has_version());
    request.accepts_stale_list = info.verb == "list" && original.param("resourceVersion") == Some("0");
    request
}
