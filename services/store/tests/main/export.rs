//! `--export-snapshot`.
use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use trireme_store::backup::Seed;
use trireme_testkit::poll;

use crate::cluster::assert_same_data;
use crate::support::Cluster;

/// The modification time and the content of everything under `path`.
fn files(path: &Path) -> BTreeMap<PathBuf, (SystemTime, Vec<u8>)> {
    let Ok(metadata) = path.metadata() else { return BTreeMap::new() };
    let children = fs::read_dir(path).into_iter().flatten().flat_map(|entry| files(&entry.unwrap().path()));
    children.chain([(path.to_owned(), (metadata.modified().unwrap(), fs::read(path).unwrap_or_default()))]).collect()
}

/// Returns the exported snapshot or the error output.
fn export_to(data_dir: &Path, file: &Path) -> Result<Vec<u8>, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_trireme-store"));
    let output = command.arg("--data-dir").arg(data_dir).arg("--export-snapshot").arg(file).output().unwrap();
    if !output.status.success() {
        return Err(String::from_utf8(output.stderr).unwrap());
    }
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    Ok(fs::read(file).unwrap())
}

/// Exports over an existing file that anyone can read, and asserts that the data directory is unchanged.
pub(crate) fn export(data_dir: &Path) -> Result<Vec<u8>, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_permissions(Permissions::from_mode(0o644)).unwrap();
    let before = files(data_dir);
    let result = export_to(data_dir, file.path());
    assert!(files(data_dir) == before, "the data directory has changed");
    result
}

fn find(file: &Path, text: &str) -> Option<usize> {
    fs::read(file).unwrap().windows(text.len()).position(|window| window == text.as_bytes())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_has_the_snapshot_and_every_complete_entry_of_the_log() {
    let mut cluster = Cluster::start(2, &["--snapshot-count=10"]).await;
    let leader = cluster.leader().await;
    let follower = 1 - leader;
    let client = cluster.client(leader);
    for i in 0..15 {
        client.put(&format!("k/{i}"), "x").await.unwrap();
    }
    poll::until_true("both take a snapshot", || (0..2).all(|i| cluster.snapshot_count(i) == 1)).await.unwrap();
    let revision = client.put("k/committed", "x").await.unwrap();
    assert_same_data(&cluster, &[0, 1]).await;
    let streamed = cluster.client(follower).snapshot().await;
    cluster.kill(follower);
    assert!(export(&cluster.data_dir(follower)).unwrap() == streamed);

    // Without a quorum, these writes reach only the leader's log.
    let wal = cluster.first_wal_file(leader);
    for key in ["k/uncommitted", "k/torn"] {
        let client = client.clone();
        tokio::spawn(async move { client.put(key, "x").await });
        poll::until_true("the write is in the log", || find(&wal, key).is_some()).await.unwrap();
    }
    let out = tempfile::tempdir().unwrap();
    let error = export_to(&cluster.data_dir(leader), &out.path().join("file")).unwrap_err();
    assert!(error.contains("another process uses this directory"), "{error}");
    cluster.kill(leader);
    File::options().write(true).open(&wal).unwrap().set_len(find(&wal, "k/torn").unwrap() as u64).unwrap();
    fs::write(cluster.data_dir(leader).join("snap/0.tmp"), "incomplete").unwrap();
    let exported = export(&cluster.data_dir(leader)).unwrap();
    assert_eq!(Seed::read(&mut exported.as_slice(), 1000).unwrap().revision(), revision + 1001);

    let mut restored = Cluster::new(1, &[]);
    Seed::read(&mut exported.as_slice(), 1000).unwrap().write(&restored.data_dir(0)).unwrap();
    let seed = Seed::read(&mut export(&restored.data_dir(0)).unwrap().as_slice(), 1).unwrap();
    assert_eq!((seed.keys(), seed.revision()), (17, revision + 1002));
    restored.restart(&[0]).await;
    assert!(restored.client(0).get("k/uncommitted").await.unwrap().is_some());
}

#[test]
fn an_export_without_data_or_into_the_data_directory_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let error = export(&dir.path().join("missing")).unwrap_err();
    assert!(error.contains("missing: No such file or directory"), "{error}");
    let error = export(dir.path()).unwrap_err();
    assert!(error.contains("the directory has no data"), "{error}");
    let error = export_to(dir.path(), &dir.path().join("member")).unwrap_err();
    assert!(error.contains("is inside the data directory"), "{error}");
}
