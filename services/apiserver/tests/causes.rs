//! The trace context stored with a write's revision.

use serde_json::json;
use trireme_proto::etcdserverpb::RangeRequest;
use trireme_proto::store::v1::Cause;

use crate::harness::Cluster;

const TRACEPARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

pub(crate) async fn stored_cause(cluster: &Cluster, key: &str) -> Cause {
    let request = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
    cluster.store_client().await.range(request).await.unwrap().into_inner().kvs.remove(0).cause.unwrap_or_default()
}

pub(crate) fn trace_id(traceparent: &str) -> &str {
    traceparent.split('-').nth(1).unwrap_or_default()
}

#[tokio::test]
async fn status_update_preserves_the_intent() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let services = "/api/v1/namespaces/a/services";
    let headers = [("traceparent", TRACEPARENT)];
    let body =
        json!({"metadata": {"name": "s"}, "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}}).to_string();
    let created = cluster.send("POST", services, &headers, &body).await;
    assert_eq!(created.status, 201, "{}", created.text);
    // An administrator's trace is continued.
    assert_eq!(trace_id(created.headers["traceparent"].to_str().unwrap()), trace_id(TRACEPARENT));
    let first = stored_cause(&cluster, "/registry/services/specs/a/s").await;
    assert_eq!((trace_id(&first.cause), trace_id(&first.intent)), (trace_id(TRACEPARENT), trace_id(TRACEPARENT)));

    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}});
    let changed = cluster.merge_patch(&format!("{services}/s/status"), &status).await;
    assert_eq!(changed.status, 200, "{}", changed.text);
    let second = stored_cause(&cluster, "/registry/services/specs/a/s").await;
    assert_ne!(trace_id(&second.cause), trace_id(TRACEPARENT));
    assert_eq!(second.intent, first.intent);

    cluster.merge_patch(&format!("{services}/s"), &json!({"metadata": {"labels": {"a": "b"}}})).await;
    let third = stored_cause(&cluster, "/registry/services/specs/a/s").await;
    assert_ne!(third.intent, first.intent);
}

#[tokio::test]
async fn kubectl_session_shares_a_trace() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let session = [("kubectl-session", "8f0c2f0c-0000-4000-8000-000000000001")];
    let list = cluster.send("GET", &maps, &session, "").await;
    let create = cluster.send("POST", &maps, &session, "{\"metadata\":{\"name\":\"x\"}}").await;
    let ids: Vec<String> =
        [&list, &create].map(|response| trace_id(response.headers["traceparent"].to_str().unwrap()).to_owned()).into();
    assert_eq!(ids[0], ids[1]);
    assert_ne!(list.headers["traceparent"], create.headers["traceparent"]);
    let other = cluster.send("GET", &maps, &[("kubectl-session", "another")], "").await;
    assert_ne!(trace_id(other.headers["traceparent"].to_str().unwrap()), ids[0]);
}

#[tokio::test]
async fn heartbeats_and_most_reads_are_not_traced() {
    let cluster = Cluster::start().await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    let created = cluster.post(leases, &json!({"metadata": {"name": "l"}})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    assert!(!created.headers.contains_key("traceparent"));
    let untraced = stored_cause(&cluster, "/registry/leases/kube-system/l").await;
    assert_eq!(Cause { cause_unix_nanos: 0, ..untraced }, Cause::default());

    let read = async |headers: &[(&str, &str)]| {
        let response = cluster.send("GET", "/api/v1/namespaces", headers, "").await;
        response.headers.get("traceparent").map(|header| trace_id(header.to_str().unwrap()).to_owned())
    };
    let mut traced = 0;
    for _ in 0..30 {
        traced += usize::from(read(&[]).await.is_some());
    }
    // One read in a hundred is sampled, so ten out of thirty is practically impossible.
    assert!(traced < 10, "{traced}");
    // A request that belongs to a sampled trace is always traced.
    assert_eq!(read(&[("traceparent", TRACEPARENT)]).await.as_deref(), Some(trace_id(TRACEPARENT)));
}
