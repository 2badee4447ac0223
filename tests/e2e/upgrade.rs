//! A running cluster of an earlier release is upgraded, and then gets a control plane of three machines.

use anyhow::{Context as _, ensure};
use trireme_testkit::{kubectl, poll, trireme_binary};

use crate::{
    lan::Lan,
    machines::{check_connectivity, deploy_echo_on},
    support::LONG_TIMEOUT,
};

#[test]
#[ignore = "needs the trireme binary of 1e9fc20 or a later release in TRIREME_PREVIOUS"]
fn a_cluster_with_a_joined_node_is_upgraded_and_grows() -> anyhow::Result<()> {
    let (lan, directory) = (Lan::new()?, tempfile::tempdir()?);
    let previous = std::env::var_os("TRIREME_PREVIOUS").context("TRIREME_PREVIOUS")?;
    let (mut first, mut worker) = (lan.add_host("node-1", 1)?, lan.add_host("worker", 9)?);
    (first.binary, worker.binary) = (previous.clone().into(), previous.into());
    first.trireme("up --no-examples")?.ok()?;
    worker.join(&first.trireme("token create")?.ok()?, "")?;
    let kubeconfig = first.state_dir().join("kubeconfig");
    let kubectl_at = |address: &str, line: &str| {
        let server = format!("--server=https://{address}:6443");
        let arguments = Vec::from_iter([&server, "--tls-server-name=kubernetes"].into_iter().chain(line.split(' ')));
        kubectl::run(kubectl::command(&kubeconfig, directory.path(), &arguments), "")
    };
    let address = first.address.clone();
    let kubectl = |line: &str| kubectl_at(&address, line);
    ["node-1", "worker"].iter().try_for_each(|node| deploy_echo_on(&kubectl, node))?;
    let container = || kubectl("get pod/on-node-1 -o jsonpath={..containerID}")?.ok();
    let before = container()?;

    (first.binary, worker.binary) = (trireme_binary()?, trireme_binary()?);
    first.trireme("up")?.ok()?;
    check_connectivity(&kubectl, &["node-1", "worker"])?;
    worker.stop()?;
    worker.start("agent")?;
    let command = first.trireme("token create --control-plane")?.ok()?;
    let mut others = [lan.add_host("second", 2)?, lan.add_host("third", 3)?];
    for (host, count) in others.iter_mut().zip(2..) {
        host.join(&command, "")?;
        host.wait_until_healthy(count)?;
    }
    check_connectivity(&kubectl, &["node-1", "worker"])?;
    assert_eq!(container()?, before);
    poll::until("the worker to know the control plane", LONG_TIMEOUT, || {
        ensure!(std::fs::read_to_string(worker.state_dir().join("servers.json"))?.contains("third"));
        Ok(())
    })?;

    first.power_off()?;
    let kubectl = |line: &str| kubectl_at(&others[0].address, line);
    deploy_echo_on(&kubectl, "third")?;
    check_connectivity(&kubectl, &["third", "worker"])
}
