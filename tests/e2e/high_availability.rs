//! A control plane of several machines, set up by the printed commands, survives the loss of any of them.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;
use tempfile::TempDir;
use trireme_client::{Client, Config, PostParams};
use trireme_testkit::{Output, kubectl, poll, trireme_binary};

use crate::{
    lan::{Host, Lan, NETWORK},
    support::{LONG_TIMEOUT, WEB, http_get},
};

/// The machines of a cluster, and a client that uses the API's virtual address.
struct Site {
    /// The first is the one that the cluster was created on.
    servers: Vec<Host>,
    worker: Host,
    load_balancer: String,
    directory: TempDir,
}

impl Site {
    /// One control plane machine for each zone, and a worker that runs the Deployment `web`. The worker has joined before
    /// the control plane grew.
    fn new(zones: &[&str], spec: &str) -> anyhow::Result<Self> {
        let (lan, directory) = (Lan::new()?, tempfile::tempdir()?);
        let names = ["node-1", "second", "third", "fourth", "fifth"].into_iter().take(zones.len());
        let servers = names.zip(1..).map(|(name, n)| lan.add_host(name, n)).collect::<anyhow::Result<_>>()?;
        let load_balancer = format!("{NETWORK}.201");
        let mut site = Self { servers, worker: lan.add_host("worker", 9)?, load_balancer, directory };
        let file = site.directory.path().join("cluster.yaml");
        let addresses = format!("api: {{address: {NETWORK}.100}}\nnetwork: {{loadBalancerPool: {NETWORK}.200/29}}");
        fs::write(&file, format!("version: 1\nzone: {}\n{addresses}\n{spec}\n", zones[0]))?;
        site.servers[0].trireme(&format!("up --no-examples --config {}", file.display()))?.ok()?;
        let kubeconfig = fs::read_to_string(site.servers[0].state_dir().join("kubeconfig"))?;
        fs::write(site.kubeconfig(), kubeconfig.replace("127.0.0.1", &format!("{NETWORK}.100")))?;

        let for_nodes = site.servers[0].trireme("token create")?.ok()?;
        site.worker.join(&for_nodes, "")?;
        let web =
            WEB.replace("      containers:", "      nodeSelector: {kubernetes.io/hostname: worker}\n      containers:");
        let apply = kubectl::command(&site.kubeconfig(), site.directory.path(), &["apply", "-f", "-"]);
        kubectl::run(apply, &web)?.ok()?;
        site.kubectl("expose deployment web --name=public --type=LoadBalancer --port=80 --target-port=http")?.ok()?;
        site.kubectl("run first --image=trireme.local/echo:1 --overrides={\"spec\":{\"nodeName\":\"node-1\"}}")?
            .ok()?;
        site.check_services()?;

        let for_control_plane = site.servers[0].trireme("token create --control-plane")?.ok()?;
        check_tokens(&site.servers[1], &for_nodes, &for_control_plane)?;
        for (count, zone) in (1..).zip(zones).skip(1) {
            site.servers[count - 1].join(&for_control_plane, &format!("--zone={zone}"))?;
            site.servers[count - 1].wait_until_healthy(count)?;
        }
        let restarts = site.kubectl("get pods -o jsonpath={..restartCount}")?.ok()?;
        ensure!(restarts == "0 0 0", "growing restarted a Pod: {restarts}");
        for host in site.servers.iter().chain([&site.worker]) {
            poll::until(&format!("{} to know the control plane", host.name), LONG_TIMEOUT, || {
                let known = fs::read_to_string(host.state_dir().join("servers.json"))?;
                ensure!(site.servers.iter().all(|server| known.contains(&server.name)), "{known}");
                Ok(())
            })?;
        }
        Ok(site)
    }

    fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("kubeconfig")
    }

    fn kubectl(&self, line: &str) -> anyhow::Result<Output> {
        let arguments = Vec::from_iter(["--request-timeout=10s"].into_iter().chain(line.split(' ')));
        kubectl::run(kubectl::command(&self.kubeconfig(), self.directory.path(), &arguments), "")
    }

    fn eventually(&self, line: &str) -> anyhow::Result<String> {
        poll::until(line, LONG_TIMEOUT, || self.kubectl(line)?.ok())
    }

    fn check_load_balancer(&self) -> anyhow::Result<()> {
        poll::until("the load balancer", LONG_TIMEOUT, || http_get(&self.load_balancer, 80, "/")).map(drop)
    }

    fn check_services(&self) -> anyhow::Result<()> {
        self.eventually("wait pods --all --for=condition=Ready --timeout=5s")?;
        self.check_load_balancer()?;
        self.eventually("exec deploy/web -- /echo resolve web").map(drop)
    }

    /// The index of the machine that holds an address.
    fn holder(&self, address: &str) -> anyhow::Result<usize> {
        poll::until(&format!("one machine to hold {address}"), LONG_TIMEOUT, || {
            let holds =
                |host: &Host| host.namespace.ip(&["address"]).is_ok_and(|text| text.contains(&format!("{address}/32")));
            let holders = Vec::from_iter((0..self.servers.len()).filter(|index| holds(&self.servers[*index])));
            ensure!(holders.len() == 1, "{holders:?}");
            Ok(holders[0])
        })
    }

    /// Causes a fault, and checks that the cluster does its work meanwhile. Prints how long the first responses took.
    #[allow(clippy::print_stderr, reason = "the times depend on the machine, so they are not asserted")]
    fn survive(
        &mut self,
        writer: &Writer,
        name: &str,
        fault: impl FnOnce(&mut [Host]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let probes = [Probe::http(&self.load_balancer), Probe::dns(&self.worker)];
        let before = Instant::now();
        fault(&mut self.servers)?;
        writer.wait_for_writes()?;
        self.check_load_balancer()?;
        self.eventually(&format!("set env deployment/web FAULT={}", name.replace(' ', "-")))?;
        self.eventually("rollout status deployment/web --timeout=5s")?;
        self.eventually("exec deploy/web -- /echo resolve web")?;
        let [http, dns] = probes.map(|probe| probe.stop().longest_gap(before));
        let writes = writer.0.acknowledged.lock().unwrap().longest_gap(before);
        eprintln!("{name}: longest gap of writes {writes:.1?}, the load balancer {http:.1?}, DNS {dns:.1?}");
        Ok(())
    }

    fn recover_from_power_off(&mut self, lost: &[usize]) -> anyhow::Result<()> {
        lost.iter().try_for_each(|index| self.servers[*index].power_on())?;
        lost.iter().try_for_each(|index| self.servers[*index].wait_until_healthy(self.servers.len()).map(drop))
    }
}

/// Only the whole token for the control plane gets the cluster's keys.
fn check_tokens(host: &Host, for_nodes: &str, for_control_plane: &str) -> anyhow::Result<()> {
    let token = |command: &str| command.split(' ').nth(4).map(str::to_owned).context("no token was printed");
    let (node_token, whole) = (token(for_nodes)?, token(for_control_plane)?);
    let (bearer, key) = whole.rsplit_once('.').context("the token has no key")?;
    for (token, expected) in [
        (node_token.clone(), "this token is for nodes"),
        (format!("{node_token}.{key}"), "is not for the control plane"),
        (format!("{bearer}.{}", "0".repeat(key.len())), "last part is wrong"),
    ] {
        let error = host.trireme(&format!("{} --node-name=other", for_control_plane.replace(&whole, &token)))?.stderr;
        ensure!(error.contains(expected) && !error.contains(key), "{expected}: {error}");
    }
    ensure!(!host.state_dir().join("pki/ca.key").exists());
    Ok(())
}

/// The attempts of a [`Probe`] that succeeded, each with its number.
#[derive(Default)]
struct Successes(Vec<(usize, Instant)>);

impl Successes {
    fn longest_gap(&self, since: Instant) -> Duration {
        let times = self.0.iter().map(|(_, time)| *time).filter(|time| *time > since);
        let times = Vec::from_iter([since].into_iter().chain(times).chain([Instant::now()]));
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }
}

/// Repeats a request on a thread of its own, until it is dropped.
struct Probe {
    acknowledged: Arc<Mutex<Successes>>,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Probe {
    fn start(mut attempt: impl FnMut(usize) -> anyhow::Result<()> + Send + 'static) -> Self {
        let (acknowledged, is_stopped): (Arc<Mutex<Successes>>, Arc<AtomicBool>) = Default::default();
        let (successes, stop) = (acknowledged.clone(), is_stopped.clone());
        let thread = std::thread::spawn(move || {
            for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                if attempt(number).is_ok() {
                    successes.lock().unwrap().0.push((number, Instant::now()));
                }
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        Self { acknowledged, is_stopped, thread: Some(thread) }
    }

    fn http(address: &str) -> Self {
        let address = format!("{address}:80");
        Self::start(move |_| Ok(std::net::TcpStream::connect_timeout(&address.parse()?, TIMEOUT).map(drop)?))
    }

    /// Queries the cluster IP of DNS from a node.
    fn dns(node: &Host) -> Self {
        const QUERY: &[u8] =
            b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x03web\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";
        let namespace = node.namespace.path();
        Self::start(move |_| {
            trireme_testkit::netns::enter(&namespace);
            let socket = std::net::UdpSocket::bind("0.0.0.0:0")?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            socket.send_to(QUERY, "10.96.0.10:53")?;
            Ok(socket.recv(&mut [0; 512]).map(drop)?)
        })
    }

    fn stop(self) -> Successes {
        std::mem::take(&mut self.acknowledged.lock().unwrap())
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let _panicked = self.thread.take().map(JoinHandle::join);
    }
}

/// How long a client waits before it connects again.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Creates numbered ConfigMaps.
struct Writer(Probe);

impl Writer {
    fn start(kubeconfig: &Path) -> anyhow::Result<Self> {
        let _already_installed = rustls::crypto::ring::default_provider().install_default();
        let (config, mut client) = (Config::from_kubeconfig(kubeconfig, None)?, None);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self(Probe::start(move |number| {
            runtime.block_on(async {
                let connected = client.take().map_or_else(|| Client::new(config.clone()), Ok)?;
                let object = serde_json::from_value(json!({"metadata": {"name": format!("write-{number}")}}))?;
                let (api, parameters) = (connected.namespaced::<ConfigMap>("default"), PostParams::default());
                tokio::time::timeout(TIMEOUT, api.create(&parameters, &object)).await??;
                client = Some(connected);
                Ok(())
            })
        })))
    }

    fn wait_for_writes(&self) -> anyhow::Result<()> {
        let count = || self.0.acknowledged.lock().unwrap().0.len();
        let before = count();
        poll::until("writes to continue", LONG_TIMEOUT, || (count() >= before + 10).then_some(()).context("none"))
    }

    fn verify(self, site: &Site) -> anyhow::Result<()> {
        let acknowledged = self.0.stop().0;
        let stored = site.eventually("get configmaps -o name")?;
        let lost = acknowledged.iter().find(|(number, _)| !stored.contains(&format!("/write-{number}\n")));
        ensure!(lost.is_none(), "an acknowledged write was lost: {lost:?}");
        Ok(())
    }
}

#[test]
fn three_machines_survive_a_power_failure_and_a_partition() -> anyhow::Result<()> {
    let mut site = Site::new(&["a", "b", "c"], "")?;
    let report = site.servers[2].wait_until_healthy(3)?;
    assert_eq!(report["controlPlane"]["tolerates"], json!({"machines": 1, "requiredZones": []}));
    assert!(report["warnings"].to_string().contains("SQLite"), "{}", report["warnings"]);
    let writer = Writer::start(&site.kubeconfig())?;

    site.survive(&writer, "first host off", |servers| servers[0].power_off())?;
    let report = site.servers[1].status()?;
    assert_eq!(report["controlPlane"]["tolerates"]["machines"], 0, "{report}");
    site.eventually("top node worker")?;
    site.eventually("get --raw /apis/history.trireme.dev/v1/namespaces/default/histories/deployments.apps:web")?;
    site.recover_from_power_off(&[0])?;

    let holder = site.holder(&site.load_balancer)?;
    site.survive(&writer, "partition", |servers| servers[holder].disconnect())?;
    site.servers[holder].connect()?;
    site.servers[holder].wait_until_healthy(3)?;
    assert_eq!(site.holder(&site.load_balancer)?, holder);

    site.servers[2].trireme("leave")?.ok()?;
    let report = site.servers[1].wait_until_healthy(2)?;
    assert!(report["warnings"].to_string().contains("add one more"), "{}", report["warnings"]);
    writer.wait_for_writes()?;
    writer.verify(&site)?;
    site.servers[0].power_off()?;
    check_recovery(&site, 1)
}

/// The quorum is lost.
fn check_recovery(site: &Site, survivor: usize) -> anyhow::Result<()> {
    let survivor = &site.servers[survivor];
    poll::until("status to name the quorum", LONG_TIMEOUT, || {
        let problems = survivor.status()?["problems"].to_string();
        ensure!(problems.contains("trireme recover"), "{problems}");
        Ok(())
    })?;
    site.check_load_balancer()?;
    let mut why = Command::new(trireme_binary()?);
    why.args(["why", "deployment/web"]).env("KUBECONFIG", site.kubeconfig());
    let explanation = kubectl::run(why, "")?.stdout;
    ensure!(explanation.contains("quorum"), "{explanation}");

    ensure!(survivor.trireme("recover")?.stderr.contains("add --yes"));
    survivor.trireme("recover --yes")?.ok()?;
    survivor.wait_until_healthy(1)?;
    site.eventually("scale deployment web --replicas=3")?;
    site.eventually("rollout status deployment/web --timeout=5s")?;
    let restarts = site.eventually("get pods -l app=web -o jsonpath={..restartCount}")?;
    ensure!(restarts == "0 0 0", "{restarts}");
    site.check_load_balancer()
}

#[test]
fn each_of_three_machines_can_be_lost_and_a_dead_one_removed() -> anyhow::Result<()> {
    let mut site = Site::new(&["a", "b", "c"], "")?;
    let writer = Writer::start(&site.kubeconfig())?;
    for index in 0..3 {
        site.survive(&writer, &format!("host {index} off"), |servers| servers[index].power_off())?;
        site.recover_from_power_off(&[index])?;
    }
    for index in 0..3 {
        site.survive(&writer, &format!("host {index} partitioned"), |servers| servers[index].disconnect())?;
        site.servers[index].connect()?;
        site.servers[index].wait_until_healthy(3)?;
    }
    assert!(site.servers[1].trireme("recover --yes")?.stderr.contains("has a quorum"));
    site.servers[0].power_off()?;
    writer.wait_for_writes()?;
    site.servers[1].trireme("remove node-1")?.ok()?;

    // A machine that has joined sponsors the replacement, at the same address.
    let command = site.servers[2].trireme("token create --control-plane")?.ok()?;
    let replacement = &mut site.servers[0];
    fs::remove_dir_all(replacement.state_dir())?;
    "replacement".clone_into(&mut replacement.name);
    replacement.connect()?;
    replacement.join(&command, "")?;
    assert_eq!(replacement.wait_until_healthy(3)?["controlPlane"]["machines"][0]["address"], replacement.address);
    writer.verify(&site)
}

#[test]
fn five_machines_survive_a_zone_and_recover_from_losing_two() -> anyhow::Result<()> {
    let mut site = Site::new(&["a", "a", "b", "b", "c"], "recorder: false\nmetricsServer: false")?;
    let text = site.servers[4].trireme("status")?.stdout;
    assert!(text.contains("the loss of any 2 machines, or of any one zone"), "{text}");
    let writer = Writer::start(&site.kubeconfig())?;
    site.survive(&writer, "zone a off", |servers| {
        servers[..2].iter().try_for_each(Host::disconnect)?;
        servers[..2].iter_mut().try_for_each(Host::power_off)
    })?;
    writer.verify(&site)?;
    site.servers[2..4].iter_mut().try_for_each(Host::power_off)?;
    check_recovery(&site, 4)
}
