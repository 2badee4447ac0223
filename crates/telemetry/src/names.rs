//! Names the spans that are about an object. No other code puts an object's name into a span's name.
//!
//! A backend lists each distinct name as an operation, and derives metrics for it. A name therefore identifies the
//! workload, and the attributes identify the object. The workload is derived from the text of a name, because a
//! controller has only a key, whose object may be gone.

use std::sync::OnceLock;

use crate::attributes::{NAMESPACE, OBJECT, OPERATION};
use crate::{Builder, span};

const SETTING_ENV: &str = "TRIREME_TRACE_NAMES";
/// Kubernetes draws the suffix of a `generateName`, and the hash of a template, from these characters.
const GENERATED_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_LENGTH: usize = 5;
/// The length of a UUID's first group.
const MIN_HEX_LENGTH: usize = 8;

/// What a span's name says of its object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Setting {
    #[default]
    Workload,
    None,
}

static SETTING: OnceLock<Setting> = OnceLock::new();

/// Reads the setting from the environment. Returns a warning if its value is unknown.
pub(crate) fn configure() -> Result<(), String> {
    let setting = parse(&std::env::var_os(SETTING_ENV).unwrap_or_default().to_string_lossy())?;
    SETTING.get_or_init(|| setting);
    Ok(())
}

fn parse(text: &str) -> Result<Setting, String> {
    match text {
        "" | "workload" => Ok(Setting::Workload),
        "none" => Ok(Setting::None),
        other => Err(format!("ignoring {SETTING_ENV}: expected workload or none, got {other:?}")),
    }
}

/// Creates a builder for the span of an `operation`, such as `reconcile deployment`, on an object. The span is named
/// after the workload of the object's `owner` if that is known, and else after the object's own.
pub fn span_about(operation: &str, namespace: &str, name: &str, owner: Option<&str>) -> Builder {
    let setting = SETTING.get().copied().unwrap_or_default();
    span(span_name(setting, operation, namespace, owner.unwrap_or(name)))
        .attribute(OPERATION, operation.to_owned())
        .attribute(NAMESPACE, namespace.to_owned())
        .attribute(OBJECT, name.to_owned())
}

fn span_name(setting: Setting, operation: &str, namespace: &str, name: &str) -> String {
    if setting == Setting::None {
        return operation.to_owned();
    }

    // Some keys have several parts, such as the garbage collector's `pods/web`.
    let workload = Vec::from_iter(name.split('/').map(workload)).join("/");
    if namespace.is_empty() { format!("{operation} {workload}") } else { format!("{operation} {namespace}/{workload}") }
}

/// Cuts a name before its first generated word. A cut that is not between two words is marked with `*`.
fn workload(name: &str) -> String {
    let mut start = 0;
    for word in name.split(['-', '.']) {
        let is_first = start == 0;
        if is_number_or_id(word) && is_first {
            return "*".to_owned();
        }
        // A first word such as `httpd` is not generated, since a generated name has a prefix.
        if !is_first && (is_number_or_id(word) || is_suffix_or_hash(word.as_bytes())) {
            return name[..start - 1].to_owned();
        }

        // A `generateName` need not end with a dash, and a long one loses its end.
        let stem = word.len().saturating_sub(SUFFIX_LENGTH);
        if stem > 0 && is_suffix_or_hash(&word.as_bytes()[stem..]) {
            return format!("{}*", &name[..start + stem]);
        }
        start += word.len() + 1;
    }
    name.to_owned()
}

/// Whether a word is an ordinal, a timestamp, a digest or the start of a UUID.
fn is_number_or_id(word: &str) -> bool {
    let is_number = !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit());
    is_number || (word.len() >= MIN_HEX_LENGTH && word.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn is_suffix_or_hash(word: &[u8]) -> bool {
    word.len() >= SUFFIX_LENGTH && word.iter().all(|byte| GENERATED_ALPHABET.contains(byte))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_name_loses_its_generated_parts() {
        for (what, name, expected) in [
            ("a Deployment", "shop-api-v2", "shop-api-v2"),
            ("a name without vowels", "httpd", "httpd"),
            ("a ReplicaSet or a ControllerRevision", "web-56469c7974", "web"),
            ("a Deployment's Pod", "web-56469c7974-zdtqf", "web"),
            ("a Pod whose prefix was truncated", "web-564zdtqf", "web"),
            ("a DaemonSet's Pod or an EndpointSlice", "httpd-zdtqf", "httpd"),
            ("a StatefulSet's Pod", "db-12", "db"),
            ("a StatefulSet's claim", "data-db-0", "data-db"),
            ("an ephemeral claim", "web-56469c7974-zdtqf-scratch", "web"),
            ("a CronJob's Job", "backup-29984670", "backup"),
            ("an indexed Job's Pod", "render-3-zdtqf", "render"),
            ("a generateName without a dash", "probezdtqf", "probe*"),
            ("a provisioned volume", "pvc-0e1f3a52-7c1d-4b0a-9d55-0123456789ab", "pvc"),
            ("an Event", "web.18a3f0c1d2e4b5a6", "web"),
            ("a UUID", "0e1f3a52-7c1d-4b0a-9d55-0123456789ab", "*"),
            ("an IPAddress", "10.96.0.7", "*"),
        ] {
            assert_eq!(workload(name), expected, "{what}");
        }
    }

    #[test]
    fn the_setting_removes_the_namespace_and_the_name() {
        let name = |setting, namespace, name| span_name(parse(setting).unwrap(), "collect", namespace, name);
        assert_eq!(name("", "shop", "pods/web-zdtqf"), "collect shop/pods/web");
        assert_eq!(name("workload", "", "node-1"), "collect node");
        assert_eq!(name("none", "shop", "web"), "collect");
        assert!(parse("off").unwrap_err().contains("expected workload or none"));
    }

    proptest! {
        #[test]
        fn all_pods_of_a_deployment_share_a_name(
            deployment in "[a-z][a-z0-9.-]{0,20}[a-z0-9]",
            hash in "[4-9bcdf]{5,10}",
            suffix in "[bcdfghjklmnpqrstvwxz2456789]{5}",
        ) {
            prop_assert_eq!(workload(&format!("{deployment}-{hash}-{suffix}")), workload(&deployment));
        }

        #[test]
        fn any_text_is_cut_at_a_character(name in "\\PC{0,20}[bcd.-]{0,8}") {
            prop_assert!(name.starts_with(workload(&name).trim_end_matches('*')));
        }
    }
}
