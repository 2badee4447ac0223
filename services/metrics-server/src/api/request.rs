//! Parses a request's method, path, query and `Accept` header.

use http::Method;
use http::header::ACCEPT;
use http::request::Parts;
use serde_json::Value;
use trireme_aggregation::{Access, Path, ResourceAccess, method_not_allowed, query_param};
use trireme_machinery::status::Status;
use trireme_machinery::{fields, labels};

use super::API_GROUP;
use crate::GROUP;
use crate::objects::Metadata;

const FIELDS: [&str; 2] = ["metadata.name", "metadata.namespace"];

#[derive(Debug)]
pub(super) enum Route {
    Discovery(Value),
    Metrics(Query),
}

/// A get or a list.
#[derive(Debug)]
pub(super) struct Query {
    pub(super) version: &'static str,
    pub(super) resource: Resource,
    /// Empty for nodes, and for the Pods of all namespaces.
    pub(super) namespace: String,
    pub(super) name: Option<String>,
    pub(super) format: Format,
    labels: labels::Selector,
    fields: fields::Selector,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    Nodes,
    Pods,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Object,
    Table(IncludeObject),
}

/// What each row of a Table carries besides its cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IncludeObject {
    None,
    Metadata,
    Object,
}

impl Route {
    pub(super) fn parse(request: &Parts) -> Result<Self, Status> {
        if request.method != Method::GET {
            return Err(method_not_allowed());
        }
        let (version, segments) = match API_GROUP.parse(request.uri.path())? {
            Path::Discovery(document) => return Ok(Self::Discovery(document)),
            Path::Resource { version, segments } => (version, segments),
        };
        let (resource, namespace, name) = match *segments {
            ["nodes"] => (Resource::Nodes, "", None),
            ["nodes", name] => (Resource::Nodes, "", Some(name)),
            ["pods"] => (Resource::Pods, "", None),
            ["namespaces", namespace, "pods"] => (Resource::Pods, namespace, None),
            ["namespaces", namespace, "pods", name] => (Resource::Pods, namespace, Some(name)),
            _ => return Err(Status::unknown_resource()),
        };
        if query_param(request, "watch").is_some_and(|watch| watch != "0" && !watch.eq_ignore_ascii_case("false")) {
            return Err(method_not_allowed());
        }
        // Selectors apply to lists only.
        let selector = |key| query_param(request, key).filter(|_| name.is_none()).unwrap_or_default();
        Ok(Self::Metrics(Query {
            version,
            resource,
            namespace: namespace.to_owned(),
            name: name.map(str::to_owned),
            format: Format::negotiate(request)?,
            labels: labels::Selector::parse(&selector("labelSelector")).map_err(bad_request)?,
            fields: field_selector(&selector("fieldSelector"))?,
        }))
    }
}

impl Query {
    pub(super) fn required_access(&self) -> Access<'_> {
        Access::Resource(ResourceAccess {
            verb: if self.name.is_some() { "get" } else { "list" },
            group: GROUP,
            version: self.version,
            resource: self.resource.plural(),
            namespace: &self.namespace,
            // RBAC's `resourceNames` also apply to a list that can return only one object.
            name: self.name.as_deref().or_else(|| self.fields.requires_exact("metadata.name")).unwrap_or_default(),
        })
    }

    pub(super) fn selects(&self, object: &Metadata) -> bool {
        let [name, namespace] = FIELDS;
        self.labels.matches(&object.labels)
            && self.fields.matches(&[(name, &object.name), (namespace, &object.namespace)])
    }
}

impl Resource {
    pub(super) fn plural(self) -> &'static str {
        match self {
            Self::Nodes => "nodes",
            Self::Pods => "pods",
        }
    }

    pub(super) fn kind(self) -> &'static str {
        match self {
            Self::Nodes => "NodeMetrics",
            Self::Pods => "PodMetrics",
        }
    }
}

impl Format {
    /// The first acceptable format. Clients that prefer protobuf also accept JSON.
    fn negotiate(request: &Parts) -> Result<Self, Status> {
        let accept = request.headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
        for clause in accept.split(',') {
            let parts: Vec<&str> = clause.split(';').map(str::trim).collect();
            if !matches!(parts[0], "" | "*/*" | "application/*" | "application/json") {
                continue;
            }
            if ["as=Table", "g=meta.k8s.io", "v=v1"].iter().all(|part| parts.contains(part)) {
                return IncludeObject::parse(request).map(Self::Table);
            }
            if !parts.iter().any(|part| part.starts_with("as=")) {
                return Ok(Self::Object);
            }
        }
        Err(Status::not_acceptable(["application/json"]))
    }
}

impl IncludeObject {
    fn parse(request: &Parts) -> Result<Self, Status> {
        match query_param(request, "includeObject").as_deref() {
            None | Some("" | "Metadata") => Ok(Self::Metadata),
            Some("None") => Ok(Self::None),
            Some("Object") => Ok(Self::Object),
            Some(other) => Err(bad_request(format!("unrecognized includeObject value: {other:?}"))),
        }
    }
}

fn field_selector(text: &str) -> Result<fields::Selector, Status> {
    let selector = fields::Selector::parse(text).map_err(bad_request)?;
    match selector.requirements().iter().find(|requirement| !FIELDS.contains(&requirement.field.as_str())) {
        Some(unknown) => Err(bad_request(fields::unknown_field(&unknown.field, &FIELDS))),
        None => Ok(selector),
    }
}

fn bad_request(error: impl ToString) -> Status {
    Status::bad_request(error.to_string())
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    /// Parses a GET of a path below the group.
    pub(in crate::api) fn route(path: &str, accept: &str) -> Result<Route, Status> {
        let request = http::Request::get(format!("/apis/metrics.k8s.io{path}")).header(ACCEPT, accept);
        Route::parse(&request.body(()).unwrap().into_parts().0)
    }

    pub(in crate::api) fn query(path: &str, accept: &str) -> Query {
        match route(path, accept) {
            Ok(Route::Metrics(query)) => query,
            other => panic!("{path}: {other:?}"),
        }
    }

    #[test]
    fn invalid_requests_get_the_matching_status() {
        for (path, code) in [
            ("/v2/nodes", 404),
            ("/v1/pods/web", 404),
            ("/v1/namespaces/shop/nodes", 404),
            ("/v1/nodes/a/status", 404),
            ("/v1/pods?watch=true", 405),
            ("/v1/pods?labelSelector=a%20b", 400),
            ("/v1/pods?fieldSelector=spec.nodeName%3Da", 400),
        ] {
            assert_eq!(route(path, "").unwrap_err().code, code, "{path}");
        }
        assert_eq!(route("/v1/pods", "application/vnd.kubernetes.protobuf").unwrap_err().code, 406);
    }

    #[test]
    fn a_list_of_one_name_is_authorized_by_that_name() {
        let query = query("/v1beta1/namespaces/shop/pods?fieldSelector=metadata.name%3Dweb", "");
        let expected = ResourceAccess {
            verb: "list",
            group: GROUP,
            version: "v1beta1",
            resource: "pods",
            namespace: "shop",
            name: "web",
        };
        assert_eq!(query.required_access(), Access::Resource(expected));
    }

    #[test]
    fn lists_are_filtered_by_labels_and_fields() {
        let pod =
            serde_json::from_value(json!({"name": "web", "namespace": "shop", "labels": {"app": "web"}})).unwrap();
        for (selectors, is_selected) in [
            ("", true),
            ("labelSelector=app+in+(web,db)&fieldSelector=metadata.namespace%3Dshop", true),
            ("labelSelector=app%3Ddb", false),
            ("fieldSelector=metadata.name!%3Dweb", false),
        ] {
            assert_eq!(query(&format!("/v1beta1/pods?{selectors}"), "").selects(&pod), is_selected, "{selectors}");
        }
    }

    #[test]
    fn the_first_supported_media_type_is_chosen() {
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
        assert_eq!(query("/v1/nodes", table).format, Format::Table(IncludeObject::Metadata));
        assert_eq!(query("/v1/nodes", &table.replace("Table", "Other")).format, Format::Object);
        assert_eq!(query("/v1/nodes", "application/vnd.kubernetes.protobuf, */*").format, Format::Object);
    }
}
