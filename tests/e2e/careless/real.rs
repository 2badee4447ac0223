//! Four hosts that run the real processes.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    process::Child,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use nix::sys::signal::{Signal, kill};
use serde_json::json;
use tempfile::TempDir;
use trireme_client::{Client, Config, ListParams, PostParams};
use trireme_testkit::{netns, poll};

use super::world::{self, Change, Command, JoinStage, MACHINES, Observation, Printed, World};
use crate::{
    host::sh,
    lan::{Host, Lan, NETWORK},
    support::LONG_TIMEOUT,
};

const SPEC: &str = "version: 1\nconsole: false\nrecorder: false\nmetricsServer: false\n";
/// The switch of the machines that are cut off.
const ISLAND: &str = "island";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the operator watches a machine start. It may never become ready.
const START_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Real {
    /// The commands that keep running, with their machines. They are ended before the hosts are.
    commands: Vec<(usize, Child)>,
    hosts: Vec<Host>,
    is_cut_off: [bool; MACHINES.end],
    files: TempDir,
    started: Instant,
}

impl Real {
    pub(super) fn new(lan: &Lan) -> anyhow::Result<Self> {
        let _already_installed = trireme_service::tls::ring_provider().install_default();
        // The ports of an earlier sequence disappear only some time after their namespaces.
        sh(&format!("for link in {ISLAND} port1 port2 port3 port4; do ip link del $link || true; done"))?;
        sh(&format!("ip link add {ISLAND} up type bridge"))?;
        let add = |machine| lan.add_host(&world::name(machine), world::address(machine, false).octets()[3]);
        let hosts = MACHINES.map(add).collect::<anyhow::Result<_>>()?;
        Ok(Self {
            commands: Vec::new(),
            hosts,
            is_cut_off: Default::default(),
            files: tempfile::tempdir()?,
            started: Instant::now(),
        })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    #[allow(clippy::print_stderr, reason = "the times lead to the right lines of the hosts' logs")]
    fn report(&self, machine: usize, step: impl std::fmt::Debug) {
        eprintln!("{:.0}, after {:.0?}: {machine}: {step:?}", jiff::Timestamp::now(), self.started.elapsed());
    }

    /// Runs commands until one fails.
    fn trireme(&self, machine: usize, lines: &[&str]) -> anyhow::Result<Printed> {
        let mut text = String::new();
        for line in lines {
            let output = self.hosts[machine].trireme(line)?;
            text += &(output.stderr + &output.stdout);
            if output.code != 0 {
                return Ok(Err(text));
            }
        }
        Ok(Ok(text))
    }

    /// Starts a command that keeps running. Returns when it exits, `is_done` or the time is up.
    fn start(
        &mut self,
        machine: usize,
        line: &str,
        timeout: Duration,
        is_done: impl Fn(&Host) -> bool,
    ) -> anyhow::Result<Printed> {
        let host = &self.hosts[machine];
        let before = host.log().len();
        let mut child = host.spawn(line)?;
        let deadline = Instant::now() + timeout;
        let mut has_finished = false;
        while !has_finished && child.try_wait()?.is_none() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(100));
            has_finished = is_done(host);
        }
        self.commands.push((machine, child));
        let log = host.log();
        let lines = log[before..].lines().filter(|line| !line.starts_with(|first: char| first.is_ascii_digit()));
        let text = Vec::from_iter(lines).join(" ");
        Ok(if has_finished { Ok(text) } else { Err(text) })
    }

    fn join(&mut self, machine: usize, sponsor: usize, until: Option<JoinStage>) -> anyhow::Result<Printed> {
        let token = self.hosts[sponsor].trireme("token create --control-plane")?;
        if token.code != 0 {
            return Ok(Err(token.stderr));
        }
        let name = world::name(machine);
        let line = format!("{} --foreground --node-name={name} --set=kubelet.shared-disk=true", token.stdout);
        let is_new = !self.has_cluster(machine);
        let has_registered =
            |host: &Host| fs::read_to_string(host.state_dir().join("servers.json")).is_ok_and(|it| it.contains(&name));
        let is_done = |host: &Host| match until {
            _ if !is_new => false,
            Some(JoinStage::HasKeys) => host.state_dir().join("pki/ca.key").exists(),
            Some(JoinStage::IsLearner) => has_cluster(host),
            Some(JoinStage::IsVoter) => host.pids().is_ok_and(|pids| pids.contains_key("controllers")),
            None => has_registered(host),
        };
        self.start(machine, &line, if is_new { LONG_TIMEOUT * 2 } else { START_TIMEOUT }, is_done)
    }

    fn power_off(&mut self, machine: usize) -> anyhow::Result<()> {
        self.hosts[machine].disconnect()?;
        for (_, mut child) in self.commands.extract_if(.., |(other, _)| *other == machine) {
            child.kill().and_then(|()| child.wait())?;
        }
        if self.hosts[machine].pids().is_ok() {
            self.hosts[machine].power_off()?;
        }
        self.connect(machine)
    }

    fn connect(&self, machine: usize) -> anyhow::Result<()> {
        let host = &self.hosts[machine];
        if self.is_cut_off[machine] { host.connect_to(ISLAND) } else { host.connect() }
    }

    /// Runs a function for each machine at once, in its network.
    fn on_each<T: Send>(&self, machines: &[usize], work: impl Fn(usize, &Host) -> T + Sync) -> Vec<T> {
        let hosts = &self.hosts;
        let work = &work;
        std::thread::scope(|scope| {
            let start = |machine: usize| {
                scope.spawn(move || {
                    netns::enter(&hosts[machine].namespace.path());
                    work(machine, &hosts[machine])
                })
            };
            let threads = Vec::from_iter(machines.iter().copied().map(start));
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        })
    }
}

impl World for Real {
    const TIMEOUT: Duration = poll::TIMEOUT;

    fn run(&mut self, machine: usize, command: &Command) -> anyhow::Result<Printed> {
        self.report(machine, command);
        // The simulated hosts share this file, although each has a network of its own.
        let _absent = fs::remove_file(trireme_machine::host::network_owner::OWNER_FILE);
        let backup = self.file("backup");
        match command {
            Command::Up => {
                let config = self.file("cluster.yaml");
                fs::write(&config, format!("{SPEC}api: {{address: {NETWORK}.100}}"))?;
                self.trireme(machine, &[&format!("up --no-examples --config {}", config.display())])
            }
            Command::Boot => {
                let is_serving = |host: &Host| {
                    let read = || {
                        netns::enter(&host.namespace.path());
                        read(host).is_ok()
                    };
                    std::thread::scope(|scope| scope.spawn(read).join().unwrap())
                };
                self.start(machine, "agent", START_TIMEOUT, is_serving).map(|_| Ok(String::new()))
            }
            Command::Join { sponsor, until } => self.join(machine, *sponsor, *until),
            Command::Leave => self.trireme(machine, &["leave"]),
            Command::Remove(name) => self.trireme(machine, &[&format!("remove {name}")]),
            Command::Recover => self.trireme(machine, &["recover --yes"]),
            Command::Backup => {
                let new = self.file("new-backup");
                let printed = self.trireme(machine, &[&format!("backup {}", new.display())])?;
                if printed.is_ok() {
                    fs::rename(new, backup)?;
                }
                Ok(printed)
            }
            Command::Restore => self.trireme(machine, &[&format!("restore {}", backup.display()), "up"]),
            Command::RotateKeys => {
                let printed = self.trireme(machine, &["rotate-keys", "rotate-keys --finish --force"])?;
                let has_begun = |text: &String| text.contains("Adding the new keys");
                ensure!(!printed.as_ref().is_err_and(has_begun), "the rotation did not finish: {printed:?}");
                Ok(printed)
            }
        }
    }

    fn change(&mut self, machine: usize, change: Change) -> anyhow::Result<()> {
        self.report(machine, change);
        let host = &self.hosts[machine];
        let state = host.state_dir();
        let copy = self.file(&host.name);
        match change {
            Change::PowerOff => self.power_off(machine),
            Change::Connect { is_cut_off } => {
                self.is_cut_off[machine] = is_cut_off;
                self.connect(machine)
            }
            Change::Move { has_moved } => host.set_address(&world::address(machine, has_moved).to_string()),
            Change::Erase => sh(&format!("rm -rf {}", state.display())).map(drop),
            // Like the snapshot of a virtual machine.
            Change::CopyDisk => {
                let pids = host.pids()?;
                let signal = |signal| pids.values().try_for_each(|pid| kill(*pid, signal));
                signal(Signal::SIGSTOP)?;
                let copied = sh(&format!("rm -rf {1}; cp -ax {0} {1}", state.display(), copy.display()));
                signal(Signal::SIGCONT)?;
                copied.map(drop)
            }
            Change::RollBack => {
                sh(&format!("rm -rf {0}; mv {1} {0}", state.display(), copy.display()))?;
                host.trireme("down")?.ok().map(drop)
            }
        }
    }

    fn has_cluster(&self, machine: usize) -> bool {
        has_cluster(&self.hosts[machine])
    }

    fn observe(&mut self, machines: &[usize], first_write: usize) -> anyhow::Result<Vec<Observation>> {
        let accepted = self.on_each(machines, |machine, host| write(host, first_write + machine).is_ok());
        let observe = |machine, host: &Host| {
            let writes = read(host).ok();
            let mut report = host.status()?;
            Ok(Observation {
                machine,
                accepted_write: machines.iter().zip(&accepted).any(|(other, accepted)| *other == machine && *accepted),
                writes,
                status: report["status"].as_str().context("no status")?.to_owned(),
                problems: serde_json::from_value(report["problems"].take())?,
                members: serde_json::from_value(report["controlPlane"]["machines"].take()).unwrap_or_default(),
            })
        };
        self.on_each(machines, observe).into_iter().collect()
    }
}

impl Drop for Real {
    fn drop(&mut self) {
        MACHINES.for_each(|machine| drop(self.power_off(machine)));
    }
}

fn has_cluster(host: &Host) -> bool {
    host.state_dir().join("instance.json").exists()
}

fn write(host: &Host, number: usize) -> anyhow::Result<()> {
    let object: ConfigMap = serde_json::from_value(json!({"metadata": {"name": format!("write-{number}")}}))?;
    request(host, async |client| Ok(client.namespaced("default").create(&PostParams::default(), &object).await?))
        .map(drop)
}

fn read(host: &Host) -> anyhow::Result<BTreeSet<usize>> {
    let list =
        async |client: Client| Ok(client.namespaced::<ConfigMap>("default").list(&ListParams::default()).await?);
    let names = request(host, list)?.items.into_iter().filter_map(|object| object.metadata.name);
    Ok(names.filter_map(|name| name.strip_prefix("write-")?.parse().ok()).collect())
}

/// Sends a request to the host's own API server. The thread must be in the host's network.
fn request<T>(host: &Host, send: impl AsyncFnOnce(Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let config = Config::from_kubeconfig(host.state_dir().join("kubeconfig"), None)?;
    let request = async { tokio::time::timeout(REQUEST_TIMEOUT, send(Client::new(config)?)).await? };
    trireme_machine::runtime()?.block_on(request)
}
