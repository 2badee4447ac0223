//! The spans of a write.
use trireme_proto::etcdserverpb as pb;
use trireme_testkit::poll::{self, TIMEOUT};

use crate::support::{Client, Cluster};

const TRACE_ID: &str = "0af7651916cd43dd8448eb211c80319c";
const CALLER_SPAN_ID: &str = "b7ad6b7169203331";

async fn traced_put(client: &Client) {
    let put = pb::PutRequest { key: "traced".into(), ..Default::default() };
    let mut request = tonic::Request::new(put);
    request.metadata_mut().insert("traceparent", format!("00-{TRACE_ID}-{CALLER_SPAN_ID}-01").parse().unwrap());
    client.kv().put(request).await.unwrap();
}

#[derive(Debug, Clone)]
struct Span {
    id: String,
    parent: String,
    name: String,
}

async fn fetch_spans(cluster: &Cluster, i: usize) -> Vec<Span> {
    let response = cluster.http_get(i, &format!("/debug/spans?trace={TRACE_ID}")).await;
    let body = response.split_once("\r\n\r\n").unwrap().1;
    let from = body.find(['[', '{']).unwrap();
    let to = body.rfind([']', '}']).unwrap();
    let value: serde_json::Value = serde_json::from_str(&body[from..=to]).unwrap();
    let list = value.as_array().cloned().unwrap_or_else(|| value["spans"].as_array().cloned().unwrap());
    let text = |span: &serde_json::Value, field: &str| span[field].as_str().unwrap_or_default().to_owned();
    let span =
        |s: &serde_json::Value| Span { id: text(s, "spanId"), parent: text(s, "parentSpanId"), name: text(s, "name") };
    list.iter().map(span).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_traced_write_forms_one_chain_across_members_without_duplicates() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    // A write without a trace leaves no span.
    cluster.client(follower).put("untraced", "x").await.unwrap();
    traced_put(&cluster.client(follower)).await;
    let spans = poll::until_some("spans of all members", TIMEOUT, async || {
        let mut spans = Vec::new();
        for i in 0..3 {
            spans.extend(fetch_spans(&cluster, i).await);
        }
        let count = |name: &str| spans.iter().filter(|s| s.name == name).count();
        (count("mvcc.apply") == 3 && count("raft.replicate") >= 2).then_some(spans)
    })
    .await
    .unwrap();
    let find = |name: &str| spans.iter().find(|s| s.name == name).unwrap_or_else(|| panic!("no {name} in {spans:?}"));
    assert_eq!(find("kv.Put").parent, CALLER_SPAN_ID);
    assert_eq!(find("raft.propose").parent, find("kv.Put").id);
    for span in spans.iter().filter(|s| s.name == "mvcc.apply" || s.name == "raft.replicate") {
        assert_eq!(span.parent, find("raft.propose").id, "{span:?}");
    }
    // No span is orphaned.
    assert!(spans.iter().all(|s| s.parent == CALLER_SPAN_ID || spans.iter().any(|p| p.id == s.parent)), "{spans:?}");

    // A restart replays the log, but does not emit its spans again.
    cluster.kill(leader);
    cluster.restart(&[leader]).await;
    let replayed = fetch_spans(&cluster, leader).await;
    assert!(replayed.is_empty(), "{replayed:?}");
}
