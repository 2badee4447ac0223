//! Finds the Services that select a Pod without scanning their namespace.
//!
//! The index is a trie: a Service is listed under each prefix of its sorted selector. A lookup extends a prefix with a
//! Pod's labels only while some selector starts that way, so labels that many Services share cost nothing extra.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Service;
use trireme_client::{Object as _, ObjectKey, Store};

use super::selector;
use crate::slim::Pod;

/// The name of the index.
pub(crate) const NAME: &str = "selector";
/// Follows a complete selector. No label has this character.
const END: &str = "$";

/// A Service's values in the index.
pub(crate) fn values(service: &Service) -> Vec<String> {
    let labels = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let Some(labels) = labels.filter(|_| selector(service).is_some()) else { return Vec::new() };
    let (mut prefix, mut values) = (service.metadata.namespace.clone().unwrap_or_default(), Vec::new());
    for (key, value) in labels {
        prefix = format!("{prefix},{key}={value}");
        values.push(prefix.clone());
    }
    values.push(prefix + END);
    values
}

/// The Services that select the Pod.
pub(super) fn selecting(services: &Store<Service>, pod: &Pod) -> BTreeSet<ObjectKey> {
    let mut labels = Vec::from_iter(pod.metadata.labels.iter().flatten());
    labels.sort();
    let mut prefixes = vec![pod.metadata.namespace.clone().unwrap_or_default()];
    for (key, value) in labels {
        let longer = prefixes.iter().map(|prefix| [prefix, ",", key, "=", value].concat());
        prefixes.extend(Vec::from_iter(longer.filter(|prefix| services.count_by_index(NAME, prefix) > 0)));
    }
    prefixes.into_iter().flat_map(|prefix| services.by_index(NAME, &(prefix + END))).map(|found| found.key()).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use trireme_client::informer::IndexFn;

    use super::*;

    #[test]
    fn a_service_is_found_if_the_pod_has_all_of_its_labels() {
        let services = [
            ("a", "all", json!({"selector": {"app": "web", "part": "", "tier": "front"}})),
            ("a", "ends", json!({"selector": {"app": "web", "tier": "front"}})),
            ("a", "last", json!({"selector": {"tier": "front"}})),
            ("a", "longer", json!({"selector": {"tier": "front", "zone": "a"}})),
            ("a", "other", json!({"selector": {"app": "web", "tier": "back"}})),
            ("a", "manual", json!({"selector": {}})),
            ("a", "alias", json!({"type": "ExternalName", "selector": {"app": "web"}})),
            ("b", "elsewhere", json!({"selector": {"app": "web"}})),
        ];
        let services = services.map(|(namespace, name, spec)| {
            serde_json::from_value(json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec})).unwrap()
        });
        let index: IndexFn<Service> = Arc::new(values);
        let labels = json!({"app": "web", "part": "", "tier": "front"});
        let pod = serde_json::from_value(json!({"metadata": {"namespace": "a", "labels": labels}})).unwrap();
        let found = selecting(&Store::of(vec![(NAME, index)], services), &pod);
        assert_eq!(Vec::from_iter(found.into_iter().map(|key| key.name)), ["all", "ends", "last"]);
    }
}
