//! The request loads, and the objects that they work on.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::try_join_all;
use http::Method;
use serde_json::{Value, json};

use crate::harness::client::Client;

/// The duration of a trial: one run of one load against one server.
const TRIAL_DURATION: Duration = Duration::from_secs(2);
/// The range of request numbers of each trial, which keeps them unique across trials.
const REQUESTS_PER_TRIAL: usize = 1_000_000;
/// Namespaces and how many Pods each has.
const SEED_PODS: [(&str, usize); 3] = [("few", 500), ("many", 5000), ("watched", 1)];
/// The namespace in which Pods are created.
const CREATE_NAMESPACE: &str = "created";

/// The Pod that is watched.
pub(super) const WATCHED_POD: &str = "/api/v1/namespaces/watched/pods/pod-0";
/// The Pod list of its namespace, which has no other Pods.
pub(super) const WATCHED_LIST: &str = "/api/v1/namespaces/watched/pods";

/// Clients that repeat one request, each waiting for its response.
pub(super) struct Load {
    pub(super) name: &'static str,
    clients: usize,
    /// Builds a client's request with the given number.
    request: fn(usize, usize) -> (Method, String, Bytes),
}

/// All loads.
pub(super) const LOADS: [Load; 5] = [
    Load {
        name: "get Pod",
        clients: 8,
        request: |_, number| (Method::GET, pod_path("few", &format!("pod-{}", number % 500)), Bytes::new()),
    },
    Load { name: "list 500 Pods", clients: 4, request: |_, _| (Method::GET, pods_path("few"), Bytes::new()) },
    Load { name: "list 5,000 Pods", clients: 2, request: |_, _| (Method::GET, pods_path("many"), Bytes::new()) },
    Load {
        name: "create Pod",
        clients: 8,
        request: |client, number| (Method::POST, pods_path(CREATE_NAMESPACE), pod(&format!("pod-{client}-{number}"))),
    },
    Load {
        name: "patch Pod",
        clients: 8,
        request: |client, number| (Method::PATCH, pod_path("few", &format!("pod-{client}")), merge_patch(number)),
    },
];

impl Load {
    /// Runs one trial. Returns the number of completed requests and the elapsed seconds.
    pub(super) async fn run(&self, clients: &[Client], trial: usize) -> anyhow::Result<(f64, f64)> {
        let started = Instant::now();
        let requests = clients.iter().take(self.clients).enumerate().map(|(client, connection)| async move {
            let mut completed = 0;
            while started.elapsed() < TRIAL_DURATION {
                let (method, path, body) = (self.request)(client, trial * REQUESTS_PER_TRIAL + completed);
                connection.send(method, &path, body).await?;
                completed += 1;
            }
            anyhow::Ok(completed)
        });
        let completed: usize = try_join_all(requests).await?.into_iter().sum();
        Ok((completed as f64, started.elapsed().as_secs_f64()))
    }
}

/// Creates the objects that the loads work on.
pub(super) async fn seed(clients: &[Client]) -> anyhow::Result<()> {
    let Some(first) = clients.first() else { return Ok(()) };
    for namespace in SEED_PODS.iter().map(|(name, _)| *name).chain([CREATE_NAMESPACE]) {
        let object = json!({"metadata": {"name": namespace}}).to_string();
        first.send(Method::POST, "/api/v1/namespaces", object.into()).await?;
        // No controller creates the default ServiceAccount here, and Pods are rejected without it.
        let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        let object = json!({"metadata": {"name": "default"}}).to_string();
        first.send(Method::POST, &accounts, object.into()).await?;
    }
    for (namespace, count) in SEED_PODS {
        let path = pods_path(namespace);
        let creations = clients.iter().enumerate().map(|(client, connection)| {
            let path = &path;
            async move {
                for number in (client..count).step_by(clients.len()) {
                    connection.send(Method::POST, path, pod(&format!("pod-{number}"))).await?;
                }
                anyhow::Ok(())
            }
        });
        try_join_all(creations).await?;
    }
    Ok(())
}

/// Deletes the objects that a trial created.
pub(super) async fn clear(client: &Client) -> anyhow::Result<()> {
    client.send(Method::DELETE, &pods_path(CREATE_NAMESPACE), Bytes::new()).await
}

/// A merge patch that changes something every time.
pub(super) fn merge_patch(number: usize) -> Bytes {
    json!({"metadata": {"annotations": {"example.com/change": number.to_string()}}}).to_string().into()
}

fn pods_path(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/pods")
}

fn pod_path(namespace: &str, name: &str) -> String {
    format!("{}/{name}", pods_path(namespace))
}

/// A Pod with this name. It is serialized only once, because the load generator shares the CPUs with the servers.
fn pod(name: &str) -> Bytes {
    static SERIALIZED: LazyLock<String> = LazyLock::new(|| template("$NAME").to_string());
    SERIALIZED.replacen("$NAME", name, 1).into()
}

/// A typical Pod of a Deployment: an application and a proxy sidecar.
fn template(name: &str) -> Value {
    let container = |name: &str, port: u16| {
        let probe = json!({"httpGet": {"path": "/healthz", "port": port}, "periodSeconds": 10, "timeoutSeconds": 2});
        let variable = |number: usize| json!({"name": format!("SETTING_{number}"), "value": format!("value-{number}")});
        json!({
            "name": name,
            "image": format!("registry.example.com/shop/{name}:1.27.3"),
            "ports": [{"name": name, "containerPort": port}],
            "env": (0..8).map(variable).collect::<Vec<Value>>(),
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
            "readinessProbe": probe,
            "livenessProbe": probe,
            "volumeMounts": [{"name": "settings", "mountPath": "/etc/settings", "readOnly": true}],
            "securityContext": {"allowPrivilegeEscalation": false, "runAsNonRoot": true},
        })
    };
    json!({
        "metadata": {
            "name": name,
            "labels": {
                "app.kubernetes.io/name": "shop",
                "app.kubernetes.io/instance": "shop-1",
                "app.kubernetes.io/component": "web",
                "pod-template-hash": "7c5ddbdf54",
            },
            "annotations": {"example.com/settings": "5f70bf18a086007016e948b04aed3b82103a36be", "example.com/scrape": "true"},
        },
        "spec": {
            "containers": [container("web", 8080), container("proxy", 15001)],
            "volumes": [{"name": "settings", "configMap": {"name": "settings"}}],
        },
    })
}
