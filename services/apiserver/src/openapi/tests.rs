use super::*;

/// Reads a document that was recorded from kube-apiserver.
fn golden(name: &str) -> Value {
    let path = trireme_testkit::golden().expect("TRIREME_GOLDEN is not set").join("documents").join(name);
    let text = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&text).unwrap()
}

fn api() -> OpenApi {
    let (cache, _) = crate::cache::testing::empty_cache();
    OpenApi::new(CacheReader { cache, root: "/registry".into() }, Arc::default()).unwrap()
}

fn v3(group: &str, version: &str) -> Value {
    serde_json::from_slice(&serde_json::to_vec(&v3::document(group, version, &[])).unwrap()).unwrap()
}

/// Drops the descriptions, which are upstream's text.
fn without_descriptions(value: &Value) -> Value {
    match value {
        Value::Object(map) => map
            .iter()
            .filter(|(key, value)| !(key.as_str() == "description" && value.is_string()))
            .map(|(key, value)| (key.clone(), without_descriptions(value)))
            .collect(),
        Value::Array(items) => items.iter().map(without_descriptions).collect(),
        other => other.clone(),
    }
}

#[test]
#[ignore = "needs TRIREME_GOLDEN"]
fn schemas_match_upstream() {
    for (group, version) in group_versions(Registry::builtin()) {
        let key = names::document_key(&group, &version);
        let want = golden(&format!("openapi.v3/{}.json", key.replace('/', ".")));
        let (want, got) = (&want["components"]["schemas"], &v3(&group, &version)["components"]["schemas"]);
        for (name, schema) in want.as_object().unwrap() {
            assert_eq!(without_descriptions(&got[name]), without_descriptions(schema), "{key}: {name}");
        }
        assert_eq!(got.as_object().unwrap().len(), want.as_object().unwrap().len(), "{key}");
    }
}

/// Checks descriptions that Trireme publishes in full against Kubernetes'.
#[test]
#[ignore = "needs TRIREME_GOLDEN"]
fn descriptions_match_upstream() {
    let want = golden("openapi.v3/apis.batch.v1.json");
    let got = v3("batch", "v1");
    for path in [
        "io.k8s.api.batch.v1.CronJobList/properties/kind",
        "io.k8s.api.batch.v1.CronJobList/properties/apiVersion",
        "io.k8s.api.batch.v1.PodFailurePolicyOnExitCodesRequirement/properties/operator",
        "io.k8s.apimachinery.pkg.apis.meta.v1.Time",
    ] {
        let text = |document: &Value| {
            let path = format!("/components/schemas/{path}/description");
            document.pointer(&path).and_then(Value::as_str).map(str::to_owned)
        };
        assert!(text(&want).is_some(), "{path}");
        assert_eq!(text(&got), text(&want), "{path}");
    }
}

#[test]
#[ignore = "needs TRIREME_GOLDEN"]
fn paths_match_upstream() {
    for (group, version) in group_versions(Registry::builtin()) {
        let key = names::document_key(&group, &version);
        let want = golden(&format!("openapi.v3/{}.json", key.replace('/', ".")));
        let (want, got) = (&want["paths"], &v3(&group, &version)["paths"]);
        for (path, operations) in want.as_object().unwrap() {
            assert_eq!(without_descriptions(&got[path]), without_descriptions(operations), "{path}");
        }
        assert_eq!(got.as_object().unwrap().len(), want.as_object().unwrap().len(), "{key}");
    }
}

#[test]
#[ignore = "needs TRIREME_GOLDEN"]
fn non_resource_documents_match_upstream() {
    for root in roots::all(Registry::builtin()) {
        let name = format!("openapi.v3/{}.json", root.key.replace('/', "."));
        let want = golden(&name);
        let got: Value = serde_json::from_slice(&serde_json::to_vec(&v3::root_document(root)).unwrap()).unwrap();
        assert_eq!(got, want, "{name}");
    }
}

#[test]
fn index_lists_every_document() {
    let index: Value = serde_json::from_slice(&api().build_v3().value.body).unwrap();
    let url = index["paths"]["apis/apps/v1"]["serverRelativeURL"].as_str().unwrap();
    assert!(url.starts_with("/openapi/v3/apis/apps/v1?hash="), "{url}");
    assert!(index["paths"]["api/v1"].is_object());
}

#[test]
fn operations_have_fields_used_by_kubectl() {
    let got = v3("apps", "v1");
    let patch = &got["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"]["patch"];
    assert_eq!(patch["operationId"], "patchAppsV1NamespacedDeployment");
    assert_eq!(patch["x-kubernetes-group-version-kind"]["kind"], "Deployment");
    let parameters = patch["parameters"].as_array().unwrap();
    assert!(parameters.iter().any(|parameter| parameter["name"] == "fieldValidation"));
}

#[test]
#[ignore = "needs TRIREME_GOLDEN"]
fn swagger_matches_upstream() {
    let v2 = api().build_v2(Format::Json);
    let got: Value = serde_json::from_slice(&v2.value.compressed.to_vec()).unwrap();
    let mut want = golden("openapi.v2.json");
    // Kubernetes also lists these as kinds of versions that it does not serve.
    let served = group_versions(Registry::builtin());
    for name in ["DeleteOptions", "WatchEvent"] {
        let definition = &mut want["definitions"][format!("io.k8s.apimachinery.pkg.apis.meta.v1.{name}")];
        let kinds = definition["x-kubernetes-group-version-kind"].as_array_mut().unwrap();
        kinds.retain(|kind| {
            served.iter().any(|(group, version)| kind["group"] == *group && kind["version"] == *version)
        });
    }
    assert_eq!((&got["swagger"], &got["info"]), (&want["swagger"], &want["info"]));
    for part in ["definitions", "paths"] {
        for (name, entry) in want[part].as_object().unwrap() {
            assert_eq!(
                without_descriptions(&got[part][name]),
                without_descriptions(&inline_parameters(entry, &want["parameters"])),
                "{name}"
            );
        }
        assert_eq!(got[part].as_object().unwrap().len(), want[part].as_object().unwrap().len(), "{part}");
    }
}

/// Inlines the shared parameters that Kubernetes defines once.
fn inline_parameters(value: &Value, shared: &Value) -> Value {
    match (value, value["$ref"].as_str().and_then(|target| target.strip_prefix("#/parameters/"))) {
        (_, Some(name)) => shared[name].clone(),
        (Value::Object(map), _) => {
            map.iter().map(|(key, value)| (key.clone(), inline_parameters(value, shared))).collect()
        }
        (Value::Array(items), _) => items.iter().map(|item| inline_parameters(item, shared)).collect(),
        (other, _) => other.clone(),
    }
}
