//! The checkpoints that undo resets: each is taken before its reset changes anything, and expires by itself.
//!
//! A test suite that is aimed at the wrong cluster resets it many times, and only the state before the first of those
//! resets is worth having. So the first checkpoint of a series does not make room for the later ones.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use trireme_machinery::status::Status;
use trireme_machinery::{meta, tree};
use trireme_testing::API_VERSION;

use super::archive;
use super::checkpoint::{self, MAX_TOTAL_BYTES};
use super::reset_volumes;
use crate::pipeline::Engine;
use crate::storage::codec;
use crate::storage::txn::{Change, Guard};
use crate::types::{Context, Objects};

/// On a Reset and on the Checkpoint that undoes it: [`FIRST`] or [`LATER`] in its series.
const SERIES_LABEL: &str = "testing.trireme.dev/undo";
const FIRST: &str = "first";
const LATER: &str = "later";
/// A reset after this pause starts a new series.
const SERIES_GAP: SignedDuration = SignedDuration::from_mins(10);
/// How many checkpoints stay for each value of [`SERIES_LABEL`].
const MAX_COUNT: usize = 3;
const MAX_AGE: SignedDuration = SignedDuration::from_hours(7 * 24);

/// Records in a new Reset which Checkpoint will undo it.
pub(super) fn announce(reset: &mut Value, previous: Option<&Value>, now: Timestamp) {
    let previous = previous.filter(|previous| name(previous).is_some() && previous["status"]["phase"] == "Complete");
    let is_later = previous.and_then(meta::creation_timestamp).is_some_and(|at| now.duration_since(at) < SERIES_GAP);
    meta::set_label(reset, SERIES_LABEL, if is_later { LATER } else { FIRST });
    reset["status"]["undoCheckpoint"] = json!(format!("before-reset-{:.8}", meta::uid(reset)));
}

/// The name of the Checkpoint that undoes a Reset.
pub(super) fn name(reset: &Value) -> Option<&str> {
    reset["status"]["undoCheckpoint"].as_str()
}

pub(super) fn is_automatic(checkpoint: &Value) -> bool {
    meta::label(checkpoint, SERIES_LABEL).is_some()
}

/// The automatic checkpoints that are beyond a limit.
pub(super) fn expired(checkpoints: &[Value], now: Timestamp) -> Vec<&Value> {
    let is_later = |checkpoint: &Value| meta::label(checkpoint, SERIES_LABEL) == Some(LATER);
    let mut ranked = Vec::from_iter(checkpoints.iter().filter(|checkpoint| is_automatic(checkpoint)));
    ranked.sort_by_key(|checkpoint| std::cmp::Reverse(checkpoint["status"]["revision"].as_i64()));
    let mut counts = [0; 2];
    let mut sizes = [0; 2];
    ranked.retain(|checkpoint| {
        let class = usize::from(is_later(checkpoint));
        counts[class] += 1;
        sizes[class] += checkpoint["status"]["bytes"].as_u64().unwrap_or_default();
        let is_old = meta::creation_timestamp(checkpoint).is_some_and(|at| now.duration_since(at) > MAX_AGE);
        is_old || counts[class] > MAX_COUNT || sizes[class] > MAX_TOTAL_BYTES
    });
    ranked
}

fn check_size(bytes: usize) -> Result<(), Status> {
    let detail = format!("it would have {} MiB, and the limit is {}", bytes >> 20, MAX_TOTAL_BYTES >> 20);
    if bytes as u64 > MAX_TOTAL_BYTES { Err(refusal(&detail)) } else { Ok(()) }
}

fn refusal(detail: &str) -> Status {
    super::reset_fence::conflict(&format!(
        "nothing was reset, because the checkpoint that would undo it cannot be saved: {detail}. To lose the current \
         objects and volumes, set spec.discard or pass --discard"
    ))
}

impl Engine {
    /// Saves the state at the start of a running Reset, unless that is done. Servers that do so at once write the same
    /// bytes.
    pub(super) async fn save_for_undo(&self, context: &Context, reset: &Value, running: &Guard) -> Result<(), Status> {
        let Some((name, kind)) = name(reset).zip(self.testing.checkpoints.as_ref()) else { return Ok(()) };
        match Objects::get(self, kind, "", name).await {
            Err(error) if error.is_not_found() => {}
            found => return found.map(drop),
        }
        let (objects, _) = self.scan_objects(running.revision).await?;
        let count = objects.len();
        let bytes = archive::encode(&objects.into_iter().map(|(key, kv)| (key, kv.value)).collect());
        check_size(bytes.len())?;
        let written = self.archive().write(meta::uid(reset), &bytes).await.map_err(Status::from);
        written.map_err(|error| if error.is_timeout() { error } else { refusal(&error.message) })?;
        let checkpoint = json!({
            "apiVersion": API_VERSION,
            "kind": kind.kind,
            "metadata": {
                "name": name,
                "uid": meta::uid(reset),
                "generation": 1,
                "creationTimestamp": tree::text(reset, &["metadata", "creationTimestamp"]),
                "labels": {SERIES_LABEL: meta::label(reset, SERIES_LABEL)},
            },
            "status": {"revision": running.revision, "objects": count, "bytes": bytes.len()},
        });
        let key = self.key(kind, "", name);
        let value = Some(self.encryption.encrypt(&checkpoint::resource(), &key, codec::value(&checkpoint))?);
        let change = Change { key, expected_revision: Some(0), value, lease: 0, cause: None };
        self.commit_reset(context, vec![change], Some(running)).await.map(drop)
    }

    /// Lets provisioners delete the volumes that were retained for a Checkpoint that is gone, and that no other one needs.
    pub(super) async fn release_retained_volumes(&self) -> Result<(), Status> {
        let kinds = self.testing.checkpoints.as_ref().zip(self.cache.codec("persistentvolumes"));
        // Only a reset retains volumes.
        let Some((checkpoints, codec)) = kinds.filter(|_| self.reset_revision() > Some(0)) else { return Ok(()) };
        // Read first, because a volume is retained after its Checkpoint is created.
        let volumes = Objects::list(self, &codec.kind, "").await?;
        let existing = Objects::list(self, checkpoints, "").await?;
        let existing = BTreeSet::from_iter(existing.iter().map(|checkpoint| &*checkpoint.name));
        let mut orphans = BTreeMap::new();
        for volume in volumes.iter().map(|volume| volume.value()) {
            if reset_volumes::retained_for(&volume).is_some_and(|name| !existing.contains(name)) {
                orphans.insert(self.key(&codec.kind, "", meta::name(&volume)), volume);
            }
        }
        let successors = self.checkpoints_that_need(&orphans, &existing).await?;
        for (key, volume) in &orphans {
            let Some(gone) = reset_volumes::retained_for(volume) else { continue };
            let name = meta::name(volume);
            let successor = successors.get(key);
            let mut release = |current: &mut Value| {
                if reset_volumes::retained_for(current) != Some(gone) {
                    return Ok(());
                }
                if let Some(successor) = successor {
                    meta::set_annotation(current, reset_volumes::RETAINED_FOR, successor);
                } else {
                    reset_volumes::stop_retaining(current);
                }
                Ok(())
            };
            Objects::update(self, &Context::internal("apiserver"), &codec.kind, "", name, "", &mut release).await?;
            if successor.is_none() {
                tracing::info!(volume = name, checkpoint = gone, "released a volume that a reset had retained");
            }
        }
        Ok(())
    }

    /// Maps the key of each volume to one of these Checkpoints in which it is in use, if there is one. Reads each
    /// Checkpoint at most once.
    async fn checkpoints_that_need(
        &self,
        volumes: &BTreeMap<String, Value>,
        names: &BTreeSet<&str>,
    ) -> Result<BTreeMap<String, String>, Status> {
        let mut found = BTreeMap::<String, String>::new();
        for name in names {
            if found.len() == volumes.len() {
                break;
            }
            let (_, contents) = self.read_checkpoint(name).await?;
            for key in volumes.keys() {
                let Some(stored) = contents.get(key).filter(|_| !found.contains_key(key)) else { continue };
                if !self.parse_stored(key, stored).await.is_ok_and(|volume| reset_volumes::is_leaving(&volume)) {
                    found.insert(key.clone(), (*name).to_owned());
                }
            }
        }
        Ok(found)
    }

    /// A Reset whose Checkpoint was deleted ends its series.
    pub(super) async fn if_reversible(&self, reset: Option<Value>) -> Result<Option<Value>, Status> {
        let (Some(kind), Some(name)) = (self.testing.checkpoints.as_ref(), reset.as_ref().and_then(name)) else {
            return Ok(None);
        };

        let exists = exists(Objects::get(self, kind, "", name).await)?;
        Ok(if exists { reset } else { None })
    }
}

/// A read that fails does not show that a Checkpoint was deleted. A new series could evict one that is still needed.
fn exists<T>(read: Result<T, Status>) -> Result<bool, Status> {
    match read {
        Ok(_) => Ok(true),
        Err(status) if status.is_not_found() => Ok(false),
        Err(status) => Err(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_not_found_means_that_a_checkpoint_was_deleted() {
        let not_found = serde_json::from_value(json!({"reason": "NotFound", "code": 404})).unwrap();
        assert_eq!(exists(Ok(())), Ok(true));
        assert_eq!(exists::<()>(Err(not_found)), Ok(false));
        exists::<()>(Err(Status::internal("the store is unavailable"))).unwrap_err();
    }

    /// Resets at these minutes, and returns the minutes of the checkpoints that are left.
    fn survivors(minutes: impl IntoIterator<Item = i64>, mebibytes: u64) -> Vec<i64> {
        let mut checkpoints = vec![json!({"metadata": {"creationTimestamp": "1960-01-01T00:00:00Z"}})];
        for minute in minutes {
            let now = Timestamp::from_second(60 * minute).unwrap();
            let status = json!({"revision": minute, "bytes": mebibytes << 20, "phase": "Complete"});
            let mut next = json!({"metadata": {"creationTimestamp": now.to_string()}, "status": status});
            announce(&mut next, checkpoints.last(), now);
            checkpoints.push(next);
            let gone = Vec::from_iter(expired(&checkpoints, now).into_iter().cloned());
            checkpoints.retain(|checkpoint| !gone.contains(checkpoint));
        }
        assert!(!is_automatic(&checkpoints[0]), "a user's checkpoint never expires");
        checkpoints.iter().filter_map(|checkpoint| checkpoint["status"]["revision"].as_i64()).collect()
    }

    #[test]
    fn the_state_before_a_series_of_resets_outlives_the_series() {
        assert_eq!(survivors(0..100, 1), [0, 97, 98, 99]);
        assert_eq!(survivors(0..100, 200), [0, 99]);
        assert_eq!(survivors([0, 60, 120, 180, 181], 1), [60, 120, 180, 181]);
        assert_eq!(survivors([0, 1, 8 * 24 * 60], 1), [8 * 24 * 60]);
    }

    #[test]
    fn a_state_that_is_too_large_to_save_is_refused() {
        assert!(check_size(256 << 20).is_ok());
        assert!(check_size(257 << 20).unwrap_err().message.contains("--discard"));
    }
}
