//! The cgroups of Pods: `<root>/kubepods/<class>/pod<uid>`, on cgroup v1 and v2, as directories or as systemd slices.
//!
//! The kubelet creates the cgroup of each Pod with the Pod's limits, and the runtime creates those of its containers
//! below it. Everything here blocks.

mod absent;
mod disk_io;
mod driver;
mod files;
mod limit;
mod policy;
mod systemd;
mod usage;
mod v1;
mod v2;

pub(crate) use driver::{Driver, driver};
pub(crate) use files::{is_in_user_namespace, is_unified};
pub(crate) use limit::memory_limit;
pub(crate) use usage::{Cpu, Memory, Reader, Usage};

use crate::error::{Error, Result};
use crate::model::qos::{self, Class};
use crate::model::resources::{self, PodLimits};
use crate::model::view;
use k8s_openapi::api::core::v1::{Container, Pod};
pub(crate) use policy::{CgroupPolicy, ReservedCgroup};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use trireme_proto::runtime::v1 as pb;

/// The settings of one cgroup. A limit that is `None` is left as it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Limits {
    shares: Option<i64>,
    quota: Option<i64>,
    memory: Option<i64>,
    pids: Option<i64>,
}

impl Limits {
    fn from_cpu_request(milli_cpu: i64) -> Self {
        Self { shares: Some(resources::shares(milli_cpu)), ..Self::default() }
    }
}

/// A way to manage cgroups. Paths start at the root of the hierarchy.
trait Hierarchy: Send + Sync {
    /// Creates the cgroup and its parents, unless they exist.
    fn create(&self, path: &Path) -> Result<()>;
    fn apply(&self, path: &Path, limits: &Limits) -> Result<()>;
    /// Kills the processes of the cgroup and its descendants.
    fn kill(&self, path: &Path);
    fn remove(&self, path: &Path) -> Result<()>;
    fn exists(&self, path: &Path) -> bool;
    fn children(&self, path: &Path) -> Vec<String>;
}

/// The cgroups of a node's Pods.
pub(crate) struct Cgroups {
    root: PathBuf,
    driver: Driver,
    hierarchy: Box<dyn Hierarchy>,
    unified: bool,
    /// The kernel accounts for swap, so containers can be kept from using it.
    can_limit_swap: bool,
    policy: CgroupPolicy,
}

impl Cgroups {
    /// Creates the cgroups of the QoS classes below `root` (`--cgroup-root`), without limits.
    pub(crate) fn new(root: &str, driver: Driver, policy: CgroupPolicy) -> Result<Self> {
        let unified = files::is_unified();
        if !unified && policy.single_process_oom_kill == Some(false) {
            return Err(Error::Config("singleProcessOOMKill must not be explicitly set to false on cgroup v1".into()));
        }
        let mut hierarchy: Box<dyn Hierarchy> =
            if unified { Box::new(v2::Unified) } else { Box::new(v1::Legacy::discover()?) };
        if driver == Driver::Systemd {
            hierarchy = Box::new(systemd::Slices::new(hierarchy, unified)?);
        }
        let root = Path::new("/").join(root.trim_matches('/'));
        let mut cgroups = Self { root, driver, hierarchy, unified, can_limit_swap: false, policy };
        match cgroups.hierarchy.create(&driver.actual_path(&cgroups.pods_path())) {
            Err(error) if absent::explains(&error) => {
                tracing::warn!(%error, "no cgroup is delegated to this user namespace; limits are not enforced");
                cgroups.hierarchy = Box::new(absent::Absent);
            }
            result => result?,
        }
        for class in [Class::Burstable, Class::BestEffort] {
            cgroups.ensure(&cgroups.class_path(class), &Limits::from_cpu_request(0))?;
        }
        cgroups.can_limit_swap = cgroups.reader().accounts_for_swap();
        Ok(cgroups)
    }

    /// Limits all Pods together to the node's capacity less what is reserved. Eviction thresholds are not subtracted,
    /// so that the kubelet evicts before the kernel kills.
    pub(crate) fn enforce_allocatable(&self, milli_cpu: i64, memory: i64, pids: Option<i64>) -> Result<()> {
        let reserved = |name| self.policy.reserved.get(name).filter(|_| self.policy.enforce_allocatable);
        self.limit_all_pods(
            milli_cpu - reserved("cpu").map_or(0, |cpu| cpu.milli_value()),
            memory - reserved("memory").map_or(0, |bytes| bytes.value()),
            pids.map(|pids| pids - reserved("pid").map_or(0, |pids| pids.value())),
        )
    }

    /// Limits the cgroups of the system's and of Kubernetes' daemons to their reservations. They are never created.
    pub(crate) fn enforce_reservations(&self) -> Result<()> {
        for ReservedCgroup { path, limits } in self.policy.reserved_cgroups.iter().filter(|it| !it.limits.is_empty()) {
            let actual = self.driver.configured_path(path);
            if !self.hierarchy.exists(&actual) {
                return Err(Error::Config(format!("the reserved cgroup {} does not exist", actual.display())));
            }
            // A limit of zero would kill the daemons.
            let amount = |name| limits.get(name).filter(|amount| amount.milli_value() > 0);
            let limits = Limits {
                shares: amount("cpu").map(|cpu| resources::shares(cpu.milli_value())),
                quota: None,
                memory: amount("memory").map(|bytes| bytes.value()),
                pids: amount("pid").map(|pids| pids.value()),
            };
            timed("update", || self.hierarchy.apply(&actual, &limits))?;
        }
        Ok(())
    }

    fn limit_all_pods(&self, milli_cpu: i64, memory: i64, pids: Option<i64>) -> Result<()> {
        let (memory, pids) = (Some(memory).filter(|bytes| *bytes > 0), pids.filter(|pids| *pids > 0));
        self.ensure(&self.pods_path(), &Limits { memory, pids, ..Limits::from_cpu_request(milli_cpu) })
    }

    fn ensure(&self, path: &Path, limits: &Limits) -> Result<()> {
        let path = self.driver.actual_path(path);
        timed("create", || self.hierarchy.create(&path))?;
        timed("update", || self.hierarchy.apply(&path, limits))
    }

    fn pods_path(&self) -> PathBuf {
        self.root.join("kubepods")
    }

    fn class_path(&self, class: Class) -> PathBuf {
        match class {
            Class::Guaranteed => self.pods_path(),
            Class::Burstable => self.pods_path().join("burstable"),
            Class::BestEffort => self.pods_path().join("besteffort"),
        }
    }

    fn pod_path(&self, pod: &Pod) -> PathBuf {
        self.class_path(qos::class(pod)).join(format!("pod{}", view::uid(pod)))
    }

    /// The `cgroup_parent` of the Pod's sandbox.
    pub(crate) fn parent_of(&self, pod: &Pod) -> String {
        let path = self.driver.actual_path(&self.pod_path(pod));
        let parent = match self.driver {
            Driver::Cgroupfs => path.as_os_str(),
            Driver::Systemd => path.file_name().unwrap_or_default(),
        };
        parent.to_string_lossy().into_owned()
    }

    /// A reader of these cgroups' usage.
    pub(crate) fn reader(&self) -> Reader {
        Reader { mount: files::MOUNT.into(), unified: self.unified, driver: self.driver, pods: self.pods_path() }
    }

    /// Creates the cgroup of a Pod, or updates its limits.
    pub(crate) fn ensure_pod_cgroup(&self, pod: &Pod) -> Result<()> {
        self.set_limits(pod, &resources::pod_limits(pod))
    }

    /// Like [`Self::ensure_pod_cgroup`], with other limits than those of the spec. A limit that is `None` is left as it
    /// is.
    pub(crate) fn set_limits(&self, pod: &Pod, limits: &PodLimits) -> Result<()> {
        let PodLimits { shares, quota, memory } = *limits;
        self.ensure(
            &self.pod_path(pod),
            &Limits { shares: Some(shares), quota, memory, pids: self.policy.pod_pids_limit },
        )
    }

    /// Adds the settings that depend on the node to a container's resources: its swap, and on cgroup v2 an OOM kill of
    /// all the container's processes together (`memory.oom.group`).
    pub(crate) fn apply_node_settings(
        &self,
        pod: &Pod,
        container: &Container,
        resources: &mut pb::LinuxContainerResources,
    ) {
        if self.unified && self.policy.single_process_oom_kill != Some(true) {
            resources.unified.insert("memory.oom.group".into(), "1".into());
        }
        if self.can_limit_swap && self.unified {
            resources.unified.insert("memory.swap.max".into(), self.policy.swap_limit(pod, container).to_string());
        } else if self.can_limit_swap {
            // cgroup v1 limits the sum of memory and swap.
            resources.memory_swap_limit_in_bytes = resources.memory_limit_in_bytes;
        }
    }

    /// Removes the cgroup of a Pod that has stopped.
    pub(crate) fn remove(&self, pod: &Pod) -> Result<()> {
        let path = self.driver.actual_path(&self.pod_path(pod));
        timed("destroy", || self.hierarchy.remove(&path)).or_else(|_| {
            // A container start that was cancelled can leave a `runc init` behind, unknown to the runtime.
            self.hierarchy.kill(&path);
            self.hierarchy.remove(&path)
        })
    }

    /// Sets the CPU weight of the Burstable class to the sum of its Pods' requests.
    pub(crate) fn set_burstable_weight(&self, milli_cpu: i64) -> Result<()> {
        self.ensure(&self.class_path(Class::Burstable), &Limits::from_cpu_request(milli_cpu))
    }

    /// The cgroups of unknown Pods, by UID, for [`Cgroups::remove_at`].
    pub(crate) fn orphans(&self, is_known: impl Fn(&str) -> bool) -> BTreeMap<String, Vec<PathBuf>> {
        let mut orphans: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
        for class in [Class::Guaranteed, Class::Burstable, Class::BestEffort] {
            let parent = self.driver.actual_path(&self.class_path(class));
            for child in self.hierarchy.children(&parent) {
                if let Some(uid) = self.driver.pod_uid(&child).filter(|uid| !is_known(uid)) {
                    orphans.entry(uid).or_default().push(parent.join(&child));
                }
            }
        }
        orphans
    }

    /// Removes one of the [`Cgroups::orphans`].
    pub(crate) fn remove_at(&self, path: &Path) -> Result<()> {
        timed("destroy", || self.hierarchy.remove(path))
    }
}

fn timed(operation: &'static str, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let started = std::time::Instant::now();
    let result = work();
    metrics::histogram!("kubelet_cgroup_manager_duration_seconds", "operation_type" => operation)
        .record(started.elapsed());
    result
}

impl std::fmt::Debug for Cgroups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cgroups").field("root", &self.root).field("driver", &self.driver).finish_non_exhaustive()
    }
}
