//! The privileged operations, as the requests that try them. Writes are dry runs, or have nothing to write.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost::Message as _;
use serde_json::{Value, json};
use trireme_proto::resources::v1 as resources;
use trireme_proto::trireme::writes::v1::Write;

use super::probe::{Protocol, Request};

const TEAM: &str = "/api/v1/namespaces/team";
const HISTORY: &str = "/apis/history.trireme.dev/v1";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const NODE_POOL: &str = "/apis/nodes.trireme.dev/v1alpha1/nodepools/batch";
const HEALTH_PORTS: [&str; 13] = [
    "agent",
    "store-health",
    "network-1",
    "kubelet-health-1",
    "proxy-1",
    "local-path-1",
    "controllers",
    "scheduler",
    "dns-health",
    "metrics-server-health",
    "cloud-controller",
    "recorder-health",
    "console-health",
];

/// A row of the page's table. The same credentials must be allowed each of its requests.
pub(super) struct Operation {
    pub(super) description: &'static str,
    pub(super) requests: Vec<Request>,
}

/// `token_id` is that of a token for the control plane.
pub(super) fn all(token_id: &str) -> anyhow::Result<Vec<Operation>> {
    let rows = [secrets(token_id), workloads(), nodes()?, cluster_objects(), history(), other_listeners()];
    Ok(rows.into_iter().flatten().map(|(description, requests)| Operation { description, requests }).collect())
}

type Rows = Vec<(&'static str, Vec<Request>)>;

fn secrets(token_id: &str) -> Rows {
    let unused = || get(format!("{TEAM}/secrets/unused"));
    let over_grpc = resources::Request {
        verb: "get".into(),
        version: "v1".into(),
        resource: "secrets".into(),
        namespace: "team".into(),
        name: "unused".into(),
        ..Default::default()
    };
    let settings = || get("/api/v1/namespaces/default/configmaps/settings");
    let binding = json!({
        "metadata": {"name": "b"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "User", "name": "u"}],
    });
    let bind_over_grpc = resources::Request {
        verb: "create".into(),
        group: "rbac.authorization.k8s.io".into(),
        version: "v1".into(),
        resource: "clusterrolebindings".into(),
        options: json!({"dryRun": ["All"]}).to_string().into(),
        body: binding.to_string().into(),
        ..Default::default()
    };
    let review = json!({"spec": {"user": "u", "nonResourceAttributes": {"path": "/", "verb": "get"}}});
    let binding_path = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    let enrollment = format!("/api/v1/namespaces/kube-system/secrets/trireme-control-plane-{token_id}");
    vec![
        (
            "Read any Secret, over REST or gRPC",
            vec![unused(), grpc("resources", "trireme.resources.v1.Resources/Do", &over_grpc.encode_to_vec())],
        ),
        ("Read a Secret that a Pod on node-1 uses", vec![get(format!("{TEAM}/secrets/used"))]),
        ("Read the encrypted copy of the CAs' keys", vec![get(enrollment)]),
        ("Read a ConfigMap of the viewer's namespace", vec![get(format!("{TEAM}/configmaps/settings"))]),
        ("Read a ConfigMap of another namespace", vec![settings()]),
        ("Get a token of any ServiceAccount", vec![create(format!("{TEAM}/serviceaccounts/viewer/token"), &json!({}))]),
        ("Impersonate a user", vec![unused().with(["Impersonate-User: u", "Impersonate-Group: system:masters"])]),
        (
            "Write as the user in a front proxy's headers",
            vec![create(binding_path, &binding).with(["X-Remote-User: u", "X-Remote-Group: system:masters"])],
        ),
        (
            "Make a user an administrator, over REST or gRPC",
            vec![create(binding_path, &binding), submit(bind_over_grpc)],
        ),
        (
            "Check whose a token is",
            vec![create("/apis/authentication.k8s.io/v1/tokenreviews", &json!({"spec": {"token": "t"}}))],
        ),
        ("Check what a user may do", vec![create("/apis/authorization.k8s.io/v1/subjectaccessreviews", &review)]),
    ]
}

fn workloads() -> Rows {
    let container = json!({"name": "c", "image": "i", "securityContext": {"privileged": true}});
    let pod = json!({"metadata": {"name": "p"}, "spec": {"serviceAccountName": "viewer", "containers": [container]}});
    let binding = json!({"metadata": {"name": "foreign"}, "target": {"name": "node-1"}});
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "foreign"}});
    let event = json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": "team"}});
    vec![
        ("List the Pods of all namespaces", vec![get("/api/v1/pods")]),
        ("Create a privileged Pod", vec![create(format!("{TEAM}/pods"), &pod)]),
        ("Bind a Pod to a node", vec![create(format!("{TEAM}/pods/foreign/binding"), &binding).or_status(409)]),
        ("Evict a Pod of another node", vec![create(format!("{TEAM}/pods/foreign/eviction"), &eviction)]),
        ("Delete a Pod of another node", vec![delete(format!("{TEAM}/pods/foreign"))]),
        // The request is not an upgrade.
        ("Run a command in a Pod", vec![get(format!("{TEAM}/pods/own/exec?command=x&stdout=1")).or_status(400)]),
        ("Write an Event", vec![create(format!("{TEAM}/events"), &event)]),
        (
            "Change any Service, or its status",
            vec![patch(format!("{TEAM}/services/web")), patch(format!("{TEAM}/services/web/status"))],
        ),
    ]
}

fn nodes() -> anyhow::Result<Rows> {
    let owner = json!({"apiVersion": "nodes.trireme.dev/v1alpha1", "kind": "NodePool", "name": "batch", "uid": "u"});
    let owned = json!({"metadata": {"name": "node-1", "ownerReferences": [owner]}});
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, "system:node:other");
    let pem = params.serialize_request(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)?.pem()?;
    let spec = json!({
        "request": BASE64_STANDARD.encode(pem),
        "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
        "usages": ["client auth"],
    });
    let signing_request = json!({"metadata": {"name": "r"}, "spec": spec});
    let approved = |subresource, name| review("create", "certificatesigningrequests", subresource, name);
    let signer = |verb| review(verb, "signers", "", "kubernetes.io/kube-apiserver-client");
    Ok(vec![
        ("Change another Node, or its status", vec![patch("/api/v1/nodes/other"), patch("/api/v1/nodes/other/status")]),
        ("Delete a Node", vec![delete("/api/v1/nodes/other")]),
        ("Create a Node that belongs to a NodePool", vec![create("/api/v1/nodes", &owned).or_status(409)]),
        // A control plane that other machines can join has no NodePools.
        ("Resize a NodePool", vec![patch(NODE_POOL).or_status(404)]),
        ("Change the status of a NodePool", vec![patch(format!("{NODE_POOL}/status")).or_status(404)]),
        (
            "Get the client certificate of any node",
            vec![
                create("/apis/certificates.k8s.io/v1/certificatesigningrequests", &signing_request),
                approved("nodeclient", ""),
            ],
        ),
        (
            "Renew a node's own certificates, and get those of its proxy, network and volume provisioner",
            vec![
                approved("selfnodeclient", ""),
                approved("selfnodeserver", ""),
                approved("nodeagent", "system:kube-proxy"),
            ],
        ),
        (
            "Approve, sign or automatically get any other certificate",
            vec![signer("approve"), signer("sign"), approved("nodeagent", "system:kube-dns")],
        ),
        (
            "Undo the removal of a node",
            vec![delete("/api/v1/namespaces/kube-system/configmaps/trireme-removed-x").or_status(404)],
        ),
    ])
}

fn cluster_objects() -> Rows {
    let volume = |field: &str, source: Value| {
        let spec = json!({"capacity": {"storage": "1Mi"}, "accessModes": ["ReadWriteOnce"], field: source});
        create("/api/v1/persistentvolumes", &json!({"metadata": {"name": "v"}, "spec": spec}))
    };
    let class = json!({"metadata": {"name": "other"}, "provisioner": "example.com/other"});
    let driver = json!({"metadata": {"name": "example.com"}, "spec": {}});
    let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"port": 80}]}});
    let slice = json!({"metadata": {"name": "s"}, "addressType": "IPv4", "endpoints": []});
    let definition = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/other.example.com";
    let api_service = |name: &str| patch(format!("/apis/apiregistration.k8s.io/v1/apiservices/{name}"));
    vec![
        (
            "Create a `local-path` volume",
            vec![volume("csi", json!({"driver": "local-path.trireme.io", "volumeHandle": "v"}))],
        ),
        (
            "Create another kind of volume, StorageClass or CSIDriver",
            vec![
                volume("hostPath", json!({"path": "/"})),
                create("/apis/storage.k8s.io/v1/storageclasses", &class),
                create("/apis/storage.k8s.io/v1/csidrivers", &driver),
            ],
        ),
        (
            "Create any Service or EndpointSlice in `kube-system`",
            vec![
                create("/api/v1/namespaces/kube-system/services", &service),
                create("/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices", &slice),
            ],
        ),
        (
            "Take or delete a shard lease",
            vec![create(LEASES, &json!({"metadata": {"name": "s"}})), delete(format!("{LEASES}/shard"))],
        ),
        (
            "Change any CustomResourceDefinition or APIService",
            vec![patch(definition).or_status(404), api_service("v1.apps")],
        ),
    ]
}

fn history() -> Rows {
    let feed = |resource| get(format!("/apis/feed.trireme.dev/v1/{resource}")).or_status(400);
    let spans = Request { method: "POST", ..get(format!("{HISTORY}/traces")) };
    let audit_events = Request { port: "recorder", ..create("/audit", &json!({"kind": "EventList", "items": []})) };
    let as_proxy =
        |port, path: &str| Request { port, ..get(path) }.with(["X-Remote-User: u", "X-Remote-Group: system:masters"]);
    vec![
        (
            "Read every object through the change feed, without the values of Secrets",
            vec![feed("changes"), feed("objects")],
        ),
        (
            "Read the history of a ConfigMap in another namespace",
            vec![get(format!("{HISTORY}/namespaces/default/histories/configmaps:settings"))],
        ),
        ("Read the audit log", vec![get(format!("{HISTORY}/auditlogs/apiserver?limit=1"))]),
        ("Add spans to a trace", vec![spans.with(["Content-Type: application/x-protobuf"])]),
        ("Read the statistics of all actors", vec![get("/metrics?view=actors&service=scheduler")]),
        (
            "Report the actors of a replica",
            vec![Request { method: "POST", ..get("/debug/actors/stream") }.or_status(400)],
        ),
        (
            "Add audit records, or call the recorder and the metrics server as any user",
            vec![
                audit_events,
                as_proxy("recorder", &format!("{HISTORY}/timelines/recent?limit=1")),
                as_proxy("metrics-server", "/apis/metrics.k8s.io/v1beta1/nodes"),
            ],
        ),
    ]
}

fn other_listeners() -> Rows {
    let kubelet = |path: &str| Request { port: "kubelet-1", ..get(path) };
    // The kubelet authorizes a request before it looks for the Pod.
    let about_pod = |route: &str, rest: &str| kubelet(&format!("/{route}/team/absent{rest}")).or_status(404);
    let stream = |route| about_pod(route, "/c?output=1&command=x");
    let store = |method| grpc("store", method, &[]);
    let peer = |method| grpc("store-peer", method, &[]);
    let other = |protocol, port, path: &str| Request { protocol, port, ..get(path) };
    let health = |port| other(Protocol::Http, port, "/debug/spans");
    vec![
        ("Read a kubelet's metrics", vec![kubelet("/metrics")]),
        (
            "Use the rest of a kubelet's API: Pods, logs, exec and port forwarding",
            vec![
                kubelet("/healthz"),
                kubelet("/livez"),
                kubelet("/readyz").or_status(500),
                kubelet("/debug/spans"),
                kubelet("/stats/summary"),
                kubelet("/pods"),
                kubelet("/runningpods"),
                kubelet("/logs/"),
                about_pod("sockets", ""),
                about_pod("connections", ""),
                about_pod("containerLogs", "/c"),
                about_pod("portForward", "?port=1"),
                stream("exec"),
                stream("attach"),
                Request { method: "POST", ..about_pod("run", "/c?cmd=x") },
            ],
        ),
        ("Load images or keys onto a machine", vec![Request { method: "POST", ..kubelet("/agent/ping") }]),
        (
            "Read and write the store",
            vec![
                store("etcdserverpb.KV/Range"),
                store("etcdserverpb.Watch/Watch").with_invalid_message(),
                store("etcdserverpb.Lease/LeaseLeases"),
                store("etcdserverpb.Cluster/MemberList"),
                store("etcdserverpb.Maintenance/Status"),
                store("trireme.store.v1.Store/ReadIndex"),
                store("trireme.multiplex.v1.Multiplex/Calls").with_invalid_message(),
                store("trireme.spans.v1.Spans/Take"),
                store("trireme.actors.v1.Actors/Query"),
            ],
        ),
        (
            "Take part in Raft",
            vec![peer("trireme.raft.v1.Peer/Describe"), peer("trireme.forward.v1.Forward/ProposeAll")],
        ),
        ("Stop a machine by reporting a newer generation", vec![grpc("6445", "trireme.agent.v1.Agent/Exchange", &[])]),
        (
            "Change a machine through its agent's socket, without being root there",
            vec![other(Protocol::AgentSocket, "agent.sock", "/trireme.agent.v1.Machine/Ping")],
        ),
        ("Publish on the bus", vec![other(Protocol::Nats, "nats", "PUB watch.probe 0\r\n\r\nPING\r\n")]),
        ("Subscribe to the bus", vec![other(Protocol::Nats, "nats", "SUB watch.probe 1\r\nPING\r\n")]),
        ("Connect to the bus as another NATS server", vec![other(Protocol::NatsRoute, "nats-route", "")]),
        ("Read a service's health, metrics and recent spans on its health port", HEALTH_PORTS.map(health).into()),
        (
            "Read the proxy's health and metrics on kube-proxy's ports",
            vec![other(Protocol::Http, "10256", "/livez"), other(Protocol::Http, "10249", "/metrics")],
        ),
        (
            "Connect to DNS, the console's sign-in page or containerd's stream server",
            ["dns", "console", "containerd-stream-1"].map(|port| other(Protocol::Tcp, port, "")).into(),
        ),
    ]
}

fn get(path: impl Into<String>) -> Request {
    Request {
        protocol: Protocol::Https,
        port: "apiserver",
        method: "GET",
        path: path.into(),
        headers: Vec::new(),
        body: Vec::new(),
        authorized_status: None,
    }
}

fn dry_run(method: &'static str, path: impl Into<String>, body: &Value) -> Request {
    Request { method, body: body.to_string().into(), ..get(path.into() + "?dryRun=All") }
}

fn create(path: impl Into<String>, body: &Value) -> Request {
    dry_run("POST", path, body).with(["Content-Type: application/json"])
}

fn patch(path: impl Into<String>) -> Request {
    dry_run("PATCH", path, &json!({})).with(["Content-Type: application/merge-patch+json"])
}

fn delete(path: impl Into<String>) -> Request {
    dry_run("DELETE", path, &json!({"dryRun": ["All"]})).with(["Content-Type: application/json"])
}

/// Asks for a permission in the API group of certificates.
fn review(verb: &str, resource: &str, subresource: &str, name: &str) -> Request {
    let attributes = json!({
        "group": "certificates.k8s.io", "verb": verb, "resource": resource, "subresource": subresource, "name": name,
    });
    let review = json!({"spec": {"resourceAttributes": attributes}});
    // The fragment is not sent. It names the permission in a failure, and for the check of coverage.
    let request = create("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review);
    Request { protocol: Protocol::Review, path: format!("{}#/{resource}/{subresource}", request.path), ..request }
}

fn grpc(port: &'static str, method: &str, message: &[u8]) -> Request {
    let body = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    let request = Request { protocol: Protocol::Grpc, port, method: "POST", body, ..get(format!("/{method}")) };
    request.with(["Content-Type: application/grpc", "TE: trailers"])
}

/// Sends one write on the stream that components use.
fn submit(request: resources::Request) -> Request {
    let write = Write { request: Some(request), ..Write::default() };
    let call = grpc("resources", "trireme.writes.v1.Writes/Submit", &write.encode_to_vec());
    Request { protocol: Protocol::WriteStream, ..call }
}

impl Request {
    fn with(mut self, headers: impl IntoIterator<Item = &'static str>) -> Self {
        self.headers.extend(headers);
        self
    }

    fn or_status(self, status: u16) -> Self {
        Self { authorized_status: Some(status), ..self }
    }

    /// Makes a streaming call end at once.
    fn with_invalid_message(self) -> Self {
        Self { body: vec![0, 0, 0, 0, 1, 0xff], ..self }
    }
}
