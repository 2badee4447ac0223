//! Detects that a cluster's disk is full. Its symptoms, such as a store that has exited, do not say so.

use nix::sys::statvfs::statvfs;
use trireme_machine::state::StateDir;

/// The store cannot write a snapshot or grow its log with less.
const MIN_FREE_BYTES: u64 = 16 << 20;

/// A sentence about the first full disk of the cluster, if it has one. The store's data may be on a disk of its own.
pub(crate) fn problem(state: &StateDir) -> Option<String> {
    for directory in [state.root().to_owned(), state.root().join("data")] {
        let Ok(disk) = statvfs(&directory) else { continue };

        // Root may also use the blocks that a filesystem reserves. One that has no limit of inodes reports none.
        let blocks = if trireme_machine::host::is_root() { disk.blocks_free() } else { disk.blocks_available() };
        let lack = if disk.blocks() > 0 && blocks.saturating_mul(disk.fragment_size()) < MIN_FREE_BYTES {
            "is full"
        } else if disk.files() > 0 && disk.files_free() == 0 {
            "has no inodes left"
        } else {
            continue;
        };
        return Some(format!(
            "the disk of {} {lack}, so writes fail; free some space, for example with `trireme image prune`, and the \
             cluster recovers by itself",
            directory.display()
        ));
    }
    None
}
