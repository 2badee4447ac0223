//! The agent restores the rules and images that a running machine loses.

use anyhow::ensure;
use nix::sys::signal::Signal;
use trireme_testkit::{Cluster, poll};

use crate::{
    host::{isolate, sh, status},
    support::{LONG_TIMEOUT, WEB, http_get, wait_for_ready_pods, without_add_ons},
};

const HOST_PORT: &str = "
apiVersion: v1
kind: Pod
metadata: {name: port}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: c, image: 'trireme.local/echo:1', ports: [{containerPort: 8080, hostPort: 8440}]}]
";

#[test]
fn lost_rules_and_images_are_reported_and_restored() -> anyhow::Result<()> {
    isolate()?;
    let cluster = Cluster::up(without_add_ons("--set network.sync-period=2s"))?;
    cluster.apply(HOST_PORT)?;
    poll::until("the host port responds", LONG_TIMEOUT, || http_get("127.0.0.1", 8440, "/"))?;

    cluster.signal("agent", Signal::SIGSTOP)?;
    sh("nft flush ruleset; ctr --address /run/trireme/*/containerd-1.sock -n k8s.io images rm trireme.local/echo:1")?;
    let (code, report) = status(&cluster.state())?;
    cluster.signal("agent", Signal::SIGCONT)?;
    let problems = report["problems"].to_string();
    assert!(code == 1 && problems.contains("lost the rules") && problems.contains("echo:1"), "{problems}");

    poll::until("the cluster is healthy", LONG_TIMEOUT, || {
        let (code, report) = status(&cluster.state())?;
        ensure!(code == 0, "{}", report["problems"]);
        Ok(())
    })?;
    assert!(sh("nft list tables")?.contains("trn-"));
    poll::until("the host port responds again", LONG_TIMEOUT, || http_get("127.0.0.1", 8440, "/"))?;
    cluster.kubectl("delete pod port")?.ok()?;
    poll::until("the restored rules go with their Pod", LONG_TIMEOUT, || sh("! iptables -t nat -S | grep 8440"))?;

    cluster.apply(WEB)?;
    wait_for_ready_pods(&cluster, "app=web", 2).map(drop)
}
