//! Server startup, and configurations that must fail to start.

use serde_json::json;
use trireme_proto::resources::v1::Request;

use crate::harness::Cluster;

#[tokio::test]
async fn who_comes_before_the_roles_are_there_waits() {
    let mut cluster = Cluster::new();
    cluster.start_store();
    cluster.start_api(&[]);
    let mut door = cluster.found("a door", async || cluster.try_door("scheduler").await.ok()).await;
    let pods = Request {
        verb: "list".to_owned(),
        version: "v1".to_owned(),
        resource: "pods".to_owned(),
        ..Request::default()
    };
    // This server has just created the scheduler's role itself.
    door.list(pods).await.unwrap();
    // Unauthorized users are still rejected.
    let mut other = cluster.door("user-alice").await;
    let secrets = Request {
        verb: "list".to_owned(),
        version: "v1".to_owned(),
        resource: "secrets".to_owned(),
        ..Request::default()
    };
    assert_eq!(other.list(secrets).await.unwrap_err().code(), tonic::Code::PermissionDenied);
    // A server that starts on existing data has loaded it by the time it responds.
    cluster.ready().await;
    cluster.kill_api();
    cluster.start_api(&[]);
    let ask = async || cluster.try_send("GET", "/api/v1/namespaces/default", &[], "").await.ok();
    let answer = cluster.found("an answer", ask).await;
    assert_eq!(answer.status, 200, "{}", answer.text);
}

#[tokio::test]
async fn an_address_that_no_endpoint_can_have_needs_to_be_wanted() {
    let mut cluster = Cluster::new();
    cluster.start_store();
    cluster.start_api(&["--advertise-address=127.0.0.1"]);
    let (in_order, log) = cluster.ended();
    assert!(!in_order && log.contains("may not be in the loopback range"), "{log}");

    cluster.start_api(&["--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none"]);
    cluster.ready().await;
    let service = "/api/v1/namespaces/default/services/kubernetes";
    cluster.found("the Service", async || (cluster.get(service).await.status == 200).then_some(())).await;
    assert_eq!(cluster.get("/api/v1/namespaces/default/endpoints/kubernetes").await.status, 404);
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    assert_eq!(cluster.get(slices).await.json()["items"], json!([]));

    // Another server that does manage the endpoints omits this one.
    cluster.kill_api();
    cluster.start_api(&[]);
    cluster.ready().await;
    let get = async || Some(cluster.get(&format!("{slices}/kubernetes")).await).filter(|answer| answer.status == 200);
    let slice = cluster.found("the EndpointSlice", get).await.json();
    assert_eq!(slice["endpoints"][0]["addresses"], json!(["192.0.2.1"]));
    assert_eq!(slice["endpoints"].as_array().unwrap().len(), 1);
}
