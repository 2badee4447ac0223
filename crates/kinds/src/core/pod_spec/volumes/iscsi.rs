//! Validates iSCSI volumes.

use std::sync::LazyLock;

use regex::Regex;
use trireme_machinery::field::{self, ErrorList};

use crate::check::Node;

pub(super) const TOO_LONG_PORTAL: &str = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";

pub(super) fn iscsi(source: &Node<'_>, no_prefix: &str, errors: &mut ErrorList) {
    source.required("targetPortal", errors);
    if source.required("iqn", errors)
        && let Some(why) = qualified_name(source.str("iqn"), no_prefix)
    {
        source.invalid("iqn", why, errors);
    }
    source.within("lun", 0, 255, errors);
    if (source.flag("chapAuthDiscovery") || source.flag("chapAuthSession")) && !source.has("secretRef") {
        errors.push(field::required(&source.path.child("secretRef"), ""));
    }
    if let Some(initiator) = source.given("initiatorName")
        && let Some(why) = qualified_name(initiator.text(), no_prefix)
    {
        errors.push(field::invalid(&source.path.child("initiatorname"), initiator.text(), why));
    }
}

/// Validates an iSCSI node name.
fn qualified_name<'a>(name: &str, no_prefix: &'a str) -> Option<&'a str> {
    static NAME: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let iqn = r"iqn\.[0-9]{4}-[0-9]{2}\.[[:alnum:].-]+:[^,;*&$|\s]+";
        Regex::new(&format!("^({iqn}|eui.[[:alnum:]]{{16}}|naa.[[:alnum:]]{{32}})$")).ok()
    });
    if !["iqn", "eui", "naa"].iter().any(|prefix| name.starts_with(prefix)) {
        return Some(no_prefix);
    }
    (!NAME.as_ref()?.is_match(name)).then_some("must be valid format")
}
