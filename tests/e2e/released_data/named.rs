//! A named cluster of release 0.1.4 starts, undoes its last reset, and can be deleted. See `fixtures/named-45f6dfef.md`.

use std::{path::Path, process::Command};

use anyhow::Context as _;
use serde_json::{Value, json};
use trireme_machinery::tree;
use trireme_proto::etcdserverpb::{PutRequest, RangeRequest, kv_client::KvClient};
use trireme_testkit::{Cluster, Options, Output, kubectl, poll, trireme_binary};

use super::{extract, read_json};
use crate::{
    host::{hide_directory, isolate, sh},
    support::{LONG_TIMEOUT, store_channel},
};

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/named-45f6dfef.tar.gz");
/// The user's kubeconfig names the cluster's directory, so the files return to where they were recorded.
const RECORDED: &str = "/tmp/release-5";
const HOME: &str = "/tmp/release-5/home";
const UNDO: &str = "before-reset-037af62b";

#[test]
fn a_released_named_cluster_starts_and_undoes_its_reset() -> anyhow::Result<()> {
    // The recorded ports are free.
    isolate()?;
    hide_directory(RECORDED)?;
    sh("ip link add eth0 up type veth peer name unplugged; ip link set unplugged up
        ip address add 198.51.100.2/24 dev eth0; ip route add default via 198.51.100.1")?;
    let recorded = Path::new(RECORDED);
    extract(ARCHIVE, recorded)?;
    let state = Path::new(HOME).join(".local/state/trireme/dev");
    // This handle stops the cluster after a failure.
    let cluster = Cluster::new(Options::default())?;
    std::os::unix::fs::symlink(&state, cluster.state())?;

    assert_eq!(trireme("list -o json")?.json()?, read_json(&recorded.join("list.json"))?);

    trireme("up --name dev --only store")?.ok()?;
    tokio::runtime::Runtime::new()?.block_on(renew_undo(&cluster))?;
    trireme("up --name dev --no-metrics-server --no-console --no-recorder --set apiserver.enable-checkpoints=true")?
        .ok()?;
    assert_eq!(users_kubectl("get configmap/settings -n released -o jsonpath={.data.color}")?.ok()?, "red");
    let checkpoints = users_kubectl("get checkpoints -o json")?.json()?;
    assert_eq!(contents(&checkpoints, "status"), contents(&read_json(&recorded.join("checkpoints.json"))?, "status"));

    trireme(&format!("test reset {UNDO}"))?.ok()?;
    let before = read_json(&recorded.join("before-reset.json"))?;
    let restored = users_kubectl("get configmap/settings secret/db pvc/data -n released -o json")?.json()?;
    for field in ["data", "spec"] {
        assert_eq!(contents(&restored, field), contents(&before, field));
    }
    let read = || users_kubectl("exec reader -n released -- /echo cat /data/file")?.ok();
    assert_eq!(poll::until("the volume", LONG_TIMEOUT, read)?, "written before the reset");

    // `delete` recognizes the entries that the release has written, and no others.
    trireme("delete --name dev --yes")?.ok()?;
    assert!(!state.exists());
    let kubeconfig = users_kubectl("config view -o json")?.json()?;
    for list in ["clusters", "contexts", "users"] {
        assert_eq!(Vec::from_iter(tree::items(&kubeconfig[list]).map(|entry| &entry["name"])), ["other"], "{list}");
    }
    Ok(())
}

/// Gives the checkpoint of the undo today's date. It would otherwise expire at once, a week after the recording.
async fn renew_undo(cluster: &Cluster) -> anyhow::Result<()> {
    let key = format!("/registry/testing.trireme.dev/checkpoints/{UNDO}");
    let mut store = KvClient::new(store_channel(cluster).await?);
    let found = store.range(RangeRequest { key: key.clone().into(), ..RangeRequest::default() }).await?;
    let stored = found.into_inner().kvs.pop().context("the checkpoint is not stored")?;

    // The rest of the text stays as the release wrote it.
    let text = String::from_utf8(stored.value.to_vec())?;
    let checkpoint: Value = serde_json::from_str(&text)?;
    let created = checkpoint["metadata"]["creationTimestamp"].as_str().context("the checkpoint has no date")?;
    let renewed = text.replace(created, &format!("{:.0}", jiff::Timestamp::now()));
    store.put(PutRequest { key: key.into(), value: renewed.into(), ..PutRequest::default() }).await?;
    Ok(())
}

/// The UID and one field of each object in a list.
fn contents(list: &Value, field: &str) -> Vec<Value> {
    tree::items(&list["items"]).map(|object| json!([object["metadata"]["uid"], object[field]])).collect()
}

fn trireme(arguments: &str) -> anyhow::Result<Output> {
    let mut command = Command::new(trireme_binary()?);
    command.args(arguments.split(' ')).current_dir(RECORDED).env("HOME", HOME);
    command.env_remove("KUBECONFIG").env_remove("XDG_STATE_HOME");
    kubectl::run(command, "")
}

/// Runs kubectl with the user's own kubeconfig and its current context.
fn users_kubectl(arguments: &str) -> anyhow::Result<Output> {
    let home = Path::new(HOME);
    kubectl::run(kubectl::command(&home.join(".kube/config"), home, &Vec::from_iter(arguments.split(' '))), "")
}
