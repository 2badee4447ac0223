use super::*;
use crate::node::updater::Updater;
use clap::Parser as _;
use k8s_openapi::api::coordination::v1::Lease;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::mpsc;
use trireme_service::actor::Address;

const OLD_TIMESTAMP: &str = "2026-01-01T00:00:00Z";
const TIMEOUT: Duration = Duration::from_secs(120);

/// A request from the kubelet.
#[derive(Debug, PartialEq)]
enum Request {
    Read,
    Write(Value),
}

/// An API server that has one node already.
struct FakeNodes {
    conditions: Mutex<Vec<Value>>,
    requests: mpsc::UnboundedSender<Request>,
}

#[async_trait::async_trait]
impl Nodes for FakeNodes {
    async fn get(&self, _: &str) -> Result<Node> {
        let _ = self.requests.send(Request::Read);
        let conditions = self.conditions.lock().clone();
        Ok(serde_json::from_value(json!({"metadata": {"name": "n"}, "status": {"conditions": conditions}})).unwrap())
    }
    async fn create(&self, _: &Node) -> Result<Node> {
        Err(Error::Exists("n".into()))
    }
    async fn patch(&self, _: &str, _: Value) -> Result<Node> {
        Ok(Node::default())
    }
    async fn patch_status(&self, _: &str, patch: Value) -> Result<Node> {
        self.conditions.lock().clone_from(patch["status"]["conditions"].as_array().unwrap());
        let _ = self.requests.send(Request::Write(patch));
        Ok(Node::default())
    }
    async fn lease(&self, _: &str) -> Result<Lease> {
        Err(Error::NotFound("n".into()))
    }
    async fn create_lease(&self, lease: &Lease) -> Result<Lease> {
        Ok(lease.clone())
    }
    async fn update_lease(&self, lease: &Lease) -> Result<Lease> {
        Ok(lease.clone())
    }
}

/// Records Node events.
#[derive(Default)]
struct RecordedEvents(Mutex<Vec<(&'static str, String)>>);

impl Events for RecordedEvents {
    fn pod(&self, _: &k8s_openapi::api::core::v1::Pod, _: Option<&str>, _: bool, _: &'static str, _: String) {}

    fn node(&self, warning: bool, reason: &'static str, message: String) {
        assert!(!warning, "upstream records these as Normal events");
        self.0.lock().push((reason, message));
    }
}

/// A kubelet of a healthy machine, and the API server that it sees.
struct Fixture {
    nodes: Arc<FakeNodes>,
    recorded: Arc<RecordedEvents>,
    requests: mpsc::UnboundedReceiver<Request>,
    _senders: (watch::Sender<Condition>, watch::Sender<Option<Instant>>),
    task: tokio::task::JoinHandle<Address<Updater>>,
}

impl Fixture {
    fn new(stored: &[(&str, &str)]) -> Self {
        let flags = ["x", "--hostname-override=n", "--node-status-update-frequency=10ms"];
        let (runtime_tx, runtime) = watch::channel(Condition { runtime: Ok(()), network: Ok(()) });
        let (relist_tx, last_relist) = watch::channel(Some(Instant::now()));
        let (requests, received) = mpsc::unbounded_channel();
        let conditions = stored.iter().map(|(type_, status)| condition(type_, status)).collect();
        let nodes = Arc::new(FakeNodes { conditions: Mutex::new(conditions), requests });
        let recorded = Arc::new(RecordedEvents::default());
        let registration = Registration {
            config: Config::resolve(&crate::Flags::parse_from(flags)).unwrap(),
            machine: Machine::default(),
            port: 1,
            cri: Cri::unavailable(),
            runtime,
            last_relist,
            pressure: watch::channel(Pressure::default()).1,
            inventory: watch::channel(Default::default()).1,
            nodes: nodes.clone(),
            events: recorded.clone(),
        };
        let task = tokio::spawn(registration.start());
        Self { nodes, recorded, requests: received, _senders: (runtime_tx, relist_tx), task }
    }

    async fn next(&mut self) -> Request {
        tokio::time::timeout(TIMEOUT, self.requests.recv()).await.unwrap().unwrap()
    }

    /// The conditions that are written next.
    async fn next_write(&mut self) -> Vec<Value> {
        loop {
            if let Request::Write(patch) = self.next().await {
                return patch["status"]["conditions"].as_array().unwrap().clone();
            }
        }
    }

    /// Asserts that the next status updates only read.
    async fn assert_no_writes(&mut self) {
        for _ in 0..4 {
            assert_eq!(self.next().await, Request::Read);
        }
    }

    fn events(&self) -> Vec<&'static str> {
        std::mem::take(&mut *self.recorded.0.lock()).into_iter().map(|(reason, _)| reason).collect()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn condition(type_: &str, status: &str) -> Value {
    json!({"type": type_, "status": status, "lastTransitionTime": OLD_TIMESTAMP, "lastHeartbeatTime": OLD_TIMESTAMP})
}

fn find_condition<'a>(conditions: &'a [Value], type_: &str) -> &'a Value {
    conditions.iter().find(|condition| condition["type"] == type_).unwrap()
}

#[tokio::test]
async fn restart_keeps_transition_times() {
    let mut fixture = Fixture::new(&[("MemoryPressure", "False"), ("Ready", "Unknown")]);
    let conditions = fixture.next_write().await;
    assert_eq!(
        find_condition(&conditions, "MemoryPressure")["lastTransitionTime"],
        OLD_TIMESTAMP,
        "the condition did not change"
    );
    assert_eq!(find_condition(&conditions, "Ready")["status"], "True");
    assert_ne!(find_condition(&conditions, "Ready")["lastTransitionTime"], OLD_TIMESTAMP, "the condition changed");
    fixture.assert_no_writes().await;
}

/// The node lifecycle controller overwrites the conditions of a kubelet that has missed its heartbeats.
#[tokio::test]
async fn conditions_overwritten_by_others_are_corrected() {
    let mut fixture = Fixture::new(&[]);
    fixture.next_write().await;
    fixture.assert_no_writes().await;
    let mark_unknown = |mut condition: Value| {
        condition["status"] = json!("Unknown");
        condition["reason"] = json!("NodeStatusUnknown");
        condition["message"] = json!("Kubelet stopped posting node status.");
        condition["lastTransitionTime"] = json!(OLD_TIMESTAMP);
        condition
    };
    for type_ in ["Ready", "DiskPressure"] {
        for condition in fixture.nodes.conditions.lock().iter_mut().filter(|c| c["type"] == type_) {
            *condition = mark_unknown(condition.clone());
        }
        let conditions = fixture.next_write().await;
        assert!(
            find_condition(&conditions, type_)["status"] != "Unknown"
                && find_condition(&conditions, type_)["lastTransitionTime"] != OLD_TIMESTAMP,
            "{conditions:?}"
        );
        assert!(
            find_condition(&conditions, type_)["reason"].as_str().unwrap().starts_with("Kubelet"),
            "{conditions:?}"
        );
        fixture.assert_no_writes().await;
    }
}

#[tokio::test]
async fn transitions_are_recorded_as_events() {
    let mut fixture = Fixture::new(&[]);
    fixture.next_write().await;
    fixture.assert_no_writes().await;
    assert_eq!(fixture.recorded.0.lock()[0], ("Starting", "Starting kubelet.".to_owned()));
    let sufficient = ["NodeHasSufficientMemory", "NodeHasNoDiskPressure", "NodeHasSufficientPID"];
    assert_eq!(fixture.recorded.0.lock()[1].1, "Node n status is now: NodeHasSufficientMemory");
    assert_eq!(fixture.events()[1..], sufficient);
    for condition in fixture.nodes.conditions.lock().iter_mut().filter(|c| c["type"] == "Ready") {
        condition["status"] = json!("Unknown");
    }
    fixture.next_write().await;
    fixture.assert_no_writes().await;
    assert_eq!(fixture.events(), ["NodeReady"]);
}

#[tokio::test]
async fn the_status_converges_after_a_panic() {
    let mut fixture = Fixture::new(&[("Ready", "True")]);
    let updater = (&mut fixture.task).await.unwrap();
    fixture.next_write().await;
    fixture.assert_no_writes().await;
    fixture.events();

    updater.inject_panic().await;
    let conditions = fixture.next_write().await;
    assert_eq!(find_condition(&conditions, "Ready")["lastTransitionTime"], OLD_TIMESTAMP);
    fixture.assert_no_writes().await;
    assert!(fixture.events().is_empty(), "neither the kubelet nor its conditions have changed");
}
