//! A stock kube-controller-manager.

use std::{path::Path, process::Command};

use anyhow::{Context as _, ensure};
use trireme_testkit::{Cluster, Options};

use super::{check_deployment_lifecycle, log_tail, start_with_replacement};

const BINARY: &str = "kube-controller-manager";

#[test]
#[ignore = "needs a stock kube-controller-manager in KUBE_CONTROLLER_MANAGER; run `cargo xtask drop-in`"]
fn a_deployment_runs_with_a_stock_controller_manager() -> anyhow::Result<()> {
    let (cluster, _manager) = start_with_replacement("controllers", BINARY, Options::default(), command)?;
    check_deployment_lifecycle(&cluster).with_context(|| log_tail(&cluster, BINARY))?;
    let lease = cluster.kubectl("get lease kube-controller-manager -n kube-system -o json")?.json()?;
    ensure!(lease["spec"]["holderIdentity"].is_string(), "no leader was elected: {lease}");
    Ok(())
}

fn command(cluster: &Cluster, binary: &Path) -> anyhow::Result<Command> {
    let pki = cluster.state().join("pki");
    let file = |flag: &str, name: &str| format!("--{flag}={}", pki.join(name).display());
    let mut manager = Command::new(binary);
    manager.args([
        file("kubeconfig", "controllers.kubeconfig"),
        file("service-account-private-key-file", "sa.key"),
        file("root-ca-file", "ca.crt"),
        file("cluster-signing-cert-file", "ca.crt"),
        file("cluster-signing-key-file", "ca.key"),
    ]);
    manager.args([
        "--use-service-account-credentials=true",
        "--leader-elect=true",
        "--allocate-node-cidrs=true",
        "--cluster-cidr=10.244.0.0/16",
        "--service-cluster-ip-range=10.96.0.0/16",
        "--secure-port=0",
    ]);
    Ok(manager)
}
