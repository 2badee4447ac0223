//! `--export-snapshot`: writes a stopped member's data in the format of the Maintenance service's snapshots.
use std::fs::Permissions;
use std::io::BufWriter;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::data_dir::{DataDir, create_private};
use crate::error::{Error, Result};
use crate::mvcc::{State, padded_meta, write_snapshot};
use crate::raft;

/// Exports the data in `data_dir` to `file`, which is opened only after all data has been read.
pub(crate) fn run(data_dir: &Path, file: &Path) -> Result<()> {
    let locked_dir = DataDir::open_read_only(data_dir)?;
    if is_inside(file, data_dir).map_err(|e| Error::file(file, e))? {
        return Err(Error::Config(format!("--export-snapshot: {} is inside the data directory", file.display())));
    }
    // A restored member has no identity before its first start.
    let cluster_id = locked_dir.identity()?.map_or(0, |(identity, _)| identity.cluster_id);
    let state = raft::replay(data_dir, cluster_id)?;
    let state = state.ok_or_else(|| Error::invalid_data(data_dir, "the directory has no data"))?;
    write(&state, cluster_id, file).map_err(|e| Error::file(file, e))
}

fn is_inside(file: &Path, dir: &Path) -> std::io::Result<bool> {
    let dir = dir.canonicalize()?;
    let resolved = std::path::absolute(file)?.ancestors().find_map(|path| path.canonicalize().ok());
    Ok(resolved.is_some_and(|path| path.starts_with(dir)))
}

fn write(state: &State, cluster_id: u64, path: &Path) -> std::io::Result<()> {
    let (meta, _) = padded_meta(state, cluster_id)?;
    let file = create_private(path)?;
    // An existing file would keep its mode. A pipe or a device needs neither a mode nor a sync.
    let is_regular = file.metadata()?.is_file();
    if is_regular {
        file.set_permissions(Permissions::from_mode(0o600))?;
    }
    write_snapshot(state, meta, cluster_id, BufWriter::new(&file))?;
    if is_regular { file.sync_all() } else { Ok(()) }
}
