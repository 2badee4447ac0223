//! `up`, `status` and `down` on a simulated desktop: a loopback resolver, Docker's FORWARD policy and a VPN's MTU.

use std::{fs, net::UdpSocket, path::Path, process::Command};

use anyhow::ensure;
use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};
use trireme_testkit::{Cluster, Collector, Options, netns::Namespace, poll, trireme_binary};

use crate::support::{LONG_TIMEOUT, WEB, wait_for_event, wait_for_ready_pods};

/// Moves this thread, and everything it starts, onto a host with no other instance and no route out.
pub(crate) fn isolate() -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)?;
    // Detach from the real host's mounts, then make them shared, as systemd does.
    sh("mount --make-rprivate /; mount --make-rshared /; ip link set lo up
        for d in /run/trireme /run/netns; do mkdir -p $d; mount -t tmpfs tmpfs $d; done")
    .map(drop)
}

/// Hides a directory of the host from this thread and everything it starts afterwards, and from nothing else.
pub(crate) fn hide_directory(directory: &str) -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    sh(&format!(
        "mount --make-rprivate /; mount --make-rshared /; mkdir -p {directory}; mount -t tmpfs tmpfs {directory}"
    ))
    .map(drop)
}

#[test]
fn a_hidden_directory_stays_visible_to_other_threads() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("file");
    fs::write(&file, "")?;
    let hide = || hide_directory(directory.path().to_str().unwrap()).map(|()| file.exists());
    assert!(!std::thread::scope(|scope| scope.spawn(hide).join().unwrap())?);
    assert!(file.exists());
    Ok(())
}

pub(crate) fn sh(script: &str) -> anyhow::Result<String> {
    let output = Command::new("sh").args(["-ec", script]).output()?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// The exit code and report of `trireme status`.
pub(crate) fn status(state: &Path) -> anyhow::Result<(i32, Value)> {
    let output = Command::new(trireme_binary()?).args(["status", "-o", "json", "--state-dir"]).arg(state).output()?;
    Ok((output.status.code().unwrap(), serde_json::from_slice(&output.stdout)?))
}

/// Resolves every name to 192.0.2.2, at the address of systemd-resolved's stub.
fn serve_dns() -> std::io::Result<()> {
    let socket = UdpSocket::bind("127.0.0.53:53")?;
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((_, client)) = socket.recv_from(&mut query) {
            let end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap() + 5;
            let is_a = query[end - 3] == 1;
            let header = [0x81, 0x80, 0, 1, 0, is_a.into(), 0, 0, 0, 0];
            let record: &[u8] = if is_a { &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 192, 0, 2, 2] } else { &[] };
            socket.send_to(&[&query[..2], &header, &query[12..end], record].concat(), client).unwrap();
        }
    });
    Ok(())
}

fn pod(name: &str, node: &str, image: &str) -> String {
    // A non-root user on port 80, which needs unprivileged ports.
    let container = json!({"name": "c", "image": image, "env": [{"name": "ECHO_PORT", "value": "80"}],
        "securityContext": {"runAsUser": 1000}, "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1},
        "ports": [{"containerPort": 80, "hostPort": if name == "echo" { 8080 } else { 0 }}]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("{name}-{node}"), "labels": {"app": name}},
        "spec": {"nodeName": node, "dnsPolicy": "Default", "containers": [container]}})
    .to_string()
}

#[test]
fn both_nodes_work_with_docker_and_a_loopback_resolver() -> anyhow::Result<()> {
    isolate()?;
    let (directory, external) = (tempfile::tempdir()?, Namespace::new("out")?);
    let (files, namespace) = (directory.path().display(), external.name());
    sh(&format!(
        "echo nameserver 127.0.0.53 > {files}/resolv.conf; mount --bind {files}/resolv.conf /etc/resolv.conf
         ip link add uplink mtu 1380 up type veth peer name eth0 netns {namespace}
         ip -n {namespace} address add 192.0.2.2/24 dev eth0; ip -n {namespace} link set eth0 up
         ip address add 192.0.2.1/24 dev uplink; ip route add default via 192.0.2.2
         iptables -P FORWARD DROP; mkdir {files}/examples; echo '[' > {files}/examples/unrelated.yaml"
    ))?;
    serve_dns()?;
    sh("echo 0 > /proc/sys/net/ipv4/ip_forward; echo 0 > /proc/sys/net/ipv4/conf/all/accept_redirects")?;
    let host_state = || {
        sh("iptables -S; iptables -t nat -S; ip -br link | cut -d' ' -f1; ls /run/trireme /run/netns
            cd /proc/sys/net; grep -rs . ipv4/ip_forward ipv4/conf netfilter/nf_conntrack_tcp_timeout_close_wait | sort")
    };
    let before = host_state()?;
    let (collector, cluster) = (Collector::start()?, Cluster::new(Options::default())?);
    assert_eq!(status(&cluster.state())?.1["status"], "NotFound");

    let mut up = Command::new(trireme_binary()?);
    up.args(["up", "--nodes=2", "--otlp", &collector.url(), "--state-dir"]).arg(cluster.state());
    // Logging out deletes the session's runtime directory.
    let output = up.current_dir(&directory).env("XDG_RUNTIME_DIR", "/nonexistent").env("NO_PROXY", "*").output()?;
    let progress = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && progress.contains("ready   deployment/web"), "{progress}");
    let applied = cluster.kubectl_with(&["apply", "-f", "-"], WEB)?;
    assert_eq!(applied.stderr, "");
    assert_eq!(applied.ok()?, "deployment.apps/web unchanged\nservice/web unchanged\n");

    for node in ["node-1", "node-2"] {
        cluster.apply(&pod("echo", node, "trireme.local/echo:1"))?;
        cluster.apply(&pod("pull", node, "registry.test/absent:1"))?;
    }
    wait_for_ready_pods(&cluster, "app=echo", 2)?;
    crate::loopback::stays_closed_to_pods(8080)?;
    for node in ["node-1", "node-2"] {
        let exec = |tool: &str| cluster.kubectl(&format!("exec echo-{node} -- /echo {tool}"))?.ok();
        assert_eq!(exec("resolve www.test")?, "192.0.2.2\n");
        assert_eq!(exec("cat /sys/class/net/eth0/mtu")?, "1380\n");
        // containerd has resolved and reached the registry's host.
        wait_for_event(&cluster, &format!("pull-{node}"), "192.0.2.2:443: connect: connection refused")?;
        poll::until("the kubelet's spans", LONG_TIMEOUT, || {
            let mut spans = collector.spans().into_iter().filter(|span| span.service == "kubelet");
            ensure!(spans.any(|span| span.attributes.values().any(|value| value.contains(&format!("echo-{node}")))));
            Ok(())
        })?;
    }

    let (code, report) = status(&cluster.state())?;
    assert_eq!((code, &report["nodes"][1]["status"]), (0, &json!("Ready")), "{report}");
    cluster.kill("scheduler")?;
    let (code, report) = status(&cluster.state())?;
    assert!(code == 1 && report["problems"][0].as_str().unwrap().starts_with("scheduler: "), "{report}");
    cluster.stop()?;
    assert_eq!(status(&cluster.state())?.0, 3);
    assert_eq!(host_state()?, before);
    assert!(!sh("nft list tables")?.contains("kubelet"));
    Ok(())
}

/// The host's systemd is a script that records its calls, and cannot run the agent, as under SELinux.
#[test]
fn a_unit_that_cannot_start_is_stopped() -> anyhow::Result<()> {
    isolate()?;
    let directory = tempfile::tempdir()?;
    let (files, trireme) = (directory.path().display(), trireme_binary()?);
    let script = format!(
        "cd {files}; mount -t tmpfs tmpfs /run; mkdir -p /run/systemd/system; PATH={files}:$PATH
        chmod +x systemctl; ln -s systemctl systemd-run
        {trireme} up --nodes 0 --only store --state-dir state; echo down >> calls; {trireme} down --state-dir state",
        trireme = trireme.display()
    );
    let systemctl = format!("#!/bin/sh\necho \"$*\" >> {files}/calls\n[ \"$1\" = stop ]\n");
    fs::write(directory.path().join("systemctl"), systemctl)?;
    fs::write(directory.path().join("script"), script)?;

    // `up` uses systemd only in the namespaces of process 1.
    sh(&format!("timeout 180 unshare --pid --kill-child --mount-proc sh -e {files}/script"))?;

    let calls = fs::read_to_string(directory.path().join("calls"))?;
    let verbs = Vec::from_iter(calls.lines().filter_map(|call| call.split(' ').next()));
    assert!(verbs.starts_with(&["start", "--quiet", "stop", "down"]) && verbs.ends_with(&["stop"]), "{calls}");
    assert!(calls.contains("RestartPreventExitStatus=1 203"), "{calls}");
    Ok(())
}

#[test]
fn examples_may_define_their_own_namespaces_and_kinds() -> anyhow::Result<()> {
    let (directory, cluster) = (tempfile::tempdir()?, Cluster::new(Options::default())?);
    let manifests = "
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Pod
metadata: {name: first, namespace: shop}
spec: {containers: [{name: c, image: i}]}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: tills.shop.test}
spec:
  group: shop.test
  scope: Namespaced
  names: {kind: Till, plural: tills}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: shop.test/v1
kind: Till
metadata: {name: first, namespace: shop}
";
    fs::write(directory.path().join("shop.yml"), manifests)?;
    let mut up = Command::new(trireme_binary()?);
    up.args(["up", "--nodes=0", "--no-recorder", "--state-dir"])
        .arg(cluster.state())
        .arg("--examples")
        .arg(directory.path());
    let output = up.output()?;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(cluster.kubectl("get pods,tills -n shop -o name")?.ok()?, "pod/first\ntill.shop.test/first\n");
    Ok(())
}
