//! The order of groups and versions. Clients resolve an ambiguous name to the first group that has it.

/// This server's built-in groups: group, version, group priority, and version priority.
pub(crate) const BUILTIN: [(&str, &str, i64, i64); 23] = [
    ("", "v1", 18_000, 1),
    ("apps", "v1", 17_800, 15),
    ("events.k8s.io", "v1", 17_750, 15),
    ("authentication.k8s.io", "v1", 17_700, 15),
    ("authorization.k8s.io", "v1", 17_600, 15),
    ("autoscaling", "v1", 17_500, 15),
    ("autoscaling", "v2", 17_500, 30),
    ("batch", "v1", 17_400, 15),
    ("certificates.k8s.io", "v1", 17_300, 15),
    ("networking.k8s.io", "v1", 17_200, 15),
    ("policy", "v1", 17_100, 15),
    ("rbac.authorization.k8s.io", "v1", 17_000, 15),
    ("storage.k8s.io", "v1", 16_800, 15),
    ("admissionregistration.k8s.io", "v1", 16_700, 15),
    ("apiextensions.k8s.io", "v1", 16_700, 15),
    ("scheduling.k8s.io", "v1", 16_600, 15),
    ("coordination.k8s.io", "v1", 16_500, 15),
    ("node.k8s.io", "v1", 16_300, 15),
    ("discovery.k8s.io", "v1", 16_200, 15),
    ("resource.k8s.io", "v1", 16_200, 21),
    ("flowcontrol.apiserver.k8s.io", "v1", 16_100, 21),
    ("storagemigration.k8s.io", "v1", 15_800, 15),
    // It has no APIService, and precedes all other groups.
    ("apiregistration.k8s.io", "v1", 20_000, 0),
];

/// The priorities of groups and versions defined by CRDs.
pub(crate) const CUSTOM: (i64, i64) = (1000, 100);

/// The priorities of a group and version of this server.
#[must_use]
pub(crate) fn lookup(group: &str, version: &str) -> (i64, i64) {
    let builtin =
        BUILTIN.iter().find(|(entry_group, entry_version, ..)| (*entry_group, *entry_version) == (group, version));
    builtin.map_or(CUSTOM, |(.., group, version)| (*group, *version))
}
