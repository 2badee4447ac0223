//! `trireme pki --secret`, which the chart's Jobs run.

use std::{fs, process::Command};

use anyhow::ensure;
use trireme_testkit::{Cluster, Options, kubectl, trireme_binary};

#[test]
fn keys_are_generated_once_and_never_replaced() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--nodes 0 --only store,apiserver"))?;
    let temp_dir = tempfile::tempdir()?;
    let dir = temp_dir.path().join("pki");
    let pki = |flags: &[&str]| {
        // Like a Job, each run starts without files.
        let _absent = fs::remove_dir_all(&dir);
        let mut command = Command::new(trireme_binary()?);
        command.args(["pki", "--secret=keys", "--secret-shares=apiserver,scheduler", "--dir"]).arg(&dir).args(flags);
        command.env("KUBECONFIG", cluster.kubeconfig());
        kubectl::run(command, "")
    };
    let data = |name: &str| anyhow::Ok(cluster.kubectl(&format!("get secret {name} -o json"))?.json()?["data"].take());

    pki(&[])?.ok()?;
    let (scheduler, before) = (data("keys-scheduler")?, data("keys-apiserver")?);
    let files: Vec<&String> = scheduler.as_object().into_iter().flat_map(|files| files.keys()).collect();
    ensure!(files == ["ca.crt", "scheduler.crt", "scheduler.key", "scheduler.kubeconfig"], "{files:?}");

    let output = pki(&["--api-addresses=api.example.com"])?.ok()?;
    ensure!(output.contains("keys-apiserver updated") && output.contains("keys-scheduler unchanged"), "{output}");
    let after = data("keys-apiserver")?;
    for (file, contents) in before.as_object().into_iter().flatten() {
        ensure!((after[file] != *contents) == (file == "apiserver.crt"), "only the certificate may change: {file}");
    }

    cluster.kubectl("delete secret keys-scheduler")?.ok()?;
    pki(&[])?.ok()?;
    ensure!(data("keys-scheduler")? == scheduler, "a deleted share is restored from the source");

    cluster.kubectl("delete secret keys")?.ok()?;
    let rejected = pki(&[])?;
    ensure!(rejected.code == 1 && rejected.stderr.contains("Restore keys from a backup"), "{rejected:?}");
    ensure!(data("keys-apiserver")? == after, "the API server's keys were replaced");
    Ok(())
}
