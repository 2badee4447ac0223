//! CustomResourceDefinitions and the objects of their kinds.

use serde_json::{Value, json};
use trireme_machinery::conditions;
use trireme_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};

use crate::harness::Cluster;

pub(crate) const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(crate) const CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/crontabs.stable.example.com";
pub(crate) const CRONTABS: &str = "/apis/stable.example.com/v1/namespaces/a/crontabs";

/// The CronTab from the CustomResourceDefinition documentation. `replicas` is the schema of that field.
pub(crate) fn crd(replicas: &Value) -> Value {
    json!({
        "metadata": {"name": "crontabs.stable.example.com"},
        "spec": {
            "group": "stable.example.com",
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
                "type": "object",
                "properties": {"spec": {"type": "object", "properties": {
                    "cronSpec": {"type": "string", "pattern": r"^(\d+|\*)(/\d+)?(\s+(\d+|\*)(/\d+)?){4}$"},
                    "image": {"type": "string"},
                    "replicas": replicas,
                }}},
            }}}],
            "scope": "Namespaced",
            "names": {"plural": "crontabs", "singular": "crontab", "kind": "CronTab", "shortNames": ["ct"]},
        },
    })
}

pub(crate) async fn wait_until_served(cluster: &Cluster) {
    cluster
        .wait_for("the kind is served", || async { (cluster.get(CRONTABS).await.status == 200).then_some(()) })
        .await;
}

/// Defines CronTabs under another name and returns the definition's path.
async fn create_crd(cluster: &Cluster, plural: &str, group: &str, kind: &str) -> String {
    let (mut crd, name) = (crd(&json!({"type": "integer"})), format!("{plural}.{group}"));
    crd["metadata"] = json!({"name": name, "annotations": {"api-approved.kubernetes.io": "unapproved"}});
    crd["spec"]["group"] = json!(group);
    crd["spec"]["names"] = json!({"plural": plural, "kind": kind});
    let created = cluster.post(CRDS, &crd).await;
    assert_eq!(created.status, 201, "{}", created.text);
    format!("{CRDS}/{name}")
}

/// Waits until a condition of a definition has this reason.
async fn wait_for_condition(cluster: &Cluster, path: &str, ty: &str, reason: &str) {
    let poll = async || (conditions::find(&cluster.get(path).await.json(), ty)?["reason"] == reason).then_some(());
    cluster.wait_for(reason, poll).await;
}

async fn wait_until_deleted(cluster: &Cluster, path: &str) {
    cluster.wait_for(path, async || (cluster.get(path).await.status == 404).then_some(())).await;
}

async fn put_in_store(cluster: &Cluster, key: &str, value: String) {
    let request = PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() };
    cluster.store_client().await.put(request).await.unwrap();
}

#[tokio::test]
async fn crd_defines_a_kind_and_its_objects_survive_a_restart() {
    let mut cluster = Cluster::start().await;
    cluster.namespace("a").await;
    assert_eq!(cluster.get(CRONTABS).await.status, 404);
    let created = cluster.post(CRDS, &crd(&json!({"type": "integer"}))).await;
    assert_eq!(created.status, 201, "{}", created.text);
    wait_until_served(&cluster).await;
    let group = cluster.get("/apis/stable.example.com/v1").await.json();
    assert_eq!(group["resources"][0]["shortNames"], json!(["ct"]));

    let mut watch = cluster.watch(&format!("{CRONTABS}?watch=true")).await;
    let spec = json!({"cronSpec": "* * * * */5", "image": "my-awesome-cron-image", "someRandomField": 42});
    let created = cluster.post(CRONTABS, &json!({"metadata": {"name": "my-new-cron-object"}, "spec": spec})).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let retained = json!({"cronSpec": "* * * * */5", "image": "my-awesome-cron-image"});
    assert_eq!(created.json()["spec"], retained);
    assert_eq!(watch.next_change().await.0, "ADDED");
    let rejected = cluster.post(CRONTABS, &json!({"metadata": {"name": "b"}, "spec": {"cronSpec": "* * * *"}})).await;
    assert_eq!(rejected.status, 422, "{}", rejected.text);
    assert!(rejected.message().contains("spec.cronSpec in body should match"), "{}", rejected.text);

    // A starting server sees objects before it knows their definition.
    cluster.kill_api();
    cluster.start_api(&[]);
    cluster.wait_until_ready().await;
    wait_until_served(&cluster).await;
    let object = format!("{CRONTABS}/my-new-cron-object");
    assert_eq!(cluster.get(&object).await.json()["spec"], retained);

    // A changed definition applies to existing objects.
    let patch = crd(&json!({"type": "integer", "default": 1}));
    let changed = cluster.merge_patch(CRD, &json!({"spec": {"versions": patch["spec"]["versions"]}})).await;
    assert_eq!(changed.status, 200, "{}", changed.text);
    let replicas =
        || async { Some(cluster.get(&object).await.json()).filter(|object| object["spec"]["replicas"] == 1) };
    cluster.wait_for("the new default", replicas).await;
    // A definition affects how an object is read, not what is stored. A field that one definition prunes can reappear
    // with the next.
    let mut narrow = crd(&json!({"type": "integer", "default": 2}));
    let version = &mut narrow["spec"]["versions"][0];
    let fields = version.pointer_mut("/schema/openAPIV3Schema/properties/spec/properties").unwrap();
    fields.as_object_mut().unwrap().remove("image");
    let wide = crd(&json!({"type": "integer"}));
    for (crd, spec) in [(&narrow, &json!({"cronSpec": "* * * * */5", "replicas": 2})), (&wide, &retained)] {
        let changed = cluster.merge_patch(CRD, &json!({"spec": {"versions": crd["spec"]["versions"]}})).await;
        assert_eq!(changed.status, 200, "{}", changed.text);
        let poll = || async { (cluster.get(&object).await.json()["spec"] == *spec).then_some(()) };
        cluster.wait_for(&format!("{spec}"), poll).await;
    }

    assert_eq!(cluster.delete(CRD).await.status, 200);
    wait_until_deleted(&cluster, CRD).await;
    assert_eq!(cluster.get(CRONTABS).await.status, 404);
    // No objects remain when the kind is defined again.
    cluster.post(CRDS, &crd(&json!({"type": "integer"}))).await;
    wait_until_served(&cluster).await;
    assert_eq!(cluster.get(CRONTABS).await.json()["items"], json!([]));
}

#[tokio::test]
async fn crd_deletion_waits_for_object_finalizers() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    cluster.post(CRDS, &crd(&json!({"type": "integer"}))).await;
    wait_until_served(&cluster).await;
    let with_finalizer = json!({"metadata": {"name": "x", "finalizers": ["example.com/mine"]}});
    assert_eq!(cluster.post(CRONTABS, &with_finalizer).await.status, 201);
    let mut watch = cluster.watch(&format!("{CRONTABS}?watch=true")).await;
    let terminating = cluster.delete(CRD).await.json();
    assert_eq!(conditions::find(&terminating, "Terminating").unwrap()["reason"], "InstanceDeletionPending");
    wait_for_condition(&cluster, CRD, "Terminating", "InstanceDeletionInProgress").await;
    let object = format!("{CRONTABS}/x");
    let deleted =
        || async { cluster.get(&object).await.json()["metadata"]["deletionTimestamp"].as_str().map(str::to_owned) };
    cluster.wait_for("the object's deletion timestamp", deleted).await;
    // No new objects can be created.
    let new = json!({"apiVersion": "stable.example.com/v1", "kind": "CronTab", "metadata": {"name": "y"}});
    let apply = [("content-type", "application/apply-patch+yaml")];
    let applied = cluster.send("PATCH", &format!("{CRONTABS}/y?fieldManager=m"), &apply, new.to_string()).await;
    for rejected in [cluster.post(CRONTABS, &new).await, applied] {
        assert_eq!(rejected.status, 403, "{}", rejected.text);
        assert!(rejected.message().ends_with("create not allowed while custom resource definition is terminating"));
    }
    let group = cluster.get("/apis/stable.example.com/v1").await.json();
    assert_eq!(group["resources"][0]["verbs"], json!(["delete", "deletecollection", "get", "list", "watch"]));
    assert_eq!(cluster.get(CRD).await.status, 200);
    assert_eq!(cluster.merge_patch(&object, &json!({"metadata": {"finalizers": null}})).await.status, 200);
    wait_until_deleted(&cluster, CRD).await;
    for change in ["ADDED", "MODIFIED", "DELETED"] {
        assert_eq!(watch.next_change().await.0, change);
    }
    assert_eq!(watch.next().await, None);
}

#[tokio::test]
async fn objects_outlive_a_crd_whose_finalizer_is_removed() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    cluster.post(CRDS, &crd(&json!({"type": "integer"}))).await;
    wait_until_served(&cluster).await;
    cluster.post(CRONTABS, &json!({"metadata": {"name": "x", "finalizers": ["example.com/mine"]}})).await;
    cluster.delete(CRD).await;
    cluster.merge_patch(CRD, &json!({"metadata": {"finalizers": null}})).await;
    wait_until_deleted(&cluster, CRONTABS).await;
    cluster.post(CRDS, &crd(&json!({"type": "integer"}))).await;
    wait_until_served(&cluster).await;
    let cached = cluster.get(&format!("{CRONTABS}?resourceVersion=0")).await.json();
    assert_eq!(cached["items"][0]["metadata"]["name"], "x");
}

#[tokio::test]
async fn unreadable_object_blocks_only_its_own_crd() {
    const KEY: &str = "/registry/stable.example.com/crontabs/a/x";
    let mut cluster = Cluster::start().await;
    cluster.post(CRDS, &crd(&json!({"type": "integer"}))).await;
    wait_until_served(&cluster).await;
    put_in_store(&cluster, KEY, "garbage".to_owned()).await;
    cluster.delete(CRD).await;
    wait_for_condition(&cluster, CRD, "Terminating", "InstanceDeletionFailed").await;
    cluster.kill_api();
    cluster.start_api(&[]);
    cluster.wait_until_ready().await;

    let widgets = create_crd(&cluster, "widgets", "stable.example.com", "Widget").await;
    wait_for_condition(&cluster, &widgets, "Established", "InitialNamesAccepted").await;
    cluster.delete(&widgets).await;
    wait_until_deleted(&cluster, &widgets).await;
    let repair = DeleteRangeRequest { key: KEY.into(), ..DeleteRangeRequest::default() };
    cluster.store_client().await.delete_range(repair).await.unwrap();
    wait_until_deleted(&cluster, CRD).await;
}

#[tokio::test]
async fn released_name_goes_to_one_waiting_crd() {
    let cluster = Cluster::start().await;
    let holder = create_crd(&cluster, "holders", "example.com", "Thing").await;
    let first = create_crd(&cluster, "firsts", "example.com", "Thing").await;
    let second = create_crd(&cluster, "seconds", "example.com", "Thing").await;
    wait_for_condition(&cluster, &second, "NamesAccepted", "ListKindConflict").await;
    cluster.delete(&holder).await;
    wait_for_condition(&cluster, &first, "Established", "InitialNamesAccepted").await;
    // Once a later definition is settled, the second one is too.
    let widgets = create_crd(&cluster, "widgets", "example.com", "Widget").await;
    wait_for_condition(&cluster, &widgets, "Established", "InitialNamesAccepted").await;
    assert!(!conditions::is_true(&cluster.get(&second).await.json(), "Established"));
    cluster.delete(&second).await;
    wait_until_deleted(&cluster, &second).await;
}

#[tokio::test]
async fn crd_neither_replaces_nor_deletes_built_in_kinds() {
    let cluster = Cluster::start().await;
    for (plural, group, name) in
        [("apiservices", "apiregistration.k8s.io", "v1.apps"), ("clusterroles", "rbac.authorization.k8s.io", "admin")]
    {
        let object = format!("/apis/{group}/v1/{plural}/{name}");
        let uid = async || cluster.get(&object).await.json()["metadata"]["uid"].as_str().map(str::to_owned);
        let original_uid = Some(cluster.wait_for(name, uid).await);
        let shadow = create_crd(&cluster, plural, group, "Shadow").await;
        wait_for_condition(&cluster, &shadow, "Established", "InitialNamesAccepted").await;
        assert_eq!(uid().await, original_uid);
        cluster.delete(&shadow).await;
        wait_until_deleted(&cluster, &shadow).await;
        assert_eq!(uid().await, original_uid);
    }
}

#[tokio::test]
async fn deprecated_versions_warn() {
    let cluster = Cluster::start().await;
    let mut crd = crd(&json!({"type": "integer"}));
    let versions = crd["spec"]["versions"].as_array_mut().unwrap();
    for (name, warning) in [("v1alpha1", Some("see the guide")), ("v1beta1", None), ("v2", None)] {
        let schema = versions[0]["schema"].clone();
        versions.push(
            json!({"name": name, "served": true, "schema": schema, "deprecated": true, "deprecationWarning": warning}),
        );
    }
    cluster.post(CRDS, &crd).await;
    wait_until_served(&cluster).await;
    assert!(!cluster.get(CRONTABS).await.headers.contains_key("warning"));
    let path_for = |version: &str| CRONTABS.replace("v1", version);
    for (path, warning) in [
        (path_for("v1alpha1"), "see the guide"),
        (path_for("v1beta1"), "stable.example.com/v1beta1 CronTab is deprecated; use stable.example.com/v1 CronTab"),
        (path_for("v2"), "stable.example.com/v2 CronTab is deprecated"),
        ("/api/v1/componentstatuses".to_owned(), "v1 ComponentStatus is deprecated in v1.19+"),
    ] {
        assert_eq!(cluster.get(&path).await.headers["warning"], format!("299 - {warning:?}"));
    }
}

#[tokio::test]
async fn rejects_invalid_status_schemas_and_names() {
    let cluster = Cluster::start().await;
    let mut crd = crd(&json!({"type": "integer"}));
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["anyOf"] = json!([{"required": ["spec"]}]);
    cluster.post(CRDS, &crd).await;
    wait_until_served(&cluster).await;
    let absent = cluster.get(&format!("{CRONTABS}/x/status")).await;
    assert_eq!(absent.message(), r#"crontabs.stable.example.com "x" not found"#);

    crd["spec"]["versions"][0]["subresources"] = json!({"status": {}});
    let rejected = cluster.merge_patch(CRD, &crd).await.message();
    assert!(rejected.ends_with("allowed at the root of the schema if the status subresource is enabled"), "{rejected}");

    let misnamed = json!({"status": {"acceptedNames": {"plural": "a/b"}}});
    let rejected = cluster.merge_patch(&format!("{CRD}/status"), &misnamed).await.message();
    assert!(rejected.contains(r#"status.acceptedNames.plural: Invalid value: "a/b""#), "{rejected}");
}

/// As kube-apiserver 1.37.2 responds.
#[tokio::test]
async fn null_is_pruned_on_create_and_rejected_on_apply() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    cluster.post(CRDS, &crd(&json!({"type": "integer"}))).await;
    wait_until_served(&cluster).await;
    let object =
        json!({"apiVersion": "stable.example.com/v1", "kind": "CronTab", "metadata": {"name": "x"}, "spec": null});
    let content_type = [("content-type", "application/apply-patch+yaml")];
    let applied =
        cluster.send("PATCH", &format!("{CRONTABS}/x?fieldManager=a"), &content_type, object.to_string()).await;
    assert!(applied.message().ends_with(r#"spec in body must be of type object: "null""#), "{}", applied.text);
    assert_eq!(cluster.post(CRONTABS, &object).await.status, 201);
}

/// Every replica would expand the object in the same way, on every start.
#[tokio::test]
async fn new_default_does_not_inflate_a_stored_object() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let crd_with_field = |x: Value| crd(&json!({"type": "array", "items": {"type": "object", "properties": {"x": x}}}));
    cluster.post(CRDS, &crd_with_field(json!({"type": "string"}))).await;
    wait_until_served(&cluster).await;
    let object =
        |name: &str, items: usize| json!({"metadata": {"name": name}, "spec": {"replicas": vec![json!({}); items]}});
    for body in [object("large", 1000), object("small", 1)] {
        assert_eq!(cluster.post(CRONTABS, &body).await.status, 201);
    }
    cluster.merge_patch(CRD, &crd_with_field(json!({"type": "string", "default": "x".repeat(100_000)}))).await;
    let length = async |name: &str| cluster.get(&format!("{CRONTABS}/{name}")).await.text.len();
    cluster.wait_for("the default", async || (length("small").await > 100_000).then_some(())).await;
    assert!(length("large").await < 10_000);
    assert_eq!(cluster.post(CRONTABS, &object("other", 1000)).await.status, 422);
    let large = format!("{CRONTABS}/large");
    assert_eq!(cluster.delete(&format!("{large}?propagationPolicy=Foreground")).await.status, 200);
    cluster.merge_patch(&large, &json!({"metadata": {"finalizers": null}})).await;
    assert_eq!(cluster.get(&large).await.status, 404);
}

#[tokio::test]
async fn oversized_defaults_in_a_dropped_status_are_rejected() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let mut crd = crd(&json!({"type": "integer", "default": 1}));
    let version = &mut crd["spec"]["versions"][0];
    version["subresources"] = json!({"status": {}});
    let list = json!({"type": "array", "items": {"type": "string", "default": "x".repeat(10_000)}});
    version["schema"]["openAPIV3Schema"]["properties"]["status"] = json!({"type": "object", "properties": {"a": list}});
    cluster.post(CRDS, &crd).await;
    wait_until_served(&cluster).await;
    let padded = json!({"metadata": {"name": "x"}, "spec": {}, "status": {"a": vec![Value::Null; 1000]}});
    assert_eq!(cluster.post(CRONTABS, &padded).await.status, 422);
}

#[tokio::test]
async fn dry_run_response_matches_the_write() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let mut crd = crd(&json!({"type": "integer"}));
    let version = &mut crd["spec"]["versions"][0];
    version["subresources"] = json!({"status": {}});
    version["schema"]["openAPIV3Schema"]["properties"]["status"] =
        json!({"type": "object", "default": {"phase": "Waiting"}, "properties": {"phase": {"type": "string"}}});
    cluster.post(CRDS, &crd).await;
    wait_until_served(&cluster).await;

    let spec = json!({"replicas": 10.0});
    let crontab =
        json!({"apiVersion": "stable.example.com/v1", "kind": "CronTab", "metadata": {"name": "t"}, "spec": spec});
    for path in [format!("{CRONTABS}?dryRun=All"), CRONTABS.to_owned()] {
        let created = cluster.post(&path, &crontab).await;
        assert_eq!(created.json()["status"], json!({"phase": "Waiting"}), "{}", created.text);
        assert!(created.text.contains(r#""spec":{"replicas":10}"#), "{}", created.text);
    }
}

/// The finalizer lists the objects once the deletion has started, so it can miss one that is created later.
#[tokio::test]
async fn no_object_is_created_after_its_definition_starts_terminating() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let revision = |version: String| version.parse::<i64>().unwrap();
    for _ in 0..3 {
        assert_eq!(cluster.post(CRDS, &crd(&json!({"type": "integer"}))).await.status, 201);
        wait_until_served(&cluster).await;
        let object =
            json!({"apiVersion": "stable.example.com/v1", "kind": "CronTab", "metadata": {"generateName": "c"}});
        let create_until_rejected = async |_| {
            let mut last = 0;
            loop {
                let created = cluster.post(CRONTABS, &object).await;
                if created.status != 201 {
                    assert!([403, 404].contains(&created.status), "{}", created.text);
                    return last;
                }
                last = revision(created.version());
            }
        };
        let delete = async {
            // Any other change of the definition only makes a create retry.
            assert_eq!(cluster.merge_patch(CRD, &json!({"metadata": {"labels": {"a": "b"}}})).await.status, 200);
            revision(cluster.delete(CRD).await.version())
        };
        let (created, deleted) = tokio::join!(futures::future::join_all((0..16).map(create_until_rejected)), delete);
        assert!(created.iter().all(|created| *created < deleted), "{created:?} after {deleted}");
        wait_until_deleted(&cluster, CRD).await;
    }
}
