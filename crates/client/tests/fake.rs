//! A minimal in-memory API server, with fault injection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::watch;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::shard::{Identity, Selector};
use trireme_machinery::status::{Status, cause};

/// A request from either transport.
#[derive(Debug, Clone, Default)]
pub(crate) struct ApiRequest {
    pub(crate) verb: String,
    pub(crate) resource: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) subresource: String,
    pub(crate) options: Value,
    pub(crate) body: Value,
    pub(crate) fence: Option<(String, i64)>,
    pub(crate) cause: String,
    pub(crate) authorization: String,
}

#[derive(Debug, Clone)]
pub(crate) struct HistoryEvent {
    pub(crate) kind: &'static str,
    pub(crate) revision: i64,
    pub(crate) resource: String,
    pub(crate) object: Value,
    pub(crate) cause: String,
}

#[derive(Debug, Default)]
struct State {
    revision: i64,
    compacted: i64,
    objects: BTreeMap<(String, String, String), (Value, String)>,
    history: Vec<HistoryEvent>,
    writes: usize,
    lost_responses: usize,
    rejected_tokens: usize,
    failing_prefix: Option<&'static str>,
    authorization: String,
    progress_requests: usize,
    lists: usize,
    gets: usize,
    watch_opens: usize,
}

/// A handle to the server; clones share its state.
#[derive(Debug, Clone)]
pub(crate) struct FakeServer {
    state: Arc<Mutex<State>>,
    pub(crate) changed: watch::Sender<i64>,
    /// Changing this disconnects all watches.
    pub(crate) disconnect: watch::Sender<u64>,
    /// The resource whose watch events are held back.
    pub(crate) paused_resource: watch::Sender<Option<&'static str>>,
    /// Blocks list responses while true.
    pub(crate) lists_blocked: watch::Sender<bool>,
    /// Blocks the opening of REST watches while true.
    pub(crate) watches_blocked: watch::Sender<bool>,
    /// The delay of every other REST GET.
    pub(crate) get_delay: watch::Sender<Duration>,
    /// Blocks the writes on such streams while true.
    pub(crate) writes_blocked: watch::Sender<bool>,
    /// For each message on them, whether it was a write and not a cancellation.
    pub(crate) streamed: watch::Sender<Vec<bool>>,
}

impl Default for FakeServer {
    fn default() -> Self {
        Self {
            state: Arc::default(),
            changed: watch::Sender::new(0),
            disconnect: watch::Sender::new(0),
            paused_resource: watch::Sender::new(None),
            lists_blocked: watch::Sender::new(false),
            watches_blocked: watch::Sender::new(false),
            writes_blocked: watch::Sender::new(false),
            streamed: watch::Sender::default(),
            get_delay: watch::Sender::new(Duration::ZERO),
        }
    }
}

impl FakeServer {
    pub(crate) fn revision(&self) -> i64 {
        self.state.lock().unwrap().revision
    }

    pub(crate) fn writes(&self) -> usize {
        self.state.lock().unwrap().writes
    }

    /// The authorization header of the last request.
    pub(crate) fn authorization(&self) -> String {
        self.state.lock().unwrap().authorization.clone()
    }

    /// The number of watch progress requests.
    pub(crate) fn progress_requests(&self) -> usize {
        self.state.lock().unwrap().progress_requests
    }

    pub(crate) fn count_progress_request(&self) {
        self.state.lock().unwrap().progress_requests += 1;
    }

    /// Holds the watch events of a resource back.
    pub(crate) fn pause_events(&self, resource: &'static str) {
        self.paused_resource.send_replace(Some(resource));
    }

    /// Releases the held events.
    pub(crate) fn resume_events(&self) {
        self.paused_resource.send_replace(None);
    }

    /// While `hold` is set, lists are computed but their responses are blocked.
    pub(crate) fn block_lists(&self, hold: bool) {
        self.lists_blocked.send_replace(hold);
    }

    /// Delays every other GET.
    pub(crate) async fn delay_get(&self) {
        let gets = {
            let mut state = self.state.lock().unwrap();
            state.gets += 1;
            state.gets
        };
        if gets.is_multiple_of(2) {
            let delay = *self.get_delay.borrow();
            tokio::time::sleep(delay).await;
        }
    }

    /// Counts a REST watch request, and blocks it while `watches_blocked` is set.
    pub(crate) async fn open_watch(&self) {
        self.state.lock().unwrap().watch_opens += 1;
        let _ = self.watches_blocked.subscribe().wait_for(|watches_blocked| !watches_blocked).await;
    }

    /// The number of REST watch requests.
    pub(crate) fn watch_opens(&self) -> usize {
        self.state.lock().unwrap().watch_opens
    }

    /// The number of list requests.
    pub(crate) fn lists(&self) -> usize {
        self.state.lock().unwrap().lists
    }

    /// Lists these shards, and returns once lists are not held.
    pub(crate) async fn serve_list(
        &self,
        resource: &str,
        namespace: &str,
        shards: &ShardFilter,
    ) -> (Vec<(Value, String)>, i64) {
        let (mut items, revision) = self.list(resource, namespace);
        self.state.lock().unwrap().lists += 1;
        items.retain(|(object, _)| shards.selects(resource, object));
        let _ = self.lists_blocked.subscribe().wait_for(|lists_blocked| !lists_blocked).await;
        (items, revision)
    }

    /// Ends all watches.
    pub(crate) fn disconnect(&self) {
        self.disconnect.send_modify(|n| *n += 1);
    }

    /// Compacts the history up to the current revision.
    pub(crate) fn compact(&self) {
        let mut state = self.state.lock().unwrap();
        state.compacted = state.revision;
        state.history.clear();
    }

    /// The next writes succeed, but their responses are lost.
    pub(crate) fn lose_responses(&self, count: usize) {
        self.state.lock().unwrap().lost_responses = count;
    }

    /// The next requests that have a token get 401.
    pub(crate) fn reject_tokens(&self, count: usize) {
        self.state.lock().unwrap().rejected_tokens = count;
    }

    /// Fails all writes of objects whose name has this prefix.
    pub(crate) fn fail_writes(&self, prefix: &'static str) {
        self.state.lock().unwrap().failing_prefix = Some(prefix);
    }

    /// The events after a revision.
    pub(crate) fn events_since(&self, revision: i64, resource: &str) -> Result<(Vec<HistoryEvent>, i64), Status> {
        let state = self.state.lock().unwrap();
        if revision < state.compacted {
            return Err(Status::expired(format!("too old resource version: {revision} ({})", state.compacted)));
        }
        let events = state
            .history
            .iter()
            .filter(|event| event.revision > revision && event.resource == resource)
            .cloned()
            .collect();
        Ok((events, state.revision))
    }

    /// Objects with their causes, and the revision.
    pub(crate) fn list(&self, resource: &str, namespace: &str) -> (Vec<(Value, String)>, i64) {
        let state = self.state.lock().unwrap();
        let matching =
            state.objects.iter().filter(|((r, n, _), _)| r == resource && (namespace.is_empty() || n == namespace));
        (matching.map(|(_, found)| found.clone()).collect(), state.revision)
    }

    pub(crate) fn put(&self, resource: &str, namespace: &str, name: &str, data: &str) {
        let body = json!({"metadata": {"name": name, "namespace": namespace}, "data": {"text": data}});
        let request = |verb: &str| ApiRequest {
            verb: verb.into(),
            resource: resource.into(),
            namespace: namespace.into(),
            name: name.into(),
            body: body.clone(),
            ..ApiRequest::default()
        };
        if self.handle(request("update")).is_err() {
            self.handle(request("create")).unwrap();
        }
    }

    pub(crate) fn remove(&self, resource: &str, namespace: &str, name: &str) {
        let request = ApiRequest {
            verb: "delete".into(),
            resource: resource.into(),
            namespace: namespace.into(),
            name: name.into(),
            ..ApiRequest::default()
        };
        let _ = self.handle(request);
    }

    /// Handles a request, and returns the response with its revision.
    pub(crate) fn handle(&self, request: ApiRequest) -> Result<(Value, i64), Status> {
        let mut state = self.state.lock().unwrap();
        if state.rejected_tokens > 0 && !request.authorization.is_empty() {
            state.rejected_tokens -= 1;
            return Err(Status::unauthorized("Unauthorized"));
        }
        let result = state.handle(request);
        let _ = self.changed.send_replace(state.revision);
        if state.lost_responses > 0 && result.is_ok() {
            state.lost_responses -= 1;
            return Err(Status::service_unavailable("the response was lost"));
        }
        result
    }
}

/// The `shardSelector` of a request.
#[derive(Debug, Clone, Default)]
pub(crate) struct ShardFilter(Option<Selector>);

impl ShardFilter {
    pub(crate) fn parse(option: Option<&str>) -> Self {
        Self(option.map(|text| text.parse().unwrap()))
    }

    pub(crate) fn selects(&self, resource: &str, object: &Value) -> bool {
        self.0
            .as_ref()
            .is_none_or(|selector| selector.selects(&group_resource(resource), Identity::from_object(object)))
    }
}

fn group_resource(resource: &str) -> GroupResource {
    GroupResource { group: String::new(), resource: resource.to_owned() }
}

impl State {
    fn handle(&mut self, request: ApiRequest) -> Result<(Value, i64), Status> {
        let name = if request.name.is_empty() {
            request.body.pointer("/metadata/name").and_then(Value::as_str).unwrap_or("").to_owned()
        } else {
            request.name.clone()
        };
        let key = (request.resource.clone(), request.namespace.clone(), name.clone());
        let resource = group_resource(&request.resource);
        self.authorization.clone_from(&request.authorization);
        if let Some(review) = review_response(&request) {
            return Ok((review, 0));
        }
        if request.subresource == "token" {
            self.objects.get(&key).ok_or_else(|| Status::not_found(&resource, &name))?;
            return Ok((json!({"kind": "TokenRequest", "status": {"token": format!("token-of-{name}")}}), 0));
        }
        if request.verb == "get" {
            let found = self.objects.get(&key).ok_or_else(|| Status::not_found(&resource, &name))?;
            return Ok((found.0.clone(), self.revision));
        }
        if let Some((lease_name, epoch)) = &request.fence {
            let lease = self.objects.get(&("leases".into(), "kube-system".into(), lease_name.clone()));
            if lease.map_or(0, |l| revision_of(&l.0)) != *epoch {
                let status = Status::conflict(&resource, &name, "the shard lease moved");
                return Err(status.with_cause(cause::LEASE_LOST, "the shard lease moved", ""));
            }
        }
        if self.failing_prefix.is_some_and(|prefix| name.starts_with(prefix)) {
            return Err(Status::internal("injected failure"));
        }
        let old = self.objects.get(&key).map(|found| found.0.clone());
        let (kind, mut object) = match request.verb.as_str() {
            "create" if old.is_some() => return Err(Status::already_exists(&resource, &name)),
            "create" => {
                let mut object = request.body.clone();
                object["metadata"]["uid"] = json!(format!("uid-{}", self.revision + 1));
                object["metadata"]["namespace"] = json!(request.namespace);
                ("ADDED", object)
            }
            "update" => {
                let old = old.ok_or_else(|| Status::not_found(&resource, &name))?;
                let expected_version = request.body.pointer("/metadata/resourceVersion").and_then(Value::as_str);
                if expected_version.is_some_and(|version| {
                    Some(version) != old.pointer("/metadata/resourceVersion").and_then(Value::as_str)
                }) {
                    return Err(Status::conflict(&resource, &name, "the object has been modified"));
                }
                let mut object = request.body.clone();
                object["metadata"]["uid"] = old["metadata"]["uid"].clone();
                ("MODIFIED", object)
            }
            "patch" => {
                let mut object = old.ok_or_else(|| Status::not_found(&resource, &name))?;
                merge(&mut object, &request.body);
                ("MODIFIED", object)
            }
            "delete" => {
                let old = old.ok_or_else(|| Status::not_found(&resource, &name))?;
                let uid = request.options.pointer("/preconditions/uid");
                if uid.is_some_and(|u| *u != old["metadata"]["uid"]) {
                    return Err(Status::conflict(&resource, &name, "the UID in the precondition does not match"));
                }
                let version = request.options.pointer("/preconditions/resourceVersion");
                if version.is_some_and(|v| *v != old["metadata"]["resourceVersion"]) {
                    return Err(Status::conflict(
                        &resource,
                        &name,
                        "the resourceVersion in the precondition does not match",
                    ));
                }
                ("DELETED", old)
            }
            other => return Err(Status::bad_request(format!("verb {other}"))),
        };
        self.revision += 1;
        self.writes += 1;
        object["metadata"]["resourceVersion"] = json!(self.revision.to_string());
        if kind == "DELETED" {
            self.objects.remove(&key);
        } else {
            self.objects.insert(key, (object.clone(), request.cause.clone()));
        }
        self.history.push(HistoryEvent {
            kind,
            revision: self.revision,
            resource: request.resource,
            object: object.clone(),
            cause: request.cause,
        });
        Ok((object, self.revision))
    }
}

/// The response to a review: tokens are named after their owners, and alice may read metrics.
fn review_response(request: &ApiRequest) -> Option<Value> {
    let spec = &request.body["spec"];
    let status = match request.resource.as_str() {
        "tokenreviews" => match spec["token"].as_str()?.strip_prefix("token-of-") {
            Some(name) => json!({"authenticated": true, "user": {"username": name, "groups": ["ops"]}}),
            None => json!({"user": {}, "error": "invalid bearer token"}),
        },
        "subjectaccessreviews" => {
            let allowed = spec["nonResourceAttributes"] == json!({"path": "/metrics", "verb": "get"});
            json!({"allowed": allowed && spec["user"] == "alice"})
        }
        _ => return None,
    };
    let mut response = request.body.clone();
    response["status"] = status;
    Some(response)
}

pub(crate) fn revision_of(object: &Value) -> i64 {
    object.pointer("/metadata/resourceVersion").and_then(Value::as_str).and_then(|r| r.parse().ok()).unwrap_or(0)
}

fn merge(into: &mut Value, patch: &Value) {
    match (into, patch) {
        (Value::Object(into), Value::Object(patch)) => {
            for (name, value) in patch {
                merge(into.entry(name.clone()).or_insert(Value::Null), value);
            }
        }
        (into, patch) => *into = patch.clone(),
    }
}
