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
    &["device-taint-eviction"],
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
    &["resourceclaim", "resource-claim"],
    &["resourcequota"],
    &["root-ca-certificate-publisher", "root-ca-cert-publisher"],
    &["service-cidr"],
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

/// Checks a value of `--controllers`.
///
/// # Errors
/// It has an unknown name. The message lists the known ones.
pub fn check_controllers(list: &str) -> Result<(), String> {
    let entries = Vec::from_iter(list.split(',').map(str::to_owned));
    let Some(name) = unknown(&entries).into_iter().next() else { return Ok(()) };
    let known = Vec::from_iter(NAMES.iter().map(|names| names[0]));
    Err(format!("there is no controller named {name:?}; the names are {}", known.join(", ")))
}

#[cfg(test)]
mod tests {
    #[test]
    fn reports_unknown_names_and_accepts_upstream_aliases() {
        let entries = ["*", "-node-lifecycle-controller", "garbagecollector", "jobs", "-deploymnet"].map(str::to_owned);
        assert_eq!(super::unknown(&entries), ["jobs", "deploymnet"]);
    }
}
