//! Every route in discovery is authorized and recorded in the audit log.

use std::collections::HashMap;

use futures::StreamExt as _;
use serde_json::{Value, json};

use crate::harness::Cluster;

/// The number of concurrent requests.
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// A request that a resource or subresource supports.
#[derive(Debug, Clone)]
struct Route {
    group: String,
    version: String,
    resource: String,
    subresource: String,
    namespaced: bool,
    verb: String,
}

impl Route {
    /// All routes that a group version serves.
    fn from_discovery(group_version: &str, document: &Value) -> Vec<Self> {
        let (group, version) = group_version.split_once('/').unwrap_or(("", group_version));
        let mut routes = Vec::new();
        for entry in document["resources"].as_array().unwrap() {
            let name = entry["name"].as_str().unwrap();
            let (resource, subresource) = name.split_once('/').unwrap_or((name, ""));
            routes.extend(entry["verbs"].as_array().unwrap().iter().map(|verb| Self {
                group: group.to_owned(),
                version: version.to_owned(),
                resource: resource.to_owned(),
                subresource: subresource.to_owned(),
                namespaced: entry["namespaced"].as_bool().unwrap(),
                verb: verb.as_str().unwrap().to_owned(),
            }));
        }
        routes
    }

    /// The object name in the path; empty for a collection.
    fn name(&self) -> &'static str {
        let collection = matches!(self.verb.as_str(), "list" | "watch" | "create" | "deletecollection");
        if collection && self.subresource.is_empty() { "" } else { "x" }
    }

    fn namespace(&self) -> &'static str {
        match (self.namespaced, self.resource.as_str()) {
            (true, _) => "a",
            // A Namespace counts as its own namespace.
            (false, "namespaces") => self.name(),
            (false, _) => "",
        }
    }

    fn request(&self) -> (&'static str, String, &'static str) {
        let mut path = if self.group.is_empty() {
            format!("/api/{}", self.version)
        } else {
            format!("/apis/{}/{}", self.group, self.version)
        };
        if self.namespaced {
            path += "/namespaces/a";
        }
        for part in [&*self.resource, self.name(), &*self.subresource].into_iter().filter(|part| !part.is_empty()) {
            path = format!("{path}/{part}");
        }
        let object = r#"{"metadata":{"name":"x"}}"#;
        let (method, query, body) = match self.verb.as_str() {
            "get" | "list" => ("GET", "", ""),
            "watch" => ("GET", "?watch=true", ""),
            "create" => ("POST", "?dryRun=All", object),
            "update" => ("PUT", "?dryRun=All", object),
            "patch" => ("PATCH", "?dryRun=All", "{}"),
            "delete" | "deletecollection" => ("DELETE", "?dryRun=All", ""),
            other => panic!("unknown verb {other}"),
        };
        (method, path + query, body)
    }

    /// The error message for an unauthorized user.
    fn forbidden_message(&self) -> String {
        let Self { group, verb, .. } = self;
        let kind = if group.is_empty() { self.resource.clone() } else { format!("{}.{group}", self.resource) };
        let object = if self.name().is_empty() { kind } else { format!("{kind} \"{}\"", self.name()) };
        let resource = match self.subresource.as_str() {
            "" => self.resource.clone(),
            sub => format!("{}/{sub}", self.resource),
        };
        let location = match self.namespace() {
            "" => "at the cluster scope".to_owned(),
            namespace => format!("in the namespace \"{namespace}\""),
        };
        format!(
            "{object} is forbidden: User \"system:anonymous\" cannot {verb} resource \"{resource}\" in API group \"{group}\" {location}"
        )
    }

    /// The expected object reference in the audit log. A create takes the name from its body.
    fn object_ref(&self) -> Value {
        let name = if self.verb == "create" { "x" } else { self.name() };
        let namespace = self.namespace();
        let mut object = json!({"resource": self.resource, "apiVersion": self.version});
        for (key, value) in
            [("apiGroup", &*self.group), ("subresource", &*self.subresource), ("namespace", namespace), ("name", name)]
        {
            if !value.is_empty() {
                object[key] = json!(value);
            }
        }
        object
    }
}

async fn routes(cluster: &Cluster) -> Vec<Route> {
    let mut versions = vec![("/api/v1".to_owned(), "v1".to_owned())];
    for group in cluster.get("/apis").await.json()["groups"].as_array().unwrap() {
        let names =
            group["versions"].as_array().unwrap().iter().map(|v| v["groupVersion"].as_str().unwrap().to_owned());
        versions.extend(names.map(|name| (format!("/apis/{name}"), name)));
    }
    let mut routes = Vec::new();
    for (path, version) in versions {
        routes.extend(Route::from_discovery(&version, &cluster.get(&path).await.json()));
    }
    routes
}

#[tokio::test]
async fn every_route_is_authorized_and_audited() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit");
    let cluster = Cluster::start_with(&[&format!("--audit-log-path={}", log.display())]).await;
    cluster.namespace("a").await;
    // No Pod is admitted without this service account.
    cluster.post("/api/v1/namespaces/a/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let review = cluster.post("/apis/authentication.k8s.io/v1/selfsubjectreviews", &json!({})).await.json();
    let admin = review["status"]["userInfo"]["username"].as_str().unwrap().to_owned();
    let routes = routes(&cluster).await;
    for expected in ["pods/exec", "deployments/scale", "nodes/", "customresourcedefinitions/status"] {
        assert!(
            routes.iter().any(|r| format!("{}/{}", r.resource, r.subresource) == expected),
            "{expected} is missing"
        );
    }

    let cluster = &cluster;
    let request = async |(index, route): (usize, &Route)| {
        let (method, path, body) = route.request();
        let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let (admin, anonymous) = (format!("admin-{index}"), format!("nobody-{index}"));
        let headers = [("content-type", content_type), ("audit-id", &*anonymous), ("authorization", "")];
        let rejected = cluster.send(method, &path, &headers, body).await;
        // A watch stays open, so its response is not read to the end.
        let allowed =
            cluster.open(method, &path, &[("content-type", content_type), ("audit-id", &*admin)], body).await.unwrap();
        let actual = (rejected.status, rejected.message());
        let mut failures = Vec::new();
        if actual != (403, route.forbidden_message()) {
            failures.push(format!("{method} {path}: {actual:?} is not {:?}", route.forbidden_message()));
        }
        if matches!(allowed.status().as_u16(), 401 | 403) {
            failures.push(format!("{method} {path}: the administrator gets {}", allowed.status()));
        }
        failures
    };
    let results: Vec<Vec<String>> = futures::stream::iter(routes.iter().enumerate())
        .map(request)
        .buffer_unordered(MAX_CONCURRENT_REQUESTS)
        .collect()
        .await;
    let failures = results.concat();
    assert!(failures.is_empty(), "{}", failures.join("\n"));

    let poll = async || {
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let events: HashMap<String, Value> =
            events.map(|event| (event["auditID"].as_str().unwrap_or_default().to_owned(), event)).collect();
        let ids = (0..routes.len()).flat_map(|index| [format!("admin-{index}"), format!("nobody-{index}")]);
        ids.clone().all(|id| events.contains_key(&id)).then_some(events)
    };
    let events = cluster.wait_for("an audit event for each request", poll).await;
    let mut failures = Vec::new();
    for (index, route) in routes.iter().enumerate() {
        for (id, user, decision) in [("admin", &*admin, "allow"), ("nobody", "system:anonymous", "forbid")] {
            let event = &events[&format!("{id}-{index}")];
            let mut object = route.object_ref();
            // The body of an unauthorized request is not read.
            if id == "nobody" && route.name().is_empty() {
                object.as_object_mut().unwrap().remove("name");
            }
            let actual_decision = &event["annotations"]["authorization.k8s.io/decision"];
            let actual = (&event["verb"], &event["user"]["username"], &event["objectRef"], actual_decision);
            if actual != (&json!(route.verb), &json!(user), &object, &json!(decision)) {
                failures.push(format!("{route:?}: {event}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
