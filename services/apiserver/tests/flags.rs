//! The externally visible effects of operator flags.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::harness::Cluster;

#[tokio::test]
async fn disabled_api_is_not_served() {
    let disabled = "--runtime-config=batch/v1=false,autoscaling/v2=false,apps/v1/daemonsets=false";
    // The server itself needs these to become ready.
    let required_api = "--runtime-config=flowcontrol.apiserver.k8s.io/v1/flowschemas=false";
    // Envoy Gateway's kind cluster has these two.
    let gates = "--feature-gates=ClusterTrustBundle=false,ClusterTrustBundleProjection=false";
    let pages = "--feature-gates=ComponentFlagz=false,ComponentStatusz=false";
    let beta_api = "--runtime-config=certificates.k8s.io/v1beta1/clustertrustbundles=false";
    let cluster = Cluster::start_with(&[disabled, required_api, gates, beta_api, pages]).await;
    cluster.namespace("a").await;
    for path in [
        "/flagz",
        "/statusz",
        "/apis/batch",
        "/apis/batch/v1",
        "/apis/batch/v1/namespaces/a/jobs",
        "/apis/autoscaling/v2/namespaces/a/horizontalpodautoscalers",
        "/apis/apps/v1/namespaces/a/daemonsets",
        "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas",
        "/apis/certificates.k8s.io/v1/clustertrustbundles",
        "/apis/rbac.authorization.k8s.io/v1/clusterroles/system:cluster-trust-bundle-discovery",
    ] {
        assert_eq!(cluster.get(path).await.status, 404, "{path}");
    }
    assert_eq!(cluster.get("/apis/apps/v1/namespaces/a/deployments").await.status, 200);
    let apps = cluster.get("/apis/apps/v1").await.json();
    let names: Vec<&Value> = apps["resources"].as_array().unwrap().iter().map(|resource| &resource["name"]).collect();
    assert!(names.contains(&&json!("deployments")) && !names.contains(&&json!("daemonsets")), "{names:?}");

    // An HPA is stored as autoscaling/v2, which is disabled, and still works through v1.
    let hpas = "/apis/autoscaling/v1/namespaces/a/horizontalpodautoscalers";
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"});
    let hpa = json!({"metadata": {"name": "h"}, "spec": {"maxReplicas": 2, "scaleTargetRef": target}});
    let created = cluster.post(hpas, &hpa).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert_eq!(cluster.get(&format!("{hpas}/h")).await.json()["spec"]["maxReplicas"], 2);

    // Later Pods that differ only in their names take a shorter path.
    cluster.post("/api/v1/namespaces/a/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let volume = json!({"name": "v", "projected": {"sources": [{"clusterTrustBundle": {"name": "b", "path": "p"}}]}});
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "volumes": [volume]});
    for _ in 0..4 {
        let pod = json!({"metadata": {"generateName": "p-"}, "spec": spec});
        let created = cluster.post("/api/v1/namespaces/a/pods", &pod).await;
        assert_eq!(created.json()["spec"]["volumes"][0]["projected"]["sources"], json!([{}]), "{}", created.text);
    }
}

#[tokio::test]
async fn responses_reflect_the_flags() {
    let cluster = Cluster::start_with(&[
        "--cors-allowed-origins=^https://a$",
        "--strict-transport-security-directives=max-age=60,preload",
        "--external-hostname=api.example.com:443",
    ])
    .await;
    let discovery = cluster.get("/.well-known/openid-configuration").await;
    assert_eq!(discovery.json()["jwks_uri"], "https://api.example.com:443/openid/v1/jwks");
    assert_eq!(discovery.headers["strict-transport-security"], "max-age=60; preload");
    assert!(!discovery.headers.contains_key("access-control-allow-origin"));
    // A browser sends this request without a token.
    let headers = [("origin", "https://a"), ("authorization", "")];
    let preflight = cluster.send("OPTIONS", "/api/v1/pods", &headers, "").await;
    assert_eq!((preflight.status, preflight.text.as_str()), (204, ""));
    assert_eq!(preflight.headers["access-control-allow-origin"], "https://a");
    assert_eq!(preflight.headers["access-control-allow-methods"], "POST, GET, OPTIONS, PUT, DELETE, PATCH");
    let pods = cluster.send("GET", "/api/v1/pods", &[("origin", "https://a")], "").await;
    assert_eq!((pods.status, &pods.headers["access-control-allow-credentials"]), (200, &"true".parse().unwrap()));
}

#[tokio::test]
async fn describes_itself() {
    let cluster = Cluster::start_with(&["--service-account-jwks-uri=https://keys.example.com/?key=secret"]).await;

    let flagz = cluster.get("/flagz").await.text;
    assert!(flagz.starts_with("\nkube-apiserver flagz\nWarning: "), "{flagz}");
    for line in ["\nadvertise-address=192.0.2.1\n", "\netcd-prefix=/registry\n", "-jwks-uri=CLASSIFIED\n"] {
        assert!(flagz.contains(line), "{line}: {flagz}");
    }

    // This is what `kubectl get --raw` accepts.
    let statusz = cluster.send("GET", "/statusz", &[("accept", "application/json, */*")], "").await.text;
    assert!(statusz.contains("\nEmulation version: 1.37\n"), "{statusz}");
    assert_eq!(cluster.send("GET", "/statusz", &[("accept", "application/json")], "").await.status, 406);
    let accept = [("accept", "application/json;g=config.k8s.io;v=v1beta1;as=Statusz")];
    let statusz = cluster.send("GET", "/statusz", &accept, "").await.json();
    assert_eq!(statusz["apiVersion"], "config.k8s.io/v1beta1");
    assert_eq!(statusz["emulationVersion"], "1.37");

    let template = json!({"spec": {"containers": [{"name": "c", "image": "i"}]}});
    cluster.namespace("a").await;
    cluster.post("/api/v1/namespaces/a/podtemplates", &json!({"metadata": {"name": "t"}, "template": template})).await;
    let series = "\napiserver_resource_objects{group=\"\",resource=\"podtemplates\"} 1\n";
    let is_counted = async || cluster.get("/metrics").await.text.contains(series).then_some(());
    cluster.wait_for("the count of PodTemplates", is_counted).await;
}

/// The number of API servers behind the Service `kubernetes`, once it exists.
async fn endpoint_count(cluster: &Cluster) -> Option<usize> {
    let slice = cluster.get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes").await;
    (slice.status == 200).then(|| slice.json()["endpoints"].as_array().map_or(0, Vec::len))
}

#[tokio::test]
async fn keeps_serving_during_the_shutdown_delay() {
    let mut cluster = Cluster::start_with(&["--shutdown-delay-duration=10s"]).await;
    let registered = async || endpoint_count(&cluster).await.filter(|count| *count == 1);
    cluster.wait_for("this server's endpoint in the Service", registered).await;
    cluster.terminate_api();
    let unready = async || Some(cluster.get("/readyz").await).filter(|readyz| readyz.status == 500);
    let readyz = cluster.wait_for("a server that is not ready", unready).await;
    assert!(readyz.text.contains("[-]shutdown failed"), "{}", readyz.text);
    assert_eq!(cluster.get("/livez").await.text, "ok");
    // As upstream's `stop-kubernetes-service-controller`. Other servers learn of it from the Lease.
    let deregistered = async || endpoint_count(&cluster).await.filter(|count| *count == 0);
    cluster.wait_for("removal of this server's endpoint", deregistered).await;
    let address_removed = async || {
        let leases = cluster.get("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases").await.json();
        let address = "apiserver.trireme.io/advertise-address";
        let has_address = |lease: &Value| !lease["metadata"]["annotations"][address].is_null();
        (!leases["items"].as_array().unwrap().iter().any(has_address)).then_some(())
    };
    cluster.wait_for("a Lease without an address", address_removed).await;
    // It still accepts writes.
    cluster.namespace("late").await;
    let (success, log) = cluster.wait_for_exit();
    assert!(success, "{log}");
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
    let mut interim = [0; "HTTP/1.1 100 Continue\r\n\r\n".len()];
    slow.read_exact(&mut interim).await.unwrap();
    assert!(interim.starts_with(b"HTTP/1.1 100 "));

    cluster.terminate_api();
    let rejected = async || Some(cluster.get("/api/v1/namespaces").await).filter(|response| response.status != 200);
    let rejected = cluster.wait_for("a rejection", rejected).await;
    assert_eq!(
        (rejected.status, rejected.text.as_str()),
        (429, "The apiserver is shutting down, please try again later.\n")
    );
    assert_eq!(
        (&rejected.headers["retry-after"], &rejected.headers["connection"]),
        (&"5".parse().unwrap(), &"close".parse().unwrap())
    );
    assert_eq!(cluster.get("/livez").await.status, 200);
    drop(slow);
    let (success, log) = cluster.wait_for_exit();
    assert!(success, "{log}");
}

#[tokio::test]
async fn goaway_chance_makes_clients_reconnect() {
    let cluster = Cluster::start_with(&["--goaway-chance=0.02"]).await;
    let mut sender = cluster.connect_http2().await;
    let mut responses = 0;
    // The chance is one in fifty, so one of this many requests practically always triggers it.
    while responses < 5000 && sender.ready().await.is_ok() {
        let request = http::Request::get("https://localhost/version").body(Full::new(Bytes::new())).unwrap();
        let Ok(response) = sender.send_request(request).await else { break };
        assert_eq!(response.status(), 200);
        response.into_body().collect().await.unwrap();
        responses += 1;
    }
    assert!(responses < 5000, "the connection was never closed");
    assert_eq!(cluster.get_http2("/version").await.status(), 200);
}
