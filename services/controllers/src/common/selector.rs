//! Label selectors of typed objects.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use trireme_machinery::infallible;
use trireme_machinery::labels::Selector;

/// Converts a typed selector. An invalid one matches nothing.
pub(crate) fn from_typed(selector: &LabelSelector) -> Selector {
    Selector::from_label_selector(&infallible::to_value(selector)).unwrap_or_else(|_| Selector::nothing())
}

/// Whether the selector is empty, and so matches everything.
pub(crate) fn is_empty(selector: &LabelSelector) -> bool {
    selector.match_labels.as_ref().is_none_or(BTreeMap::is_empty)
        && selector.match_expressions.as_ref().is_none_or(Vec::is_empty)
}
