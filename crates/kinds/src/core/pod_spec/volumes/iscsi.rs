//! Validates iSCSI volumes.

use std::sync::LazyLock;

use regex::Regex;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::infallible;

use crate::check::JsonField;

pub(super) const PORTAL_TOO_LONG: &str = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";

pub(super) fn validate_iscsi(source: &JsonField<'_>, bad_prefix_detail: &str, errors: &mut ErrorList) {
    source.required("targetPortal", errors);
    if source.required("iqn", errors)
        && let Some(detail) = node_name_error(source.str("iqn"), bad_prefix_detail)
    {
        source.invalid("iqn", detail, errors);
    }
    source.validate_range("lun", 0, 255, errors);
    if (source.is_true("chapAuthDiscovery") || source.is_true("chapAuthSession")) && !source.has("secretRef") {
        errors.push(field::required(&source.path.child("secretRef"), ""));
    }
    if let Some(initiator) = source.get_opt("initiatorName")
        && let Some(detail) = node_name_error(initiator.text(), bad_prefix_detail)
    {
        errors.push(field::invalid(&source.path.child("initiatorname"), initiator.text(), detail));
    }
}

/// Validates an iSCSI node name.
fn node_name_error<'a>(name: &str, bad_prefix_detail: &'a str) -> Option<&'a str> {
    static NODE_NAME_REGEX: LazyLock<Regex> = LazyLock::new(|| {
        let iqn = r"iqn\.[0-9]{4}-[0-9]{2}\.[[:alnum:].-]+:[^,;*&$|\s]+";
        infallible::regex(&format!("^({iqn}|eui.[[:alnum:]]{{16}}|naa.[[:alnum:]]{{32}})$"))
    });
    if !["iqn", "eui", "naa"].iter().any(|prefix| name.starts_with(prefix)) {
        return Some(bad_prefix_detail);
    }
    (!NODE_NAME_REGEX.is_match(name)).then_some("must be valid format")
}
