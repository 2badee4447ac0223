//! The settings of the Pods' cgroups.

use std::collections::BTreeMap;
use trireme_machinery::quantity::Quantity;

#[derive(Debug, Clone, Default)]
pub(crate) struct CgroupPolicy {
    /// The sum of `systemReserved` and `kubeReserved`, by resource.
    pub(crate) reserved: BTreeMap<String, Quantity>,
    /// Whether the cgroup of all Pods is limited to the unreserved resources.
    pub(crate) enforce_allocatable: bool,
    pub(crate) pod_pids_limit: Option<i64>,
    pub(crate) single_process_oom_kill: Option<bool>,
}
