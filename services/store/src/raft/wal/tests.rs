//! Tests of torn writes, corruption, rotation and missing files.

use super::super::frame::{FILE_HEADER_LEN, FRAME_HEADER_LEN, SECTOR_BYTES};
use super::super::snapshot_store::DamagedSnapshot;
use super::super::types::{Vote, log_id};
use super::files::file_numbers;
use super::*;

/// Opens a log as if a snapshot covered all purged entries.
fn open(dir: &Path) -> Result<(Wal, Contents)> {
    let snapshot = log_id(1, 1, u64::MAX);
    Wal::open(dir, (!file_numbers(dir)?.is_empty()).then_some(snapshot), &[])
}

fn entry(index: u64) -> pb::Entry {
    let leader = pb::Leader { term: 1, node_id: 1 };
    pb::Entry { log_id: Some(pb::LogId { leader: Some(leader), index }), payload: None }
}

fn frame(indexes: impl IntoIterator<Item = u64>) -> pb::LogFrame {
    pb::LogFrame { entries: indexes.into_iter().map(entry).collect(), ..Default::default() }
}

/// Makes the next write rotate the log.
fn force_rotation(wal: &mut Wal) {
    wal.file.set_len(wal.size).unwrap();
    wal.size = MAX_FILE_BYTES;
}

fn indexes(contents: &Contents) -> Vec<u64> {
    contents.entries.iter().map(|e| e.log_id.index).collect()
}

#[test]
fn only_a_torn_write_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(dir.path()).unwrap();
    wal.write(&frame(1..=3)).unwrap();
    let intact_len = wal.size;
    wal.write(&frame(4..=5)).unwrap();
    let bytes = std::fs::read(file_path(dir.path(), 1)).unwrap();
    for cut in intact_len as usize..wal.size as usize {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(file_path(dir.path(), 1), &bytes[..cut]).unwrap();
        let (mut wal, contents) = open(dir.path()).unwrap();
        assert_eq!(indexes(&contents), [1, 2, 3], "cut at {cut}");
        wal.write(&frame([4])).unwrap();
        assert_eq!(indexes(&open(dir.path()).unwrap().1), [1, 2, 3, 4]);
    }
}

#[test]
fn a_write_into_the_padding_may_lose_any_of_its_sectors() {
    let dir = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(dir.path()).unwrap();
    wal.write(&frame([1])).unwrap();
    let start = wal.size as usize;
    wal.write(&frame(2..=150)).unwrap();
    let path = file_path(dir.path(), 1);
    let bytes = std::fs::read(&path).unwrap();
    assert_eq!(bytes.len(), start + PADDING_BYTES as usize);
    let sectors = (wal.size as usize).div_ceil(SECTOR_BYTES);
    for lost in 0..1 << sectors {
        let mut torn = bytes.clone();
        for sector in (0..sectors).filter(|sector| lost >> sector & 1 == 1) {
            torn[start.max(sector * SECTOR_BYTES)..(sector + 1) * SECTOR_BYTES].fill(0);
        }
        std::fs::write(&path, torn).unwrap();
        let last = if lost == 0 { 150 } else { 1 };
        open(dir.path()).unwrap().0.write(&frame([last + 1])).unwrap();
        assert_eq!(indexes(&open(dir.path()).unwrap().1), (1..=last + 1).collect::<Vec<_>>(), "{lost:b}");
    }
}

#[test]
fn a_rotated_file_has_no_padding() {
    let dir = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(dir.path()).unwrap();
    let large = |index, bytes: u64| {
        let proposals = vec![pb::Proposal { command: vec![1; bytes as usize].into(), ..Default::default() }];
        let entry = pb::Entry { payload: Some(pb::entry::Payload::Batch(pb::Batch { proposals })), ..entry(index) };
        pb::LogFrame { entries: vec![entry], ..Default::default() }
    };
    for frame in [large(1, MAX_FILE_BYTES - 1000), frame([2]), large(3, 1000), frame([4])] {
        wal.write(&frame).unwrap();
    }
    assert_eq!(file_numbers(dir.path()).unwrap(), [1, 2]);
    assert_eq!(indexes(&open(dir.path()).unwrap().1), [1, 2, 3, 4]);
}

#[test]
fn a_file_with_a_torn_header_is_recreated() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()).unwrap());
    let bytes = std::fs::read(file_path(dir.path(), 1)).unwrap();
    for cut in 0..bytes.len() {
        std::fs::write(file_path(dir.path(), 1), &bytes[..cut]).unwrap();
        let (mut wal, contents) = Wal::open(dir.path(), None, &[]).unwrap();
        assert!(contents.entries.is_empty());
        wal.write(&frame([1])).unwrap();
        assert_eq!(indexes(&open(dir.path()).unwrap().1), [1]);
    }
}

/// An initialized file with a damaged start holds acknowledged entries, so opening fails and the file remains.
#[test]
fn a_corrupt_start_of_the_last_file_is_rejected_and_nothing_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut wal, _) = Wal::open(dir.path(), None, &[]).unwrap();
    let first_frame = FILE_HEADER_LEN..wal.size as usize;
    for indexes in [0..=2, 3..=4, 5..=5] {
        wal.write(&frame(indexes)).unwrap();
    }
    let path = file_path(dir.path(), 1);
    let intact = std::fs::read(&path).unwrap();
    for flipped in (0..FILE_HEADER_LEN).chain(first_frame) {
        let mut bytes = intact.clone();
        bytes[flipped] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        let error = Wal::open(dir.path(), None, &[])
            .err()
            .unwrap_or_else(|| panic!("corruption of byte {flipped} was not detected"));
        assert!(error.to_string().contains("0000000000000001.wal"), "{error}");
        assert_eq!(std::fs::read(&path).unwrap(), bytes, "byte {flipped}");
    }
}

#[test]
fn an_uninitialized_file_is_removed_only_after_validation() {
    let dir = tempfile::tempdir().unwrap();
    let (mut wal, _) = Wal::open(dir.path(), None, &[]).unwrap();
    wal.write(&frame(0..=2)).unwrap();
    let partial = file_path(dir.path(), 3);
    for partial_bytes in [&[][..], &[0; 600], b"trireme-w"] {
        std::fs::write(&partial, partial_bytes).unwrap();
        let result = Wal::open(dir.path(), Some(log_id(1, 1, 9)), &[]);
        // The only fault is that file 2 is missing, which is not checked for an uninitialized file.
        assert!(result.is_ok() && !partial.exists());
    }
    std::fs::write(&partial, []).unwrap();
    std::fs::write(file_path(dir.path(), 1), b"something else that is long enough to have a head").unwrap();
    assert!(Wal::open(dir.path(), None, &[]).is_err() && partial.exists());
}

#[test]
fn corruption_before_valid_frames_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(dir.path()).unwrap();
    wal.write(&frame([1])).unwrap();
    let at = wal.size as usize;
    wal.write(&frame([2])).unwrap();
    wal.write(&frame([3])).unwrap();
    let path = file_path(dir.path(), 1);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[at + FRAME_HEADER_LEN] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let error = open(dir.path()).err().unwrap();
    assert!(error.to_string().contains("damaged"), "{error}");
}

#[test]
fn truncation_and_purge_persist_and_remove_old_files() {
    let dir = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(dir.path()).unwrap();
    wal.write(&frame(1..=5)).unwrap();
    let truncate = entry(4).log_id;
    wal.write(&pb::LogFrame { truncate, entries: vec![entry(4)], ..Default::default() }).unwrap();
    force_rotation(&mut wal);
    let vote = Some(pb::Vote { leader: Some(pb::Leader { term: 3, node_id: 7 }), committed: true });
    wal.write(&pb::LogFrame { vote, ..frame([5]) }).unwrap();
    assert_eq!(file_numbers(dir.path()).unwrap(), [1, 2]);
    wal.write(&pb::LogFrame { purged: entry(4).log_id, ..Default::default() }).unwrap();
    assert_eq!(file_numbers(dir.path()).unwrap(), [2]);
    let (_, contents) = open(dir.path()).unwrap();
    assert_eq!(indexes(&contents), [5]);
    assert_eq!(contents.purged.map(|id| id.index), Some(4));
    assert_eq!(contents.vote, Some(Vote::new_committed(3, 7)));
}

#[test]
fn purges_around_a_rotation_leave_no_gap() {
    let dir = tempfile::tempdir().unwrap();
    let purge = |index| pb::LogFrame { purged: entry(index).log_id, ..Default::default() };
    let (mut wal, _) = open(dir.path()).unwrap();
    wal.write(&frame(1..=5)).unwrap();
    wal.write(&purge(3)).unwrap();
    force_rotation(&mut wal);
    wal.write(&frame([6, 7])).unwrap();
    wal.write(&purge(6)).unwrap();
    assert_eq!(file_numbers(dir.path()).unwrap(), [2], "the file with entries up to 5 should be removed");
    let (_, contents) = open(dir.path()).unwrap();
    assert_eq!(indexes(&contents), [7]);
    assert_eq!(contents.purged.map(|id| id.index), Some(6));
}

#[test]
fn missing_entries_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(dir.path()).unwrap();
    wal.write(&pb::LogFrame { purged: entry(3).log_id, ..Default::default() }).unwrap();
    wal.write(&frame([6])).unwrap();
    let error = open(dir.path()).err().unwrap();
    assert!(error.to_string().contains("entries 4 to 5 are missing"), "{error}");
}

#[test]
fn a_complete_but_corrupt_last_frame_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (mut wal, _) = open(dir.path()).unwrap();
    wal.write(&frame([1])).unwrap();
    let at = wal.size as usize;
    wal.write(&frame(2..=200)).unwrap();
    let path = file_path(dir.path(), 1);
    let bytes = std::fs::read(&path).unwrap();
    for flipped in [at, at + 5, at + FRAME_HEADER_LEN, wal.size as usize - 1] {
        let mut damaged = bytes.clone();
        damaged[flipped] ^= 0x40;
        std::fs::write(&path, &damaged).unwrap();
        let error = open(dir.path()).err().unwrap_or_else(|| panic!("corruption of byte {flipped} was not detected"));
        assert!(error.to_string().contains("damaged"), "{error}");
    }
    // An unwritten sector means a torn write, whatever follows it.
    let mut unwritten = bytes.clone();
    let sector = (at / SECTOR_BYTES + 1) * SECTOR_BYTES;
    assert!(sector + SECTOR_BYTES < wal.size as usize);
    unwritten[sector..sector + SECTOR_BYTES].fill(0);
    std::fs::write(&path, &unwritten).unwrap();
    assert_eq!(indexes(&open(dir.path()).unwrap().1), [1]);
}

#[test]
fn a_missing_log_or_snapshot_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let snapshot = |index| Some(log_id(1, 1, index));
    let open_error = |snapshot| Wal::open(dir.path(), snapshot, &[]).err().unwrap().to_string();
    for _ in 0..2 {
        assert!(open_error(snapshot(7)).contains("the log is missing, but there is a snapshot up to entry 7"));
    }
    // The same applies to an emptied file.
    std::fs::write(file_path(dir.path(), 1), []).unwrap();
    assert!(open_error(snapshot(7)).contains("the log is missing"));
    let (mut wal, _) = Wal::open(dir.path(), None, &[]).unwrap();
    wal.write(&frame(1..=5)).unwrap();
    wal.write(&pb::LogFrame { purged: entry(3).log_id, ..Default::default() }).unwrap();
    for lost in [None, snapshot(2)] {
        assert!(open_error(lost).contains("the log begins after entry 3, but there is no snapshot up to it"));
    }
    assert!(Wal::open(dir.path(), snapshot(3), &[]).is_ok());
}

fn damaged(dir: &Path, last: (u64, u64)) -> DamagedSnapshot {
    let name = format!("{:016x}-{:016x}.snap", last.0, last.1);
    DamagedSnapshot { path: dir.join(name), last, error: Error::Corrupt("snapshot is damaged".into()) }
}

#[test]
fn the_log_replaces_a_damaged_snapshot_that_it_covers() {
    let dir = tempfile::tempdir().unwrap();
    let snapshot = |index| Some(log_id(1, 1, index));
    let (mut wal, _) = Wal::open(dir.path(), None, &[]).unwrap();
    wal.write(&frame(0..=9)).unwrap();
    wal.write(&pb::LogFrame { purged: entry(6).log_id, ..Default::default() }).unwrap();
    let (_, contents) = Wal::open(dir.path(), snapshot(8), &[]).unwrap();
    assert_eq!(indexes(&contents), [7, 8, 9], "purged entries are not loaded when the snapshot is intact");

    // Recover from an older snapshot and from none. Both can be repeated until there is a new snapshot.
    for _ in 0..2 {
        let (_, contents) = Wal::open(dir.path(), snapshot(3), &[damaged(dir.path(), (8, 1))]).unwrap();
        assert_eq!(indexes(&contents), [4, 5, 6, 7, 8, 9]);
        assert_eq!((contents.purged, contents.committed), (snapshot(3), snapshot(8)));
        let both = [damaged(dir.path(), (8, 1)), damaged(dir.path(), (3, 1))];
        let (_, contents) = Wal::open(dir.path(), None, &both).unwrap();
        assert_eq!(indexes(&contents), (0..=9).collect::<Vec<_>>());
        assert_eq!((contents.purged, contents.committed), (None, snapshot(8)));
    }

    // An entry from another term, or a missing one, does not match the snapshot.
    for last in [(8, 2), (10, 1)] {
        let error = Wal::open(dir.path(), None, &[damaged(dir.path(), last)]).err().unwrap().to_string();
        assert!(error.contains("cannot be rebuilt from the log: it does not hold entry"), "{error}");
    }
}

#[test]
fn a_damaged_snapshot_beyond_the_log_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let lost = [damaged(dir.path(), (6, 1))];
    let open_error = || Wal::open(dir.path(), None, &lost).err().unwrap().to_string();
    assert!(open_error().contains("the log is missing, but there is a snapshot up to entry 6"));
    let (mut wal, _) = Wal::open(dir.path(), None, &[]).unwrap();
    wal.write(&frame(0..=2)).unwrap();
    wal.write(&pb::LogFrame { purged: entry(5).log_id, ..Default::default() }).unwrap();
    // A leader's snapshot replaced the local log.
    wal.write(&frame(6..=9)).unwrap();
    let error = open_error();
    assert!(error.contains("it does not reach back to entry 0; restore the data directory"), "{error}");
}

#[test]
fn a_log_without_its_start_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (mut wal, _) = Wal::open(dir.path(), None, &[]).unwrap();
    wal.write(&frame(0..=2)).unwrap();
    force_rotation(&mut wal);
    wal.write(&frame([3])).unwrap();
    std::fs::remove_file(file_path(dir.path(), 1)).unwrap();
    let error = Wal::open(dir.path(), None, &[]).err().unwrap().to_string();
    assert!(error.contains("the log begins with entry 3, but there is no snapshot"), "{error}");
}

/// Earlier versions wrote the purge before the received snapshot was on disk.
#[test]
fn the_purge_of_an_interrupted_install_is_undone() {
    let dir = tempfile::tempdir().unwrap();
    let snapshot = Some(log_id(1, 1, 3));
    let (mut wal, _) = Wal::open(dir.path(), None, &[]).unwrap();
    wal.write(&frame(0..=4)).unwrap();
    for index in [2, 71] {
        wal.write(&pb::LogFrame { purged: entry(index).log_id, ..Default::default() }).unwrap();
    }
    let (mut wal, contents) = Wal::open(dir.path(), snapshot, &[]).unwrap();
    assert_eq!(indexes(&contents), [3, 4]);
    wal.write(&frame([5])).unwrap();
    assert_eq!(indexes(&Wal::open(dir.path(), snapshot, &[]).unwrap().1), [3, 4, 5]);
}

#[test]
fn a_purge_is_not_undone_if_acknowledged_entries_would_be_lost() {
    let purge = || pb::LogFrame { purged: entry(71).log_id, ..Default::default() };
    // After a rotation, the purge deletes the file with the first entries.
    for (rotate, frames) in
        [(true, vec![purge()]), (true, vec![frame([3]), purge()]), (false, vec![purge(), frame([72])])]
    {
        let dir = tempfile::tempdir().unwrap();
        let (mut wal, _) = Wal::open(dir.path(), None, &[]).unwrap();
        wal.write(&frame(0..=2)).unwrap();
        if rotate {
            force_rotation(&mut wal);
        }
        for frame in frames {
            wal.write(&frame).unwrap();
        }
        let error = Wal::open(dir.path(), None, &[]).err().unwrap().to_string();
        assert!(error.contains("move this member's data directory aside"), "{error}");
        assert!(wal.file.metadata().unwrap().len() >= wal.size);
    }
}
