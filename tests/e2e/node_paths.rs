//! The standard paths of a node that shares its host, as DaemonSets find them.

use std::{fs, path::Path};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use trireme_testkit::{Cluster, installed, poll};

use crate::support::{LONG_TIMEOUT, wait_for_ready_pods, without_add_ons};

const WRITER: &str = "
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer, labels: {app: writer}}
spec:
  nodeSelector: {kubernetes.io/hostname: node-2}
  containers: [{name: c, image: 'trireme.local/echo:1', volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
";

const RSYSLOG_CONFIGURATION: &str = r#"
module(load="imfile")
input(type="imfile" file="/var/log/containers/writer_*.log" tag="shipped")
action(type="omfile" file="/dev/stdout")
"#;

/// A DaemonSet with one container that mounts each path of its node read-only, at the same path.
fn daemon_set(name: &str, mut container: Value, paths: &[&str]) -> String {
    let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
    for (n, path) in paths.iter().enumerate() {
        volumes.push(json!({"name": format!("v{n}"), "hostPath": {"path": path}}));
        let propagation = path.starts_with("/var/lib/kubelet").then_some("HostToContainer");
        mounts.push(
            json!({"name": format!("v{n}"), "mountPath": path, "readOnly": true, "mountPropagation": propagation}),
        );
    }
    (container["name"], container["image"]) = (json!("c"), json!("trireme.local/echo:1"));
    (container["volumeMounts"], container["securityContext"]) = (json!(mounts), json!({"runAsUser": 0}));
    let (labels, pod) = (json!({"app": name}), json!({"containers": [container], "volumes": volumes}));
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": name}, "spec": spec}).to_string()
}

/// Debian's rsyslog, which runs on the host's libraries.
fn shipper() -> anyhow::Result<String> {
    let tools = installed("tools");
    ensure!(tools.join("rsyslog").exists(), "rsyslog is missing; run `cargo xtask e2e`");
    let script = r#"PATH=/usr/bin; export LD_LIBRARY_PATH=$(echo "$0"/lib*/usr/lib/*-gnu | tr ' ' :); echo "$1" >/tmp.conf
        exec "$0"/rsyslog/usr/sbin/rsyslogd -n -iNONE -f /tmp.conf -M "$(echo "$0"/rsyslog/usr/lib/*-gnu/rsyslog)/""#;
    let container = json!({"command": ["/usr/bin/sh", "-c", script, tools, RSYSLOG_CONFIGURATION]});
    let libraries = ["/usr", "/lib", "/lib64"].into_iter().filter(|path| Path::new(path).exists());
    Ok(daemon_set("shipper", container, &Vec::from_iter(libraries.chain(["/var/log", &tools.to_string_lossy()]))))
}

/// The names of a DaemonSet's Pods, in the order of their nodes.
fn pods(cluster: &Cluster, name: &str) -> anyhow::Result<Vec<String>> {
    let mut pods = wait_for_ready_pods(cluster, &format!("app={name}"), 2)?;
    pods.sort_by_key(|pod| pod["spec"]["nodeName"].to_string());
    Ok(pods.iter().filter_map(|pod| Some(pod["metadata"]["name"].as_str()?.to_owned())).collect())
}

#[test]
fn daemon_sets_find_their_own_nodes_files_at_the_standard_paths() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons("--nodes 2 --no-console"))?;
    poll::until("the default ServiceAccount", LONG_TIMEOUT, || cluster.apply(WRITER))?;
    let paths = ["/var/log", "/var/lib/kubelet/pods", "/etc/cni/net.d", "/opt/cni/bin", "/var/run/containerd"];
    cluster.apply(&daemon_set("agent", json!({}), &paths))?;
    cluster.apply(&shipper()?)?;
    let writer = wait_for_ready_pods(&cluster, "app=writer", 1)?.remove(0);
    let uid = writer["metadata"]["uid"].as_str().context("uid")?;
    let agents = pods(&cluster, "agent")?;
    let run =
        |node: usize, command: &str| cluster.kubectl(&format!("exec {} -- /echo {command}", agents[node - 1]))?.ok();

    for (directory, entry) in [
        ("/var/log/pods", format!("default_writer_{uid}")),
        ("/var/log/containers", "writer_default_c-".to_owned()),
        ("/var/lib/kubelet/pods", uid.to_owned()),
    ] {
        assert!(run(2, &format!("ls {directory}"))?.contains(&entry), "{directory}");
        assert!(!run(1, &format!("ls {directory}"))?.contains(&entry), "{directory} of another node");
        let mut on_host = fs::read_dir(directory).into_iter().flatten().flatten();
        assert!(!on_host.any(|file| file.file_name().to_string_lossy().contains(&entry)), "{directory} of the host");
    }
    for (directory, entry) in
        [("/etc/cni/net.d", ".conflist"), ("/opt/cni/bin", "bridge"), ("/var/run/containerd", "containerd.sock")]
    {
        assert!(run(2, &format!("ls {directory}"))?.contains(entry), "{directory}");
    }
    let shipper = pods(&cluster, "shipper")?.remove(1);
    poll::until("the shipper has read the log", LONG_TIMEOUT, || {
        let shipped = cluster.kubectl(&format!("logs {shipper}"))?.ok()?;
        ensure!(shipped.contains("serves on port 8080"), "{shipped}");
        Ok(())
    })?;

    // Where Velero's node agent looks.
    let volume = cluster.kubectl("get pvc data -o jsonpath={.spec.volumeName}")?.ok()?;
    fs::write(cluster.state().join(format!("nodes/2/local-path/{volume}/rows")), "42")?;
    let mount_point = format!("pods/{uid}/volumes/kubernetes.io~csi/{volume}/mount");
    let read = || run(2, &format!("cat /var/lib/kubelet/{mount_point}/rows"));
    assert_eq!(read()?, "42");

    // The layout of the first releases.
    let (kubelet, records) = (cluster.state().join("nodes/2/kubelet"), "trireme.io~node-local");
    let pod_dir = kubelet.join("pods").join(uid);
    nix::mount::umount(&kubelet.join(&mount_point))?;
    fs::rename(pod_dir.join("plugins").join(records), pod_dir.join("volumes").join(records))?;
    cluster.kill("kubelet-2")?;
    cluster.start()?;
    assert_eq!(poll::until("the volume has migrated", LONG_TIMEOUT, read)?, "42");
    assert!(!pod_dir.join("volumes").join(records).exists());

    cluster.kubectl("delete pod writer")?.ok()?;
    poll::until("the Pod's files are gone", LONG_TIMEOUT, || {
        ensure!(!pod_dir.exists() && !run(2, "ls /var/log/containers")?.contains("writer_"));
        Ok(())
    })?;
    assert_eq!(fs::read_to_string(cluster.state().join(format!("nodes/2/local-path/{volume}/rows")))?, "42");
    Ok(())
}
