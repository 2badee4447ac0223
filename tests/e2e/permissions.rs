//! The caller's umask and capabilities. Whatever the umask, other users cannot write a cluster's files, and containers
//! can read theirs.

use std::{fs, process::Command};

use serde_json::{Value, json};
use trireme_testkit::{Cluster, Options, installed, kubectl, trireme_binary};

use crate::host::{isolate, sh};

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

#[test]
fn a_strict_umask_does_not_reach_containers() -> anyhow::Result<()> {
    isolate()?;
    let directory = tempfile::tempdir()?;
    let state = directory.path().join("state");
    let trireme =
        |line: &str| anyhow::Ok(format!("{} {line} --state-dir {}", trireme_binary()?.display(), state.display()));
    let kubectl = format!("{} --kubeconfig {}/kubeconfig", installed("bin/kubectl").display(), state.display());
    let output = sh(&format!(
        r#"umask 077; {} >&2
        {kubectl} run reader --image trireme.local/echo:1 --overrides '{{"spec": {{"securityContext": {{"runAsUser": 1234}}}}}}'
        {kubectl} wait pod/reader --for condition=Ready --timeout 2m
        {kubectl} exec reader -- /echo cat /etc/hosts /etc/resolv.conf /var/run/secrets/kubernetes.io/serviceaccount/ca.crt"#,
        trireme("up --no-examples --no-console --no-metrics-server")?
    ));
    sh(&trireme("down")?)?;
    assert!(output?.contains("BEGIN CERTIFICATE"));
    Ok(())
}

/// A dev container or a CI job runs as root, but without the capabilities that a node needs.
#[test]
fn root_without_capabilities_is_refused_before_anything_is_recorded() -> anyhow::Result<()> {
    // This handle stops the cluster after a failure.
    let cluster = Cluster::new(Options::default())?;
    let trireme = |arguments: &str| {
        let mut command = Command::new("setpriv");
        command.args(["--bounding-set=-net_admin,-sys_admin", "--inh-caps=-all"]).arg(trireme_binary()?);
        command.args(arguments.split(' ')).arg("--state-dir").arg(cluster.state());
        kubectl::run(command, "")
    };

    let refusal = trireme("up")?;
    assert_eq!(refusal.code, 1);
    for text in ["CAP_NET_ADMIN and CAP_SYS_ADMIN", "--privileged", "--simulated-nodes", "--nodes 0"] {
        assert!(refusal.stderr.contains(text), "{}", refusal.stderr);
    }

    trireme("up --nodes 0 --only store,apiserver")?.ok()?;

    // Release 0.1.4 recorded the node before it failed.
    let file = cluster.state().join("instance.json");
    let mut instance: Value = serde_json::from_slice(&fs::read(&file)?)?;
    instance["nodes"] = json!({"1": true});
    fs::write(file, instance.to_string())?;

    for command in ["down", "delete --yes"] {
        trireme(command)?.ok()?;
    }
    Ok(())
}

#[test]
fn every_missing_feature_of_the_kernel_is_named_before_anything_is_recorded() -> anyhow::Result<()> {
    let cluster = Cluster::new(Options::default())?;
    let directory = tempfile::tempdir()?;
    let nft = directory.path().join("nft");
    fs::write(&nft, "#!/bin/sh\ncase $1 in *numgen*) exit 1;; esac\n")?;

    let refusal = sh(&format!(
        "chmod +x {nft}; ! PATH={directory}:$PATH unshare --mount sh -ec \
        'mount -t tmpfs -o ro none /sys/fs/cgroup; {trireme} up --state-dir {state}' 2>&1",
        nft = nft.display(),
        directory = directory.path().display(),
        trireme = trireme_binary()?.display(),
        state = cluster.state().display(),
    ))?;
    for text in ["modprobe -a nft_numgen", "/sys/fs/cgroup is missing or read-only", "--simulated-nodes"] {
        assert!(refusal.contains(text), "{refusal}");
    }
    assert!(!cluster.state().join("instance.json").exists());
    Ok(())
}
