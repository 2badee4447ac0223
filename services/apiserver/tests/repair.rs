//! Repair of Service allocation records after another client wrote to the store.

use serde_json::json;
use trireme_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};

use crate::harness::Cluster;

/// Outside the port range, so it cannot be allocated by chance.
const LEAKED_KEY: &str = "/registry/ranges/nodeports/40001";
/// Also outside the range, but so recent that its Service may still be being created.
const RECENT_KEY: &str = "/registry/ranges/nodeports/40002";

async fn key_exists(cluster: &Cluster, key: &str) -> bool {
    let request = RangeRequest { key: key.to_owned().into(), count_only: true, ..RangeRequest::default() };
    cluster.store_client().await.range(request).await.unwrap().into_inner().count == 1
}

#[tokio::test]
async fn repairs_port_and_address_allocations() {
    let mut cluster = Cluster::start().await;
    let service = json!({"metadata": {"name": "s"}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}});
    let created = cluster.post("/api/v1/namespaces/default/services", &service).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let spec = &created.json()["spec"];
    let port = format!("/registry/ranges/nodeports/{}", spec["ports"][0]["nodePort"]);
    let address = format!("/registry/ipaddresses/{}", spec["clusterIP"].as_str().unwrap());
    cluster.kill_api();

    let mut store = cluster.store_client().await;
    for key in [&port, &address] {
        assert!(key_exists(&cluster, key).await, "{key}");
        let request = DeleteRangeRequest { key: key.clone().into(), ..DeleteRangeRequest::default() };
        store.delete_range(request).await.unwrap();
    }
    let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    for (key, created) in [(LEAKED_KEY, "2020-01-01T00:00:00Z"), (RECENT_KEY, &now)] {
        let name = key.rsplit('/').next().unwrap();
        let record = json!({"apiVersion": "v1", "kind": "RangeAllocation", "data": {"holder": "default/gone"},
            "metadata": {"name": name, "uid": name, "creationTimestamp": created}});
        let request = PutRequest { key: key.into(), value: record.to_string().into(), ..PutRequest::default() };
        store.put(request).await.unwrap();
    }

    cluster.start_api(&[]);
    cluster.wait_until_ready().await;
    let is_repaired = async || {
        let are_restored = key_exists(&cluster, &port).await && key_exists(&cluster, &address).await;
        (are_restored && !key_exists(&cluster, LEAKED_KEY).await).then_some(())
    };
    cluster.wait_for("the repair", is_repaired).await;
    assert!(key_exists(&cluster, RECENT_KEY).await);
    // The restored record belongs to the Service and is deleted with it.
    assert_eq!(cluster.delete("/api/v1/namespaces/default/services/s").await.status, 200);
    assert!(!key_exists(&cluster, &port).await && !key_exists(&cluster, &address).await);
}
