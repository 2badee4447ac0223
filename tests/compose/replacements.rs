//! The variables that switch built-in components off.

use std::time::Duration;

use anyhow::ensure;
use trireme_testkit::poll;

use crate::stack::{NODES, Stack, docker};

const VARIABLES: &str = "TRIREME_DISABLE=network,proxy,cloud-controller\nTRIREME_DNS=0\nTRIREME_CLOUD_CONTROLLER=0\n";
const NETWORK: &str = r#"{"cniVersion": "1.0.0", "name": "other", "plugins": [{"type": "bridge"}]}"#;

#[test]
fn nodes_without_the_built_in_network_use_the_standard_directories() -> anyhow::Result<()> {
    let (stack, variables) = (Stack::up()?, tempfile::NamedTempFile::new()?);
    std::fs::write(&variables, VARIABLES)?;
    let (file, nodes) = (format!("--env-file={}", variables.path().display()), format!("--scale=node={NODES}"));
    stack.compose(&[&file, "up", "--detach", "--wait", "--wait-timeout=360", "--pull=never", "--no-build", &nodes])?;
    assert!(stack.containers(&["dns", "cloud-controller"])?.is_empty());
    let wait_for_ready_nodes = |count: usize| {
        poll::until(&format!("{count} ready nodes"), Duration::from_secs(120), || {
            let nodes = stack.kubectl("get nodes")?.ok()?;
            ensure!(nodes.matches(" Ready ").count() == count, "{nodes}");
            Ok(())
        })
    };
    wait_for_ready_nodes(0)?;
    for node in stack.containers(&["node"])? {
        let tables = docker(&["exec", &node.id, "nft", "list", "tables"])?;
        assert!(!tables.contains("trireme") && !tables.contains("kube-proxy"), "{tables}");
        let install = r#"test -x /opt/cni/bin/bridge && echo "$0" >/etc/cni/net.d/other.conflist"#;
        docker(&["exec", &node.id, "sh", "-c", install, NETWORK])?;
    }
    wait_for_ready_nodes(NODES)?;

    let stack = Stack::up()?;
    stack.apply_web("built-in")?;
    stack.kubectl("delete namespace built-in --wait=false")?.ok().map(drop)
}
