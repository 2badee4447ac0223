use super::*;
use clap::Parser as _;
use k8s_openapi::api::coordination::v1::Lease;
use parking_lot::Mutex;
use tokio::sync::mpsc;

const BEFORE: &str = "2026-01-01T00:00:00Z";
const LONG: Duration = Duration::from_secs(20);

/// A request of the kubelet.
#[derive(Debug, PartialEq)]
enum Request {
    Read,
    Wrote(Value),
}

/// An API server that has one node already.
struct Stored {
    conditions: Mutex<Vec<Value>>,
    requests: mpsc::UnboundedSender<Request>,
}

#[async_trait::async_trait]
impl Nodes for Stored {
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
        let _ = self.requests.send(Request::Wrote(patch));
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

/// The events.
#[derive(Default)]
struct Recorded(Mutex<Vec<(&'static str, String)>>);

impl Events for Recorded {
    fn pod(&self, _: &k8s_openapi::api::core::v1::Pod, _: Option<&str>, _: bool, _: &'static str, _: String) {}

    fn node(&self, warning: bool, reason: &'static str, message: String) {
        assert!(!warning, "upstream's are normal");
        self.0.lock().push((reason, message));
    }
}

/// A kubelet of a healthy machine, and the API server that it sees.
struct Fixture {
    stored: Arc<Stored>,
    recorded: Arc<Recorded>,
    requests: mpsc::UnboundedReceiver<Request>,
    _senders: (watch::Sender<Condition>, watch::Sender<Option<Instant>>),
    task: tokio::task::JoinHandle<()>,
}

impl Fixture {
    fn new(stored: &[(&str, &str)]) -> Self {
        let flags = ["x", "--hostname-override=n", "--node-status-update-frequency=10ms"];
        let (runtime_tx, runtime) = watch::channel(Condition { runtime: Ok(()), network: Ok(()) });
        let (relist_tx, last_look) = watch::channel(Some(Instant::now()));
        let (requests, received) = mpsc::unbounded_channel();
        let conditions = stored.iter().map(|(type_, status)| condition(type_, status)).collect();
        let stored = Arc::new(Stored { conditions: Mutex::new(conditions), requests });
        let recorded = Arc::new(Recorded::default());
        let registration = Registration {
            config: Config::resolve(&crate::Flags::parse_from(flags)).unwrap(),
            machine: Machine::default(),
            port: 1,
            cri: Cri::absent(),
            runtime,
            last_look,
            pressure: watch::channel(Pressure::default()).1,
            nodes: stored.clone(),
            events: recorded.clone(),
        };
        let task = tokio::spawn(registration.run());
        Self { stored, recorded, requests: received, _senders: (runtime_tx, relist_tx), task }
    }

    async fn next(&mut self) -> Request {
        tokio::time::timeout(LONG, self.requests.recv()).await.unwrap().unwrap()
    }

    /// The conditions that are written next.
    async fn written(&mut self) -> Vec<Value> {
        loop {
            if let Request::Wrote(patch) = self.next().await {
                return patch["status"]["conditions"].as_array().unwrap().clone();
            }
        }
    }

    /// The next updates write nothing.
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
    json!({"type": type_, "status": status, "lastTransitionTime": BEFORE, "lastHeartbeatTime": BEFORE})
}

fn of<'a>(all: &'a [Value], type_: &str) -> &'a Value {
    all.iter().find(|condition| condition["type"] == type_).unwrap()
}

#[tokio::test]
async fn a_restart_is_no_transition() {
    let mut fixture = Fixture::new(&[("MemoryPressure", "False"), ("Ready", "Unknown")]);
    let all = fixture.written().await;
    assert_eq!(of(&all, "MemoryPressure")["lastTransitionTime"], BEFORE, "it did not change");
    assert_eq!(of(&all, "Ready")["status"], "True");
    assert_ne!(of(&all, "Ready")["lastTransitionTime"], BEFORE, "it did");
    fixture.assert_no_writes().await;
}

/// The node lifecycle controller overwrites the conditions of a kubelet that has missed its heartbeats.
#[tokio::test]
async fn conditions_overwritten_by_others_are_corrected() {
    let mut fixture = Fixture::new(&[]);
    fixture.written().await;
    fixture.assert_no_writes().await;
    let given_up = |mut condition: Value| {
        condition["status"] = json!("Unknown");
        condition["reason"] = json!("NodeStatusUnknown");
        condition["message"] = json!("Kubelet stopped posting node status.");
        condition["lastTransitionTime"] = json!(BEFORE);
        condition
    };
    for which in ["Ready", "DiskPressure"] {
        for condition in fixture.stored.conditions.lock().iter_mut().filter(|one| one["type"] == which) {
            *condition = given_up(condition.clone());
        }
        let all = fixture.written().await;
        assert!(of(&all, which)["status"] != "Unknown" && of(&all, which)["lastTransitionTime"] != BEFORE, "{all:?}");
        assert!(of(&all, which)["reason"].as_str().unwrap().starts_with("Kubelet"), "{all:?}");
        fixture.assert_no_writes().await;
    }
}

#[tokio::test]
async fn transitions_are_recorded_as_events() {
    let mut fixture = Fixture::new(&[]);
    fixture.written().await;
    fixture.assert_no_writes().await;
    assert_eq!(fixture.recorded.0.lock()[0], ("Starting", "Starting kubelet.".to_owned()));
    let sufficient = ["NodeHasSufficientMemory", "NodeHasNoDiskPressure", "NodeHasSufficientPID"];
    assert_eq!(fixture.recorded.0.lock()[1].1, "Node n status is now: NodeHasSufficientMemory");
    assert_eq!(fixture.events()[1..], sufficient);
    for condition in fixture.stored.conditions.lock().iter_mut().filter(|one| one["type"] == "Ready") {
        condition["status"] = json!("Unknown");
    }
    fixture.written().await;
    fixture.assert_no_writes().await;
    assert_eq!(fixture.events(), ["NodeReady"]);
}
