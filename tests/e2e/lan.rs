//! Simulates hosts on one LAN as network namespaces. The test's own namespace is a client on that LAN.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use tempfile::TempDir;
use trireme_testkit::{Output, kubectl, netns::Namespace, poll, trireme_binary};

use crate::{host::sh, support::LONG_TIMEOUT};

/// The first three octets of the LAN's addresses.
pub(crate) const NETWORK: &str = "192.168.70";

/// The LAN's switch.
pub(crate) struct Lan(());

impl Lan {
    pub(crate) fn new() -> anyhow::Result<Self> {
        crate::host::isolate()?;
        sh(&format!("ip link add lan up type bridge; ip address add {NETWORK}.254/24 dev lan")).map(|_| Self(()))
    }

    /// Connects a host at `NETWORK.number`.
    pub(crate) fn add_host(&self, name: &str, number: u8) -> anyhow::Result<Host> {
        let (namespace, directory) = (Namespace::new(name)?, tempfile::tempdir()?);
        let (netns, address) = (namespace.name(), format!("{NETWORK}.{number}"));
        sh(&format!(
            "ip link add port{number} up master lan type veth peer name eth0 netns {netns}
             ip -n {netns} address add {address}/24 dev eth0; ip -n {netns} link set eth0 up
             ip -n {netns} route add default via {NETWORK}.254"
        ))?;
        Ok(Host {
            name: name.to_owned(),
            address,
            number,
            binary: trireme_binary()?,
            agent: None,
            watchdog: spawn_watchdog(&namespace, directory.path())?,
            namespace,
            directory,
        })
    }
}

/// Starts a shell that stops a host and removes its `directory` once its input is closed. No destructor runs in a test
/// that is interrupted or times out, and the host's daemons would then slow down every later test.
fn spawn_watchdog(namespace: &Namespace, directory: &Path) -> anyhow::Result<Child> {
    let script = r#"read -r _; nsenter --net="$1" "$0" down --state-dir "$2/state" && rm -rf --one-file-system "$2""#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).arg(trireme_binary()?).arg(namespace.path()).arg(directory);
    // In its own process group, it does not receive the test's signal.
    shell.process_group(0);
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("cannot run sh")
}

/// A host. Whatever runs on it is stopped on drop, or when the test's process ends.
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) address: String,
    number: u8,
    /// The installed `trireme`.
    pub(crate) binary: PathBuf,
    agent: Option<Child>,
    watchdog: Child,
    pub(crate) namespace: Namespace,
    directory: TempDir,
}

impl Host {
    pub(crate) fn state_dir(&self) -> PathBuf {
        self.directory.path().join("state")
    }

    /// A command line without the word `trireme`, to run on this host.
    fn command(&self, line: &str) -> anyhow::Result<Command> {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.namespace.path())).arg(&self.binary);
        command.args(line.trim_start_matches("trireme ").split_whitespace()).arg("--state-dir").arg(self.state_dir());
        Ok(command)
    }

    pub(crate) fn trireme(&self, line: &str) -> anyhow::Result<Output> {
        kubectl::run(self.command(line)?, "")
    }

    /// Starts a command that keeps running, as a service manager would.
    pub(crate) fn start(&mut self, line: &str) -> anyhow::Result<()> {
        self.spawn(line).map(|agent| self.agent = Some(agent))
    }

    pub(crate) fn spawn(&self, line: &str) -> anyhow::Result<Child> {
        let log = File::options().create(true).append(true).open(self.directory.path().join("log"))?;
        Ok(self.command(line)?.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?)
    }

    /// The output of the commands that were spawned.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    /// Runs a command that `token create` printed. The disk of the machine that runs the tests may be nearly full.
    pub(crate) fn join(&mut self, command: &str, options: &str) -> anyhow::Result<()> {
        self.start(&format!(
            "{command} --foreground --node-name={} --set=kubelet.shared-disk=true {options}",
            self.name
        ))
    }

    /// Stops the command that [`Self::start`] started, as a service manager would.
    pub(crate) fn stop(&mut self) -> anyhow::Result<()> {
        let mut agent = self.agent.take().context("nothing is running")?;
        kill(Pid::from_raw(agent.id().try_into()?), Signal::SIGTERM)?;
        agent.wait()?.success().then_some(()).context("the agent failed")
    }

    /// Replaces the agent and leaves its processes running, as `systemctl restart` does. An agent that gets SIGTERM stops
    /// them, unless systemd tells it of the restart.
    pub(crate) fn restart(&mut self) -> anyhow::Result<()> {
        let mut agent = self.agent.take().context("nothing is running")?;
        agent.kill().and_then(|()| agent.wait())?;
        self.start("agent")
    }

    pub(crate) fn status(&self) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.trireme("status -o json")?.stdout)?)
    }

    /// Waits until `status` finds nothing wrong with a control plane of this many machines.
    pub(crate) fn wait_until_healthy(&self, machines: usize) -> anyhow::Result<Value> {
        poll::until(&format!("{} to be healthy", self.name), LONG_TIMEOUT * 2, || {
            let report = self.status()?;
            let count = report["controlPlane"]["machines"].as_array().map_or(0, Vec::len);
            ensure!(report["status"] == "Healthy" && count == machines, "{count} machines: {}", report["problems"]);
            Ok(report)
        })
    }

    /// Waits until `status` lists a problem with this text, and returns the report.
    pub(crate) fn wait_for_problem(&self, text: &str) -> anyhow::Result<Value> {
        poll::until(&format!("{} to report {text:?}", self.name), LONG_TIMEOUT, || {
            let report = self.status()?;
            ensure!(report["problems"].to_string().contains(text), "{}", report["problems"]);
            Ok(report)
        })
    }

    /// Waits until the host has met a newer generation, and has stopped.
    pub(crate) fn wait_until_superseded(&self) -> anyhow::Result<()> {
        poll::until(&format!("{} to stop", self.name), LONG_TIMEOUT, || {
            let report = self.wait_for_problem("belongs to an earlier generation")?;
            ensure!(report["status"] == "Stopped", "{}", report["status"]);
            Ok(())
        })
    }

    /// Cuts the host off at the switch, so that it does not notice.
    pub(crate) fn disconnect(&self) -> anyhow::Result<()> {
        sh(&format!("ip link set port{} nomaster", self.number)).map(drop)
    }

    pub(crate) fn connect(&self) -> anyhow::Result<()> {
        self.connect_to("lan")
    }

    pub(crate) fn connect_to(&self, bridge: &str) -> anyhow::Result<()> {
        sh(&format!("ip link set port{} master {bridge}", self.number)).map(drop)
    }

    /// Replaces the host's addresses, as a DHCP server might at its next boot.
    pub(crate) fn set_address(&self, address: &str) -> anyhow::Result<()> {
        let ip = format!("ip -n {}", self.namespace.name());
        sh(&format!(
            "{ip} address flush dev eth0; {ip} address add {address}/24 dev eth0; {ip} route add default via {NETWORK}.254"
        ))
        .map(drop)
    }

    /// The agent and its processes, by name.
    pub(crate) fn pids(&self) -> anyhow::Result<BTreeMap<String, Pid>> {
        let mut pids = BTreeMap::new();
        for entry in fs::read_dir(self.state_dir().join("pids"))?.flatten() {
            if let Some(name) = entry.file_name().to_string_lossy().strip_suffix(".json") {
                let pid = serde_json::from_slice::<Value>(&fs::read(entry.path())?)?["pid"].as_i64().context("pid")?;
                pids.insert(name.to_owned(), Pid::from_raw(pid.try_into()?));
            }
        }
        Ok(pids)
    }

    /// Kills every process. No connection is closed, and nothing is released.
    pub(crate) fn power_off(&mut self) -> anyhow::Result<()> {
        self.disconnect()?;
        // The agent is first.
        let pids = self.pids()?;
        for pid in pids.values() {
            let _has_exited = kill(*pid, Signal::SIGKILL);
        }
        self.agent.take().map(|mut agent| agent.wait()).transpose()?;
        wait_until_exited(&pids)?;
        // Removes the containers and the kernel's state.
        self.trireme("down")?.ok().map(drop)
    }

    pub(crate) fn power_on(&mut self) -> anyhow::Result<()> {
        self.connect()?;
        self.start("agent")
    }
}

impl Drop for Host {
    #[allow(clippy::print_stderr, reason = "the logs explain a failed test")]
    fn drop(&mut self) {
        if let Some(mut agent) = self.agent.take() {
            let _exited = agent.kill().and_then(|()| agent.wait());
        }
        let _cleaned = self.trireme("down");
        let _exited = self.watchdog.kill().and_then(|()| self.watchdog.wait());
        // They are too long to print: the test's error would be lost among them.
        let test = std::thread::current().name().unwrap_or_default().replace("::", "-");
        let copy = Path::new(env!("CARGO_TARGET_TMPDIR")).join("logs").join(test).join(&self.name);
        let _created = fs::create_dir_all(&copy);
        let logs =
            fs::read_dir(self.state_dir().join("logs")).into_iter().flatten().flatten().map(|entry| entry.path());
        for log in logs.chain([self.directory.path().join("log")]) {
            let _absent = fs::copy(&log, copy.join(log.file_name().unwrap_or_default()));
        }
        eprintln!("the logs of {} are in {}", self.name, copy.display());
    }
}

fn wait_until_exited(pids: &BTreeMap<String, Pid>) -> anyhow::Result<()> {
    poll::until("the processes to exit", LONG_TIMEOUT, || {
        for (name, pid) in pids {
            let stat = fs::read_to_string(format!("/proc/{pid}/stat"));
            ensure!(!stat.is_ok_and(|stat| !stat.contains(") Z ")), "{name} is running");
        }
        Ok(())
    })
}

#[test]
fn a_host_stops_when_its_test_is_killed() -> anyhow::Result<()> {
    let mut host = Lan::new()?.add_host("node-1", 1)?;
    host.trireme("up --no-examples")?.ok()?;
    let pids = host.pids()?;
    assert!(pids.contains_key("agent"), "{pids:?}");

    // `wait` closes the watchdog's input, as the end of this process would.
    assert!(host.watchdog.wait()?.success());
    assert!(!host.state_dir().exists());
    wait_until_exited(&pids)
}
