//! Validates signer names, and the names of their ClusterTrustBundles.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::check::Node;
use crate::metadata::MAX_ANNOTATIONS_BYTES;
use crate::rules::NameRule;

const MAX_DOMAIN: usize = 253;

/// What is wrong with the name of a signer: `example.com/signer-name`.
pub(crate) fn name(signer: &Node<'_>, errors: &mut ErrorList) {
    let name = signer.text();
    if name.is_empty() {
        errors.push(field::required(&signer.path, ""));
        return;
    }
    let segments: Vec<&str> = name.split('/').collect();
    let [domain, path] = segments.as_slice() else {
        let why = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        errors.push(field::invalid(&signer.path, name, why));
        return;
    };
    if domain.len() > MAX_DOMAIN {
        errors.push(field::too_long(&signer.path, MAX_DOMAIN));
    }
    labels(domain, names::is_dns1123_label, signer, errors);
    if !domain.contains('.') {
        let why = "should be a domain with at least two segments separated by dots";
        errors.push(field::invalid(&signer.path, *domain, why));
    }
    labels(path, names::is_dns1123_subdomain, signer, errors);
}

/// What is wrong with the first of the labels that are not as they should be.
fn labels(segment: &str, rule: fn(&str) -> Vec<String>, signer: &Node<'_>, errors: &mut ErrorList) {
    let wrong = segment.split('.').map(|label| (label, rule(label))).find(|(_, wrong)| !wrong.is_empty());
    for (label, why) in wrong.into_iter().flat_map(|(label, wrong)| wrong.into_iter().map(move |why| (label, why))) {
        errors.push(field::invalid(&signer.path, segment, format!("validating label {label:?}: {why}")));
    }
}

/// How long certificates of a signer may live at most, in seconds: 91 days, or a day if it is one of Kubernetes.
pub(crate) fn max_life(signer: &str) -> i64 {
    let host = signer.split('/').next().unwrap_or_default();
    let days = if host == "kubernetes.io" || host.ends_with(".kubernetes.io") { 1 } else { 91 };
    days * 24 * 3600
}

/// What is wrong with what a Pod's author tells a signer: keys have a domain.
pub(crate) fn annotations(annotations: &Node<'_>, errors: &mut ErrorList) {
    let mut size = 0;
    for (key, value) in annotations.value.as_object().into_iter().flatten() {
        size += key.len() + value.as_str().unwrap_or_default().len();
        // Upstream looks at them, and shows them, in small letters.
        let key = key.to_lowercase();
        let mut wrong = names::is_qualified_name(&key);
        if wrong.is_empty() && !key.contains('/') {
            wrong.push("must be a domain-prefixed key (such as \"acme.io/foo\")".to_owned());
        }
        errors.extend(wrong.into_iter().map(|why| field::invalid(&annotations.path, &key, why)));
    }
    if size > MAX_ANNOTATIONS_BYTES {
        errors.push(field::too_long(&annotations.path, MAX_ANNOTATIONS_BYTES));
    }
}

/// What is wrong with the name of a ClusterTrustBundle: that of one with a signer begins with the signer's, with colons
/// for slashes. With `prefix` it is a generateName.
pub(crate) fn bundle_name(signer: &str, name: &str, prefix: bool) -> Vec<String> {
    if signer.is_empty() {
        return match name.contains(':') {
            true => vec!["ClusterTrustBundle without signer name must not have \":\" in its name".to_owned()],
            false => NameRule::Subdomain.check(name, prefix),
        };
    }
    let begin = format!("{}:", signer.replace('/', ":"));
    match name.strip_prefix(&begin) {
        Some(rest) => NameRule::Subdomain.check(rest, prefix),
        None => vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {begin}")],
    }
}

/// The signer that a ClusterTrustBundle's name speaks of; empty if of none.
pub(crate) fn signer_of_bundle(name: &str) -> String {
    name.rsplit_once(':').map(|(signer, _)| signer.replace(':', "/")).unwrap_or_default()
}
