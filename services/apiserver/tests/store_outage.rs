//! The store becomes unavailable and recovers.

use futures::future::try_join_all;
use serde_json::json;
use tokio::time::timeout;

use crate::harness::{Cluster, TIMEOUT};

#[tokio::test]
async fn writes_time_out_and_cached_reads_work_without_the_store() {
    // Only a request's own timeout can end it during the test.
    let mut cluster = Cluster::start_with(&["--request-timeout=1h"]).await;
    let maps = cluster.namespace("a").await;
    let created = cluster.post(&maps, &json!({"metadata": {"name": "x"}})).await;
    cluster.kill_store();

    let (path, object) = (format!("{maps}?timeout=1s"), json!({"metadata": {"name": "y"}}));
    let rejected = timeout(TIMEOUT, cluster.post(&path, &object)).await.expect("the request did not time out");
    assert_eq!((rejected.status, rejected.reason().as_str()), (504, "Timeout"), "{}", rejected.text);
    let cached = cluster.get(&format!("{maps}?resourceVersion=0")).await;
    assert_eq!(cached.json()["items"][0]["metadata"]["name"], "x");
    assert_eq!(cluster.get(&format!("{maps}/x?resourceVersion=0")).await.version(), created.version());
    let linearizable = cluster.get(&format!("{maps}/x?timeout=1s")).await;
    assert_eq!(linearizable.status, 504, "{}", linearizable.text);

    cluster.start_store();
    let object = json!({"metadata": {"generateName": "z-"}});
    cluster.wait_for("a write", async || (cluster.post(&path, &object).await.status == 201).then_some(())).await;
    assert_eq!(cluster.get(&format!("{maps}/x")).await.status, 200);
}

/// All updates start from the same version, so they write the same bytes.
#[tokio::test]
async fn one_of_concurrent_equal_updates_wins() {
    let mut cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let mut counter = cluster.post(&maps, &json!({"metadata": {"name": "x"}, "data": {"n": "0"}})).await.json();
    counter["data"]["n"] = json!("1");
    cluster.kill_store();

    let mut connection = cluster.connect_http2().await;
    let updates = [(); 4].map(|()| {
        let put = http::Request::put(format!("https://localhost{maps}/x"))
            .header("authorization", format!("Bearer {}", cluster.token));
        connection.send_request(put.body(counter.to_string().into()).unwrap())
    });
    assert_eq!(cluster.get(&format!("{maps}/x?timeout=1s")).await.status, 504);
    cluster.start_store();
    let mut statuses: Vec<_> = try_join_all(updates).await.unwrap().iter().map(http::Response::status).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409, 409, 409]);
}
