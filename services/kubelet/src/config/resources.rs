//! The settings that protect the node: reservations, eviction, image garbage collection and cgroups.

use super::file::duration;
use crate::cgroup::{CgroupPolicy, ReservedCgroup};
use crate::error::{Error, Result};
use crate::thresholds::{Amount, Signal, Thresholds, split_pairs};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use trireme_machinery::quantity::Quantity;
use trireme_service::args::parse_duration;

type Map = BTreeMap<String, String>;

const LEVELS: [&str; 6] =
    ["pods", "system-reserved", "system-reserved-compressible", "kube-reserved", "kube-reserved-compressible", "none"];

/// Flags for reservations, eviction, image garbage collection and cgroups.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ResourceFlags {
    /// Use defaults for a disk shared with other workloads, as on a developer machine: a full disk neither evicts Pods
    /// nor removes images
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    shared_disk: Option<bool>,
    /// Thresholds that evict Pods once they have been met for their grace period
    #[arg(long, value_name = "SIGNAL<AMOUNT,…")]
    eviction_soft: Option<String>,
    /// Grace periods of the soft thresholds
    #[arg(long, value_name = "SIGNAL=DURATION,…")]
    eviction_soft_grace_period: Option<String>,
    /// Maximum termination grace period for soft evictions; a negative value uses the Pod's own [default: 0]
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    eviction_max_pod_grace_period: Option<i64>,
    /// How much to free beyond a threshold once it is met
    #[arg(long, value_name = "SIGNAL=AMOUNT,…")]
    eviction_minimum_reclaim: Option<String>,
    /// Disk usage at which unused images are removed; 100 disables it [default: 85]
    #[arg(long, value_name = "PERCENT")]
    image_gc_high_threshold: Option<u64>,
    /// Disk usage down to which unused images are removed [default: 80]
    #[arg(long, value_name = "PERCENT")]
    image_gc_low_threshold: Option<u64>,
    /// Minimum age of an image that is removed to free space [default: 2m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    minimum_image_ttl_duration: Option<Duration>,
    /// Resources reserved for the operating system: cpu, memory, ephemeral-storage and pid
    #[arg(long, value_name = "RESOURCE=AMOUNT,…")]
    system_reserved: Option<String>,
    /// Resources reserved for the kubelet and the container runtime
    #[arg(long, value_name = "RESOURCE=AMOUNT,…")]
    kube_reserved: Option<String>,
    /// Existing cgroup of the operating system's daemons, such as /system.slice
    #[arg(long, value_name = "PATH")]
    system_reserved_cgroup: Option<String>,
    /// Existing cgroup of the kubelet and the container runtime
    #[arg(long, value_name = "PATH")]
    kube_reserved_cgroup: Option<String>,
    /// `pods` limits all Pods together to the unreserved resources. `system-reserved` and `kube-reserved` limit their
    /// cgroups to their reservations, or with the suffix `-compressible` only their CPU. `none` limits nothing
    /// [default: pods]
    #[arg(long, value_name = "LEVEL,…", value_delimiter = ',')]
    enforce_node_allocatable: Option<Vec<String>>,
    /// Maximum number of processes and threads in a Pod; -1 means no limit [default: -1]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pod_max_pids: Option<i64>,
}

/// The corresponding fields of a KubeletConfiguration.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ResourceFields {
    eviction_hard: Option<Map>,
    merge_default_eviction_settings: bool,
    eviction_soft: Map,
    eviction_soft_grace_period: Map,
    eviction_max_pod_grace_period: i64,
    eviction_minimum_reclaim: Map,
    pub(super) local_storage_capacity_isolation: Option<bool>,
    #[serde(rename = "imageGCHighThresholdPercent")]
    image_gc_high_threshold_percent: Option<u64>,
    #[serde(rename = "imageGCLowThresholdPercent")]
    image_gc_low_threshold_percent: Option<u64>,
    #[serde(rename = "imageMinimumGCAge")]
    image_minimum_gc_age: Option<String>,
    #[serde(rename = "imageMaximumGCAge")]
    image_maximum_gc_age: Option<String>,
    system_reserved: Map,
    kube_reserved: Map,
    system_reserved_cgroup: Option<String>,
    kube_reserved_cgroup: Option<String>,
    enforce_node_allocatable: Option<Vec<String>>,
    pod_pids_limit: Option<i64>,
    memory_swap: serde_json::Value,
    #[serde(rename = "singleProcessOOMKill")]
    single_process_oom_kill: Option<bool>,
}

/// How Pods are evicted, apart from the hard thresholds.
#[derive(Debug, Clone)]
pub(crate) struct EvictionPolicy {
    pub(crate) soft: Vec<SoftThreshold>,
    pub(crate) minimum_reclaim: Thresholds,
    pub(crate) max_pod_grace_seconds: i64,
    /// Whether a Pod is evicted for exceeding its own storage limits.
    pub(crate) enforce_storage_limits: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct SoftThreshold {
    pub(crate) signal: Signal,
    pub(crate) amount: Amount,
    pub(crate) grace_period: Duration,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ImageGcPolicy {
    /// 100 disables collection by disk usage.
    pub(crate) high_percent: u64,
    pub(crate) low_percent: u64,
    pub(crate) min_age: Duration,
    /// An image that has been unused for longer is removed, however much space is free.
    pub(crate) max_age: Option<Duration>,
}

/// Resolves each setting from its flag, else from the file, else from its default.
pub(super) struct Settings<'a> {
    pub(super) flags: &'a ResourceFlags,
    pub(super) file: &'a ResourceFields,
}

impl Settings<'_> {
    /// `flag` is `--eviction-hard`. Thresholds that are given replace all defaults, so an empty list disables eviction.
    pub(super) fn hard_thresholds(&self, flag: Option<&str>) -> Result<Thresholds> {
        let defaults = if self.is_disk_shared() { Thresholds::default().without_disk() } else { Thresholds::default() };
        let configured = match (flag, &self.file.eviction_hard) {
            (Some(text), _) => split_pairs("--eviction-hard", text, '<')?,
            (None, Some(amounts)) => amounts.clone(),
            (None, None) => return Ok(defaults),
        };
        let configured = Thresholds::from_field("evictionHard", &configured)?;
        Ok(if self.file.merge_default_eviction_settings { defaults.overridden_by(configured) } else { configured })
    }

    pub(super) fn eviction(&self) -> Result<EvictionPolicy> {
        let Self { flags, file } = self;
        let reclaim = resolve_pairs(
            "--eviction-minimum-reclaim",
            &flags.eviction_minimum_reclaim,
            '=',
            &file.eviction_minimum_reclaim,
        )?;
        Ok(EvictionPolicy {
            soft: self.soft_thresholds()?,
            minimum_reclaim: Thresholds::from_field("evictionMinimumReclaim", &reclaim)?,
            max_pod_grace_seconds: flags.eviction_max_pod_grace_period.unwrap_or(file.eviction_max_pod_grace_period),
            enforce_storage_limits: file.local_storage_capacity_isolation.unwrap_or(true),
        })
    }

    fn soft_thresholds(&self) -> Result<Vec<SoftThreshold>> {
        const FIELD: &str = "evictionSoftGracePeriod";
        let Self { flags, file } = self;
        let flag = &flags.eviction_soft_grace_period;
        let mut grace_periods = BTreeMap::new();
        for (name, text) in resolve_pairs("--eviction-soft-grace-period", flag, '=', &file.eviction_soft_grace_period)?
        {
            let period = duration(FIELD, Some(&text))?.unwrap_or_default();
            grace_periods.extend(Signal::parse(FIELD, &name)?.map(|signal| (signal, period)));
        }
        let amounts = resolve_pairs("--eviction-soft", &flags.eviction_soft, '<', &file.eviction_soft)?;
        let thresholds = Thresholds::from_field("evictionSoft", &amounts)?;
        let soft = thresholds.enabled().map(|(signal, amount)| match grace_periods.get(&signal) {
            Some(&grace_period) => Ok(SoftThreshold { signal, amount: amount.clone(), grace_period }),
            None => Err(Error::Config(format!(
                "{FIELD}: grace period must be specified for the soft eviction threshold {}",
                signal.name()
            ))),
        });
        soft.collect()
    }

    pub(super) fn image_gc(&self) -> Result<ImageGcPolicy> {
        let Self { flags, file } = self;
        let high = flags.image_gc_high_threshold.or(file.image_gc_high_threshold_percent);
        let high_percent = high.unwrap_or(if self.is_disk_shared() { 100 } else { 85 });
        let low_percent = flags.image_gc_low_threshold.or(file.image_gc_low_threshold_percent).unwrap_or(80);
        if high_percent > 100 || low_percent >= high_percent {
            return Err(Error::Config(format!(
                "imageGCLowThresholdPercent (--image-gc-low-threshold) {low_percent} must be less than \
                 imageGCHighThresholdPercent (--image-gc-high-threshold) {high_percent}, which must be at most 100"
            )));
        }
        let min_age = duration("imageMinimumGCAge", file.image_minimum_gc_age.as_deref())?;
        let min_age = flags.minimum_image_ttl_duration.or(min_age).unwrap_or(Duration::from_secs(120));
        let max_age = duration("imageMaximumGCAge", file.image_maximum_gc_age.as_deref())?;
        if let Some(max_age) = max_age.filter(|max_age| *max_age <= min_age) {
            return Err(Error::Config(format!(
                "imageMaximumGCAge {max_age:?} must be greater than imageMinimumGCAge {min_age:?}"
            )));
        }
        Ok(ImageGcPolicy { high_percent, low_percent, min_age, max_age })
    }

    pub(super) fn cgroups(&self) -> Result<CgroupPolicy> {
        let Self { flags, file } = self;
        let levels = flags.enforce_node_allocatable.as_deref().or(file.enforce_node_allocatable.as_deref());
        if let Some(level) =
            levels.into_iter().flatten().find(|level| !level.is_empty() && !LEVELS.contains(&level.as_str()))
        {
            return Err(Error::Config(format!(
                "enforceNodeAllocatable (--enforce-node-allocatable): \"{level}\" is not supported; use {}",
                LEVELS.join(", ")
            )));
        }
        let (mut reserved, mut reserved_cgroups) = (BTreeMap::<String, Quantity>::new(), Vec::new());
        let system_cgroup = flags.system_reserved_cgroup.as_ref().or(file.system_reserved_cgroup.as_ref());
        let kube_cgroup = flags.kube_reserved_cgroup.as_ref().or(file.kube_reserved_cgroup.as_ref());
        for (owner, flag, field, cgroup) in [
            ("system", &flags.system_reserved, &file.system_reserved, system_cgroup),
            ("kube", &flags.kube_reserved, &file.kube_reserved, kube_cgroup),
        ] {
            let mut amounts = BTreeMap::new();
            for (resource, amount) in resolve_pairs(&format!("--{owner}-reserved"), flag, '=', field)? {
                let amount = reservation(&format!("{owner}Reserved"), &resource, &amount)?;
                let sum = reserved.entry(resource.clone()).or_default();
                *sum = sum.add(&amount);
                amounts.insert(resource, amount);
            }
            reserved_cgroups.extend(reserved_cgroup(owner, cgroup, amounts, levels.unwrap_or_default())?);
        }
        Ok(CgroupPolicy {
            reserved,
            reserved_cgroups,
            enforce_allocatable: levels.is_none_or(|levels| levels.iter().any(|level| level == "pods")),
            pod_pids_limit: flags.pod_max_pids.or(file.pod_pids_limit).filter(|limit| *limit > 0),
            single_process_oom_kill: file.single_process_oom_kill,
            limited_swap: file.memory_swap["swapBehavior"] == "LimitedSwap",
            swap_per_requested_byte: 0.0,
        })
    }

    fn is_disk_shared(&self) -> bool {
        self.flags.shared_disk == Some(true)
    }
}

/// The cgroup of `owner`, which is `system` or `kube`, with the part of its reservation that the levels enforce.
fn reserved_cgroup(
    owner: &str,
    path: Option<&String>,
    mut limits: BTreeMap<String, Quantity>,
    levels: &[String],
) -> Result<Option<ReservedCgroup>> {
    let (all, compressible) = (format!("{owner}-reserved"), format!("{owner}-reserved-compressible"));
    let (has_all, has_compressible) = (levels.contains(&all), levels.contains(&compressible));
    if has_all && has_compressible {
        return Err(Error::Config(format!(
            "both {all:?} and {compressible:?} cannot be specified together in enforceNodeAllocatable (--enforce-node-allocatable)"
        )));
    }
    limits.retain(|resource, _| has_all || has_compressible && resource == "cpu");
    let setting = format!("{owner}ReservedCgroup (--{owner}-reserved-cgroup)");
    match path.filter(|path| !path.is_empty()).map(|path| Path::new("/").join(path)) {
        Some(path) if path.file_name().is_none() || path.iter().any(|name| name == "..") => {
            Err(Error::Config(format!("{setting} must name a cgroup below the root, not {}", path.display())))
        }
        None if has_all || has_compressible => Err(Error::Config(format!(
            "{setting} must be specified when {all:?} or {compressible:?} included in enforceNodeAllocatable \
             (--enforce-node-allocatable)"
        ))),
        path => Ok(path.map(|path| ReservedCgroup { path, limits })),
    }
}

/// The pairs of a flag if it is set, otherwise those of the file.
fn resolve_pairs(flag: &str, value: &Option<String>, separator: char, field: &Map) -> Result<Map> {
    value.as_ref().map_or_else(|| Ok(field.clone()), |text| split_pairs(flag, text, separator))
}

fn reservation(field: &str, resource: &str, amount: &str) -> Result<Quantity> {
    let invalid = |problem: String| Error::Config(format!("{field}: {problem}"));
    if !matches!(resource, "cpu" | "memory" | "ephemeral-storage" | "pid") {
        return Err(invalid(format!("cannot reserve \"{resource}\" resource")));
    }
    let quantity = Quantity::parse(amount).map_err(|error| {
        invalid(format!("failed to parse quantity \"{amount}\" for \"{resource}\" resource: {error}"))
    })?;
    if quantity.is_negative() {
        return Err(invalid(format!("resource quantity for \"{resource}\" cannot be negative: {amount}")));
    }
    Ok(quantity)
}
