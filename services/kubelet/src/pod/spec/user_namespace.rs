//! User namespaces (`hostUsers: false`): each Pod gets a range of host IDs of its own.
//!
//! The only record of an allocation is the file `userns` in the Pod's directory, in upstream's format. It therefore
//! survives a restart of the kubelet, and is released when the directory is removed.

use crate::error::{Error, Result};
use crate::volumes::VolumeRoot;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{ErrorKind, Write as _};
use std::ops::Range;
use std::path::Path;
use trireme_proto::runtime::v1 as pb;

const RECORD_FILE: &str = "userns";
const IDS_PER_POD: u32 = 1 << 16;
/// All blocks of [`IDS_PER_POD`] IDs except the host's own, and the last, which holds the invalid ID -1.
const ALL_BLOCKS: Range<u32> = 1..u32::MAX / IDS_PER_POD;

/// Keeps two workers from choosing the same block.
static ALLOCATION: Mutex<()> = Mutex::new(());

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    uid_mappings: [Mapping; 1],
    gid_mappings: [Mapping; 1],
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mapping {
    host_id: u32,
    container_id: u32,
    length: u32,
}

impl Record {
    fn from_block(block: u32) -> Self {
        let mapping = Mapping { host_id: block * IDS_PER_POD, container_id: 0, length: IDS_PER_POD };
        Self { uid_mappings: [mapping], gid_mappings: [mapping] }
    }

    fn uses(&self, block: u32) -> bool {
        let [Mapping { host_id, length, .. }] = self.uid_mappings;
        (host_id / IDS_PER_POD..host_id.saturating_add(length).div_ceil(IDS_PER_POD)).contains(&block)
    }

    fn to_cri(&self) -> pb::UserNamespace {
        let convert = |[Mapping { host_id, container_id, length }]: [Mapping; 1]| {
            vec![pb::IdMapping { host_id, container_id, length }]
        };
        let mode = pb::NamespaceMode::Pod.into();
        pb::UserNamespace { mode, uids: convert(self.uid_mappings), gids: convert(self.gid_mappings) }
    }
}

/// The error for a runtime handler that cannot create user namespaces.
pub(crate) fn unsupported(handler: &str) -> Error {
    let runtime = if handler.is_empty() { "runtime".to_owned() } else { format!("RuntimeClass handler \"{handler}\"") };
    Error::Pod(format!("can't set `spec.hostUsers: false`, {runtime} does not support user namespaces"))
}

/// The user namespace of a Pod, which is allocated on first use. Blocks.
pub(crate) fn get_or_allocate(root: &VolumeRoot, uid: &str) -> Result<pb::UserNamespace> {
    let read_id_file = |path| read_optional(Path::new(path)).map(Option::unwrap_or_default);
    allocate_in(root, uid, allowed_blocks(&read_id_file("/etc/subuid")?, &read_id_file("/etc/subgid")?)?)
}

fn allocate_in(root: &VolumeRoot, uid: &str, blocks: Range<u32>) -> Result<pb::UserNamespace> {
    let _exclusive = ALLOCATION.lock();
    if let Some(record) = read(root, uid)? {
        return Ok(record.to_cri());
    }
    let others: Vec<Record> =
        root.pods().iter().filter_map(|uid| read(root, uid).transpose()).collect::<Result<_>>()?;
    // Starting from a hash makes it unlikely that nodes on one machine choose the same block.
    let mut hasher = DefaultHasher::new();
    uid.hash(&mut hasher);
    let start = blocks.start + hasher.finish() as u32 % (blocks.end - blocks.start);
    let mut candidates = (start..blocks.end).chain(blocks.start..start);
    let block = candidates.find(|block| !others.iter().any(|other| other.uses(*block)));
    let block = block.ok_or_else(|| Error::Pod("could not find an empty slot to allocate a user namespace".into()))?;
    let record = Record::from_block(block);
    root.make_pod_dirs(uid)?;
    let dir = root.pod_dir(uid);
    write(&dir, &record).map_err(|error| Error::io("write", dir.join(RECORD_FILE), error))?;
    Ok(record.to_cri())
}

/// The subordinate IDs of the user `kubelet`, or all IDs if it has none.
fn allowed_blocks(subuid: &str, subgid: &str) -> Result<Range<u32>> {
    fn entries(file: &str) -> Vec<&str> {
        file.lines().filter_map(|line| line.trim().strip_prefix("kubelet:")).collect()
    }
    let invalid =
        |reason: &str| Error::Pod(format!("invalid entry for kubelet in /etc/subuid and /etc/subgid: {reason}"));
    let entry = match (entries(subuid).as_slice(), entries(subgid).as_slice()) {
        ([], []) => return Ok(ALL_BLOCKS),
        ([uids], [gids]) if uids == gids => *uids,
        _ => return Err(invalid("both files must have the same single range")),
    };
    let to_blocks = |ids: &str| {
        let ids = ids.parse::<u32>().ok().filter(|ids| *ids > 0 && ids.is_multiple_of(IDS_PER_POD))?;
        Some(ids / IDS_PER_POD)
    };
    let range = entry.split_once(':').and_then(|(first, count)| to_blocks(first).zip(to_blocks(count)));
    let (first, count) = range.ok_or_else(|| invalid("the first ID and the count must be multiples of 65536"))?;
    let blocks = first..(first + count).min(ALL_BLOCKS.end);
    if blocks.is_empty() { Err(invalid("the first ID is too large")) } else { Ok(blocks) }
}

fn read(root: &VolumeRoot, uid: &str) -> Result<Option<Record>> {
    let path = root.pod_dir(uid).join(RECORD_FILE);
    let record = read_optional(&path)?.map(|text| serde_json::from_str(&text)).transpose();
    record.map_err(|error| Error::Pod(format!("invalid user namespace mappings file {}: {error}", path.display())))
}

fn read_optional(path: &Path) -> Result<Option<String>> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(Error::io("read", path, error)),
    }
}

/// Writes the record atomically and durably.
fn write(dir: &Path, record: &Record) -> std::io::Result<()> {
    let temporary = dir.join(".userns.tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(record)?)?;
    file.sync_all()?;
    std::fs::rename(temporary, dir.join(RECORD_FILE))?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_id(root: &VolumeRoot, uid: &str) -> Result<u32> {
        allocate_in(root, uid, 2..4).map(|namespace| namespace.uids[0].host_id)
    }

    #[test]
    fn ranges_are_distinct_and_last_as_long_as_the_pod_directory() {
        let dir = tempfile::tempdir().unwrap();
        let root = VolumeRoot::open(dir.path()).unwrap();
        let (a, b) = (first_id(&root, "a").unwrap(), first_id(&root, "b").unwrap());
        assert_eq!((a.min(b), a.max(b)), (131_072, 196_608));

        let restarted = VolumeRoot::open(dir.path()).unwrap();
        assert_eq!(first_id(&restarted, "a").unwrap(), a);
        let exhausted = first_id(&restarted, "c").unwrap_err();
        assert_eq!(exhausted.to_string(), "could not find an empty slot to allocate a user namespace");
        restarted.tear_down("b").unwrap();
        assert_eq!(first_id(&restarted, "c").unwrap(), b);
    }

    #[test]
    fn records_of_the_upstream_kubelet_are_respected() {
        let dir = tempfile::tempdir().unwrap();
        let root = VolumeRoot::open(dir.path()).unwrap();
        root.make_pod_dirs("old").unwrap();
        let mapping = serde_json::json!([{"hostId": 131_072, "containerId": 0, "length": 131_072}]);
        let record = serde_json::json!({"uidMappings": mapping, "gidMappings": mapping});
        std::fs::write(root.pod_dir("old").join(RECORD_FILE), record.to_string()).unwrap();
        assert_eq!(first_id(&root, "old").unwrap(), 131_072);
        assert!(first_id(&root, "new").is_err(), "the old Pod has both blocks");
    }

    #[test]
    fn subordinate_ids_limit_the_range() {
        let blocks_for = |file: &str| allowed_blocks(file, file).ok();
        assert_eq!(blocks_for("alice:100000:65536\n"), Some(1..65535));
        assert_eq!(blocks_for("alice:100000:65536\nkubelet:65536:7208960\n"), Some(1..111));
        for invalid in ["kubelet:0:65536", "kubelet:100000:65536", "kubelet:65536", "kubelet:4294901760:65536"] {
            assert_eq!(blocks_for(invalid), None, "{invalid}");
        }
        assert!(allowed_blocks("kubelet:65536:65536", "").is_err());
    }
}
