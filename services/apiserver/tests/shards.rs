//! Lists and watches restricted to some shards, as sharded workers request them.

use futures::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tonic::Code;
use trireme_machinery::shard::{Range, Selector};
use trireme_proto::resources::v1::watch_event::Type;
use trireme_proto::resources::v1::watch_request::{Open, Request as WatchCommand};
use trireme_proto::resources::v1::{Request, WatchRequest};

use crate::harness::{Cluster, TIMEOUT};

const TEAMS: [&str; 8] = ["t0", "t1", "t2", "t3", "t4", "t5", "t6", "t7"];

/// Creates one namespace per team, each with one ConfigMap. Returns the two halves of the shard range.
async fn create_teams(cluster: &Cluster) -> [Range; 2] {
    for team in TEAMS {
        let maps = cluster.namespace(team).await;
        cluster.post(&maps, &json!({"metadata": {"name": "x", "labels": {"of": "team"}}})).await;
    }
    [Range::for_shard(0, 2).unwrap(), Range::for_shard(1, 2).unwrap()]
}

fn teams_in(range: Range) -> Vec<&'static str> {
    TEAMS.into_iter().filter(|team| range.contains_key(team)).collect()
}

/// Encodes a selector for a query.
fn shard_query(selector: &str) -> String {
    format!("shardSelector={}", selector.replace(' ', "%20").replace('|', "%7C"))
}

fn metadata_values<'a>(list: &'a Value, name: &str) -> Vec<&'a str> {
    list["items"].as_array().unwrap().iter().map(|item| item["metadata"][name].as_str().unwrap()).collect()
}

#[tokio::test]
async fn list_returns_the_requested_shards() {
    let cluster = Cluster::start().await;
    let halves = create_teams(&cluster).await;
    for half in halves {
        assert!(teams_in(half).len() > 1, "each half needs more than one namespace");
        let query = shard_query(&half.to_string());
        let path = format!("/api/v1/configmaps?labelSelector=of%3Dteam&{query}");
        let list = cluster.get(&path).await.json();
        assert_eq!(metadata_values(&list, "namespace"), teams_in(half));
        assert_eq!(list["metadata"]["shardInfo"], json!({"selector": half.to_string()}));
        // Pagination stays within the shards and reports no remaining count, as with any selector.
        let first = cluster.get(&format!("{path}&limit=1")).await.json();
        assert!(first["metadata"].get("remainingItemCount").is_none());
        let token = first["metadata"]["continue"].as_str().unwrap();
        let rest = cluster.get(&format!("{path}&continue={token}")).await.json();
        assert_eq!(metadata_values(&rest, "namespace"), teams_in(half)[1..]);
        assert_eq!(rest["metadata"]["shardInfo"], list["metadata"]["shardInfo"]);
        // A Namespace is in the same shard as its objects.
        let namespaces = cluster.get(&format!("/api/v1/namespaces?{query}")).await.json();
        let names: Vec<&str> =
            metadata_values(&namespaces, "name").into_iter().filter(|name| TEAMS.contains(name)).collect();
        assert_eq!(names, teams_in(half));
    }
    let everything = cluster.get("/api/v1/configmaps").await.json();
    assert!(everything["metadata"].get("shardInfo").is_none());
}

#[tokio::test]
async fn accepts_upstream_shard_selectors() {
    let cluster = Cluster::start().await;
    create_teams(&cluster).await;
    let bounds = ["0x0000000000000000", "0x8000000000000000", "0x10000000000000000"];
    let mut seen = Vec::new();
    for half in bounds.windows(2) {
        let selector = format!("shardRange(object.metadata.uid, '{}', '{}')", half[0], half[1]);
        let list =
            cluster.get(&format!("/api/v1/configmaps?labelSelector=of%3Dteam&{}", shard_query(&selector))).await.json();
        assert_eq!(list["metadata"]["shardInfo"]["selector"], selector);
        seen.extend(metadata_values(&list, "namespace").into_iter().map(str::to_owned));
    }
    seen.sort();
    assert_eq!(seen, TEAMS);
    let rejected =
        cluster.get(&format!("/api/v1/configmaps?{}", shard_query("shardRange(object.metadata.name, 'a', 'b')"))).await;
    assert_eq!((rejected.status, rejected.reason().as_str()), (400, "BadRequest"));
    assert!(rejected.message().starts_with("invalid shard selector: unsupported field path"), "{}", rejected.text);
}

#[tokio::test]
async fn watch_sends_only_its_shards() {
    let cluster = Cluster::start().await;
    let [selected, other] = create_teams(&cluster).await;
    let version = cluster.get("/api/v1/configmaps").await.version();
    let query = shard_query(&selected.to_string());
    let mut watch = cluster.watch(&format!("/api/v1/configmaps?watch=1&resourceVersion={version}&{query}")).await;
    for team in teams_in(other).into_iter().chain(teams_in(selected)) {
        let maps = format!("/api/v1/namespaces/{team}/configmaps");
        cluster.merge_patch(&format!("{maps}/x"), &json!({"data": {"k": "1"}})).await;
        cluster.delete(&format!("{maps}/x")).await;
    }
    for team in teams_in(selected) {
        for change in ["MODIFIED", "DELETED"] {
            let event = watch.next().await.unwrap();
            let namespace = &event["object"]["metadata"]["namespace"];
            assert_eq!((event["type"].as_str(), namespace.as_str()), (Some(change), Some(team)));
        }
    }
}

#[tokio::test]
async fn grpc_selects_the_same_shards() {
    let cluster = Cluster::start().await;
    let [selected, other] = create_teams(&cluster).await;
    let mut grpc = cluster.grpc_client("user-root").await;
    let request = |selector: &str| Request {
        version: "v1".to_owned(),
        resource: "configmaps".to_owned(),
        options: json!({"labelSelector": "of=team", "shardSelector": selector}).to_string().into(),
        ..Request::default()
    };
    let chunk = grpc.list(request(&selected.to_string())).await.unwrap().into_inner().next().await.unwrap().unwrap();
    assert_eq!((chunk.items.len(), chunk.shard_selector), (teams_in(selected).len(), selected.to_string()));
    let empty_selector = Selector::from(Vec::new()).to_string();
    let chunk = grpc.list(request(&empty_selector)).await.unwrap().into_inner().next().await.unwrap().unwrap();
    assert_eq!((chunk.items.len(), chunk.shard_selector), (0, empty_selector));
    assert_eq!(grpc.list(request("everything")).await.err().unwrap().code(), Code::InvalidArgument);

    let (mut requests, outgoing) = futures::channel::mpsc::channel(1);
    let mut events = grpc.watch(outgoing).await.unwrap().into_inner();
    let open = Open { id: 1, selection: Some(request(&other.to_string())) };
    requests.send(WatchRequest { request: Some(WatchCommand::Open(open)) }).await.unwrap();
    for team in teams_in(other) {
        let event = tokio::time::timeout(TIMEOUT, events.next()).await.unwrap().unwrap().unwrap();
        let object: Value = serde_json::from_slice(&event.object).unwrap();
        assert_eq!((event.r#type(), object["metadata"]["namespace"].as_str()), (Type::Added, Some(team)));
    }
}
