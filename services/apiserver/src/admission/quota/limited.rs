//! `limitedResources`: resources that may be used only if a quota covers them.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};
use trireme_kinds::quota::Evaluator;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::path::Path;
use trireme_machinery::resources::Resources;
use trireme_machinery::status::Status;

use crate::admission::Attributes;
use crate::admission::configuration::from_value;
use crate::admission::errors::unclassified_error;

/// The configuration's API versions, with its kind in each.
const KINDS: [(&str, &str); 3] = [
    ("apiserver.config.k8s.io/v1", "ResourceQuotaConfiguration"),
    ("resourcequota.admission.k8s.io/v1beta1", "Configuration"),
    ("resourcequota.admission.k8s.io/v1alpha1", "Configuration"),
];

/// The resources that may only be used with a covering quota.
#[derive(Debug, Default)]
pub(super) struct LimitedResources(Vec<Resource>);

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Configuration {
    limited_resources: Option<Vec<Resource>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Resource {
    api_group: String,
    resource: String,
    /// Substrings of the quota resource names that are limited.
    match_contains: Option<Vec<String>>,
    /// In the format of a quota's `scopeSelector.matchExpressions`.
    match_scopes: Option<Vec<Value>>,
}

// === impl LimitedResources ===

impl LimitedResources {
    /// Reads the plugin's configuration.
    pub(super) fn read(document: Value) -> Result<Self, String> {
        let api_version = document["apiVersion"].as_str();
        let (version, kind) = KINDS.into_iter().find(|(version, _)| api_version == Some(*version)).unwrap_or(KINDS[0]);
        let Configuration { limited_resources } = from_value(document, version, kind)?;
        let resources = limited_resources.unwrap_or_default();
        let unnamed = resources.iter().enumerate().filter(|(_, limited)| limited.resource.is_empty());
        let path = |index: usize| Path::new("limitedResources").index(index).child("resource");
        let errors: ErrorList = unnamed.map(|(index, _)| field::required(&path(index), "")).collect();
        if errors.is_empty() { Ok(Self(resources)) } else { Err(field::aggregate(&errors)) }
    }

    /// Whether no resource is limited.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Rejects a write whose object uses a limited resource that none of the namespace's `quotas` covers. `cost` is its
    /// total usage, and `covered` holds the limits of the quotas that match it.
    pub(super) fn check(
        &self,
        attributes: &Attributes<'_>,
        evaluator: &Evaluator,
        cost: &Resources,
        quotas: &[Value],
        covered: &BTreeSet<String>,
    ) -> Result<(), Status> {
        let group_resource = attributes.kind.group_resource();
        let matching = self.0.iter().filter(|limited| limited.matches(&group_resource));
        let substrings: Vec<&String> = matching.flat_map(|limited| limited.match_contains.iter().flatten()).collect();
        let used = cost.iter().filter(|(_, amount)| !amount.is_zero() && !amount.is_negative()).map(|(limit, _)| limit);
        let limited = used.filter(|limit| substrings.iter().any(|substring| limit.contains(substring.as_str())));
        let missing: Vec<&str> = limited.filter(|limit| !covered.contains(*limit)).map(String::as_str).collect();
        if !missing.is_empty() {
            return Err(attributes.forbidden(format!("insufficient quota to consume: {}", missing.join(","))));
        }
        let object = attributes.object();
        let covered_scopes: BTreeSet<String> =
            quotas.iter().flat_map(|quota| evaluator.scopes(&quota["spec"], object)).map(|(name, _)| name).collect();
        // As upstream, scopes apply regardless of the resource for which they are configured.
        let scopes = self.0.iter().flat_map(|limited| {
            let selector = json!({"scopeSelector": {"matchExpressions": limited.match_scopes}});
            evaluator.scopes(&selector, object)
        });
        let missing: Vec<String> =
            scopes.filter(|(name, _)| !covered_scopes.contains(name)).map(|(_, selector)| selector).collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(unclassified_error(format!("insufficient quota to match these scopes: [{}]", missing.join(" "))))
    }
}

// === impl Resource ===

impl Resource {
    fn matches(&self, resource: &GroupResource) -> bool {
        self.api_group == resource.group && self.resource == resource.resource
    }
}
