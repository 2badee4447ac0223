//! client-go and controller-runtime, both in the binary `tests/clients/go`.
//!
//! The first Go build takes several minutes.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use anyhow::ensure;
use tempfile::TempDir;
use trireme_testkit::{Cluster, Options, kubectl};

use super::{directory, greetings};
use crate::support::KillOnDrop;

/// Uses client-go as Kubernetes components do: only protobuf in both directions, an informer and leader election.
#[test]
fn client_go_works_with_protobuf_only() -> anyhow::Result<()> {
    let (_directory, binary) = build()?;
    let cluster = Cluster::up(Options::new("--only store,apiserver"))?;
    let mut component = Command::new(binary);
    component.arg("component").arg(cluster.kubeconfig());
    let output = kubectl::run(component, "")?.ok()?;
    ensure!(output.ends_with("ok\n"), "{output}");
    Ok(())
}

/// A manager with its cache, its finalizer and its lease.
#[test]
fn a_controller_runtime_controller_reconciles() -> anyhow::Result<()> {
    let (_directory, binary) = build()?;
    let cluster = Cluster::up(Options::new("--only store,nats,apiserver,controllers --nodes 0"))?;
    cluster.apply(greetings::CRD)?;
    cluster.kubectl("wait --for=condition=Established crd/greetings.clients.trireme.test --timeout=30s")?.ok()?;
    greetings::check_controller(&cluster, || {
        let log = std::fs::File::options().create(true).append(true).open(cluster.state().join("logs/operator.log"))?;
        let mut operator = Command::new(&binary);
        operator.arg("operator").arg(cluster.kubeconfig()).stdout(Stdio::null()).stderr(log);
        Ok(KillOnDrop(operator.spawn()?))
    })
    .map_err(|error| error.context(cluster.log("operator")))
}

/// Builds the binary into a temporary directory.
fn build() -> anyhow::Result<(TempDir, PathBuf)> {
    let build_dir = tempfile::tempdir()?;
    let binary = build_dir.path().join("clients");
    let mut go = Command::new("go");
    go.args(["build", "-trimpath", "-o"]).arg(&binary).arg(".").current_dir(directory().join("go"));
    go.env("CGO_ENABLED", "0");
    kubectl::run(go, "")?.ok()?;
    Ok((build_dir, binary))
}
