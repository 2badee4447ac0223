//! Built-in components that are switched off. `cargo xtask conformance --stock-network` runs upstream's in their place.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::ensure;
use serde_json::json;
use trireme_testkit::{Cluster, Output, kubectl, poll, trireme_binary};

use crate::{
    host::{hide_directory, sh},
    machines::{self, HOST_IP, Router},
    support::{KillOnDrop, LONG_TIMEOUT, is_ready, wait_for, wait_for_ready_pods, without_add_ons},
};

const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: web, labels: {app: web}},
    spec: {containers: [{name: c, image: 'trireme.local/echo:1'}]}}";
const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";

fn up(cluster: &Cluster, arguments: &str) -> anyhow::Result<Output> {
    let mut up = Command::new(trireme_binary()?);
    up.args(["up", "--no-examples", "--no-recorder", "--no-metrics-server", "--no-console", "--state-dir"]);
    up.arg(cluster.state()).args(arguments.split_whitespace());
    kubectl::run(up, "")
}

#[test]
fn a_network_from_a_daemon_set_replaces_the_built_in_one() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons("--no-console"))?;
    let disable = "--disable=network,proxy,dns,cloud-controller";
    let error = up(&cluster, disable)?.ok().unwrap_err().to_string();
    assert!(error.contains("run `trireme down` first"), "{error}");
    cluster.stop()?;
    up(&cluster, disable)?.ok()?;
    let running = cluster.processes()?.join(" ");
    assert!(!["network", "proxy", "dns", "cloud"].iter().any(|name| running.contains(name)), "{running}");
    assert!(!cluster.kubectl("get leases,endpointslices -n kube-system")?.ok()?.contains("proxy"));
    wait_for(&cluster, "a node that lacks a network", |api| {
        let node = api.get("/api/v1/nodes/node-1")?;
        ensure!(!is_ready(&node) && node["status"]["conditions"].to_string().contains("NetworkReady=false"), "{node}");
        Ok(())
    })?;

    // The plugin has a name that only this installer provides.
    let ipam = json!({"type": "host-local", "subnet": "10.244.77.0/24", "dataDir": cluster.state().join("ipam")});
    let plugin = json!({"type": "other", "bridge": "other0", "isGateway": true, "ipam": ipam});
    let network = json!({"cniVersion": "1.0.0", "name": "other", "plugins": [plugin]}).to_string();
    let script = r#"/usr/bin/cp /opt/cni/bin/bridge /opt/cni/bin/other && echo "$0" >/etc/cni/net.d/other.conflist"#;
    let paths = ["/opt/cni/bin", "/etc/cni/net.d", "/usr", "/lib", "/lib64"];
    let paths = Vec::from_iter(paths.into_iter().enumerate().filter(|(n, path)| *n < 2 || Path::new(path).exists()));
    let mounts = paths.iter().map(|(n, path)| json!({"name": format!("v{n}"), "mountPath": path, "readOnly": *n > 1}));
    let volumes = paths.iter().map(|(n, path)| json!({"name": format!("v{n}"), "hostPath": {"path": path}}));
    let install = json!({
        "name": "install", "image": "trireme.local/echo:1", "command": ["/usr/bin/sh", "-c", script, network],
        "securityContext": {"runAsUser": 0}, "volumeMounts": Vec::from_iter(mounts),
    });
    let pod = json!({
        "hostNetwork": true, "tolerations": [{"operator": "Exists"}], "volumes": Vec::from_iter(volumes),
        "initContainers": [install], "containers": [{"name": "pause", "image": "trireme.local/pause:1"}],
    });
    let labels = json!({"app": "cni"});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    cluster.apply(
        &json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "cni"}, "spec": spec}).to_string(),
    )?;
    poll::until("the default ServiceAccount", LONG_TIMEOUT, || cluster.apply(POD))?;
    let pod = wait_for_ready_pods(&cluster, "app=web", 1)?.remove(0);
    assert!(pod["status"]["podIP"].as_str().is_some_and(|ip| ip.starts_with("10.244.77.")), "{}", pod["status"]);
    assert!(!Path::new("/etc/cni/net.d/other.conflist").exists() && !Path::new("/opt/cni/bin/other").exists());
    Ok(())
}

#[test]
fn a_node_uses_an_external_runtime_and_waits_for_an_external_cloud_provider() -> anyhow::Result<()> {
    // The runtime is the containerd of another cluster, which has the images.
    hide_directory("/etc/cni/net.d")?;
    let donor = Cluster::new(without_add_ons(""))?;
    donor.start_only("store,apiserver,containerd")?;
    donor.stop()?;
    let (node, socket) = (donor.state().join("nodes/1"), Path::new("/run/containerd/external.sock"));
    let configuration = fs::read_to_string(node.join("containerd/config.toml"))?;
    let configuration = configuration.replace(&format!("{:?}", node.join("cni")), "\"/etc/cni/net.d\"");
    fs::write(node.join("external.toml"), configuration)?;

    let cluster = Cluster::new(without_add_ons(""))?;
    let options = format!("--container-runtime-endpoint=unix://{} --cloud-provider=external", socket.display());
    let error = up(&cluster, &options)?.ok().unwrap_err().to_string();
    assert!(error.contains("no container runtime at /run/containerd/external.sock"), "{error}");
    let mut containerd = Command::new("containerd");
    containerd.arg("--config").arg(node.join("external.toml")).arg("--address").arg(socket);
    let _containerd = KillOnDrop(containerd.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
    poll::until("the runtime's socket", LONG_TIMEOUT, || Ok(fs::metadata(socket)?))?;
    up(&cluster, &options)?.ok()?;
    let running = cluster.processes()?.join(" ");
    assert!(!running.contains("containerd") && !running.contains("cloud"), "{running}");

    poll::until("the default ServiceAccount", LONG_TIMEOUT, || cluster.apply(POD))?;
    assert!(cluster.kubectl("get node node-1 -o jsonpath={.spec.taints}")?.ok()?.contains(UNINITIALIZED));
    cluster.kubectl(&format!("taint node node-1 {UNINITIALIZED}-"))?.ok()?;
    wait_for_ready_pods(&cluster, "app=web", 1)?;
    let containers = || {
        let mut ctr = Command::new("ctr");
        ctr.arg("--address").arg(socket).args(["--namespace", "k8s.io", "containers", "list", "--quiet"]);
        anyhow::Ok(kubectl::run(ctr, "")?.ok()?.lines().count())
    };
    // A copy of the state directory has the same plan.
    let copy = tempfile::tempdir()?;
    let (state, binary, copy) = (cluster.state(), trireme_binary()?, copy.path().display());
    sh(&format!(
        "cp -a {0}/pids {0}/instance.json {copy}; {1} down --state-dir {copy}",
        state.display(),
        binary.display()
    ))?;
    assert_eq!(containers()?, 2);
    cluster.stop()?;
    assert_eq!((containers()?, fs::read_dir("/etc/cni/net.d")?.count()), (0, 0));
    Ok(())
}

#[test]
fn a_joined_machine_adds_its_choices_to_the_clusters() -> anyhow::Result<()> {
    for directory in ["/etc/cni/net.d", "/opt/cni/bin"] {
        hide_directory(directory)?;
    }
    let router = Router::new()?;
    let cluster = Cluster::up(without_add_ons("--no-console --disable=proxy,dns"))?;
    let command = machines::run_token_command(&cluster.kubeconfig(), &format!("create --address={HOST_IP}"))?;
    let mut machine = router.add_machine("east", 81)?;
    machine.join(&format!("{command} --disable=network"))?;
    let wait_until = |ready: bool| {
        wait_for(&cluster, "the Node's condition", |api| {
            ensure!(is_ready(&api.get("/api/v1/nodes/east")?) == ready);
            Ok(())
        })
    };
    wait_until(false)?;
    let plan = fs::read_to_string(machine.state_dir().join("pids/agent.plan"))?;
    assert!(!["proxy", "network", "dns"].iter().any(|name| plan.contains(&format!("libexec/trireme-{name}"))));
    assert!(plan.contains("libexec/trireme-kubelet") && Path::new("/opt/cni/bin/bridge").exists());
    let network = json!({"cniVersion": "1.0.0", "name": "other", "plugins": [{"type": "bridge"}]});
    fs::write("/etc/cni/net.d/other.conflist", network.to_string())?;
    wait_until(true)
}

#[test]
fn up_does_not_wait_for_the_account_of_a_disabled_controller() -> anyhow::Result<()> {
    let arguments = "--only store,apiserver,controllers --nodes 0 --set controllers.controllers=*,-serviceaccount";
    let cluster = Cluster::new(without_add_ons(arguments))?;

    let output = cluster.start()?;

    assert!(!output.contains("serviceaccount/default"), "{output}");
    assert_eq!(cluster.kubectl("get serviceaccounts -o name")?.ok()?, "");
    Ok(())
}
