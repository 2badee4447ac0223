//! The files of a cluster are not writable by other users, whatever the caller's umask.

use trireme_testkit::trireme_binary;

use crate::host::sh;

#[test]
fn a_permissive_umask_leaves_no_file_writable_by_others() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let state = directory.path().join("state");
    let trireme =
        |line: &str| anyhow::Ok(format!("{} {line} --state-dir {}", trireme_binary()?.display(), state.display()));
    let started = sh(&format!("umask 0; {}", trireme("up --nodes 0 --only store")?));
    let writable = sh(&format!("find {} ! -type l -perm -o+w", state.display()));
    sh(&trireme("down")?)?;
    assert_eq!(started.and(writable)?.trim(), "");
    Ok(())
}
