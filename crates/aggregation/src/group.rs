//! An API group's paths and discovery documents. The aggregator derives aggregated discovery and OpenAPI from them.

use serde_json::{Value, json};
use trireme_machinery::status::Status;

/// The API group of an aggregated server.
#[derive(Debug)]
pub struct ApiGroup {
    /// The server's name, as in `metrics-server`.
    pub server: &'static str,
    /// The group, as in `metrics.k8s.io`.
    pub name: &'static str,
    /// The served versions, the preferred one first.
    pub versions: &'static [&'static str],
    /// The `APIResource`s of each version, as an array.
    pub resources: fn() -> Value,
    /// Whether API servers serve the discovery documents themselves, so that an outage of this server does not fail
    /// discovery. This is only safe for a group that namespace deletion and garbage collection can ignore.
    pub static_discovery: bool,
}

/// A parsed request path.
#[derive(Debug)]
pub enum Path<'a> {
    /// This discovery document.
    Discovery(Value),
    /// A path below a version.
    Resource {
        /// One of the served versions.
        version: &'static str,
        /// The segments after the version, still percent-encoded.
        segments: Vec<&'a str>,
    },
}

impl ApiGroup {
    /// Parses a request's path.
    ///
    /// # Errors
    /// 404 for a path outside the served versions.
    pub fn parse<'a>(&self, path: &'a str) -> Result<Path<'a>, Status> {
        let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        let document = match segments.as_slice() {
            ["apis"] => json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": [self.group_document()]}),
            ["apis", group] if *group == self.name => self.group_document(),
            ["apis", group, version, rest @ ..] if *group == self.name => {
                let served = self.versions.iter().find(|served| *served == version);
                let version = *served.ok_or_else(Status::unknown_resource)?;
                if !rest.is_empty() {
                    return Ok(Path::Resource { version, segments: rest.to_vec() });
                }
                self.resource_list(version)
            }
            _ => return Err(Status::unknown_resource()),
        };
        Ok(Path::Discovery(document))
    }

    /// The name of the server's Service in kube-system. The prefix keeps it apart from upstream's manifests.
    pub(crate) fn service_name(&self) -> String {
        format!("trireme-{}", self.server)
    }

    pub(crate) fn resource_list(&self, version: &str) -> Value {
        let group_version = format!("{}/{version}", self.name);
        let resources = (self.resources)();
        json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": resources})
    }

    fn group_document(&self) -> Value {
        let entry = |version: &&str| json!({"groupVersion": format!("{}/{version}", self.name), "version": version});
        let versions: Vec<Value> = self.versions.iter().map(entry).collect();
        json!({
            "kind": "APIGroup",
            "apiVersion": "v1",
            "name": self.name,
            "versions": versions,
            "preferredVersion": versions.first(),
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) static GROUP: ApiGroup = ApiGroup {
        server: "metrics-server",
        name: "metrics.k8s.io",
        versions: &["v1", "v1beta1"],
        resources: || json!([{"name": "pods"}]),
        static_discovery: false,
    };

    #[test]
    fn only_paths_of_the_group_are_served() {
        let Ok(Path::Discovery(list)) = GROUP.parse("/apis/metrics.k8s.io/v1beta1/") else { panic!() };
        assert_eq!(list["groupVersion"], "metrics.k8s.io/v1beta1");
        let Ok(Path::Resource { version, segments }) = GROUP.parse("/apis/metrics.k8s.io/v1/pods/a") else { panic!() };
        assert_eq!((version, segments), ("v1", vec!["pods", "a"]));
        for path in ["/", "/apis/apps", "/apis/apps/v1", "/apis/metrics.k8s.io/v2"] {
            assert_eq!(GROUP.parse(path).unwrap_err().code, 404, "{path}");
        }
    }
}
