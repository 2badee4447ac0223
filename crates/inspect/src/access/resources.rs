//! Resolves the names that users give resources: `po`, `pods`, `Pod`, `deployments.apps`.

use std::collections::{HashMap, HashSet};

use http::Method;
use serde_json::Value;
use trireme_diagnosis::Outcome;
use trireme_machinery::{gvk, tree::items};

use super::Api;

/// Aggregated discovery, available since Kubernetes 1.26.
const ACCEPT: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,\
                      application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList";

/// A resource of the API.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Resource {
    /// Empty for the core group.
    pub group: String,
    /// As in `v1`.
    pub version: String,
    /// As in `deployments`.
    pub plural: String,
    /// As in `Deployment`.
    pub kind: String,
    /// Whether its objects are in namespaces.
    pub namespaced: bool,
    /// As in `scale`.
    pub subresources: Vec<String>,
    /// Whether an earlier group has a kind of the same name.
    pub(crate) is_ambiguous: bool,
    can_list: bool,
    singular: String,
    short_names: Vec<String>,
}

/// All resources, in the API server's order.
#[derive(Debug, Default)]
pub struct Resources(Vec<Resource>);

/// Escapes text for use in a URL.
pub fn escape(text: &str) -> String {
    let is_unreserved = |b: u8| b.is_ascii_alphanumeric() || b"-._~".contains(&b);
    text.bytes().map(|b| if is_unreserved(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
}

impl Resource {
    /// The qualified name, such as `deployments.apps`.
    pub fn name(&self) -> String {
        if self.group.is_empty() { self.plural.clone() } else { format!("{}.{}", self.plural, self.group) }
    }

    /// The path of an object, or of all in the namespace when the name is empty.
    pub fn path(&self, namespace: &str, name: &str) -> String {
        let mut path = gvk::path(&self.group, &self.version);
        if self.namespaced && !namespace.is_empty() {
            path = format!("{path}/namespaces/{}", escape(namespace));
        }
        path = format!("{path}/{}", self.plural);
        if name.is_empty() { path } else { format!("{path}/{}", escape(name)) }
    }

    fn has_name(&self, query: &str) -> bool {
        let query = query.to_lowercase();
        let (name, group) = query.split_once('.').unwrap_or((&query, ""));
        let group = group.strip_prefix(&format!("{}.", self.version)).unwrap_or(group);
        let is_match = name == self.plural
            || name == self.singular
            || self.short_names.iter().any(|short_name| short_name == name);
        (is_match || name == self.kind.to_lowercase()) && self.group.starts_with(group)
    }
}

impl Resources {
    /// Fetches the resources from the API server.
    ///
    /// # Errors
    /// The request was rejected or got no response.
    pub async fn read(api: &Api) -> Result<Self, Outcome> {
        let (core, groups) =
            tokio::join!(api.call(Method::GET, "/api", ACCEPT, None), api.call(Method::GET, "/apis", ACCEPT, None));
        let mut resources: Vec<Resource> = Vec::new();
        for list in [core?.body, groups?.body] {
            if list["kind"] != "APIGroupDiscoveryList" {
                return Err(Outcome::NotAnApiServer(format!("discovery returned a {}", list["kind"])));
            }
            resources.extend(list["items"].as_array().into_iter().flatten().flat_map(group_resources));
        }
        let mut first_group = HashMap::new();
        for resource in resources.iter_mut().filter(|resource| resource.group != "events.k8s.io") {
            let group = first_group.entry(resource.kind.clone()).or_insert_with(|| resource.group.clone());
            resource.is_ambiguous = *group != resource.group;
        }
        Ok(Self(resources))
    }

    /// The preferred version of each resource that can be listed.
    pub fn listable(&self) -> impl Iterator<Item = &Resource> {
        let mut seen = HashSet::new();
        self.0.iter().filter(move |resource| resource.can_list && seen.insert(resource.name()))
    }

    /// Resolves a resource name given by the user.
    pub fn by_name(&self, query: &str) -> Option<&Resource> {
        self.0.iter().find(|resource| resource.has_name(query))
    }

    /// The resource of a manifest's `apiVersion` and `kind`.
    pub fn by_kind(&self, api_version: &str, kind: &str) -> Option<&Resource> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        self.0.iter().find(|r| r.group == group && r.version == version && r.kind == kind)
    }
}

/// The preferred version comes first, so the first resource with a name wins.
fn group_resources(group: &Value) -> Vec<Resource> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut resources = Vec::new();
    for version in group["versions"].as_array().into_iter().flatten() {
        for resource in version["resources"].as_array().into_iter().flatten() {
            resources.push(Resource {
                group: text(&group["metadata"]["name"]),
                version: text(&version["version"]),
                plural: text(&resource["resource"]),
                kind: text(&resource["responseKind"]["kind"]),
                namespaced: resource["scope"] == "Namespaced",
                subresources: items(&resource["subresources"]).map(|sub| text(&sub["subresource"])).collect(),
                is_ambiguous: false,
                can_list: items(&resource["verbs"]).any(|verb| verb == "list"),
                singular: text(&resource["singularResource"]),
                short_names: resource["shortNames"].as_array().into_iter().flatten().map(text).collect(),
            });
        }
    }
    resources
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_is_found_by_any_of_its_names() {
        let group = serde_json::json!({"metadata": {"name": "apps"}, "versions": [{"version": "v1", "resources": [{
            "resource": "deployments", "responseKind": {"kind": "Deployment"}, "scope": "Namespaced",
            "singularResource": "deployment", "shortNames": ["deploy"],
        }]}]});
        let resources = Resources(group_resources(&group));
        for query in ["deploy", "deployment", "deployments", "Deployment", "deployments.apps", "deployment.v1.apps"] {
            assert!(resources.by_name(query).is_some(), "{query}");
        }
        let found = resources.by_kind("apps/v1", "Deployment").unwrap();
        assert_eq!(found.path("default", "web"), "/apis/apps/v1/namespaces/default/deployments/web");
        assert_eq!(found.path("a b", "x?y"), "/apis/apps/v1/namespaces/a%20b/deployments/x%3Fy");
        assert_eq!(resources.by_name("pods"), None);
    }
}
