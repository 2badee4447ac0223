//! The externally visible effects of operator flags.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::harness::Cluster;

#[tokio::test]
async fn disabled_api_is_not_served() {
    let off = "--runtime-config=batch/v1=false,autoscaling/v2=false,apps/v1/daemonsets=false";
    // The server itself needs these to become ready.
    let needed = "--runtime-config=flowcontrol.apiserver.k8s.io/v1/flowschemas=false";
    let cluster = Cluster::start_with(&[off, needed]).await;
    cluster.namespace("a").await;
    for path in [
        "/apis/batch",
        "/apis/batch/v1",
        "/apis/batch/v1/namespaces/a/jobs",
        "/apis/autoscaling/v2/namespaces/a/horizontalpodautoscalers",
        "/apis/apps/v1/namespaces/a/daemonsets",
        "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas",
    ] {
        assert_eq!(cluster.get(path).await.status, 404, "{path}");
    }
    assert_eq!(cluster.get("/apis/apps/v1/namespaces/a/deployments").await.status, 200);
    let apps = cluster.get("/apis/apps/v1").await.json();
    let names: Vec<&Value> = apps["resources"].as_array().unwrap().iter().map(|resource| &resource["name"]).collect();
    assert!(names.contains(&&json!("deployments")) && !names.contains(&&json!("daemonsets")), "{names:?}");

    // It is stored in the disabled version.
    let scalers = "/apis/autoscaling/v1/namespaces/a/horizontalpodautoscalers";
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"});
    let scaler = json!({"metadata": {"name": "h"}, "spec": {"maxReplicas": 2, "scaleTargetRef": target}});
    let created = cluster.post(scalers, &scaler).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(cluster.get(&format!("{scalers}/h")).await.json()["spec"]["maxReplicas"], 2);
}

#[tokio::test]
async fn responses_reflect_the_flags() {
    let cluster = Cluster::start_with(&[
        "--cors-allowed-origins=^https://a$",
        "--strict-transport-security-directives=max-age=60,preload",
        "--external-hostname=api.example.com:443",
    ])
    .await;
    let documents = cluster.get("/.well-known/openid-configuration").await;
    assert_eq!(documents.json()["jwks_uri"], "https://api.example.com:443/openid/v1/jwks");
    assert_eq!(documents.headers["strict-transport-security"], "max-age=60; preload");
    assert!(!documents.headers.contains_key("access-control-allow-origin"));
    // A browser sends this request without a token.
    let requested = [("origin", "https://a"), ("authorization", "")];
    let preflight = cluster.send("OPTIONS", "/api/v1/pods", &requested, "").await;
    assert_eq!((preflight.status, preflight.text.as_str()), (204, ""));
    assert_eq!(preflight.headers["access-control-allow-origin"], "https://a");
    assert_eq!(preflight.headers["access-control-allow-methods"], "POST, GET, OPTIONS, PUT, DELETE, PATCH");
    let pods = cluster.send("GET", "/api/v1/pods", &[("origin", "https://a")], "").await;
    assert_eq!((pods.status, &pods.headers["access-control-allow-credentials"]), (200, &"true".parse().unwrap()));
}

/// The number of API servers behind the Service `kubernetes`, once it exists.
async fn endpoints(cluster: &Cluster) -> Option<usize> {
    let slice = cluster.get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes").await;
    (slice.status == 200).then(|| slice.json()["endpoints"].as_array().map_or(0, Vec::len))
}

#[tokio::test]
async fn keeps_serving_during_the_shutdown_delay() {
    let mut cluster = Cluster::start_with(&["--shutdown-delay-duration=10s"]).await;
    let led = async || endpoints(&cluster).await.filter(|count| *count == 1);
    cluster.wait_for("a Service that leads here", led).await;
    cluster.terminate_api();
    let unready = async || Some(cluster.get("/readyz").await).filter(|page| page.status == 500);
    let page = cluster.wait_for("a server that is not ready", unready).await;
    assert!(page.text.contains("[-]shutdown failed"), "{}", page.text);
    assert_eq!(cluster.get("/livez").await.text, "ok");
    // As upstream's `stop-kubernetes-service-controller`. Other servers learn of it from the Lease.
    let left = async || endpoints(&cluster).await.filter(|count| *count == 0);
    cluster.wait_for("a Service that leads elsewhere", left).await;
    let hidden = async || {
        let leases = cluster.get("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases").await.json();
        let address = "apiserver.trireme.io/advertise-address";
        let rendered = |lease: &Value| !lease["metadata"]["annotations"][address].is_null();
        (!leases["items"].as_array().unwrap().iter().any(rendered)).then_some(())
    };
    cluster.wait_for("a Lease without an address", hidden).await;
    // It still accepts writes.
    cluster.namespace("late").await;
    let (in_order, log) = cluster.wait_for_exit();
    assert!(in_order, "{log}");
}

/// As upstream's `WithRetryAfter`.
#[tokio::test]
async fn late_requests_get_retry_after_during_shutdown() {
    let mut cluster = Cluster::start_with(&["--shutdown-send-retry-after"]).await;
    let path = cluster.namespace("a").await;
    // A client sends its request slowly.
    let mut slow = cluster.connect().await;
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\n{}Content-Type: application/json\r\nContent-Length: 100\r\n\
         Expect: 100-continue\r\n\r\n",
        cluster.authorization()
    );
    slow.write_all(head.as_bytes()).await.unwrap();
    slow.flush().await.unwrap();
    let mut goes_on = [0; "HTTP/1.1 100 Continue\r\n\r\n".len()];
    slow.read_exact(&mut goes_on).await.unwrap();
    assert!(goes_on.starts_with(b"HTTP/1.1 100 "));

    cluster.terminate_api();
    let late = async || Some(cluster.get("/api/v1/namespaces").await).filter(|response| response.status != 200);
    let late = cluster.wait_for("a refusal", late).await;
    assert_eq!((late.status, late.text.as_str()), (429, "The apiserver is shutting down, please try again later.\n"));
    assert_eq!(
        (&late.headers["retry-after"], &late.headers["connection"]),
        (&"5".parse().unwrap(), &"close".parse().unwrap())
    );
    assert_eq!(cluster.get("/livez").await.status, 200);
    drop(slow);
    let (in_order, log) = cluster.wait_for_exit();
    assert!(in_order, "{log}");
}

#[tokio::test]
async fn goaway_chance_makes_clients_reconnect() {
    let cluster = Cluster::start_with(&["--goaway-chance=0.02"]).await;
    let mut sender = cluster.http2().await;
    let mut responded = 0;
    // The chance is one in fifty, so one of this many requests practically always triggers it.
    while responded < 5000 && sender.ready().await.is_ok() {
        let requested = http::Request::get("https://localhost/version").body(Full::new(Bytes::new())).unwrap();
        let Ok(response) = sender.send_request(requested).await else { break };
        assert_eq!(response.status(), 200);
        response.into_body().collect().await.unwrap();
        responded += 1;
    }
    assert!(responded < 5000, "the connection lasts");
    assert_eq!(cluster.open_http2("/version").await.status(), 200);
}
