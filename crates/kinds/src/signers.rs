//! Validates signer names, and the names of their ClusterTrustBundles.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::check::JsonField;
use crate::metadata::MAX_ANNOTATIONS_BYTES;
use crate::rules::NameRule;

const MAX_DOMAIN_LEN: usize = 253;

/// Validates a signer name: `example.com/signer-name`.
pub(crate) fn validate_name(signer: &JsonField<'_>, errors: &mut ErrorList) {
    let name = signer.text();
    if name.is_empty() {
        errors.push(field::required(&signer.path, ""));
        return;
    }
    let segments: Vec<&str> = name.split('/').collect();
    let [domain, path] = segments.as_slice() else {
        let detail = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        errors.push(field::invalid(&signer.path, name, detail));
        return;
    };
    if domain.len() > MAX_DOMAIN_LEN {
        errors.push(field::too_long(&signer.path, MAX_DOMAIN_LEN));
    }
    validate_labels(domain, names::is_dns1123_label, signer, errors);
    if !domain.contains('.') {
        let detail = "should be a domain with at least two segments separated by dots";
        errors.push(field::invalid(&signer.path, *domain, detail));
    }
    validate_labels(path, names::is_dns1123_subdomain, signer, errors);
}

/// Reports the first invalid label.
fn validate_labels(segment: &str, rule: fn(&str) -> Vec<String>, signer: &JsonField<'_>, errors: &mut ErrorList) {
    let first_invalid =
        segment.split('.').map(|label| (label, rule(label))).find(|(_, first_invalid)| !first_invalid.is_empty());
    for (label, detail) in
        first_invalid.into_iter().flat_map(|(label, messages)| messages.into_iter().map(move |detail| (label, detail)))
    {
        errors.push(field::invalid(&signer.path, segment, format!("validating label {label:?}: {detail}")));
    }
}

/// The maximum lifetime of a signer's certificates in seconds: 91 days, or one day for Kubernetes' own signers.
pub(crate) fn max_lifetime(signer: &str) -> i64 {
    let host = signer.split('/').next().unwrap_or_default();
    let days = if host == "kubernetes.io" || host.ends_with(".kubernetes.io") { 1 } else { 91 };
    days * 24 * 3600
}

/// Validates the annotations that a Pod's author passes to a signer. Keys must have a domain.
pub(crate) fn validate_annotations(annotations: &JsonField<'_>, errors: &mut ErrorList) {
    let mut size = 0;
    for (key, value) in annotations.value.as_object().into_iter().flatten() {
        size += key.len() + value.as_str().unwrap_or_default().len();
        // Upstream validates and reports the keys in lower case.
        let key = key.to_lowercase();
        let mut messages = names::is_qualified_name(&key);
        if messages.is_empty() && !key.contains('/') {
            messages.push("must be a domain-prefixed key (such as \"acme.io/foo\")".to_owned());
        }
        errors.extend(messages.into_iter().map(|detail| field::invalid(&annotations.path, &key, detail)));
    }
    if size > MAX_ANNOTATIONS_BYTES {
        errors.push(field::too_long(&annotations.path, MAX_ANNOTATIONS_BYTES));
    }
}

/// Validates a ClusterTrustBundle name. If the bundle has a signer, its name must start with the signer's, with colons
/// for slashes. With `is_prefix` it is a generateName.
pub(crate) fn validate_bundle_name(signer: &str, name: &str, is_prefix: bool) -> Vec<String> {
    if signer.is_empty() {
        return match name.contains(':') {
            true => vec!["ClusterTrustBundle without signer name must not have \":\" in its name".to_owned()],
            false => NameRule::Subdomain.check(name, is_prefix),
        };
    }
    let name_prefix = format!("{}:", signer.replace('/', ":"));
    match name.strip_prefix(&name_prefix) {
        Some(rest) => NameRule::Subdomain.check(rest, is_prefix),
        None => vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {name_prefix}")],
    }
}

/// The signer in a ClusterTrustBundle's name; empty if there is none.
pub(crate) fn signer_of_bundle(name: &str) -> String {
    name.rsplit_once(':').map(|(signer, _)| signer.replace(':', "/")).unwrap_or_default()
}
