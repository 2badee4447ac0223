//! The names that `--controllers` accepts.

/// Each controller's name, followed by its Kubernetes aliases. Any of them may have a `-controller` suffix.
const NAMES: &[&[&str]] = &[
    &["bootstrap-signer", "bootstrapsigner"],
    &["certificatesigningrequest-approving", "csrapproving"],
    &["certificatesigningrequest-cleaner", "csrcleaner"],
    &["certificatesigningrequest-signing", "csrsigning"],
    &["clusterrole-aggregation"],
    &["cronjob"],
    &["daemonset"],
    &["deployment"],
    &["disruption"],
    &["endpoints", "endpoint"],
    &["endpointslice"],
    &["endpointslice-mirroring", "endpointslicemirroring"],
    &["ephemeral-volume"],
    &["garbage-collector", "garbagecollector"],
    &["horizontalpodautoscaler", "horizontal-pod-autoscaler", "horizontalpodautoscaling"],
    &["job"],
    &["namespace"],
    &["nodeipam", "node-ipam"],
    &["nodelifecycle", "node-lifecycle"],
    &["persistentvolume-attach-detach", "attachdetach"],
    &["persistentvolume-binder"],
    &["persistentvolume-protection", "pv-protection"],
    &["persistentvolumeclaim-protection", "pvc-protection"],
    &["podcertificaterequest-cleaner"],
    &["podgc", "pod-garbage-collector"],
    &["replicaset"],
    &["replicationcontroller"],
    &["resourcequota"],
    &["root-ca-certificate-publisher", "root-ca-cert-publisher"],
    &["serviceaccount"],
    &["serviceaccount-token"],
    &["statefulset"],
    &["taint-eviction"],
    &["token-cleaner", "tokencleaner"],
    &["ttl"],
    &["ttl-after-finished"],
    &["validatingadmissionpolicy-status"],
    &["volumeattributesclass-protection"],
];

/// The controller that a name refers to.
pub(crate) fn resolve(name: &str) -> Option<&'static str> {
    let name = name.strip_suffix("-controller").unwrap_or(name);
    NAMES.iter().find(|names| names.contains(&name)).map(|names| names[0])
}

/// The entries of `--controllers` that refer to no controller.
pub(crate) fn unknown(entries: &[String]) -> Vec<&str> {
    let names = entries.iter().map(|entry| entry.strip_prefix('-').unwrap_or(entry));
    names.filter(|name| *name != "*" && resolve(name).is_none()).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn reports_unknown_names_and_accepts_upstream_aliases() {
        let entries = ["*", "-node-lifecycle-controller", "garbagecollector", "jobs", "-deploymnet"].map(str::to_owned);
        assert_eq!(super::unknown(&entries), ["jobs", "deploymnet"]);
    }
}
