//! Discovers the resources that an API server serves.

use futures::StreamExt as _;
use futures::future::BoxFuture;
use serde::Deserialize;

use crate::client::Client;
use crate::error::Error;
use crate::object::ApiResource;

/// The number of groups that are requested at once.
const MAX_IN_FLIGHT: usize = 32;

/// A resource and its supported verbs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServedResource {
    /// The resource, in its group's preferred version.
    pub resource: ApiResource,
    /// As in "list".
    pub verbs: Vec<String>,
}

impl ServedResource {
    /// Whether it supports all these verbs.
    #[must_use]
    pub fn supports(&self, verbs: &[&str]) -> bool {
        verbs.iter().all(|verb| self.verbs.iter().any(|v| v == verb))
    }
}

/// The result of discovery.
#[derive(Debug, Clone, Default)]
pub struct Discovery {
    /// Every resource, once, in the preferred version of its group.
    pub resources: Vec<ServedResource>,
    /// The groups whose discovery failed, such as those of an unavailable extension API server, with the reason.
    pub failed: Vec<(String, String)>,
}

#[derive(Deserialize)]
struct Groups {
    #[serde(default)]
    groups: Vec<Group>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Group {
    name: String,
    preferred_version: Version,
    #[serde(default)]
    versions: Vec<Version>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    group_version: String,
    version: String,
}

#[derive(Deserialize)]
struct Resources {
    #[serde(default)]
    resources: Vec<Resource>,
}

#[derive(Deserialize)]
struct Resource {
    name: String,
    kind: String,
    namespaced: bool,
    #[serde(default)]
    verbs: Vec<String>,
}

impl Client {
    /// Discovers all resources. A group that fails is reported in the result.
    ///
    /// # Errors
    /// The server does not respond.
    pub fn discover(&self) -> BoxFuture<'_, Result<Discovery, Error>> {
        Box::pin(async move {
            let mut discovery = Discovery::default();
            let core: Resources = self.get_json("/api/v1").await?;
            add_resources(&mut discovery, "", "v1", core);
            let groups: Groups = self.get_json("/apis").await?;
            let mut requests = Vec::new();
            for group in &groups.groups {
                // A resource that the preferred version lacks is taken from another one.
                let preferred = &group.preferred_version;
                let others = group.versions.iter().filter(|v| v.version != preferred.version);
                for version in std::iter::once(preferred).chain(others) {
                    let path = format!("/apis/{}", version.group_version);
                    requests.push(async move { (group, version, self.get_json::<Resources>(&path).await) });
                }
            }
            let mut responses = futures::stream::iter(requests).buffered(MAX_IN_FLIGHT);
            while let Some((group, version, response)) = responses.next().await {
                match response {
                    Ok(resources) => add_resources(&mut discovery, &group.name, &version.version, resources),
                    Err(error) => discovery.failed.push((version.group_version.clone(), error.to_string())),
                }
            }
            Ok(discovery)
        })
    }
}

fn add_resources(discovery: &mut Discovery, group: &str, version: &str, resources: Resources) {
    for resource in resources.resources.into_iter().filter(|r| !r.name.contains('/')) {
        let is_duplicate =
            discovery.resources.iter().any(|f| f.resource.group == group && f.resource.plural == resource.name);
        if is_duplicate {
            continue;
        }
        discovery.resources.push(ServedResource {
            resource: ApiResource {
                group: group.to_owned(),
                version: version.to_owned(),
                kind: resource.kind,
                plural: resource.name,
                namespaced: resource.namespaced,
            },
            verbs: resource.verbs,
        });
    }
}
