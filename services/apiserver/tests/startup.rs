//! Server startup, and configurations that must fail to start.

use serde_json::json;
use trireme_proto::resources::v1::Request;

use crate::harness::Cluster;

#[tokio::test]
async fn early_requests_wait_for_the_default_roles() {
    let mut cluster = Cluster::new();
    cluster.start_store();
    cluster.start_api(&[]);
    let mut grpc =
        cluster.wait_for("the gRPC listener", async || cluster.try_grpc_client("scheduler").await.ok()).await;
    let pods = Request {
        verb: "list".to_owned(),
        version: "v1".to_owned(),
        resource: "pods".to_owned(),
        ..Request::default()
    };
    // This server has just created the scheduler's role itself.
    grpc.list(pods).await.unwrap();
    // Unauthorized users are still rejected.
    let mut alice = cluster.grpc_client("user-alice").await;
    let secrets = Request {
        verb: "list".to_owned(),
        version: "v1".to_owned(),
        resource: "secrets".to_owned(),
        ..Request::default()
    };
    assert_eq!(alice.list(secrets).await.unwrap_err().code(), tonic::Code::PermissionDenied);
    // A server that starts on existing data has loaded it by the time it responds.
    cluster.wait_until_ready().await;
    cluster.kill_api();
    cluster.start_api(&[]);
    let request = async || cluster.try_send("GET", "/api/v1/namespaces/default", &[], "").await.ok();
    let response = cluster.wait_for("a response", request).await;
    assert_eq!(response.status, 200, "{}", response.text);
}

#[tokio::test]
async fn invalid_endpoint_address_needs_an_explicit_flag() {
    let mut cluster = Cluster::new();
    cluster.start_store();
    cluster.start_api(&["--advertise-address=127.0.0.1"]);
    let (success, log) = cluster.wait_for_exit();
    assert!(!success && log.contains("may not be in the loopback range"), "{log}");

    cluster.start_api(&["--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none"]);
    cluster.wait_until_ready().await;
    let service = "/api/v1/namespaces/default/services/kubernetes";
    cluster.wait_for("the Service", async || (cluster.get(service).await.status == 200).then_some(())).await;
    assert_eq!(cluster.get("/api/v1/namespaces/default/endpoints/kubernetes").await.status, 404);
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    assert_eq!(cluster.get(slices).await.json()["items"], json!([]));

    // Another server that does manage the endpoints omits this one.
    cluster.kill_api();
    cluster.start_api(&[]);
    cluster.wait_until_ready().await;
    let get =
        async || Some(cluster.get(&format!("{slices}/kubernetes")).await).filter(|response| response.status == 200);
    let slice = cluster.wait_for("the EndpointSlice", get).await.json();
    assert_eq!(slice["endpoints"][0]["addresses"], json!(["192.0.2.1"]));
    assert_eq!(slice["endpoints"].as_array().unwrap().len(), 1);
}
