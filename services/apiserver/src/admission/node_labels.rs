//! Which labels of its Node a kubelet may set.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_machinery::meta;

/// Kubernetes labels that a kubelet may set on its Node.
const KUBELET_LABELS: [&str; 11] = [
    "kubernetes.io/hostname",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "node.kubernetes.io/instance-type",
    "beta.kubernetes.io/instance-type",
    "kubernetes.io/os",
    "beta.kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/arch",
];
const KUBELET_LABEL_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

fn in_domain(namespace: &str, domain: &str) -> bool {
    namespace.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn is_forbidden_label(label: &str) -> bool {
    let namespace = label.split_once('/').map_or("", |(namespace, _)| namespace);
    if in_domain(namespace, "node-restriction.kubernetes.io") {
        return true;
    }
    let is_kubernetes_label = in_domain(namespace, "kubernetes.io") || in_domain(namespace, "k8s.io");
    let is_kubelet_label =
        KUBELET_LABELS.contains(&label) || KUBELET_LABEL_DOMAINS.iter().any(|domain| in_domain(namespace, domain));
    is_kubernetes_label && !is_kubelet_label
}

/// The changed labels that a kubelet may not modify, joined into one string.
pub(super) fn forbidden_labels(new: &Value, old: &Value) -> String {
    let (new, old) = (meta::labels(new), meta::labels(old));
    let keys: BTreeSet<&String> = new.into_iter().chain(old).flat_map(|labels| labels.keys()).collect();
    let changed = keys.into_iter().filter(|key| new.and_then(|l| l.get(*key)) != old.and_then(|l| l.get(*key)));
    let forbidden: Vec<&str> = changed.map(String::as_str).filter(|key| is_forbidden_label(key)).collect();
    forbidden.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn kubelet_may_not_set_reserved_labels() {
        for allowed in [
            "kubernetes.io/hostname",
            "node.kubernetes.io/anything",
            "example.com/x",
            "x",
            "foo.kubelet.kubernetes.io/y",
        ] {
            assert!(!is_forbidden_label(allowed), "{allowed}");
        }
        for forbidden in [
            "node-restriction.kubernetes.io/x",
            "a.node-restriction.kubernetes.io/x",
            "node-role.kubernetes.io/control-plane",
        ] {
            assert!(is_forbidden_label(forbidden), "{forbidden}");
        }
        let (old, new) = (
            json!({"metadata": {"labels": {"kubernetes.io/os": "a"}}}),
            json!({"metadata": {"labels": {"a.k8s.io/b": "c"}}}),
        );
        assert_eq!(forbidden_labels(&new, &old), "a.k8s.io/b");
    }
}
