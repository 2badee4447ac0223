//! A cluster of release 0.1.5 starts with the options that it has stored, and its backup is restored. See
//! `fixtures/state-27e3571b.md`.

use std::{fs, path::Path, process::Command};

use serde_json::Value;
use trireme_machinery::tree;
use trireme_testkit::{Cluster, Options, Output, kubectl, poll, trireme_binary};

use super::{LIST, extract, read_json};
use crate::{
    host::{isolate, sh},
    support::LONG_TIMEOUT,
};

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/state-27e3571b.tar.gz");

#[test]
fn a_released_cluster_keeps_its_options_its_user_and_the_supplied_ca() -> anyhow::Result<()> {
    // The recorded ports are free.
    isolate()?;
    sh("ip link add eth0 up type veth peer name unplugged; ip link set unplugged up
        ip address add 198.51.100.2/24 dev eth0; ip route add default via 198.51.100.1")?;
    let cluster = Cluster::new(Options::new("--keep-options"))?;
    let recorded = cluster.state().parent().unwrap().to_owned();
    extract(ARCHIVE, &recorded)?;
    let user = || cluster.kubectl("config view -o jsonpath={.users[*].name}")?.ok();
    let released_user = user()?;

    let output = cluster.start()?;
    assert!(!output.contains("return to their defaults"), "{output}");
    check_data(&cluster, &recorded)?;
    assert_eq!(user()?, released_user);
    let state = format!("--state-dir={}", cluster.state().display());
    let specification = trireme(&cluster, &format!("config view {state} -o json"))?.json()?;
    let mut expected = read_json(&recorded.join("specification.json"))?;
    // The release has stored this flag as `claim-duration`.
    expected["set"][1] = "controllers.lease-duration=20s".into();
    assert_eq!(specification, expected);
    let read = || cluster.kubectl("exec reader -n released -- /echo cat /data/file")?.ok();
    assert_eq!(poll::until("the volume", LONG_TIMEOUT, read)?, "written by 0.1.5");

    // Only the record in `pki` tells that the user has supplied this key.
    let key_file = cluster.state().join("pki/sa.key");
    let key = fs::read(&key_file)?;
    trireme(&cluster, &format!("delete {state} --yes"))?.ok()?;
    assert!(fs::read(&key_file)? == key && cluster.state().join("pki/ca.key").exists());
    assert!(!cluster.state().join("pki/store-ca.key").exists());
    Ok(())
}

#[test]
fn a_released_backup_with_volumes_and_history_is_restored() -> anyhow::Result<()> {
    let cluster = Cluster::new(Options::new("--only store,apiserver,recorder --set recorder.retention=876000h"))?;
    let recorded = tempfile::tempdir()?;
    extract(ARCHIVE, recorded.path())?;

    let mut restore = Command::new(trireme_binary()?);
    restore.arg("restore").arg(recorded.path().join("cluster.backup")).arg("--state-dir").arg(cluster.state());
    restore.env("TRIREME_BACKUP_PASSPHRASE", "throwaway");
    kubectl::run(restore, "")?.ok()?;
    cluster.start()?;

    check_data(&cluster, recorded.path())?;
    assert_eq!(sh(&format!("cat {}/nodes/1/local-path/*/file", cluster.state().display()))?, "written by 0.1.5");
    Ok(())
}

/// Compares the objects, their history and the spans with the files in `recorded`.
fn check_data(cluster: &Cluster, recorded: &Path) -> anyhow::Result<()> {
    assert_eq!(cluster.kubectl(LIST)?.json()?, read_json(&recorded.join("objects.json"))?);

    let history = || trireme(cluster, "history configmap/settings -n released -o json")?.json();
    let changes = read_json(&recorded.join("history.json"))?["changes"].take();
    assert_eq!(tree::items(&changes).count(), 2);
    assert_eq!(poll::until("the history", LONG_TIMEOUT, history)?["changes"], changes);

    // The trace may have got more spans after the recorded response.
    let id = fs::read_to_string(recorded.join("trace-id"))?;
    let stored = cluster.kubectl(&format!("get --raw /apis/history.trireme.dev/v1/traces/{id}"))?.json()?;
    let trace = read_json(&recorded.join("trace.json"))?;
    let is_lost = |span: &&Value| tree::items(&stored["spans"]).all(|stored| stored != *span);
    assert!(tree::items(&trace["spans"]).count() > 10);
    assert_eq!(tree::items(&trace["spans"]).find(is_lost), None);
    Ok(())
}

fn trireme(cluster: &Cluster, arguments: &str) -> anyhow::Result<Output> {
    let mut command = Command::new(trireme_binary()?);
    command.args(arguments.split(' ')).env("KUBECONFIG", cluster.kubeconfig());
    kubectl::run(command, "")
}
