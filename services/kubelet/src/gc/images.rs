//! Decides which images to remove: those unused for too long, then the least recently used until there is room.

use crate::config::ImageGcPolicy;
use crate::stats::model::Filesystem;
use std::collections::{HashMap, HashSet};
use std::time::Instant;
use trireme_proto::runtime::v1 as pb;

/// The runtime's images, and the references that containers, image volumes and sandboxes hold on them.
pub(super) struct Inventory {
    pub(super) images: Vec<pb::Image>,
    /// IDs, tags or digests: runtimes differ in which they report.
    pub(super) in_use: HashSet<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Removal {
    pub(super) id: String,
    pub(super) size: u64,
    /// `age` or `space`: the value of the metric's `reason` label.
    pub(super) reason: &'static str,
}

#[derive(Debug, Clone, Copy)]
struct Record {
    first_seen: Instant,
    last_used: Option<Instant>,
}

/// When each image was first seen and last used. As upstream, it is reset when the kubelet restarts.
#[derive(Debug, Default)]
pub(super) struct History {
    records: HashMap<String, Record>,
}

impl History {
    /// Records the inventory, and returns the removals that free `bytes_to_free` as far as that is possible.
    pub(super) fn plan(
        &mut self,
        inventory: &Inventory,
        policy: &ImageGcPolicy,
        bytes_to_free: u64,
        now: Instant,
    ) -> Vec<Removal> {
        let mut unused = self.record(inventory, now);
        unused.sort_by_key(|(_, record)| (record.last_used, record.first_seen));
        let is_expired = |record: &Record| {
            policy.max_age.is_some_and(|max_age| now - record.last_used.unwrap_or(record.first_seen) > max_age)
        };
        let (expired, recent): (Vec<_>, Vec<_>) = unused.into_iter().partition(|(_, record)| is_expired(record));
        let removal = |image: &pb::Image, reason| Removal { id: image.id.clone(), size: image.size, reason };
        let mut removals: Vec<Removal> = expired.into_iter().map(|(image, _)| removal(image, "age")).collect();
        let mut freed: u64 = removals.iter().map(|removal| removal.size).sum();
        for (image, record) in recent {
            // A new image may have just been pulled for a container that does not exist yet.
            if freed < bytes_to_free && now - record.first_seen >= policy.min_age {
                freed += image.size;
                removals.push(removal(image, "space"));
            }
        }
        removals
    }

    /// Returns the images that are neither in use nor pinned.
    fn record<'a>(&mut self, inventory: &'a Inventory, now: Instant) -> Vec<(&'a pb::Image, Record)> {
        let previous = std::mem::take(&mut self.records);
        let mut unused = Vec::new();
        for image in &inventory.images {
            let mut record = previous.get(&image.id).copied().unwrap_or(Record { first_seen: now, last_used: None });
            let mut references = std::iter::once(&image.id).chain(&image.repo_tags).chain(&image.repo_digests);
            if references.any(|reference| inventory.in_use.contains(reference)) {
                record.last_used = Some(now);
            } else if !image.pinned {
                unused.push((image, record));
            }
            self.records.insert(image.id.clone(), record);
        }
        unused
    }
}

/// The bytes to free to get from above the high threshold down to the low one.
pub(super) fn bytes_to_free(fs: &Filesystem, policy: &ImageGcPolicy) -> u64 {
    if policy.high_percent == 100 || used_percent(fs) < policy.high_percent {
        return 0;
    }
    (fs.capacity_bytes.saturating_mul(100 - policy.low_percent) / 100).saturating_sub(fs.available_bytes)
}

/// The message of the `FreeDiskSpaceFailed` event.
pub(super) fn shortfall_message(fs: &Filesystem, freed: u64) -> String {
    let (unit, shift) = if fs.capacity_bytes >= 1 << 40 { ("TiB", 40) } else { ("GiB", 30) };
    let capacity = fs.capacity_bytes as f64 / (1_u64 << shift) as f64;
    format!(
        "Insufficient free disk space on the node's image filesystem ({}% of {capacity:.1} {unit} used). \
         Failed to free sufficient space by deleting unused images (freed {freed} bytes). \
         Investigate disk usage, as it could be used by active images, logs, volumes, or other data.",
        used_percent(fs)
    )
}

fn used_percent(fs: &Filesystem) -> u64 {
    let free_percent = fs.available_bytes.saturating_mul(100).checked_div(fs.capacity_bytes);
    100 - free_percent.unwrap_or(100).min(100)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const MINUTE: Duration = Duration::from_secs(60);
    const POLICY: ImageGcPolicy =
        ImageGcPolicy { high_percent: 85, low_percent: 80, min_age: Duration::from_secs(120), max_age: None };

    /// Images of 10 bytes each, tagged `ID:1`.
    fn inventory(ids: &[&str], in_use: &[&str]) -> Inventory {
        let image = |id: &&str| pb::Image {
            id: id.to_string(),
            repo_tags: vec![format!("{id}:1")],
            size: 10,
            pinned: *id == "pinned",
            ..pb::Image::default()
        };
        Inventory { images: ids.iter().map(image).collect(), in_use: in_use.iter().map(|id| id.to_string()).collect() }
    }

    fn ids(removals: Vec<Removal>) -> Vec<String> {
        removals.into_iter().map(|removal| format!("{} {}", removal.id, removal.reason)).collect()
    }

    #[test]
    fn removes_least_recently_used_images_until_enough_is_free() {
        let (mut history, start) = (History::default(), Instant::now());
        let all = ["recent", "earlier", "never", "pinned", "by-id", "by-tag", "young"];
        assert_eq!(history.plan(&inventory(&all[..6], &["earlier"]), &POLICY, 0, start), []);
        assert_eq!(history.plan(&inventory(&all, &["recent"]), &POLICY, 0, start + 4 * MINUTE), []);
        let mut plan =
            |bytes| history.plan(&inventory(&all, &["by-id", "by-tag:1"]), &POLICY, bytes, start + 5 * MINUTE);
        assert_eq!(ids(plan(11)), ["never space", "earlier space"]);
        assert_eq!(ids(plan(u64::MAX)), ["never space", "earlier space", "recent space"]);
    }

    #[test]
    fn an_image_expires_after_its_last_use() {
        let (mut history, start) = (History::default(), Instant::now());
        let policy = ImageGcPolicy { max_age: Some(10 * MINUTE), ..POLICY };
        let mut plan = |in_use: &[&str], minutes: u32| {
            ids(history.plan(&inventory(&["a", "b", "pinned"], in_use), &policy, 0, start + minutes * MINUTE))
        };
        assert!(plan(&[], 0).is_empty() && plan(&["b"], 5).is_empty());
        assert_eq!(plan(&[], 11), ["a age"]);
        assert_eq!(plan(&[], 16), ["a age", "b age"]);
    }

    #[test]
    fn collection_starts_at_the_high_threshold_and_aims_for_the_low_one() {
        let free = |available_bytes| Filesystem { capacity_bytes: 1000, available_bytes, ..Filesystem::default() };
        assert_eq!([160, 150, 0].map(|available| bytes_to_free(&free(available), &POLICY)), [0, 50, 200]);
        assert_eq!(bytes_to_free(&free(0), &ImageGcPolicy { high_percent: 100, ..POLICY }), 0);
        assert_eq!(bytes_to_free(&Filesystem::default(), &POLICY), 0);
    }
}
