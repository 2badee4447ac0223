//! Running clusters of the previous release are upgraded by the documented steps. The `slow` suite builds that release.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;
use trireme_testkit::{Output, kubectl, poll, trireme_binary};

use crate::{
    host::sh,
    lan::{Host, Lan, NETWORK},
    machines::{check_connectivity, deploy_echo_on},
    support::LONG_TIMEOUT,
    traffic::{WRITER_LABEL, Writer},
};

const NODES: [&str; 4] = ["node-1", "second", "third", "worker"];
const SERVERS: usize = 3;

fn previous_binary() -> anyhow::Result<PathBuf> {
    std::env::var_os("TRIREME_PREVIOUS").map(PathBuf::from).context("TRIREME_PREVIOUS is not set")
}

#[test]
#[ignore = "needs the trireme binary of the previous release in TRIREME_PREVIOUS"]
fn a_cluster_with_a_joined_node_is_upgraded_and_grows() -> anyhow::Result<()> {
    let (lan, directory) = (Lan::new()?, tempfile::tempdir()?);
    let previous = previous_binary()?;
    let (mut first, mut worker) = (lan.add_host("node-1", 1)?, lan.add_host("worker", 9)?);
    (first.binary, worker.binary) = (previous.clone(), previous);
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
        ensure!(fs::read_to_string(worker.state_dir().join("servers.json"))?.contains("third"));
        Ok(())
    })?;

    first.power_off()?;
    let kubectl = |line: &str| kubectl_at(&others[0].address, line);
    deploy_echo_on(&kubectl, "third")?;
    check_connectivity(&kubectl, &["third", "worker"])
}

#[test]
#[ignore = "needs the trireme binary of the previous release in TRIREME_PREVIOUS"]
fn three_machines_are_upgraded_one_at_a_time_and_no_pod_restarts() -> anyhow::Result<()> {
    let mut cluster = OldCluster::start()?;
    let containers = cluster.containers()?;
    let writer = Writer::start(&cluster.kubeconfig())?;
    let mut images = Vec::new();
    for index in 0..NODES.len() {
        writer.wait_for_writes()?;
        cluster.upgrade(index)?;
        if index < SERVERS - 1 {
            // From the new release to the old one, and back. A Node lists at most five names of an image.
            images.push(cluster.load_image(0, &format!("first-{index}"))?);
            images.push(cluster.load_image(2, &format!("third-{index}"))?);
        }
    }
    poll::until("every node to have the images", LONG_TIMEOUT, || {
        let listed = cluster.kubectl("get nodes -o jsonpath={..images..names}")?.ok()?;
        ensure!(images.iter().all(|image| listed.matches(image.as_str()).count() == NODES.len()), "{listed}");
        Ok(())
    })?;
    check_connectivity(&|line| cluster.kubectl(line), &NODES)?;

    cluster.hosts[1].trireme("config set set.kubelet.max-pods=77")?.ok()?;
    poll::until("every machine of the control plane to apply the change", LONG_TIMEOUT * 2, || {
        let capacities = cluster.kubectl("get nodes -o jsonpath={..capacity.pods}")?.ok()?;
        ensure!(capacities == "77 77 77 110", "{capacities}");
        Ok(())
    })?;
    cluster.wait_until_healthy()?;

    writer.wait_for_writes()?;
    let acknowledged = writer.stop();
    let stored = cluster.eventually(&format!("get configmaps -l {WRITER_LABEL} -o name"))?;
    assert_eq!(acknowledged.iter().find(|name| !stored.contains(&format!("/{name}\n"))), None, "a write was lost");
    assert_eq!(cluster.containers()?, containers);
    Ok(())
}

#[test]
#[ignore = "needs the trireme binary of the previous release in TRIREME_PREVIOUS"]
fn either_release_rotates_the_keys_of_a_half_upgraded_cluster() -> anyhow::Result<()> {
    let mut cluster = OldCluster::start()?;
    let containers = cluster.containers()?;
    cluster.upgrade(0)?;
    cluster.upgrade(1)?;
    let ca_key = |host: &Host| fs::read_to_string(host.state_dir().join("pki/ca.key"));
    for leader in &cluster.hosts[1..SERVERS] {
        let old_key = ca_key(leader)?;
        leader.trireme("rotate-keys")?.ok()?;
        leader.trireme("rotate-keys --finish --force")?.ok()?;
        let new_key = ca_key(leader)?;
        assert!(!new_key.contains(&old_key));
        for host in &cluster.hosts[..SERVERS] {
            assert!(ca_key(host)? == new_key, "{} has another key", host.name);
        }
        cluster.wait_until_healthy()?;
    }
    cluster.copy_kubeconfig()?;
    check_connectivity(&|line| cluster.kubectl(line), &["third", "worker"])?;
    assert_eq!(cluster.containers()?, containers);
    Ok(())
}

/// Three machines of the control plane and a worker, set up by the previous release. Each runs a Pod.
struct OldCluster {
    hosts: Vec<Host>,
    up: String,
    directory: TempDir,
}

impl OldCluster {
    fn start() -> anyhow::Result<Self> {
        let lan = Lan::new()?;
        let directory = tempfile::tempdir()?;
        let spec = directory.path().join("cluster.yaml");
        fs::write(&spec, format!("version: 1\napi: {{address: {NETWORK}.100}}\n"))?;
        let mut cluster =
            Self { hosts: Vec::new(), up: format!("up --no-examples --config {}", spec.display()), directory };
        for (name, number) in NODES.into_iter().zip(1..) {
            let mut host = lan.add_host(name, number)?;
            host.binary = cluster.directory.path().join(name).join("trireme");
            install(&previous_binary()?, &host.binary)?;
            cluster.hosts.push(host);
        }
        cluster.hosts[0].trireme(&cluster.up)?.ok()?;
        cluster.copy_kubeconfig()?;
        let for_control_plane = cluster.hosts[0].trireme("token create --control-plane")?.ok()?;
        for (index, host) in cluster.hosts.iter_mut().enumerate().take(SERVERS).skip(1) {
            host.join(&for_control_plane, "")?;
            host.wait_until_healthy(index + 1)?;
        }
        let for_nodes = cluster.hosts[0].trireme("token create")?.ok()?;
        cluster.hosts[SERVERS].join(&for_nodes, "")?;
        NODES.iter().try_for_each(|node| deploy_echo_on(&|line| cluster.kubectl(line), node))?;
        cluster.wait_until_healthy()?;
        Ok(cluster)
    }

    /// Replaces a machine's binary, and restarts it. Afterwards every process of the machine runs the new binary.
    fn upgrade(&mut self, index: usize) -> anyhow::Result<()> {
        let host = &mut self.hosts[index];
        install(&trireme_binary()?, &host.binary)?;
        let report = host.wait_until_healthy(control_plane_size(index))?;
        ensure!(report["warnings"].to_string().contains("binary"), "{}", report["warnings"]);
        if index == 0 {
            host.trireme(&self.up)?.ok()?;
        } else {
            host.restart()?;
        }
        poll::until(&format!("{} to run the new binary", host.name), LONG_TIMEOUT, || {
            for (name, pid) in host.pids()? {
                let binary = fs::read_link(format!("/proc/{pid}/exe"))?;
                ensure!(!binary.to_string_lossy().ends_with("(deleted)"), "{name} runs {}", binary.display());
            }
            Ok(())
        })?;
        self.wait_until_healthy()
    }

    /// Each machine judges by the `status` of its own release.
    fn wait_until_healthy(&self) -> anyhow::Result<()> {
        let mut hosts = self.hosts.iter().enumerate();
        hosts.try_for_each(|(index, host)| host.wait_until_healthy(control_plane_size(index)).map(drop))
    }

    /// Loads the built-in echo image under another name, and returns the image's reference.
    fn load_image(&self, from: usize, name: &str) -> anyhow::Result<String> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().display();
        sh(&format!(
            "cd {path}; {} image export .; mkdir copy; cd copy; tar -xf ../echo.tar
             sed -i s,trireme.local/echo,trireme.local/{name},g *.json; tar -cf ../copy.tar *",
            trireme_binary()?.display()
        ))?;
        let output = self.hosts[from].trireme(&format!("image load {path}/copy.tar"))?;
        ensure!(output.code == 0 && NODES.iter().all(|node| output.stdout.contains(node)), "{output:?}");
        Ok(format!("trireme.local/{name}:1"))
    }

    /// The ID and the start time of each Pod's running container.
    fn containers(&self) -> anyhow::Result<String> {
        let list = self.eventually("get pods -o jsonpath={..containerID},{..state.running.startedAt}")?;
        ensure!(list.split([' ', ',']).filter(|word| !word.is_empty()).count() == 2 * NODES.len(), "{list}");
        Ok(list)
    }

    fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("kubeconfig")
    }

    fn copy_kubeconfig(&self) -> anyhow::Result<()> {
        let kubeconfig = fs::read_to_string(self.hosts[0].state_dir().join("kubeconfig"))?;
        Ok(fs::write(self.kubeconfig(), kubeconfig.replace("127.0.0.1", &format!("{NETWORK}.100")))?)
    }

    /// Uses the first host's own address, because a move of the virtual one resets the connections.
    fn kubectl(&self, line: &str) -> anyhow::Result<Output> {
        let server = format!("--server=https://{}:6443", self.hosts[0].address);
        let arguments = Vec::from_iter([&server, "--tls-server-name=kubernetes"].into_iter().chain(line.split(' ')));
        kubectl::run(kubectl::command(&self.kubeconfig(), self.directory.path(), &arguments), "")
    }

    fn eventually(&self, line: &str) -> anyhow::Result<String> {
        poll::until(line, LONG_TIMEOUT, || self.kubectl(line)?.ok())
    }
}

/// How many machines of the control plane a machine's `status` lists.
fn control_plane_size(index: usize) -> usize {
    if index < SERVERS { SERVERS } else { 0 }
}

/// Replaces the file as a package manager does, so that running processes keep the old one.
fn install(binary: &Path, target: &Path) -> anyhow::Result<()> {
    let staged = target.with_extension("new");
    fs::create_dir_all(target.parent().context("no parent")?)?;
    fs::hard_link(fs::canonicalize(binary)?, &staged).or_else(|_| fs::copy(binary, &staged).map(drop))?;
    Ok(fs::rename(staged, target)?)
}
