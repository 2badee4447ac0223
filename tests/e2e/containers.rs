//! A node's containers as containerd sees them, for comparison with the API.

use std::process::Command;

use anyhow::{Context as _, bail};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use trireme_testkit::Cluster;

/// The socket of a node's own containerd.
pub(crate) fn socket(cluster: &Cluster, node: u8) -> anyhow::Result<String> {
    let config = cluster.state().join(format!("nodes/{node}/containerd/config.toml"));
    let config = std::fs::read_to_string(&config).with_context(|| config.display().to_string())?;
    let address = config.lines().find_map(|l| l.strip_prefix("address = \"")?.strip_suffix('"'));
    Ok(address.context("no address in containerd's configuration")?.to_owned())
}

/// `ctr -n k8s.io ARGUMENTS` on a node's own containerd.
pub(crate) fn ctr(cluster: &Cluster, node: u8, arguments: &[&str]) -> anyhow::Result<String> {
    let socket = socket(cluster, node)?;
    let output = Command::new("ctr").args(["-a", &socket, "-n", "k8s.io"]).args(arguments).output()?;
    if !output.status.success() {
        bail!("ctr {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// The ID of a Pod's first container.
pub(crate) fn id(pod: &Value) -> anyhow::Result<String> {
    let id = pod["status"]["containerStatuses"][0]["containerID"].as_str().context("containerID")?;
    Ok(id.strip_prefix("containerd://").context("scheme of containerID")?.to_owned())
}

/// Whether the container is running in containerd.
pub(crate) fn is_running(cluster: &Cluster, node: u8, id: &str) -> anyhow::Result<bool> {
    Ok(pid(cluster, node, id)?.is_some())
}

/// `kill -9` of a container's process.
pub(crate) fn kill_process(cluster: &Cluster, node: u8, id: &str) -> anyhow::Result<()> {
    let pid = pid(cluster, node, id)?.with_context(|| format!("container {id} is not running"))?;
    kill(Pid::from_raw(pid), Signal::SIGKILL).context("kill")
}

/// The retained logs of all containers on a node.
pub(crate) fn logs(cluster: &Cluster, node: u8) -> anyhow::Result<String> {
    let mut directories = vec![cluster.state().join(format!("nodes/{node}/pod-logs"))];
    let mut output = String::new();
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).with_context(|| directory.display().to_string())? {
            let path = entry?.path();
            if path.is_dir() { directories.push(path) } else { output += &std::fs::read_to_string(&path)? }
        }
    }
    Ok(output)
}

fn pid(cluster: &Cluster, node: u8, id: &str) -> anyhow::Result<Option<i32>> {
    for line in ctr(cluster, node, &["tasks", "ls"])?.lines() {
        if let [task, pid, "RUNNING"] = line.split_whitespace().collect::<Vec<_>>().as_slice()
            && *task == id
        {
            return Ok(Some(pid.parse()?));
        }
    }
    Ok(None)
}
