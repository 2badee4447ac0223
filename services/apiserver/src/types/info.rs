//! The verb and target of a request, parsed from its method and path.

use std::fmt;

use trireme_machinery::gvk::{self, GroupResource};

/// The attributes of a request line, in Kubernetes' terms.
///
/// For a path outside of `/api` and `/apis` only `verb` (the lower-case method) and `path` are set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RequestInfo {
    /// Whether the path names a resource (known or not).
    pub(crate) is_resource: bool,
    /// The requested path.
    pub(crate) path: String,
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete` or `deletecollection`. For a non-resource path,
    /// the lowercase method. Empty for a method that maps to no verb.
    pub(crate) verb: String,
    /// The API group; empty for the core group.
    pub(crate) group: String,
    /// The version of the group.
    pub(crate) version: String,
    /// The resource's plural name.
    pub(crate) resource: String,
    /// The subresource, such as `status`.
    pub(crate) subresource: String,
    /// The namespace; empty for cluster-scoped resources and for all namespaces.
    pub(crate) namespace: String,
    /// The object's name. For a list or watch, the name that its field selector requires.
    pub(crate) name: String,
    /// The path segments after the version (and the namespace).
    pub(crate) parts: Vec<String>,
}

// === impl RequestInfo ===

impl RequestInfo {
    /// Parses the method and path. `is_watch` is whether the query requests a watch, and `selected_name` is the name
    /// that its field selector requires.
    pub(crate) fn parse(method: &str, path: &str, is_watch: bool, selected_name: Option<&str>) -> Self {
        let mut info = Self { path: path.to_owned(), verb: method.to_ascii_lowercase(), ..Self::default() };
        let trimmed = path.trim_matches('/');
        let mut parts: Vec<&str> = if trimmed.is_empty() { Vec::new() } else { trimmed.split('/').collect() };
        if parts.len() < 3 || !matches!(parts[0], "api" | "apis") {
            return info;
        }
        if parts.remove(0) == "apis" {
            if parts.len() < 3 {
                return info;
            }
            info.group = parts.remove(0).to_owned();
        }
        info.is_resource = true;
        info.version = parts.remove(0).to_owned();
        let mut watch_path = false;
        info.verb = match method {
            "POST" => "create",
            "GET" | "HEAD" => "get",
            "PUT" => "update",
            "PATCH" => "patch",
            "DELETE" => "delete",
            _ => "",
        }
        .to_owned();
        if parts[0] == "watch" && parts.len() > 1 {
            parts.remove(0);
            watch_path = true;
            info.verb = "watch".to_owned();
        }
        if parts[0] == "namespaces" && parts.len() > 1 {
            info.namespace = parts[1].to_owned();
            if parts.len() > 2 && !matches!(parts[2], "status" | "finalize") {
                parts.drain(..2);
            }
        }
        info.resource = parts[0].to_owned();
        if let Some(name) = parts.get(1) {
            info.name = (*name).to_owned();
        }
        if let Some(subresource) = parts.get(2)
            && !watch_path
        {
            info.subresource = (*subresource).to_owned();
        }
        info.parts = parts.into_iter().map(str::to_owned).collect();
        if info.name.is_empty() {
            match info.verb.as_str() {
                "get" => {
                    info.verb = if is_watch { "watch" } else { "list" }.to_owned();
                    info.name = selected_name.unwrap_or_default().to_owned();
                }
                "delete" => info.verb = "deletecollection".to_owned(),
                _ => {}
            }
        }
        info
    }

    /// Builds the attributes of a gRPC or internal request, whose parts are already known.
    pub(crate) fn resource(verb: &str, group: &str, version: &str, resource: &str) -> Self {
        Self {
            is_resource: true,
            verb: verb.to_owned(),
            group: group.to_owned(),
            version: version.to_owned(),
            resource: resource.to_owned(),
            ..Self::default()
        }
    }

    /// Whether the request is for a Namespace, which counts as being in itself and in no other namespace.
    pub(crate) fn is_namespace_object(&self) -> bool {
        self.group.is_empty() && self.resource == "namespaces" && self.name == self.namespace
    }

    /// The equivalent REST path.
    pub(crate) fn canonical_path(&self) -> String {
        let mut path = gvk::path(&self.group, &self.version);
        if !self.namespace.is_empty() && !self.is_namespace_object() {
            path.push_str("/namespaces/");
            path.push_str(&self.namespace);
        }
        for part in [&self.resource, &self.name, &self.subresource] {
            if !part.is_empty() {
                path.push('/');
                path.push_str(part);
            }
        }
        path
    }

    /// The route template, as used in span names.
    pub(crate) fn route(&self) -> String {
        if !self.is_resource {
            return self.path.clone();
        }
        let mut template = self.clone();
        if !template.namespace.is_empty() {
            template.namespace = "{namespace}".to_owned();
        }
        if !template.name.is_empty() && !matches!(self.verb.as_str(), "list" | "watch") {
            template.name = "{name}".to_owned();
        } else {
            template.name.clear();
        }
        if self.is_namespace_object() {
            template.namespace.clear();
        }
        template.canonical_path()
    }

    /// Group and resource.
    pub(crate) fn group_resource(&self) -> GroupResource {
        GroupResource::new(&*self.group, &*self.resource)
    }

    /// Whether the request can change anything.
    pub(crate) fn is_mutating(&self) -> bool {
        !matches!(self.verb.as_str(), "get" | "list" | "watch" | "head" | "options" | "")
    }
}

impl fmt::Display for RequestInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb, if self.is_resource { self.canonical_path() } else { self.path.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(method: &str, path: &str) -> RequestInfo {
        RequestInfo::parse(method, path, false, None)
    }

    #[test]
    fn parses_resources_from_paths() {
        for path in ["/", "/api", "/api/v1", "/apis", "/apis/apps", "/apis/apps/v1", "/version", "/healthz/ping/x"] {
            assert!(!parse("GET", path).is_resource, "{path}");
        }
        let info = parse("GET", "/apis/apps/v1/namespaces/default/deployments/web/scale");
        assert!(info.is_resource);
        assert_eq!((info.group.as_str(), info.version.as_str(), info.resource.as_str()), ("apps", "v1", "deployments"));
        assert_eq!(
            (info.namespace.as_str(), info.name.as_str(), info.subresource.as_str()),
            ("default", "web", "scale")
        );
        assert_eq!(info.verb, "get");
        assert_eq!(info.route(), "/apis/apps/v1/namespaces/{namespace}/deployments/{name}/scale");
    }

    #[test]
    fn verb_depends_on_the_name() {
        assert_eq!(parse("GET", "/api/v1/pods").verb, "list");
        assert_eq!(RequestInfo::parse("GET", "/api/v1/pods", true, None).verb, "watch");
        assert_eq!(parse("DELETE", "/api/v1/namespaces/a/pods").verb, "deletecollection");
        assert_eq!(parse("DELETE", "/api/v1/namespaces/a/pods/b").verb, "delete");
        assert_eq!(parse("GET", "/api/v1/watch/namespaces/a/pods/b").verb, "watch");
        assert_eq!(parse("GET", "/api/v1/watch/namespaces/a/pods/b").name, "b");
        assert_eq!(parse("FROB", "/api/v1/pods").verb, "");
    }

    #[test]
    fn namespaces_are_resources_too() {
        let info = parse("PUT", "/api/v1/namespaces/a/finalize");
        assert_eq!(
            (info.resource.as_str(), info.name.as_str(), info.subresource.as_str()),
            ("namespaces", "a", "finalize")
        );
        assert_eq!(info.namespace, "a");
        assert_eq!(info.canonical_path(), "/api/v1/namespaces/a/finalize");
    }
}
