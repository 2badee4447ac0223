//! Which container has which devices: one file for each container and resource, in its Pod's directory.
//!
//! These files are the only record. They outlive the kubelet, and are removed once the Pod's
//! containers have stopped, so a device is never given to two Pods.

use crate::error::{Error, Result};
use crate::files::write_durably;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) pod_uid: String,
    pub(crate) container: String,
    pub(crate) resource: String,
    pub(crate) devices: BTreeSet<String>,
    /// An init container that runs to completion passes its devices on to the Pod's later containers.
    pub(super) is_reusable: bool,
    /// The plugin's `ContainerAllocateResponse` in base64, once it has sent one.
    pub(super) response: Option<String>,
}

impl Record {
    /// Blocks.
    pub(super) fn write(&self, pods: &Path) -> Result<()> {
        let directory = pods.join(&self.pod_uid).join("devices");
        // A reservation that finishes after its Pod was removed must not bring the Pod's directory back.
        match fs::create_dir(&directory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                return Err(Error::io("create", directory, error));
            }
            _ => {}
        }
        // A resource's name may be longer than a file's.
        let digest = URL_SAFE_NO_PAD.encode(Sha256::digest(&self.resource));
        let file = directory.join(format!("{}~{digest}.json", self.container));
        write_durably(&file, self)
    }

    pub(super) fn is_for_same_request(&self, other: &Self) -> bool {
        (&self.pod_uid, &self.container, &self.resource) == (&other.pod_uid, &other.container, &other.resource)
    }
}

/// Frees the devices of a Pod. Blocks.
pub(super) fn remove(pods: &Path, uid: &str) -> Result<()> {
    let files = entries(&pods.join(uid).join("devices"))?;
    files.iter().try_for_each(|file| fs::remove_file(file).map_err(|error| Error::io("remove", file, error)))
}

/// The records of all Pods. One that cannot be read fails the call, since its devices would look free. Blocks.
pub(super) fn read_all(pods: &Path) -> Result<Vec<Record>> {
    let mut records = Vec::new();
    for pod in entries(pods)? {
        for file in entries(&pod.join("devices"))?.iter().filter(|file| file.extension().is_some_and(|it| it == "json"))
        {
            match fs::read(file).and_then(|json| Ok(serde_json::from_slice(&json)?)) {
                Ok(record) => records.push(record),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(Error::io("read", file, error)),
            }
        }
    }
    Ok(records)
}

fn entries(directory: &Path) -> Result<Vec<PathBuf>> {
    match fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(Vec::new()),
        result => result.map_err(|error| Error::io("read", directory, error)),
    }
}

/// The healthy devices that a container may get.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Candidates {
    /// Those of its Pod's earlier init containers. They go first, since the Pod was admitted on that assumption.
    pub(super) reusable: Vec<String>,
    pub(super) free: Vec<String>,
}

impl Candidates {
    pub(super) fn new<'a>(healthy: impl Iterator<Item = &'a String>, records: &[Record], request: &Record) -> Self {
        let mut candidates = Self::default();
        for id in healthy {
            let holders =
                Vec::from_iter(records.iter().filter(|it| it.resource == request.resource && it.devices.contains(id)));
            if holders.is_empty() {
                candidates.free.push(id.clone());
            } else if holders.iter().all(|holder| holder.pod_uid == request.pod_uid && holder.is_reusable) {
                candidates.reusable.push(id.clone());
            }
        }
        candidates
    }

    /// Picks `count` of them, with the plugin's `preferred` ones if they are free. `None` if there are too few.
    pub(super) fn pick(&self, count: usize, preferred: &[String]) -> Option<BTreeSet<String>> {
        let mut picked = BTreeSet::new();
        for id in self.reusable.iter().chain(preferred.iter().filter(|id| self.free.contains(id))).chain(&self.free) {
            if picked.len() < count {
                picked.insert(id.clone());
            }
        }
        (picked.len() == count).then_some(picked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(pod: &str, container: &str, devices: &str) -> Record {
        Record {
            pod_uid: pod.into(),
            container: container.into(),
            resource: "example.com/gpu".into(),
            devices: devices.chars().map(String::from).collect(),
            is_reusable: container == "init",
            response: None,
        }
    }

    #[test]
    fn the_longest_names_can_be_stored() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("p")).unwrap();
        let resource = format!("{}/{}", "a".repeat(253), "b".repeat(63));
        let record = Record { resource, ..record("p", &"c".repeat(63), "a") };
        record.write(directory.path()).unwrap();
        assert_eq!(read_all(directory.path()).unwrap(), [record]);
    }

    #[test]
    fn only_a_pods_own_init_containers_share_devices() {
        let directory = tempfile::tempdir().unwrap();
        for record in [record("p", "init", "ab"), record("p", "sidecar", "a"), record("q", "init", "c")] {
            fs::create_dir_all(directory.path().join(&record.pod_uid)).unwrap();
            record.write(directory.path()).unwrap();
        }
        let (records, healthy) = (read_all(directory.path()).unwrap(), ["a", "b", "c", "d", "e"].map(String::from));
        let pick = |pod, count, preferred: &str| {
            let preferred = Vec::from_iter(preferred.chars().map(String::from));
            let candidates = Candidates::new(healthy.iter(), &records, &record(pod, "app", ""));
            candidates.pick(count, &preferred).map(String::from_iter)
        };
        assert_eq!(pick("p", 2, ""), Some("bd".into()));
        assert_eq!(pick("r", 1, "cee"), Some("e".into()));
        assert_eq!(pick("r", 3, "abc"), None);

        fs::write(directory.path().join("q/devices/broken.json"), "{").unwrap();
        assert!(read_all(directory.path()).unwrap_err().to_string().contains("broken.json"));
    }
}
