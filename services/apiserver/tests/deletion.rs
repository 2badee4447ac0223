//! Deletion: grace periods, finalizers, preconditions and collections.

use serde_json::json;

use crate::harness::Cluster;

#[tokio::test]
async fn finalizer_blocks_deletion_until_removed() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("finalizer-blocks").await;
    let path = format!("{maps}/x");
    cluster.post(&maps, &json!({"metadata": {"name": "x", "finalizers": ["example.com/f"]}})).await;
    let patched = cluster.merge_patch(&path, &json!({"metadata": {"deletionTimestamp": "2020-01-01T00:00:00Z"}})).await;
    assert!(patched.message().ends_with("field is immutable"), "{}", patched.text);
    let terminating = cluster.delete(&path).await;
    assert_eq!(terminating.status, 200);
    assert!(terminating.json()["metadata"]["deletionTimestamp"].is_string(), "{}", terminating.text);
    assert_eq!(cluster.get(&path).await.status, 200);
    let added_finalizer =
        cluster.merge_patch(&path, &json!({"metadata": {"finalizers": ["example.com/f", "example.com/g"]}})).await;
    assert_eq!(added_finalizer.status, 422, "{}", added_finalizer.text);
    assert_eq!(cluster.merge_patch(&path, &json!({"metadata": {"finalizers": null}})).await.status, 200);
    assert_eq!(cluster.get(&path).await.status, 404);
}

#[tokio::test]
async fn honors_preconditions_and_propagation_policy() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("preconditions-propagation").await;
    let path = format!("{maps}/x");
    cluster.post(&maps, &json!({"metadata": {"name": "x"}})).await;
    let wrong_uid = json!({"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": "other"}});
    let rejected = cluster.send("DELETE", &path, &[], &wrong_uid.to_string()).await;
    assert_eq!((rejected.status, rejected.reason().as_str()), (409, "Conflict"));
    for query in ["uid=other", "resourceVersion=1"] {
        assert_eq!(cluster.delete(&format!("{path}?{query}")).await.status, 409, "{query}");
    }
    let orphaned = cluster.delete(&format!("{path}?propagationPolicy=Orphan")).await;
    assert_eq!(orphaned.json()["metadata"]["finalizers"], json!(["orphan"]));
    assert_eq!(cluster.delete(&format!("{path}?propagationPolicy=Frob")).await.status, 422);
}

#[tokio::test]
async fn scheduled_pod_gets_a_grace_period() {
    let cluster = Cluster::shared().await;
    cluster.namespace("scheduled-gets").await;
    cluster.post("/api/v1/namespaces/scheduled-gets/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let pods = "/api/v1/namespaces/scheduled-gets/pods";
    let pod =
        json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}], "nodeName": "n1"}});
    let created = cluster.post(pods, &pod).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let path = format!("{pods}/p");
    let terminating = cluster.delete(&path).await;
    assert_eq!(terminating.json()["metadata"]["deletionGracePeriodSeconds"], 30, "{}", terminating.text);
    // The grace period can only be shortened.
    let second_delete = cluster.delete(&format!("{path}?gracePeriodSeconds=60")).await;
    assert_eq!(second_delete.json()["metadata"]["deletionGracePeriodSeconds"], 30);
    assert_eq!(cluster.get(&path).await.status, 200);

    // As in Kubernetes, watchers see that the grace period was cut short.
    let mut events = cluster.watch(&format!("{pods}?watch=1&resourceVersion={}", terminating.version())).await;
    assert_eq!(cluster.delete(&format!("{path}?gracePeriodSeconds=0")).await.status, 200);
    assert_eq!(cluster.get(&path).await.status, 404);
    for change in ["MODIFIED", "DELETED"] {
        let event = events.next().await.unwrap();
        assert!(event["type"] == change && event["object"]["metadata"]["deletionGracePeriodSeconds"] == 0, "{event}");
    }
}

#[tokio::test]
async fn namespace_is_removed_after_its_finalizers() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("namespace-removed").await;
    let terminating = cluster.delete("/api/v1/namespaces/namespace-removed").await;
    assert_eq!(terminating.json()["status"]["phase"], "Terminating", "{}", terminating.text);
    let rejected = cluster.post(&maps, &json!({"metadata": {"name": "x"}})).await;
    assert_eq!(rejected.status, 403, "{}", rejected.text);
    let mut namespace = cluster.get("/api/v1/namespaces/namespace-removed").await.json();
    namespace["spec"]["finalizers"] = json!([]);
    assert_eq!(cluster.put("/api/v1/namespaces/namespace-removed/finalize", &namespace).await.status, 200);
    assert_eq!(cluster.get("/api/v1/namespaces/namespace-removed").await.status, 404);
}

#[tokio::test]
async fn delete_collection_honors_selectors() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("delete-collection").await;
    for (name, tier) in [("x", "front"), ("y", "back"), ("z", "front")] {
        cluster.post(&maps, &json!({"metadata": {"name": name, "labels": {"tier": tier}}})).await;
    }
    let deleted = cluster.delete(&format!("{maps}?labelSelector=tier%3Dfront")).await;
    assert_eq!(deleted.json()["items"].as_array().unwrap().len(), 2, "{}", deleted.text);
    let remaining = cluster.get(&format!("{maps}?labelSelector=tier")).await.json();
    assert_eq!(remaining["items"][0]["metadata"]["name"], "y");
    assert_eq!(remaining["items"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn delete_collection_runs_concurrently() {
    let cluster = Cluster::start_with(&["--delete-collection-workers=8"]).await;
    let maps = cluster.namespace("a").await;
    for n in 0..40 {
        let finalizers = if n == 7 { json!(["example.com/f"]) } else { json!([]) };
        let metadata = json!({"name": format!("m{n}"), "finalizers": finalizers});
        assert_eq!(cluster.post(&maps, &json!({"metadata": metadata})).await.status, 201);
    }
    // The response is the error of the object that cannot be deleted.
    let wrong_uid = json!({"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": "other"}});
    let rejected = cluster.send("DELETE", &maps, &[], &wrong_uid.to_string()).await;
    assert_eq!((rejected.status, rejected.reason().as_str()), (409, "Conflict"), "{}", rejected.text);
    assert_eq!(cluster.get(&maps).await.json()["items"].as_array().unwrap().len(), 40);

    let deleted = cluster.delete(&maps).await;
    assert_eq!((deleted.status, deleted.json()["items"].as_array().unwrap().len()), (200, 40), "{}", deleted.text);
    let remaining = cluster.get(&maps).await.json();
    let names: Vec<_> = remaining["items"].as_array().unwrap().iter().map(|item| &item["metadata"]["name"]).collect();
    assert_eq!(names, ["m7"]);
    assert!(remaining["items"][0]["metadata"]["deletionTimestamp"].is_string());
}

#[tokio::test]
async fn deleting_a_job_warns_about_its_pods() {
    let cluster = Cluster::shared().await;
    cluster.namespace("deleting-warns").await;
    let jobs = "/apis/batch/v1/namespaces/deleting-warns/jobs";
    let warning = "299 - \"child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to \
                   remove them or set propagationPolicy=Orphan to suppress this warning\"";
    assert_eq!(cluster.delete(&format!("{jobs}/none")).await.headers["warning"], warning);
    assert_eq!(cluster.delete(jobs).await.headers["warning"], warning);
    assert!(!cluster.delete(&format!("{jobs}?propagationPolicy=Orphan")).await.headers.contains_key("warning"));
}

#[tokio::test]
async fn only_the_media_type_of_a_patch_is_case_sensitive() {
    let cluster = Cluster::shared().await;
    let config_maps = cluster.namespace("media-type-case").await;
    let path = format!("{config_maps}/a");

    for (method, path, content_type, expected) in [
        ("POST", &config_maps, "Application/JSON; Charset=UTF-8", 201),
        ("PUT", &path, "APPLICATION/YAML", 200),
        ("PATCH", &path, "Application/Merge-Patch+JSON", 415),
        ("DELETE", &path, "Application/JSON", 200),
    ] {
        let response =
            cluster.send(method, path, &[("content-type", content_type)], r#"{"metadata":{"name":"a"}}"#).await;
        assert_eq!(response.status, expected, "{method}: {}", response.text);
    }
}

/// As upstream's `Store.Delete`, which updates a graceful kind before it removes it.
#[tokio::test]
async fn pod_without_grace_is_marked_before_removal() {
    let cluster = Cluster::shared().await;
    cluster.namespace("without-grace").await;
    cluster.post("/api/v1/namespaces/without-grace/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let pods = "/api/v1/namespaces/without-grace/pods";
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let version = cluster.post(pods, &pod).await.version();
    let mut events = cluster.watch(&format!("{pods}?watch=1&resourceVersion={version}")).await;
    assert_eq!(cluster.delete(&format!("{pods}/p")).await.status, 200);
    for change in ["MODIFIED", "DELETED"] {
        let event = events.next().await.unwrap();
        assert!(event["type"] == change && event["object"]["metadata"]["deletionGracePeriodSeconds"] == 0, "{event}");
    }
    let rejected = cluster.delete(&format!("{pods}/%25")).await;
    assert_eq!((rejected.status, &*rejected.message()), (400, r#"Name parameter invalid: "%": may not contain '%'"#));
}
