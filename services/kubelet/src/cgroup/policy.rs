//! The settings of the Pods' cgroups.

use std::collections::BTreeMap;
use std::path::PathBuf;
use trireme_machinery::quantity::Quantity;

#[derive(Debug, Clone, Default)]
pub(crate) struct CgroupPolicy {
    /// The sum of `systemReserved` and `kubeReserved`, by resource.
    pub(crate) reserved: BTreeMap<String, Quantity>,
    /// Whether the cgroup of all Pods is limited to the unreserved resources.
    pub(crate) enforce_allocatable: bool,
    pub(crate) reserved_cgroups: Vec<ReservedCgroup>,
    pub(crate) pod_pids_limit: Option<i64>,
    pub(crate) single_process_oom_kill: Option<bool>,
}

/// An existing cgroup of the system's or of Kubernetes' daemons, which may be limited to their reservation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReservedCgroup {
    pub(crate) path: PathBuf,
    /// The reserved amounts that are enforced, by resource.
    pub(crate) limits: BTreeMap<String, Quantity>,
}
