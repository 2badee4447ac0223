//! Converts between a group's records and Leases in kube-system, which all have the group's label:
//!
//! - `GROUP` has the number of shards in an annotation;
//! - `GROUP-N` is the record of shard N, with its keys as a selector (`GROUP` itself, if there is one shard);
//! - `GROUP-N-part-P` is the record of a part of that shard, while it is split;
//! - `trireme-worker-ID` is a worker's heartbeat, with its key counts.
//!
//! A record that cannot be parsed counts as free, and so is rewritten.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use trireme_machinery::shard::{PART_ANNOTATION, Range, SELECTOR, SPLIT_ANNOTATION};

use super::id::LeaseId;
use super::record::{GroupSnapshot, Heartbeat, KeyCounts, Layout, Record, RecordUpdate};
use super::settings::{MAX_SHARDS, RecordNames, Settings};
use crate::object::Object;

/// The namespace of the Leases.
pub(super) const NAMESPACE: &str = "kube-system";
/// The label that names the group.
const GROUP_LABEL: &str = "trireme.dev/claims";
/// The label with a Lease's role, and its values.
const ROLE_LABEL: &str = "trireme.dev/lease";
const ROLE_SHARD_COUNT: &str = "shards";
const ROLE_SHARD: &str = "claim";
const ROLE_PART: &str = "part";
const ROLE_WORKER: &str = "worker";
/// The annotation with a group's shard count.
const SHARDS_ANNOTATION: &str = "trireme.dev/shards";
/// The annotation with key counts: a number on a shard's record, and `shard=number` pairs on a worker's Lease.
const KEYS_ANNOTATION: &str = "trireme.dev/keys";
/// The annotation that identifies a worker's set of controllers.
const CONTROLLER_SET_ANNOTATION: &str = "trireme.dev/doing";
/// The value of [`SPLIT_ANNOTATION`] during a merge.
const MERGING: &str = "merging";
/// The name prefix of workers' Leases.
const WORKER_PREFIX: &str = "trireme-worker-";

/// The encoding of one group.
pub(super) struct LeaseCodec {
    pub(super) names: RecordNames,
    /// The group's name as a label value.
    group: String,
    controller_set: Arc<str>,
    /// Written into each Lease, and honored by the other workers.
    duration: Duration,
}

impl LeaseCodec {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            names: settings.names.clone(),
            group: label_value(settings.names.group()),
            controller_set: settings.controller_set.clone(),
            duration: settings.duration,
        }
    }

    /// The label selector of the group's Leases.
    pub(super) fn selector(&self) -> String {
        format!("{GROUP_LABEL}={}", self.group)
    }

    // --- encoding

    pub(super) fn shard_count(&self, shards: u32) -> Lease {
        let name = self.names.group().to_owned();
        self.lease(name, ROLE_SHARD_COUNT, 0, vec![(SHARDS_ANNOTATION, shards.to_string())], LeaseSpec::default())
    }

    pub(super) fn heartbeat(&self, worker: &str, revision: i64, keys: &KeyCounts, now: Timestamp) -> Lease {
        let annotations =
            vec![(KEYS_ANNOTATION, format_keys(keys)), (CONTROLLER_SET_ANNOTATION, self.controller_set.to_string())];
        self.lease(worker_lease_name(worker), ROLE_WORKER, revision, annotations, self.renewed_by(worker, now))
    }

    pub(super) fn record(&self, update: &RecordUpdate, now: Timestamp) -> Lease {
        let range = Range::for_shard(update.id.shard, update.shards).unwrap_or(Range::EVERYTHING);
        let mut annotations = vec![(SELECTOR, range.to_string()), (KEYS_ANNOTATION, update.keys.to_string())];
        annotations.extend(update.id.part.map(|part| (PART_ANNOTATION, part.to_string())));
        annotations.extend(match update.layout {
            Layout::Whole => None,
            Layout::Split(split) => Some((SPLIT_ANNOTATION, split.to_string())),
            Layout::Merging => Some((SPLIT_ANNOTATION, MERGING.to_owned())),
        });
        let spec = LeaseSpec {
            acquire_time: Some(MicroTime(now)),
            lease_transitions: Some(
                update.previous.as_ref().map_or(0, |previous| previous.transitions.saturating_add(1)),
            ),
            ..self.renewed_by(&update.holder, now)
        };
        let revision = update.previous.as_ref().map_or(0, |previous| previous.epoch);
        self.lease(self.names.record(update.id), role_of(update.id), revision, annotations, spec)
    }

    fn renewed_by(&self, worker: &str, now: Timestamp) -> LeaseSpec {
        LeaseSpec {
            holder_identity: Some(worker.to_owned()),
            lease_duration_seconds: Some(seconds(self.duration)),
            renew_time: Some(MicroTime(now)),
            ..LeaseSpec::default()
        }
    }

    /// A Lease that replaces `revision`, or a new one for 0.
    fn lease(
        &self,
        name: String,
        role: &str,
        revision: i64,
        annotations: Vec<(&str, String)>,
        spec: LeaseSpec,
    ) -> Lease {
        let label = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let metadata = ObjectMeta {
            name: Some(name),
            namespace: Some(NAMESPACE.to_owned()),
            labels: Some(BTreeMap::from([label(GROUP_LABEL, &self.group), label(ROLE_LABEL, role)])),
            annotations: Some(annotations.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()),
            resource_version: (revision > 0).then(|| revision.to_string()),
            ..ObjectMeta::default()
        };
        Lease { metadata, spec: Some(spec) }
    }

    // --- decoding

    /// The records among these Leases.
    pub(super) fn decode(&self, leases: &[Lease]) -> GroupSnapshot {
        let with_role = |role: &'static str| {
            leases
                .iter()
                .filter(move |lease| label(lease, GROUP_LABEL) == &*self.group && label(lease, ROLE_LABEL) == role)
        };
        let count = with_role(ROLE_SHARD_COUNT).find(|lease| name(lease) == self.names.group());
        let shards = count.and_then(|lease| annotation(lease, SHARDS_ANNOTATION)?.parse().ok());
        let shards = shards.filter(|shards| (1..=MAX_SHARDS).contains(shards));
        let records = with_role(ROLE_SHARD).chain(with_role(ROLE_PART));
        GroupSnapshot {
            shards,
            records: records.filter_map(|lease| self.decode_record(lease, shards)).collect(),
            workers: with_role(ROLE_WORKER).filter_map(decode_heartbeat).collect(),
        }
    }

    fn decode_record(&self, lease: &Lease, shards: Option<u32>) -> Option<(LeaseId, Record)> {
        let id = self.names.id(name(lease)).filter(|id| role_of(*id) == label(lease, ROLE_LABEL))?;
        let shards = if matches!(self.names, RecordNames::Single(_)) { Some(1) } else { shards };
        let range = annotation(lease, SELECTOR).and_then(|range| range.parse::<Range>().ok());
        let part = annotation(lease, PART_ANNOTATION).and_then(|part| part.parse().ok());
        // A lease that covers other keys than its name implies would fence off every write, so it counts as free.
        let is_consistent = shards.is_none_or(|shards| range == Range::for_shard(id.shard, shards)) && part == id.part;
        let layout = |split: &str| split.parse().map_or(Layout::Merging, Layout::Split);
        let spec = lease.spec.clone().unwrap_or_default();
        let record = Record {
            holder: spec.holder_identity.filter(|_| is_consistent).unwrap_or_default().into(),
            epoch: lease.revision(),
            layout: annotation(lease, SPLIT_ANNOTATION).map_or(Layout::Whole, layout),
            acquired_at: spec.acquire_time.map(|time| time.0),
            keys: annotation(lease, KEYS_ANNOTATION).and_then(|keys| keys.parse().ok()).unwrap_or_default(),
            transitions: spec.lease_transitions.unwrap_or_default(),
        };
        Some((id, record))
    }
}

fn decode_heartbeat(lease: &Lease) -> Option<(Arc<str>, Heartbeat)> {
    let id = name(lease).strip_prefix(WORKER_PREFIX)?;
    let spec = lease.spec.clone().unwrap_or_default();
    // A worker's Lease is looked up and deleted by its name, so a holder that does not match the name is ignored.
    let worker =
        spec.holder_identity.as_deref().filter(|holder| worker_lease_name(holder) == name(lease)).unwrap_or(id);
    let heartbeat = Heartbeat {
        revision: lease.revision(),
        duration: duration(spec.lease_duration_seconds),
        keys: Arc::new(annotation(lease, KEYS_ANNOTATION).map(parse_keys).unwrap_or_default()),
        controller_set: annotation(lease, CONTROLLER_SET_ANNOTATION).unwrap_or_default().into(),
        created_at: lease.metadata.creation_timestamp.as_ref().map(|time| time.0),
    };
    Some((worker.into(), heartbeat))
}

fn role_of(id: LeaseId) -> &'static str {
    if id.part.is_some() { ROLE_PART } else { ROLE_SHARD }
}

/// A worker's Lease is named by the random part of its identity.
pub(super) fn worker_lease_name(worker: &str) -> String {
    let id = worker.rsplit_once('_').map_or(worker, |(_, id)| id);
    format!("{WORKER_PREFIX}{id}")
}

pub(super) fn name(lease: &Lease) -> &str {
    lease.metadata.name.as_deref().unwrap_or_default()
}

fn label<'a>(lease: &'a Lease, name: &str) -> &'a str {
    lease.metadata.labels.as_ref().and_then(|labels| labels.get(name)).map_or("", String::as_str)
}

fn annotation<'a>(lease: &'a Lease, name: &str) -> Option<&'a str> {
    lease.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

pub(super) fn seconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_secs().max(1)).unwrap_or(i32::MAX)
}

/// A Lease's duration.
pub(super) fn duration(seconds: Option<i32>) -> Duration {
    Duration::from_secs(seconds.and_then(|seconds| u64::try_from(seconds).ok()).unwrap_or(0))
}

/// Shortens a name to a valid label value.
fn label_value(name: &str) -> String {
    let short: String = name.chars().take(63).collect();
    short.trim_end_matches(['-', '.', '_']).to_owned()
}

fn format_keys(keys: &KeyCounts) -> String {
    let pairs: Vec<String> = keys.iter().map(|(shard, keys)| format!("{shard}={keys}")).collect();
    pairs.join(" ")
}

fn parse_keys(text: &str) -> KeyCounts {
    let pair = |pair: &str| {
        let (shard, keys) = pair.split_once('=')?;
        Some((shard.parse().ok()?, keys.parse().ok()?))
    };
    text.split(' ').filter_map(pair).collect()
}
