//! The attributes of a request that authorizers decide on.

use trireme_machinery::{fields, labels};

use crate::types::RequestInfo;

/// A selector requirement, in the format used by access reviews.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Requirement {
    /// The field's path, or the label's key.
    pub(crate) key: String,
    /// `In`, `NotIn`, `Exists` or `DoesNotExist`.
    pub(crate) operator: &'static str,
    /// The values that it compares with.
    pub(crate) values: Vec<String>,
}

/// The requirements of a request's selectors. Unparsable ones are omitted, which broadens the authorization check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Selectors {
    /// The field selector's requirements.
    pub(crate) fields: Vec<Requirement>,
    /// The label selector's requirements.
    pub(crate) labels: Vec<Requirement>,
}

// === impl Requirement ===

impl Requirement {
    /// The requirements of a field selector.
    #[must_use]
    pub(crate) fn from_field_selector(selector: &fields::Selector) -> Vec<Self> {
        let requirement = |term: &fields::Requirement| Self {
            key: term.field.clone(),
            operator: if term.operator == fields::Operator::Equals { "In" } else { "NotIn" },
            values: vec![term.value.clone()],
        };
        selector.requirements().iter().map(requirement).collect()
    }

    /// The requirements of a label selector that access reviews can express.
    #[must_use]
    pub(crate) fn from_label_selector(selector: &labels::Selector) -> Vec<Self> {
        use labels::Operator;
        let requirement = |term: &labels::Requirement| {
            let operator = match term.operator {
                Operator::Equals | Operator::DoubleEquals | Operator::In => "In",
                Operator::NotEquals | Operator::NotIn => "NotIn",
                Operator::Exists => "Exists",
                Operator::DoesNotExist => "DoesNotExist",
                Operator::GreaterThan | Operator::LessThan => return None,
            };
            Some(Self { key: term.key.clone(), operator, values: term.values.clone() })
        };
        selector.requirements().iter().filter_map(requirement).collect()
    }
}

// === impl Selectors ===

impl Selectors {
    /// Parses both selectors from their query string form.
    #[must_use]
    pub(crate) fn parse(field_selector: &str, label_selector: &str) -> Self {
        let fields =
            fields::Selector::parse(field_selector).map(|selector| Requirement::from_field_selector(&selector));
        let labels =
            labels::Selector::parse(label_selector).map(|selector| Requirement::from_label_selector(&selector));
        Self { fields: fields.unwrap_or_default(), labels: labels.unwrap_or_default() }
    }
}

/// The action to authorize. Borrowed, because it is built for every request.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Attributes<'a> {
    /// The API verb (`get`, `deletecollection`, …), or the lower-case HTTP method of a path outside the API.
    pub(crate) verb: &'a str,
    /// Whether this concerns an API resource, or a plain path.
    pub(crate) is_resource: bool,
    /// API group.
    pub(crate) group: &'a str,
    /// API version.
    pub(crate) version: &'a str,
    /// Plural name of the resource.
    pub(crate) resource: &'a str,
    /// Subresource, or empty.
    pub(crate) subresource: &'a str,
    /// Namespace, or empty.
    pub(crate) namespace: &'a str,
    /// Name of the object, or empty.
    pub(crate) name: &'a str,
    /// The path of a request that is not for a resource.
    pub(crate) path: &'a str,
    /// The field selector's requirements.
    pub(crate) field_selector: &'a [Requirement],
    /// The label selector's requirements.
    pub(crate) label_selector: &'a [Requirement],
}

impl<'a> Attributes<'a> {
    /// The attributes of a request.
    #[must_use]
    pub(crate) fn from_request(info: &'a RequestInfo) -> Self {
        Self {
            verb: &info.verb,
            is_resource: info.is_resource,
            group: &info.group,
            version: &info.version,
            resource: &info.resource,
            subresource: &info.subresource,
            namespace: &info.namespace,
            name: &info.name,
            path: &info.path,
            ..Self::default()
        }
    }

    /// The attributes of a resource request.
    #[must_use]
    pub(crate) fn resource(verb: &'a str, group: &'a str, resource: &'a str) -> Self {
        Self { verb, is_resource: true, group, version: "*", resource, ..Self::default() }
    }

    /// The attributes of a non-resource request.
    #[must_use]
    pub(crate) fn path(verb: &'a str, path: &'a str) -> Self {
        Self { verb, path, ..Self::default() }
    }

    /// Narrows the attributes to one object.
    #[must_use]
    pub(crate) fn for_object(mut self, namespace: &'a str, name: &'a str) -> Self {
        self.namespace = namespace;
        self.name = name;
        self
    }

    /// Narrows the attributes to these selectors.
    #[must_use]
    pub(crate) fn with_selectors(mut self, selectors: &'a Selectors) -> Self {
        self.field_selector = &selectors.fields;
        self.label_selector = &selectors.labels;
        self
    }

    /// Whether the field selector requires `field=value`.
    #[must_use]
    pub(crate) fn selects(&self, field: &str, value: &str) -> bool {
        self.field_selector.iter().any(|r| r.key == field && r.operator == "In" && r.values == [value])
    }
}

/// An authorizer's verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Allowed; no further authorizer is consulted.
    Allow,
    /// Denied; no further authorizer is consulted.
    Deny,
    /// Defers to the next authorizer. If there is none, the request is denied.
    NoOpinion,
}

/// A verdict with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Decision {
    /// The verdict.
    pub(crate) verdict: Verdict,
    /// The reason, which is shown to users. May be empty.
    pub(crate) reason: String,
    /// The evaluation error, if any.
    pub(crate) error: Option<String>,
}

impl Decision {
    /// Allows the request.
    #[must_use]
    pub(crate) fn allow(reason: impl Into<String>) -> Self {
        Self { verdict: Verdict::Allow, reason: reason.into(), error: None }
    }

    /// Denies the request.
    #[must_use]
    pub(crate) fn deny(reason: impl Into<String>) -> Self {
        Self { verdict: Verdict::Deny, reason: reason.into(), error: None }
    }

    /// Defers to the next authorizer.
    #[must_use]
    pub(crate) fn no_opinion(reason: impl Into<String>) -> Self {
        Self { verdict: Verdict::NoOpinion, reason: reason.into(), error: None }
    }

    /// Whether the request is allowed.
    #[must_use]
    pub(crate) fn allowed(&self) -> bool {
        self.verdict == Verdict::Allow
    }
}
