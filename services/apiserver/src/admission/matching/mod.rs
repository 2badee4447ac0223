//! Selects the writes that a webhook, a policy or a binding applies to.
//!
//! A write matches if a rule covers its resource (or, with `matchPolicy: Equivalent`, another group or version of the
//! same objects), no exclusion rule does, and its namespace and object match the label selectors.

mod rule;

use std::sync::Arc;

use serde_json::Value;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::Error;
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::labels::Selector;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::namespace::Namespaces;
use super::{Attributes, Operation};
use crate::input::bodies;
use crate::types::{Objects, Stored};
pub(crate) use rule::Rule;

/// The resources that configure admission. They are exempt, so that a broken configuration can always be fixed.
const EXEMPT_RESOURCES: [&str; 6] = [
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
    "mutatingwebhookconfigurations",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
    "validatingwebhookconfigurations",
];

/// Whether a write is seen only by built-in plugins. This applies to admission configuration and to authentication and
/// authorization reviews.
#[must_use]
pub(crate) fn is_exempt(attributes: &Attributes<'_>) -> bool {
    let kind = attributes.kind;
    match kind.group.as_str() {
        "admissionregistration.k8s.io" => EXEMPT_RESOURCES.contains(&kind.plural.as_str()),
        "authentication.k8s.io" | "authorization.k8s.io" => kind.storage.is_empty(),
        _ => false,
    }
}

/// Selects the writes that a webhook or policy applies to.
#[derive(Debug, Clone)]
pub(crate) struct Criteria {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    /// Whether an empty rule list matches every resource.
    empty_matches_all: bool,
    /// Whether equivalent resources (other groups or versions of the same resource) match too.
    equivalent: bool,
    namespaces: Selector,
    objects: Selector,
}

/// The resource and kind that a write matched.
#[derive(Debug, Clone)]
pub(crate) struct Matched {
    /// The resource that the rule names: the requested one or an equivalent one.
    pub(crate) kind: Arc<Kind>,
    /// The object's kind under that resource.
    pub(crate) gvk: GroupVersionKind,
}

// === impl Matched ===

impl Matched {
    /// The kind used to decode the object, which is the subresource's own kind if it has one.
    #[must_use]
    pub(crate) fn body_kind(&self, kinds: &Registry) -> Option<Arc<Kind>> {
        if self.gvk == self.kind.gvk() { Some(self.kind.clone()) } else { bodies::find_kind(kinds, &self.gvk) }
    }
}

// === impl Criteria ===

impl Criteria {
    /// The criteria of a webhook.
    pub(crate) fn from_webhook(webhook: &Value) -> Result<Self, Error> {
        Self::read(webhook, "rules", false)
    }

    /// The criteria of a policy or binding (`MatchResources`).
    pub(crate) fn from_policy(resources: &Value) -> Result<Self, Error> {
        Self::read(resources, "resourceRules", true)
    }

    fn read(value: &Value, rules_key: &str, empty_matches_all: bool) -> Result<Self, Error> {
        let selector = |key: &str| match &value[key] {
            Value::Null => Ok(Selector::everything()),
            selector => Selector::from_label_selector(selector),
        };
        Ok(Self {
            rules: Rule::parse_list(&value[rules_key]),
            excluded: Rule::parse_list(&value["excludeResourceRules"]),
            empty_matches_all,
            equivalent: value["matchPolicy"] == "Equivalent",
            namespaces: selector("namespaceSelector")?,
            objects: selector("objectSelector")?,
        })
    }

    /// Whether any write of a resource with this plural name, in any group, can match.
    pub(crate) fn may_match(&self, resource: &str) -> bool {
        (self.rules.is_empty() && self.empty_matches_all) || self.rules.iter().any(|rule| rule.covers(resource))
    }

    /// The resource that the write matches, if any.
    fn matched_resource(&self, attributes: &Attributes<'_>, kinds: &Registry) -> Option<Arc<Kind>> {
        if self.find(&self.excluded, attributes, kinds).is_some() {
            return None;
        }
        if self.rules.is_empty() && self.empty_matches_all {
            return Some(attributes.kind.clone());
        }
        self.find(&self.rules, attributes, kinds)
    }

    fn find(&self, rules: &[Rule], attributes: &Attributes<'_>, kinds: &Registry) -> Option<Arc<Kind>> {
        if rules.iter().any(|rule| rule.matches(attributes, attributes.kind)) {
            return Some(attributes.kind.clone());
        }
        if !self.equivalent || rules.is_empty() {
            return None;
        }
        // For a subresource request, consider only equivalent resources that serve the subresource.
        let subresource = attributes.subresource;
        let serves = |kind: &&Arc<Kind>| subresource.is_empty() || kind.subresource(subresource).is_some();
        let equivalents: Vec<&Arc<Kind>> = kinds.equivalents(attributes.kind).filter(serves).collect();
        let matched = |rule: &Rule| equivalents.iter().copied().find(|kind| rule.matches(attributes, kind));
        rules.iter().find_map(matched).cloned()
    }

    fn selects_object(&self, attributes: &Attributes<'_>) -> bool {
        // An object without metadata matches no selector, not even one for absent labels.
        let selects = |object: &Value| object["metadata"].is_object() && self.objects.matches(&meta::labels(object));
        self.objects.is_empty() || selects(attributes.object()) || attributes.old.is_some_and(selects)
    }
}

/// Matches writes against the criteria of webhooks and policies.
#[derive(Clone)]
pub(crate) struct Matcher {
    objects: Arc<dyn Objects>,
    namespaces: Namespaces,
}

// === impl Matcher ===

impl Matcher {
    /// Evaluates namespace selectors against `namespaces`.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, namespaces: Namespaces) -> Self {
        Self { objects, namespaces }
    }

    /// Matches a write against the criteria; `None` if it does not match.
    pub(crate) async fn find(
        &self,
        criteria: &Criteria,
        attributes: &Attributes<'_>,
    ) -> Result<Option<Matched>, Status> {
        let Some(kind) = criteria.matched_resource(attributes, &self.objects.reader().kinds()) else { return Ok(None) };
        if !criteria.selects_object(attributes) || !self.selects_namespace(&criteria.namespaces, attributes).await? {
            return Ok(None);
        }
        let gvk = kind.gvk_at(attributes.subresource);
        Ok(Some(Matched { kind, gvk }))
    }

    /// Looks up a namespace.
    pub(crate) async fn namespace(&self, name: &str) -> Result<Arc<Stored>, Status> {
        self.namespaces.get(name).await
    }

    async fn selects_namespace(&self, selector: &Selector, attributes: &Attributes<'_>) -> Result<bool, Status> {
        let is_namespace = attributes.is_namespaces();
        if selector.is_empty() || (attributes.namespace.is_empty() && !is_namespace) {
            return Ok(true);
        }
        let is_write = matches!(attributes.operation, Operation::Create | Operation::Update);
        if is_namespace && is_write && attributes.subresource.is_empty() {
            // Use the Namespace's new labels, which the cache cannot have yet.
            return Ok(selector.matches(&meta::labels(attributes.object())));
        }
        Ok(selector.matches(&*self.namespace(attributes.object_namespace()).await?))
    }
}

#[cfg(test)]
mod tests;
