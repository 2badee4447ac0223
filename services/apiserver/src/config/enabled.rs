//! Flags that enable features and built-in APIs.

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::Args;
use trireme_flags::{Component, gates, parse_bool};
use trireme_kinds::{Kind, Registry};

/// The API version that configures priority and fairness.
const FLOW_CONTROL: &str = "flowcontrol.apiserver.k8s.io/v1";
/// The versions that Kubernetes 1.37 has but does not serve by default. Trireme has none of them.
const UNSERVED_VERSIONS: [&str; 22] = [
    "admissionregistration.k8s.io/v1alpha1",
    "admissionregistration.k8s.io/v1beta1",
    "authentication.k8s.io/v1alpha1",
    "authentication.k8s.io/v1beta1",
    "certificates.k8s.io/v1alpha1",
    "certificates.k8s.io/v1beta1",
    "coordination.k8s.io/v1alpha2",
    "coordination.k8s.io/v1beta1",
    "flowcontrol.apiserver.k8s.io/v1beta1",
    "flowcontrol.apiserver.k8s.io/v1beta2",
    "flowcontrol.apiserver.k8s.io/v1beta3",
    "internal.apiserver.k8s.io/v1alpha1",
    "lifecycle.k8s.io/v1alpha1",
    "networking.k8s.io/v1beta1",
    "resource.k8s.io/v1alpha3",
    "resource.k8s.io/v1beta1",
    "resource.k8s.io/v1beta2",
    "scheduling.k8s.io/v1alpha3",
    "scheduling.k8s.io/v1beta1",
    "storage.k8s.io/v1alpha1",
    "storage.k8s.io/v1beta1",
    "storagemigration.k8s.io/v1beta1",
];
/// A predicate for whether a version belongs to a set.
type VersionPredicate = fn(&str) -> bool;

/// The named sets of versions, with their predicates. Later sets take precedence.
const VERSION_SETS: [(&str, VersionPredicate); 4] = [
    ("api/all", |_| true),
    ("api/ga", |version| !is_prerelease(version)),
    ("api/beta", |version| version.contains("beta")),
    ("api/alpha", |version| version.contains("alpha")),
];

/// The gates that Trireme implements with either value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Gates {
    pub(crate) api_server_identity: bool,
    pub(crate) cluster_trust_bundle: bool,
    pub(crate) cluster_trust_bundle_projection: bool,
    pub(crate) component_flagz: bool,
    pub(crate) component_statusz: bool,
    pub(crate) cross_namespace_volume_data_source: bool,
    pub(crate) watch_list: bool,
}

/// Features and APIs.
#[derive(Debug, Clone, Args)]
pub(crate) struct ApiEnablementArgs {
    /// Feature gates, each as name=true or name=false. An unsupported value is rejected.
    #[arg(long, value_delimiter = ',')]
    feature_gates: Vec<String>,
    /// Built-in APIs, each as key=true or key=false: api/all, api/ga, api/beta, api/alpha, a version (apps/v1) or a
    /// resource of one (apps/v1/deployments).
    #[arg(long, value_delimiter = ',')]
    runtime_config: Vec<String>,
}

// === impl ApiEnablementArgs ===

impl ApiEnablementArgs {
    /// Rejects unsupported settings. `fairness_enabled` is whether priority and fairness is enabled.
    pub(super) fn validate(&self, fairness_enabled: bool) -> Result<(), String> {
        gates::validate(Component::ApiServer, &self.feature_gates)?;
        let overrides = self.overrides();
        // The first key that is set decides, as in upstream.
        let first = [FLOW_CONTROL, "api/ga", "api/all"].into_iter().find_map(|key| Some((key, *overrides.get(key)?)));
        if let Some((key, "false")) = first.filter(|_| fairness_enabled) {
            return Err(format!("--runtime-config={key}=false conflicts with --enable-priority-and-fairness=true"));
        }
        self.disabled_kinds(Registry::builtin()).map(drop)
    }

    pub(crate) fn gates(&self) -> Gates {
        let value = |name| gates::value(&self.feature_gates, name);
        Gates {
            api_server_identity: value("APIServerIdentity").unwrap_or(true),
            cluster_trust_bundle: value("ClusterTrustBundle").unwrap_or(true),
            cluster_trust_bundle_projection: value("ClusterTrustBundleProjection").unwrap_or(true),
            component_flagz: value("ComponentFlagz").unwrap_or(true),
            component_statusz: value("ComponentStatusz").unwrap_or(true),
            cross_namespace_volume_data_source: value("CrossNamespaceVolumeDataSource").unwrap_or(false),
            watch_list: value("WatchList").unwrap_or(true),
        }
    }

    /// The versions that are requested, but not served. Test suites often enable more than they use.
    pub(crate) fn unserved_versions(&self) -> Vec<&'static str> {
        let overrides = self.overrides();
        let is_requested = |version: &&str| {
            overrides.iter().any(|(key, value)| is_in_version(key, version) && parse_bool(value) != Ok(false))
        };
        UNSERVED_VERSIONS.into_iter().filter(is_requested).collect()
    }

    /// The built-in kinds that are disabled.
    pub(crate) fn disabled_kinds(&self, builtin: &Registry) -> Result<Vec<Arc<Kind>>, String> {
        let overrides = self.overrides();
        if overrides.len() == 1 && overrides.get("api/all") == Some(&"false") {
            return Err("invalid runtime-config with only api/all=false".to_owned());
        }
        let mut versions: BTreeMap<(&str, &str), bool> =
            builtin.iter().map(|kind| ((kind.group.as_str(), kind.version.as_str()), true)).collect();
        let mut resources: BTreeMap<(&str, &str, &str), bool> = BTreeMap::new();
        for (key, in_set) in VERSION_SETS {
            let Some(value) = overrides.get(key) else { continue };
            let enabled = match *value {
                "true" => true,
                "false" => false,
                other => return Err(format!("invalid value {key}={other}")),
            };
            for ((_, version), served) in &mut versions {
                if in_set(version) {
                    *served = enabled;
                }
            }
        }
        for (key, value) in
            overrides.iter().filter(|(key, _)| !VERSION_SETS.iter().any(|(set, _)| *set == key.as_str()))
        {
            let parts: Vec<&str> = key.split('/').collect();
            let (group, version, resource) = match parts.as_slice() {
                [group, version] => (*group, *version, None),
                [group, version, resource] => (*group, *version, Some(*resource)),
                _ => return Err(format!("runtime-config invalid key {key}")),
            };
            let enabled = match *value {
                "" => true,
                text => parse_bool(text).map_err(|reason| format!("invalid value of {key}: {text}, err: {reason}"))?,
            };
            if !versions.contains_key(&(group, version)) {
                let is_unserved = UNSERVED_VERSIONS.iter().any(|unserved| is_in_version(key, unserved));
                if (!enabled && is_prerelease(version)) || is_unserved {
                    continue;
                }
                return Err(match builtin.has_group(group) {
                    true => format!("group version {group}/{version} that has not been registered"),
                    false => format!("unknown api groups {group}/{version}"),
                });
            }
            match resource {
                None => _ = versions.insert((group, version), enabled),
                Some(resource) if resource.chars().any(char::is_uppercase) => {
                    let reason = "group/version/resource and resource is always lowercase plural";
                    return Err(format!("invalid key {key}: {reason}, not {resource:?}"));
                }
                Some(resource) => _ = resources.insert((group, version, resource), enabled),
            }
        }
        if !self.gates().cluster_trust_bundle {
            resources.insert(("certificates.k8s.io", "v1", "clustertrustbundles"), false);
        }

        let is_disabled = |kind: &&Arc<Kind>| {
            let (group, version) = (kind.group.as_str(), kind.version.as_str());
            let resource_setting = resources.get(&(group, version, kind.plural.as_str()));
            resource_setting.or_else(|| versions.get(&(group, version))) == Some(&false)
        };
        Ok(builtin.iter().filter(is_disabled).cloned().collect())
    }

    /// The last value given for each key.
    fn overrides(&self) -> BTreeMap<String, &str> {
        let pairs = self.runtime_config.iter().filter(|pair| !pair.trim().is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let pairs = pairs.map(|(key, value)| (key.trim(), value.trim()));
        pairs.filter(|(key, _)| *key != "api/legacy").map(|(key, value)| (normalize_core_key(key), value)).collect()
    }
}

/// The core group has no name. A setting for it applies to its only version, as in upstream.
fn normalize_core_key(key: &str) -> String {
    let version = key.strip_prefix("api/").unwrap_or(key);
    if version == "v1" || version.starts_with("v1/") { "/v1".to_owned() } else { key.to_owned() }
}

/// Whether a key names this group and version, or one of its resources.
fn is_in_version(key: &str, group_version: &str) -> bool {
    key.strip_prefix(group_version).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn is_prerelease(version: &str) -> bool {
    version.contains("alpha") || version.contains("beta")
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::config::Config;

    fn args(flags: &[&str]) -> ApiEnablementArgs {
        Config::try_parse_from([&["trireme-apiserver"][..], flags].concat()).unwrap().enabled
    }

    /// Whether each of `resources` is served under this `--runtime-config` value.
    fn served<const N: usize>(flag: &str, resources: [(&str, &str, &str); N]) -> [bool; N] {
        let disabled = args(&[&format!("--runtime-config={flag}")]).disabled_kinds(Registry::builtin()).unwrap();
        resources.map(|(group, version, plural)| {
            assert!(Registry::builtin().by_resource(group, version, plural).is_some(), "{group}/{version}/{plural}");
            !disabled.iter().any(|kind| (&*kind.group, &*kind.version, &*kind.plural) == (group, version, plural))
        })
    }

    /// Based on upstream's `TestParseRuntimeConfig`.
    #[test]
    fn more_specific_keys_take_precedence() {
        let (daemon_sets, jobs, pods) = (("apps", "v1", "daemonsets"), ("batch", "v1", "jobs"), ("", "v1", "pods"));
        let deployments = ("apps", "v1", "deployments");
        for (flag, expected) in [
            ("", [true, true, true, true]),
            ("api/all=true,api/beta=false", [true, true, true, true]),
            ("apps/v1=false", [false, false, true, true]),
            (" apps/v1 = false", [false, false, true, true]),
            ("apps/v1=false,apps/v1/deployments=true", [false, true, true, true]),
            ("apps/v1/daemonsets=false", [false, true, true, true]),
            ("api/all=false,api/v1=true", [false, false, false, true]),
            ("api/ga=false,apps/v1", [true, true, false, false]),
            ("v1=false", [true, true, true, false]),
            // These versions are not served, so nothing is disabled.
            ("admissionregistration.k8s.io/v1beta1=true", [true, true, true, true]),
            ("certificates.k8s.io/v1beta1/clustertrustbundles=true", [true, true, true, true]),
            ("resource.k8s.io/v1beta1=false,internal.apiserver.k8s.io/v1alpha1=false", [true, true, true, true]),
        ] {
            assert_eq!(served(flag, [daemon_sets, deployments, jobs, pods]), expected, "{flag}");
        }
    }

    /// The messages are upstream's.
    #[test]
    fn rejects_unknown_apis() {
        let conflict = "conflicts with --enable-priority-and-fairness=true";
        for (flag, reason) in [
            ("nope/v1=true", "unknown api groups nope/v1".to_owned()),
            ("apps/v9=true", "group version apps/v9 that has not been registered".to_owned()),
            ("apps/v1/a/b=true", "runtime-config invalid key apps/v1/a/b".to_owned()),
            ("api/beta=x", "invalid value api/beta=x".to_owned()),
            ("api/all=false", format!("--runtime-config=api/all=false {conflict}")),
            (
                "flowcontrol.apiserver.k8s.io/v1=false,api/all=true",
                format!("--runtime-config={FLOW_CONTROL}=false {conflict}"),
            ),
        ] {
            assert_eq!(args(&[&format!("--runtime-config={flag}")]).validate(true), Err(reason));
        }
        let all_disabled = args(&["--runtime-config=api/all=false"]);
        assert_eq!(all_disabled.validate(false), Err("invalid runtime-config with only api/all=false".to_owned()));
        let flow_control_only =
            args(&["--runtime-config=api/all=false", "--runtime-config=flowcontrol.apiserver.k8s.io/v1=true"]);
        assert_eq!(flow_control_only.validate(true), Ok(()));
    }
}
