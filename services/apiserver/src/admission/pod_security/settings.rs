//! `PodSecurityConfiguration`: the default levels and the exemptions.

use std::collections::HashSet;

use serde::Deserialize;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use super::policies::Policies;
use super::standard::{Level, Policy};
use crate::admission::{Attributes, configuration};
use crate::pod::text;

/// The configuration's API versions, which are equivalent.
const VERSIONS: [&str; 3] = [
    "pod-security.admission.config.k8s.io/v1",
    "pod-security.admission.config.k8s.io/v1beta1",
    "pod-security.admission.config.k8s.io/v1alpha1",
];

/// The plugin's configuration.
#[derive(Debug, Default)]
pub(super) struct Settings {
    /// The policies for namespaces that specify none.
    pub(super) defaults: Policies,
    exemptions: Exemptions,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Exemptions {
    usernames: Vec<String>,
    namespaces: Vec<String>,
    runtime_classes: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Document {
    defaults: Defaults,
    exemptions: Exemptions,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
struct Defaults {
    enforce: String,
    enforce_version: String,
    audit: String,
    audit_version: String,
    warn: String,
    warn_version: String,
}

// === impl Settings ===

impl Settings {
    /// Parses and validates the document.
    pub(super) fn read(document: Value) -> Result<Self, String> {
        let version = VERSIONS.into_iter().find(|known| document["apiVersion"] == *known).unwrap_or(VERSIONS[0]);
        let Document { defaults, exemptions } =
            configuration::from_value(document, version, "PodSecurityConfiguration")?;
        let mut errors = ErrorList::new();
        let mut policy = |mode: &str, level: &str, version: &str| read_policy(mode, level, version, &mut errors);
        let defaults = Policies {
            enforce: policy("enforce", &defaults.enforce, &defaults.enforce_version),
            audit: policy("audit", &defaults.audit, &defaults.audit_version),
            warn: policy("warn", &defaults.warn, &defaults.warn_version),
        };
        check_names("namespaces", &exemptions.namespaces, names::is_dns1123_label, &mut errors);
        check_names("runtimeClasses", &exemptions.runtime_classes, names::is_dns1123_subdomain, &mut errors);
        let validate_username =
            |name: &str| Vec::from_iter(name.is_empty().then(|| "username must not be empty".to_owned()));
        check_names("usernames", &exemptions.usernames, validate_username, &mut errors);
        if errors.is_empty() { Ok(Self { defaults, exemptions }) } else { Err(field::aggregate(&errors)) }
    }

    /// Why a Pod with this spec is exempt, as recorded in audit events.
    pub(super) fn exemption(&self, attributes: &Attributes<'_>, spec: &Value) -> Option<&'static str> {
        let Exemptions { usernames, runtime_classes, .. } = &self.exemptions;
        if self.exempts_namespace(attributes.namespace) {
            Some("namespace")
        } else if usernames.contains(&attributes.context.user.name) {
            Some("user")
        } else if runtime_classes.iter().any(|class| class == text(spec, "runtimeClassName")) {
            Some("runtimeClass")
        } else {
            None
        }
    }

    /// Whether the namespace is exempt.
    pub(super) fn exempts_namespace(&self, name: &str) -> bool {
        self.exemptions.namespaces.iter().any(|namespace| namespace == name)
    }
}

fn read_policy(mode: &str, level: &str, version: &str, errors: &mut ErrorList) -> Policy {
    let (mut policy, path) = (Policy::default(), Path::new("defaults"));
    if !level.is_empty() {
        match Level::parse(level) {
            Some(level) => policy.level = level,
            None => {
                let reason = "must be one of privileged, baseline, restricted";
                errors.push(field::invalid(&path.child(mode), level, reason));
            }
        }
    }
    if !version.is_empty() && !policy.set_version(version) {
        errors.push(field::invalid(&path.child(&format!("{mode}-version")), version, "must be \"latest\" or \"v1.x\""));
    }
    policy
}

fn check_names(list: &str, values: &[String], validate: impl Fn(&str) -> Vec<String>, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for (index, name) in values.iter().enumerate() {
        let (path, reason) = (Path::new("exemptions").child(list).index(index), validate(name));
        if !reason.is_empty() {
            errors.push(field::invalid(&path, name, reason.join(", ")));
        } else if !seen.insert(name) {
            errors.push(field::duplicate(&path, name));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The messages are those of upstream's `ValidatePodSecurityConfiguration`.
    #[test]
    fn parses_and_validates_configuration() {
        let read = |defaults: Value, exemptions: Value| {
            let kind = "PodSecurityConfiguration";
            Settings::read(
                json!({"apiVersion": VERSIONS[0], "kind": kind, "defaults": defaults, "exemptions": exemptions}),
            )
        };
        let settings = read(json!({"enforce": "baseline", "enforce-version": "v1.30"}), json!({"namespaces": ["a"]}));
        let settings = settings.unwrap();
        let Policies { enforce, audit, warn } = settings.defaults;
        assert_eq!(
            [enforce, audit, warn].map(|policy| policy.to_string()),
            ["baseline:v1.30", "privileged:latest", "privileged:latest"]
        );
        assert!(settings.exempts_namespace("a") && !settings.exempts_namespace("b"));
        let rejected =
            read(json!({"warn": "x"}), json!({"usernames": [""], "runtimeClasses": ["r", "r"]})).unwrap_err();
        let expected = "[defaults.warn: Invalid value: \"x\": must be one of privileged, baseline, restricted, \
                    exemptions.runtimeClasses[1]: Duplicate value: \"r\", \
                    exemptions.usernames[0]: Invalid value: \"\": username must not be empty]";
        assert_eq!(rejected, expected);
    }
}
