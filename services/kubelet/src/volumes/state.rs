//! The volume manager's desired and actual state, and the decisions that follow from it. No I/O but [`State::recover`].

use super::operation::Prepared;
use super::plugin::{Plugin, Sharing};
use super::volume::{Kind, Mounted, Volumes};
use super::{Credentials, VolumeRoot, needs};
use crate::error::Result;
use actix::SpawnHandle;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};
use trireme_service::backoff::exponential;

const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(32);
/// Credentials that are overdue are not requested more often than this.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// All Pods with desired or mounted volumes, by UID.
#[derive(Default)]
pub(super) struct State {
    pub(super) pods: HashMap<String, PodVolumes>,
}

#[derive(Default)]
pub(super) struct PodVolumes {
    /// `None` for a Pod that was only found on disk, or is being torn down.
    pub(super) desired: Option<Arc<Pod>>,
    pub(super) volumes: BTreeMap<String, VolumeState>,
    pub(super) progress: watch::Sender<Progress>,
    pub(super) teardown: Option<Teardown>,
}

#[derive(Default)]
pub(super) struct Teardown {
    pub(super) running: bool,
    pub(super) waiters: Vec<oneshot::Sender<Result<(), String>>>,
}

/// What a Pod's worker sees of its volumes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Progress {
    pub(super) mounted: Volumes,
    /// Every volume is up to date or waiting for a retry.
    pub(super) settled: bool,
    /// The node has no room to attach one of them.
    pub(super) exceeds_limit: bool,
    /// Why volumes could not be set up.
    pub(super) errors: Vec<String>,
}

#[derive(Default)]
pub(super) struct VolumeState {
    pub(super) step: Step,
    /// Whether its last setup failed at the attachment limit.
    pub(super) exceeds_limit: bool,
    /// Why its last setup failed.
    pub(super) error: Option<String>,
    /// The result of the last successful setup. A failed refresh leaves it in place.
    pub(super) mounted: Option<Mounted>,
    /// Set from the first attempt that may have changed the node.
    pub(super) plugin: Option<Arc<dyn Plugin>>,
    pub(super) persistent_volume: Option<String>,
    pub(super) credentials: Credentials,
    /// When the next attempt starts.
    pub(super) next_attempt: Option<Instant>,
    /// The Pod sync that requested the next attempt, which belongs to its trace.
    pub(super) span: Option<tracing::Span>,
    failures: u32,
}

#[derive(Default)]
pub(super) enum Step {
    #[default]
    Idle,
    Preparing(SpawnHandle),
    /// Waiting for another operation on the same PersistentVolume.
    Prepared(Prepared),
    SettingUp,
}

impl State {
    /// Rebuilds the actual state from the Pods' directories. Blocks.
    pub(super) fn recover(root: &VolumeRoot, plugins: &[Arc<dyn Plugin>]) -> Self {
        let mut state = Self::default();
        for uid in root.pods() {
            let pod = state.pods.entry(uid.clone()).or_default();
            for plugin in plugins {
                root.migrate(&uid, plugin.name());
                for entry in std::fs::read_dir(root.plugin_dir(&uid, plugin.name())).into_iter().flatten().flatten() {
                    let Ok(name) = entry.file_name().into_string() else { continue };
                    let mounted = plugin.recover(&entry.path());
                    // It may be only the mount point of a PersistentVolume with the name of one of the Pod's volumes.
                    if mounted.is_none() && pod.volumes.contains_key(&name) {
                        continue;
                    }
                    let persistent_volume =
                        mounted.as_ref().and_then(|mounted| Some(mounted.claim_ref.as_ref()?.volume.clone()));
                    let plugin = Some(plugin.clone());
                    pod.volumes.insert(name, VolumeState { mounted, plugin, persistent_volume, ..Default::default() });
                }
            }
        }
        state
    }

    /// Whether an operation on this PersistentVolume is running.
    pub(super) fn is_busy(&self, persistent_volume: Option<&str>) -> bool {
        self.users(persistent_volume).any(|(_, pod, volume)| {
            matches!(volume.step, Step::SettingUp) || pod.teardown.as_ref().is_some_and(|teardown| teardown.running)
        })
    }

    /// Whether a Pod other than `uid` has this PersistentVolume set up.
    pub(super) fn sharing(&self, uid: &str, persistent_volume: Option<&str>) -> Sharing {
        let is_shared = self.users(persistent_volume).any(|(user, _, volume)| user != uid && volume.mounted.is_some());
        if is_shared { Sharing::Shared } else { Sharing::Exclusive }
    }

    fn users(&self, persistent_volume: Option<&str>) -> impl Iterator<Item = (&str, &PodVolumes, &VolumeState)> {
        let pods = self.pods.iter().filter(move |_| persistent_volume.is_some());
        pods.flat_map(|(uid, pod)| pod.volumes.values().map(move |volume| (uid.as_str(), pod, volume)))
            .filter(move |(_, _, volume)| volume.persistent_volume.as_deref() == persistent_volume)
    }

    /// The Pod UID and name of each volume that satisfies `predicate`.
    pub(super) fn select(&self, predicate: impl Fn(&VolumeState) -> bool) -> Vec<(String, String)> {
        let all = self.pods.iter().flat_map(|(uid, pod)| pod.volumes.iter().map(move |volume| (uid, volume)));
        all.filter(|(_, (_, volume))| predicate(volume)).map(|(uid, (name, _))| (uid.clone(), name.clone())).collect()
    }

    pub(super) fn volume(&mut self, uid: &str, name: &str) -> Option<&mut VolumeState> {
        self.pods.get_mut(uid)?.volumes.get_mut(name)
    }

    /// The time of the next retry or renewal.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let volumes = self.pods.values().flat_map(|pod| pod.volumes.values());
        volumes.filter(|volume| matches!(volume.step, Step::Idle)).filter_map(|volume| volume.next_attempt).min()
    }
}

impl PodVolumes {
    /// Schedules the volumes that are missing or are projected from API objects. A failing volume keeps its backoff.
    pub(super) fn set_desired(&mut self, pod: Arc<Pod>, span: &tracing::Span, now: Instant) {
        for spec in needs::volumes(&pod) {
            let volume = self.volumes.entry(spec.name.clone()).or_default();
            if volume.failures == 0 && volume.needs_set_up() {
                volume.next_attempt = Some(now);
                volume.span = volume.mounted.is_none().then(|| span.clone());
            } else if matches!(volume.step, Step::Idle) && volume.refresh_period().is_some() {
                // A volume that was recovered from disk has no refresh scheduled.
                volume.next_attempt.get_or_insert(now);
            }
        }
        self.desired = Some(pod);
    }

    pub(super) fn mounted(&self) -> Volumes {
        self.volumes.iter().filter_map(|(name, volume)| Some((name.clone(), volume.mounted.clone()?))).collect()
    }

    /// Publishes the progress to a worker that waits for it.
    pub(super) fn publish(&self) {
        if self.progress.receiver_count() > 0 {
            let settled = self.volumes.values().all(|volume| matches!(volume.step, Step::Idle));
            let exceeds_limit = self.volumes.values().any(|volume| volume.exceeds_limit);
            let errors = self.volumes.values().filter_map(|volume| volume.error.clone()).collect();
            self.progress.send_replace(Progress { mounted: self.mounted(), settled, exceeds_limit, errors });
        }
    }
}

impl VolumeState {
    fn needs_set_up(&self) -> bool {
        self.mounted.as_ref().is_none_or(|mounted| mounted.kind == Kind::Projected)
    }

    fn refresh_period(&self) -> Option<Duration> {
        self.plugin.as_ref()?.refresh_period(self.mounted.as_ref()?)
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        matches!(self.step, Step::Idle) && self.next_attempt.is_some_and(|due| due <= now)
    }

    pub(super) fn record_success(&mut self, mounted: Mounted, now: Instant) {
        (self.step, self.mounted, self.failures, self.span) = (Step::Idle, Some(mounted), 0, None);
        let renewal = self.credentials.next_renewal().map(|at| {
            let remaining = Duration::try_from(at.duration_since(Timestamp::now())).unwrap_or_default();
            now + remaining.max(MIN_RENEWAL_INTERVAL)
        });
        // A refresh that was requested during this attempt may be for newer contents.
        let requested = self.next_attempt.filter(|_| self.needs_set_up());
        let periodic = self.refresh_period().map(|period| now + period);
        self.next_attempt = requested.or(renewal.into_iter().chain(periodic).min());
    }

    pub(super) fn record_failure(&mut self, now: Instant) {
        let backoff = exponential(INITIAL_BACKOFF, MAX_BACKOFF, self.failures);
        (self.step, self.next_attempt, self.span) = (Step::Idle, Some(now + backoff), None);
        self.failures = self.failures.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_and_survives_pod_syncs() {
        let pod: Arc<Pod> = serde_json::from_value(serde_json::json!({"spec": {
            "containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
            "volumes": [{"name": "v", "emptyDir": {}}],
        }}))
        .unwrap();
        let (mut state, now) = (PodVolumes::default(), Instant::now());
        state.set_desired(pod.clone(), &tracing::Span::none(), now);
        assert!(state.volumes["v"].is_due(now));
        for millis in [500, 1000, 2000, 4000, 8000, 16_000, 32_000, 32_000] {
            state.volumes.get_mut("v").unwrap().record_failure(now);
            state.set_desired(pod.clone(), &tracing::Span::none(), now);
            assert_eq!(state.volumes["v"].next_attempt, Some(now + Duration::from_millis(millis)));
        }
    }
}
