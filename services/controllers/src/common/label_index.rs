//! Finds the Pods that a selector matches without scanning their namespace.

use std::sync::Arc;

use trireme_client::Store;
use trireme_machinery::labels::Selector;

use crate::slim::Pod;

/// The name of the index.
pub(crate) const NAME: &str = "label";

/// A Pod's values in the index: one for each label.
pub(crate) fn values(pod: &Pod) -> Vec<String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    pod.metadata.labels.iter().flatten().map(|(key, value)| index_value(namespace, key, value)).collect()
}

fn index_value(namespace: &str, key: &str, value: &str) -> String {
    [namespace, "/", key, "=", value].concat()
}

/// The matching Pods of a namespace, sorted by name. The namespace is scanned only if the selector has no exact-match
/// requirement.
pub(crate) fn select(pods: &Store<Pod>, namespace: &str, selector: &Selector) -> Vec<Arc<Pod>> {
    let keys = selector.requirements().iter().map(|requirement| &requirement.key);
    let required = keys.filter_map(|key| Some(index_value(namespace, key, selector.requires_exact(key)?)));
    let matches = |pod: &Arc<Pod>| selector.matches(&pod.metadata.labels);
    match required.min_by_key(|value| pods.count_by_index(NAME, value)) {
        Some(rarest) => pods.by_index(NAME, &rarest).into_iter().filter(matches).collect(),
        None => pods.scan_namespace(namespace).filter(matches).collect(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_client::informer::IndexFn;

    use super::*;

    #[test]
    fn select_matches_a_namespace_scan() {
        let pods = [
            ("a", "1", json!({"app": "web", "tier": "front"})),
            ("a", "2", json!({"app": "db", "tier": "front"})),
            ("a", "3", json!({"app": "web", "tier": ""})),
            ("a", "4", json!({})),
            ("b", "5", json!({"app": "web", "tier": "front"})),
        ];
        let pods = pods.map(|(namespace, name, labels)| {
            let metadata = json!({"namespace": namespace, "name": name, "labels": labels});
            serde_json::from_value(json!({"metadata": metadata})).unwrap()
        });
        let index: IndexFn<Pod> = Arc::new(values);
        let pods = Store::of(vec![(NAME, index)], pods);
        let names = |selector: &Selector| -> String {
            select(&pods, "a", selector).iter().filter_map(|pod| pod.metadata.name.clone()).collect()
        };
        for (selector, expected) in [
            ("app=web", "13"),
            ("app=web,tier=front", "1"),
            ("app=web,app=db", ""),
            ("app=other", ""),
            ("tier=", "3"),
            ("app in (db)", "2"),
            ("app in (db,web)", "123"),
            ("app!=web", "24"),
            ("", "1234"),
        ] {
            assert_eq!(names(&Selector::parse(selector).unwrap()), expected, "{selector}");
        }
        assert_eq!(names(&Selector::nothing()), "");
    }
}
