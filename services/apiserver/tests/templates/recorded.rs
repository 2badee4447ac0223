//! Sends the Pods and Pod templates of the recordings in `tests/golden` through both paths.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::Path;

use flate2::read::MultiGzDecoder;
use futures::future::join_all;
use serde_json::{Value, json};
use trireme_machinery::tree;

use super::both_paths::{Create, Server};

const NAMESPACE: &str = "recorded";
/// Fewer than the API server has templates, so that none is evicted while it is in use.
const CONCURRENT_PODS: usize = 16;

/// A Pod or a Pod template, and the first case that sends it.
struct Recorded {
    case: String,
    pod: Value,
}

/// The distinct Pods and Pod templates in the requests of all exchanges and situations.
fn recorded_pods() -> Vec<Recorded> {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
    let files = ["exchanges", "situations"].into_iter().flat_map(|kind| fs::read_dir(golden.join(kind)).unwrap());

    let mut distinct = BTreeMap::new();
    for file in files {
        let reader = BufReader::new(MultiGzDecoder::new(File::open(file.unwrap().path()).unwrap()));
        for case in serde_json::Deserializer::from_reader(reader).into_iter::<Value>() {
            let case = case.unwrap();
            let requests = tree::items(&case["steps"]).flat_map(|step| [&step["body"], &step["create"]]);
            for pod in requests.flat_map(pods_in) {
                let pod = without_identity(pod);
                distinct.entry(pod.to_string()).or_insert_with(|| Recorded { case: case["id"].to_string(), pod });
            }
        }
    }
    distinct.into_values().collect()
}

/// The Pods and Pod templates at any depth of a value.
fn pods_in(value: &Value) -> Vec<&Value> {
    match value {
        _ if value["spec"].get("containers").is_some() => vec![value],
        Value::Object(members) => members.values().flat_map(pods_in).collect(),
        Value::Array(items) => items.iter().flat_map(pods_in).collect(),
        _ => Vec::new(),
    }
}

/// A copy that can be created in any namespace and under any name.
fn without_identity(pod: &Value) -> Value {
    let mut pod: Value = serde_json::from_str(&pod.to_string().replace("${ns}", "ns")).unwrap();
    if !pod["metadata"].is_object() {
        pod["metadata"] = json!({});
    }
    for field in ["name", "generateName", "namespace", "resourceVersion"] {
        tree::remove(&mut pod, &["metadata", field]);
    }
    pod
}

/// Creates four replicas. The first takes the ordinary path, and the last the whole fast path if any can.
async fn compare_replicas(server: &Server, index: usize, Recorded { case, pod }: &Recorded) {
    let create = async |suffix: &str| {
        let mut pod = pod.clone();
        pod["metadata"]["generateName"] = json!(format!("web{index}-"));
        pod["metadata"]["name"] = json!(format!("web{index}-{suffix}"));
        server.create(&Create::json(NAMESPACE, &pod)).await
    };

    let ordinary = create("aaaaa").await;
    for suffix in ["bbbbb", "ccccc", "ddddd"] {
        assert_eq!(create(suffix).await, ordinary, "a Pod of {case}: {pod}");
    }
}

#[tokio::test]
async fn recorded_pods_have_the_same_outcome_on_both_paths() {
    let pods: Vec<_> = recorded_pods().into_iter().enumerate().collect();
    assert!(pods.len() > 900, "found only {} Pods", pods.len());
    let server = Server::start().await;
    server.namespace(NAMESPACE).await;

    for batch in pods.chunks(CONCURRENT_PODS) {
        join_all(batch.iter().map(|(index, recorded)| compare_replicas(&server, *index, recorded))).await;
    }

    println!("{} distinct Pods", pods.len());
    server.assert_taken(&[("text", 300), ("validation", 300), ("rejected", 300)]);
}
