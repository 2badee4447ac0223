//! Named clusters of an ordinary user, without sudo. The host has no tun device and no delegated cgroup, so the
//! namespaces' uplink is a link that leads nowhere; `tests/vm/rootless.sh` has both.

use std::{env, fs, path::Path, process::Command};

use anyhow::ensure;
use serde_json::{Value, json};
use trireme_testkit::{
    installed,
    kubectl::{self, Output},
    poll, trireme_binary,
};

use crate::{
    host::{isolate, sh},
    host_network::serve,
    pages::Shell,
    support::LONG_TIMEOUT,
};

const USER: u32 = 61_000;
const SLIRP4NETNS: &str = r#"#!/bin/sh
[ "$1" != --help ] || exec echo --cidr --disable-host-loopback --netns-type
printf 1 >&3
exec sleep 3600
"#;
const IP: &str = r#"#!/bin/sh
PATH=/usr/sbin:/usr/bin:/sbin:/bin
[ "$1" != tuntap ] || exec ip link add tap0 type bridge
exec ip "$@"
"#;
const APPLICATION: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: echo}
spec:
  selector: {matchLabels: {app: echo}}
  template:
    metadata: {labels: {app: echo}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 1000, fsGroup: 1000}
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
      containers:
      - name: echo
        image: trireme.local/echo:1
        resources: {limits: {memory: 64Mi}}
        volumeMounts: [{name: data, mountPath: /data}]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: echo}
spec: {type: LoadBalancer, selector: {app: echo}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}
";

/// A Pod that mounts the project.
const SOURCES: &str = "
apiVersion: v1
kind: Pod
metadata: {name: dev}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 0}
  volumes: [{name: src, hostPath: {path: PROJECT, type: Directory}}]
  containers: [{name: dev, image: 'trireme.local/echo:1', volumeMounts: [{name: src, mountPath: /src}]}]
";

/// A host with a user who has no sudo. Like Docker's package of RootlessKit, it has no `rootlessctl`.
pub(crate) struct Host {
    directory: tempfile::TempDir,
}

impl Host {
    pub(crate) fn new(subordinate_ids: u32) -> anyhow::Result<Self> {
        isolate()?;
        let directory = tempfile::tempdir()?;
        let root = directory.path();
        fs::copy(installed("bin/kubectl"), root.join("kubectl"))?;
        fs::write(root.join("slirp4netns"), SLIRP4NETNS)?;
        fs::write(root.join("ip"), IP)?;
        fs::write(root.join("application.yaml"), APPLICATION)?;
        sh(&format!(
            "cd {}; ln '{binary}' trireme || cp '{binary}' trireme; chmod 755 . ip slirp4netns
            {{ cat /etc/passwd; echo developer:x:{USER}:{USER}::$PWD/home:/bin/sh; }} >passwd
            echo developer:900000:{subordinate_ids} >subuid; cp subuid subgid
            for file in passwd subuid subgid; do mount --bind $file /etc/$file; done
            if control=$(command -v rootlessctl); then mount --bind /dev/null $control; fi
            mount -t tmpfs tmpfs /dev/net; ln -s /dev/null /dev/net/tun
            mkdir -p home/project home/tmp; chown -R {USER}:{USER} home
            mount --bind home home; mount -o remount,bind,nosuid,nodev home",
            root.display(),
            binary = trireme_binary()?.display(),
        ))?;
        Ok(Self { directory })
    }

    /// Runs a line in the project as the user.
    pub(crate) fn run(&self, line: &str) -> anyhow::Result<Output> {
        let mut command = as_user(self.directory.path(), "sh");
        command.args(["-ec", line]);
        kubectl::run(command, "")
    }

    /// The user's shell in the project, for the commands of a page.
    pub(crate) fn shell(&self) -> anyhow::Result<Shell> {
        let root = self.directory.path().to_owned();
        Shell::new(&root.join("home"), move || as_user(&root, "bash"))
    }

    fn refusal(&self, line: &str) -> anyhow::Result<String> {
        let output = self.run(line)?;
        ensure!(output.code != 0, "{line}: {output:?}");
        Ok(output.stderr)
    }

    fn wait_for(&self, line: &str) -> anyhow::Result<String> {
        poll::until(line, LONG_TIMEOUT, || self.run(line)?.ok())
    }

    fn list(&self) -> anyhow::Result<Vec<Value>> {
        let clusters: Vec<Value> = serde_json::from_str(&self.run("trireme list -o json")?.ok()?)?;
        Ok(clusters.iter().map(|it| json!([it["name"], it["status"], it["current"]])).collect())
    }

    /// The user's files, apart from kubectl's, and the processes that were started with their home.
    fn leftovers(&self) -> anyhow::Result<String> {
        let home = self.directory.path().join("home");
        sh(&format!(
            "find {0} -name .kube -prune -o ! -type d -print; grep -alsF HOME={0} /proc/[0-9]*/environ || true",
            home.display()
        ))
    }
}

/// Prepares a binary to run in the project as the user. `root` is the directory of a [`Host`].
fn as_user(root: &Path, binary: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args([format!("--reuid={USER}"), format!("--regid={USER}")]).arg("--clear-groups");
    command.args(["timeout", "180", binary]).current_dir(root.join("home/project")).env_clear();
    command.env("PATH", format!("{}:{}", root.display(), env::var("PATH").expect("PATH is set")));
    command.env("HOME", root.join("home")).env("TMPDIR", root.join("home/tmp"));
    command
}

impl Drop for Host {
    fn drop(&mut self) {
        let directories = ".trireme ~/.local/state/trireme/* ~/.local/state/trireme/.projects/*";
        let _ = self.run(&format!("for it in {directories}; do trireme down --state-dir $it || true; done"));
    }
}

#[test]
fn two_named_clusters_run_pods_keep_their_volumes_and_leave_nothing() -> anyhow::Result<()> {
    let host = Host::new(65_536)?;
    let up = "trireme up --name shop --no-examples --no-recorder --no-metrics-server";
    let started = host.run(up)?;
    assert!(started.stderr.contains("limits are not enforced"), "{started:?}");
    assert!(started.ok()?.contains("trireme down --name shop"));
    host.run("trireme image export ../images; trireme image load ../images/echo.tar; rm -r ../images")?.ok()?;
    host.run("kubectl apply -f ../../application.yaml")?.ok()?;
    for port in [8080, 30080] {
        host.wait_for(&format!("curl --fail --silent --max-time 5 http://127.0.0.1:{port}/"))?;
    }
    host.run("kubectl exec deploy/echo -- /echo write /data/note kept")?.ok()?;
    let status = host.run("trireme status")?.ok()?;
    assert!(status.contains("load balancer default/echo:80") && status.contains("limits are not enforced"), "{status}");
    for (command, message) in [
        ("token create", "cannot join a cluster without root"),
        ("config set api.address=192.0.2.9", "cannot have api.address"),
        ("delete --name shop", "the data of 1 volume"),
    ] {
        let refusal = host.refusal(&format!("trireme {command}"))?;
        assert!(refusal.contains(message), "{refusal}");
    }
    let overrides = r#"'{"spec": {"securityContext": {"runAsUser": 1000660000}}}'"#;
    host.run(&format!("kubectl run high --image trireme.local/echo:1 --overrides {overrides}"))?.ok()?;
    host.wait_for("trireme why pod/high | grep 'lacks the ID 1000660000'")?;
    host.run("kubectl delete pod high; trireme backup --volumes ../backup; trireme down --name shop")?.ok()?;

    // The copy has the volume's file with its owner, and runs beside the original.
    host.run(&format!("trireme restore ../backup --copy --name copy; rm ../backup; {}", up.replace("shop", "copy")))?
        .ok()?;
    host.run(up)?.ok()?;
    assert_eq!(host.list()?, [json!(["copy", "Running", false]), json!(["shop", "Running", true])]);
    for name in ["copy", "shop"] {
        let exec = format!("kubectl --context {name} exec deploy/echo -- /echo");
        assert_eq!(host.wait_for(&format!("{exec} cat /data/note"))?.trim(), "kept");
        host.run(&format!("{exec} write /data/note changed"))?.ok()?;
    }
    host.wait_for("trireme status | grep 'is not published at 127.0.0.1:30080: address already in use'")?;

    host.run("trireme delete --name shop --yes; trireme delete --name copy --yes")?.ok()?;
    assert_eq!(host.list()?, [Value::Null; 0]);
    assert_eq!(host.run("kubectl config get-contexts -o name; kubectl config get-users")?.ok()?, "NAME\n");
    assert_eq!(host.leftovers()?, "");
    Ok(())
}

#[test]
fn pods_see_the_hosts_network_and_every_status_is_true() -> anyhow::Result<()> {
    let host = Host::new(65_536)?;
    let root = host.directory.path();
    fs::write(root.join("sources.yaml"), SOURCES.replace("PROJECT", &root.join("home/project").to_string_lossy()))?;
    sh(&format!(
        "cd {}; printf 'nameserver 127.0.0.53\\nsearch corp.test\\n' > resolv.conf; cp /etc/hosts hosts
        for file in resolv.conf hosts; do mount --bind $file /etc/$file; done
        ip link add tun0 up type bridge; for range in 10.0.2.0/24 10.244.0.0/16; do ip route add $range dev tun0; done",
        root.display()
    ))?;
    let [proxy, _named, unnamed] = [serve("127.0.0.1:3128")?, serve("127.0.0.1:7002")?, serve("127.0.0.1:7003")?];
    let up = "HTTPS_PROXY=http://127.0.0.1:3128 trireme up --name dev --no-examples --no-recorder --no-console \
        --no-metrics-server --loopback-ports 7002";
    let started = host.run(up)?;
    assert!(started.stderr.contains("Pods get addresses of 10.245.0.0/16"), "{started:?}");
    host.wait_for("kubectl apply -f ../../sources.yaml; kubectl exec dev -- /echo write /src/cache written")?;
    assert_eq!(host.run("stat -c %u cache")?.ok()?, format!("{USER}\n"));

    // The host's names, its named port and its proxy.
    let exec = "kubectl exec dev -- /echo";
    assert_eq!(host.wait_for(&format!("{exec} resolve host.trireme.internal"))?, "10.255.255.2\n");
    assert!(host.run(&format!("{exec} get host.trireme.internal:7002"))?.ok()?.ends_with("hello"));
    host.refusal(&format!("timeout 5 {exec} get host.trireme.internal:7003"))?;
    assert!(unnamed.try_recv().is_err());
    fs::write(root.join("hosts"), "192.0.2.2 db.corp.test\n")?;
    assert_eq!(host.wait_for(&format!("{exec} resolve db"))?, "192.0.2.2\n");
    host.run("kubectl run pull --image registry.test/app:1")?.ok()?;
    assert!(proxy.recv_timeout(LONG_TIMEOUT)?.starts_with("CONNECT registry.test:443"));
    sh("ip route add 10.255.0.0/16 dev tun0")?;
    host.wait_for("trireme status | grep \"10.255.255.0/24, overlaps the host's route to 10.255.0.0/16\"")?;

    // Without a cgroup, a Pod has sockets and no metrics.
    let kubelet = "kubectl get --raw /api/v1/nodes/node-1/proxy";
    assert!(host.run(&format!("{kubelet}/sockets/default/dev"))?.ok()?.contains("8080"));
    let metrics = host.run(&format!("{kubelet}/metrics/resource"))?.ok()?;
    assert!(metrics.contains("resource_scrape_error 0") && !metrics.contains("container_memory"), "{metrics}");

    // The forwarded ports depend on nothing in TMPDIR, and `status` and `up` notice when they fail.
    host.run("rm -rf ../tmp/*; kubectl get nodes; trireme status | grep PUBLISHED")?.ok()?;
    let scratch = "~/.local/state/trireme/dev/rootless/scratch";
    for (socket, cause) in [(".bp.sock", "the host cannot connect"), ("api.sock", "RootlessKit does not respond")] {
        let Output { code, stdout, .. } = host.run(&format!("rm {scratch}/{socket}; trireme status"))?;
        assert!(code == 1 && stdout.contains(cause) && !stdout.contains("PUBLISHED"), "{stdout}");
    }
    host.run(&format!("{up}; kubectl get nodes; trireme status | grep PUBLISHED"))?.ok()?;
    Ok(())
}

#[test]
fn a_projects_cluster_stays_outside_it_and_recovers_from_a_killed_agent_and_launcher() -> anyhow::Result<()> {
    let host = Host::new(65_536)?;
    let up = "trireme up --only store,apiserver,containerd";
    host.run(up)?.ok()?;
    host.run("test -L .trireme; tar -cf /dev/null .")?.ok()?;
    let as_root =
        Command::new(trireme_binary()?).arg("down").current_dir(host.directory.path().join("home/project")).output()?;
    assert!(String::from_utf8_lossy(&as_root.stderr).contains("without sudo"), "{as_root:?}");

    let agent = "pgrep -f \"^$HOME/.*libexec/trireme-agent\"";
    let killed = host.run(&format!("pid=$({agent}); kill -KILL $pid; echo $pid"))?.ok()?;
    host.wait_for(&format!("{agent} | grep -vx {}", killed.trim()))?;
    let launcher: Value = serde_json::from_str(&host.run("cat .trireme/rootless/pids/rootlesskit.json")?.ok()?)?;
    host.run(&format!("kill -KILL {}", launcher["pid"]))?.ok()?;
    host.wait_for(&format!("! {agent}"))?;
    assert_eq!(host.run("trireme status")?.code, 3);
    host.run(&format!("{up}; kubectl --kubeconfig .trireme/kubeconfig get namespaces; trireme delete --yes"))?.ok()?;
    assert_eq!(host.leftovers()?, "");
    Ok(())
}

#[test]
fn refusals_name_every_cause_and_change_nothing() -> anyhow::Result<()> {
    let host = Host::new(1000)?;
    sh("rm /dev/net/tun")?;
    let refusal = host.refusal("trireme up --name a")?;
    for remedy in ["--add-subuids 901000-966535", "modprobe tun", "limits are not enforced", "with sudo"] {
        assert!(refusal.contains(remedy), "{refusal}");
    }
    assert!(host.refusal("trireme up --cgroup-driver systemd")?.contains("cannot have --cgroup-driver"));
    assert!(host.refusal("echo 'version: 1' | trireme up --config /dev/stdin")?.contains("regular file"));
    assert!(host.refusal("trireme up --nodes 0 --loopback-ports 5432")?.contains("needs a node"));
    host.run("kubectl config set-context work")?.ok()?;
    assert!(host.refusal("trireme up --name work --nodes 0")?.contains("belongs to another cluster"));
    assert!(host.refusal("trireme delete --name a --yes")?.contains("no cluster named a"));
    assert!(host.refusal("trireme delete --state-dir ~ --yes")?.contains("there is no cluster in"));
    assert_eq!(host.leftovers()?, "");

    // A directory that has other uses keeps its other files.
    host.run("touch notes resolv.conf; trireme up --only store --state-dir .; trireme delete --state-dir . --yes")?
        .ok()?;
    assert_eq!(host.run("ls -A")?.ok()?, "notes\nresolv.conf\n");
    Ok(())
}
