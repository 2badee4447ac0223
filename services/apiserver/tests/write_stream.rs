//! The stream of writes: each write is a request of its own.

use std::collections::BTreeMap;

use futures::channel::mpsc;
use serde_json::{Value, json};
use tonic::{Code, Streaming};
use trireme_proto::resources::v1::{Fence, Request};
use trireme_proto::trireme::writes::v1::writes_client::WritesClient;
use trireme_proto::trireme::writes::v1::{MAX_WRITE_BYTES, MAX_WRITES_IN_FLIGHT, Outcome, Write};

use crate::grpc::config_map_request;
use crate::harness::{Cluster, TIMEOUT};
use crate::hook::Hook;
use crate::webhooks::add_validating;

struct Stream {
    writes: mpsc::UnboundedSender<Write>,
    outcomes: Streaming<Outcome>,
}

impl Stream {
    async fn open(cluster: &Cluster, identity: &str) -> Self {
        let (writes, outgoing) = mpsc::unbounded();
        let mut client = WritesClient::new(cluster.grpc_channel(identity).await.unwrap());
        Self { writes, outcomes: client.submit(outgoing).await.unwrap().into_inner() }
    }

    /// The write's trace has its ID.
    fn send(&self, id: u64, request: Option<Request>) {
        let write = Write { id, traceparent: format!("00-{id:032x}-{id:016x}-01"), request };
        self.writes.unbounded_send(write).unwrap();
    }

    async fn next(&mut self) -> Result<Outcome, tonic::Status> {
        tokio::time::timeout(TIMEOUT, self.outcomes.message()).await.unwrap().map(Option::unwrap)
    }

    /// The next outcome's ID and HTTP status code.
    async fn next_code(&mut self) -> (u64, u64) {
        let Outcome { id, answer, status, .. } = self.next().await.unwrap();
        let rejected = || serde_json::from_slice::<Value>(&status).unwrap()["code"].as_u64().unwrap();
        (id, answer.map_or_else(rejected, |answer| answer.code.into()))
    }
}

fn create(name: &str) -> Request {
    Request { body: json!({"metadata": {"name": name}}).to_string().into(), ..config_map_request("create", "") }
}

#[tokio::test]
async fn each_write_is_authorized_and_fenced_on_its_own() {
    let cluster = Cluster::start().await;
    let path = cluster.namespace("a").await;
    cluster.grant("alice", &json!({"apiGroups": [""], "resources": ["configmaps"], "verbs": ["create", "get"]})).await;
    let mut stream = Stream::open(&cluster, "user-alice").await;
    let fence = |epoch| Some(Fence { epoch, claim: "absent".to_owned(), ..Fence::default() });
    stream.send(1, Some(Request { fence: fence(0), ..create("held") }));
    stream.send(2, Some(Request { fence: fence(7), ..create("lost") }));
    stream.send(3, Some(Request { resource: "secrets".to_owned(), ..create("forbidden") }));
    stream.send(4, Some(create("not_valid")));
    stream.send(5, Some(config_map_request("get", "held")));
    let mut codes = BTreeMap::new();
    for _ in 0..5 {
        codes.extend([stream.next_code().await]);
    }
    assert_eq!(codes, [(1, 201), (2, 409), (3, 403), (4, 422), (5, 400)].into());
    assert_eq!(cluster.get(&format!("{path}/lost")).await.status, 404);

    cluster.delete("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/alice").await;
    stream.send(6, Some(create("revoked")));
    assert_eq!(stream.next_code().await, (6, 403));
}

#[tokio::test]
async fn each_write_has_its_own_cause() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let mut stream = Stream::open(&cluster, "user-root").await;
    (1..=20).for_each(|id| stream.send(id, Some(create(&format!("map-{id}")))));
    stream.writes.close_channel();
    for _ in 0..20 {
        let Outcome { id, answer, .. } = stream.next().await.unwrap();
        assert!(answer.unwrap().cause.unwrap().intent.starts_with(&format!("00-{id:032x}-")));
    }
    assert!(stream.outcomes.message().await.unwrap().is_none());
}

#[tokio::test]
async fn a_stuck_write_delays_no_other_and_the_limits_hold() {
    let cluster = Cluster::start().await;
    let path = cluster.namespace("a").await;
    let hook = Hook::start(|_, request| (request["name"] != "stuck").then(|| json!({"allowed": true}))).await;
    add_validating(&cluster, "slow", hook.url_config("/"), &json!({"timeoutSeconds": 30})).await;
    let mut stream = Stream::open(&cluster, "user-root").await;
    stream.send(1, Some(create("stuck")));
    stream.send(2, Some(create("quick")));
    assert_eq!(stream.next_code().await, (2, 201));
    assert_eq!(cluster.post(&path, &json!({"metadata": {"name": "users"}})).await.status, 201);
    stream.send(1, None);
    assert_eq!(stream.next_code().await, (1, 504));

    (3..).take(MAX_WRITES_IN_FLIGHT + 1).for_each(|id| stream.send(id, Some(create("stuck"))));
    assert_eq!(stream.next().await.unwrap_err().code(), Code::Aborted);

    let mut stream = Stream::open(&cluster, "user-root").await;
    stream.send(1, Some(create(&"x".repeat(MAX_WRITE_BYTES))));
    assert_eq!(stream.next().await.unwrap_err().code(), Code::OutOfRange);
}
