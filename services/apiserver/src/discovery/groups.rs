//! The served groups, in priority order.

use std::cmp::Reverse;

use trireme_kinds::Registry;

use crate::aggregation::priorities;
use crate::openapi::RemoteApis;

/// A group that is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) name: String,
    /// The preferred version comes first.
    pub(super) versions: Vec<String>,
}

/// The groups of a registry and of aggregated servers.
pub(super) fn served(registry: &Registry, remotes: &RemoteApis) -> Vec<Group> {
    let mut versions: Vec<(&str, &str, (i64, i64))> = Vec::new();
    for remote in remotes.iter() {
        versions.push((&remote.group, &remote.version, (remote.group_priority, remote.version_priority)));
    }
    for kind in registry.iter() {
        let (group, version) = (kind.group.as_str(), kind.version.as_str());
        if !versions.iter().any(|(seen_group, seen_version, _)| (*seen_group, *seen_version) == (group, version)) {
            versions.push((group, version, priorities::lookup(group, version)));
        }
    }
    versions.sort_by(|(_, a, (_, a_priority)), (_, b, (_, b_priority))| {
        b_priority.cmp(a_priority).then_with(|| trireme_kinds::compare_versions(a, b))
    });
    let mut groups: Vec<(i64, Group)> = Vec::new();
    for (name, version, (priority, _)) in versions {
        match groups.iter_mut().find(|(_, group)| group.name == name) {
            Some((highest, group)) => {
                *highest = priority.max(*highest);
                group.versions.push(version.to_owned());
            }
            None => groups.push((priority, Group { name: name.to_owned(), versions: vec![version.to_owned()] })),
        }
    }
    groups.sort_by(|(a, a_group), (b, b_group)| {
        Reverse(a).cmp(&Reverse(b)).then_with(|| a_group.name.cmp(&b_group.name))
    });
    groups.into_iter().map(|(_, group)| group).collect()
}
