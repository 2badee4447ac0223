//! Parses a cgroup's block I/O counters.

use std::collections::BTreeMap;

/// The counters of each device, by `MAJOR:MINOR`.
pub(crate) type Disks = BTreeMap<String, DiskIo>;

/// The cumulative I/O of a cgroup on one device.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct DiskIo {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
    pub(crate) read_bytes: u64,
    pub(crate) written_bytes: u64,
}

/// Parses cgroup v1's files of operations and bytes, whose lines are like `8:0 Read 12`.
pub(super) fn parse_v1(operations: &str, bytes: &str) -> Disks {
    let mut disks = Disks::new();
    for (text, is_bytes) in [(operations, false), (bytes, true)] {
        for line in text.lines() {
            let [device, direction, value] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
            let (disk, value) = (disks.entry(device.to_owned()).or_default(), value.parse().unwrap_or_default());
            match (direction, is_bytes) {
                ("Read", false) => disk.reads = value,
                ("Write", false) => disk.writes = value,
                ("Read", true) => disk.read_bytes = value,
                ("Write", true) => disk.written_bytes = value,
                _ => {}
            }
        }
    }
    disks
}

/// Parses `io.stat`, whose lines are like `8:0 rbytes=4096 wbytes=0 rios=1 wios=0`.
pub(super) fn parse_v2(text: &str) -> Disks {
    let parse = |line: &str| {
        let (device, fields) = line.split_once(' ')?;
        let get = |key: &str| fields.split(' ').find_map(|field| field.strip_prefix(key)?.parse().ok());
        let (reads, writes, read_bytes, written_bytes) =
            (get("rios=")?, get("wios=")?, get("rbytes=")?, get("wbytes=")?);
        Some((device.to_owned(), DiskIo { reads, writes, read_bytes, written_bytes }))
    };
    text.lines().filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The formats in the kernel's `blkio-controller.rst` and `cgroup-v2.rst`.
    #[test]
    fn both_versions_are_parsed() {
        let disk = DiskIo { reads: 192, writes: 353, read_bytes: 1_459_200, written_bytes: 314_773_504 };
        let expected = Disks::from([("8:16".to_owned(), disk)]);
        assert_eq!(
            parse_v2("8:16 rbytes=1459200 wbytes=314773504 rios=192 wios=353 dbytes=0 dios=0\n8:0 \n"),
            expected
        );
        let operations = "8:16 Read 192\n8:16 Write 353\n8:16 Total 545\nTotal 545";
        assert_eq!(parse_v1(operations, "8:16 Read 1459200\n8:16 Write 314773504\nTotal 316232704"), expected);
    }
}
