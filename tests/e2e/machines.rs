//! Simulates other machines as network namespaces in separate subnets, behind a router that has no routes to Pods.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use tempfile::TempDir;
use trireme_testkit::{Output, kubectl, netns::Namespace, poll, trireme_binary};

use crate::support::LONG_TIMEOUT;

/// The address of the test's own namespace on the router's network.
pub(crate) const HOST_IP: &str = "192.168.80.1";
/// Lower than Ethernet's, as in many clouds.
pub(crate) const MTU: u32 = 1400;

/// The disk of the machine that runs the tests may be nearly full.
const SHARED_DISK: &str = "--set=kubelet.shared-disk=true";

/// The router. Its link to the host disappears with it.
pub(crate) struct Router(Namespace);

impl Router {
    pub(crate) fn new() -> anyhow::Result<Self> {
        let router = Self(rp_filtered_namespace("router")?);
        router.0.run(|| fs::write("/proc/sys/net/ipv4/ip_forward", "1"))?;
        ip(&format!("link add lan0 mtu {MTU} type veth peer name port80 mtu {MTU} netns {}", router.0.name()))?;
        router.open_port(80)?;
        for line in [&format!("address add {HOST_IP}/24 dev lan0"), "link set lan0 up"] {
            ip(line)?;
        }
        ip("route add 192.168.80.0/20 via 192.168.80.254")?;
        Ok(router)
    }

    /// Adds `2001:db8:SUBNET::/64` to the host's subnet and to a machine's.
    pub(crate) fn add_ipv6(&self, machine: &Machine, subnet: u8) -> anyhow::Result<()> {
        self.0.run(|| fs::write("/proc/sys/net/ipv6/conf/all/forwarding", "1"))?;
        for (subnet, ip_in, link) in
            [(80, String::new(), "lan0"), (subnet, format!("-n {} ", machine.namespace.name()), "eth0")]
        {
            ip(&format!("-n {} address add 2001:db8:{subnet}::fe/64 dev port{subnet} nodad", self.0.name()))?;
            ip(&format!("{ip_in}address add 2001:db8:{subnet}::1/64 dev {link} nodad"))?;
            ip(&format!("{ip_in}route add default via 2001:db8:{subnet}::fe"))?;
        }
        Ok(())
    }

    /// Connects a machine at `192.168.SUBNET.1`. The subnet is from 81 to 95.
    pub(crate) fn add_machine(&self, name: &str, subnet: u8) -> anyhow::Result<Machine> {
        let namespace = rp_filtered_namespace(name)?;
        for line in [
            format!("link add eth0 mtu {MTU} type veth peer name port{subnet} mtu {MTU} netns {}", self.0.name()),
            format!("address add 192.168.{subnet}.1/24 dev eth0"),
            "link set eth0 up".to_owned(),
            format!("route add default via 192.168.{subnet}.254"),
        ] {
            ip(&format!("-n {} {line}", namespace.name()))?;
        }
        self.open_port(subnet)?;
        Ok(Machine { name: name.to_owned(), agent: None, namespace, directory: tempfile::tempdir()? })
    }

    fn open_port(&self, subnet: u8) -> anyhow::Result<()> {
        ip(&format!("-n {} address add 192.168.{subnet}.254/24 dev port{subnet}", self.0.name()))?;
        ip(&format!("-n {} link set port{subnet} up", self.0.name()))
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        // The kernel removes a namespace's links asynchronously, and the next test may need the name sooner.
        let _absent = ip("link delete lan0");
    }
}

/// Creates a namespace with strict reverse-path filtering, the default of many distributions.
fn rp_filtered_namespace(name: &str) -> anyhow::Result<Namespace> {
    let namespace = Namespace::new(name)?;
    namespace.run(|| fs::write("/proc/sys/net/ipv4/conf/all/rp_filter", "1"))?;
    Ok(namespace)
}

fn ip(line: &str) -> anyhow::Result<()> {
    let mut ip = Command::new("ip");
    ip.args(line.split(' '));
    kubectl::run(ip, "")?.ok().with_context(|| format!("ip {line}")).map(drop)
}

/// A machine. Its agent is stopped on drop.
pub(crate) struct Machine {
    pub(crate) name: String,
    agent: Option<Child>,
    pub(crate) namespace: Namespace,
    directory: TempDir,
}

impl Machine {
    pub(crate) fn state_dir(&self) -> PathBuf {
        self.directory.path().join("node")
    }

    /// A `trireme` command line, to run on this machine.
    fn command(&self, line: &str) -> anyhow::Result<Command> {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.namespace.path())).arg(trireme_binary()?);
        command.args(line.split_whitespace().skip(1)).arg("--state-dir").arg(self.state_dir());
        Ok(command)
    }

    /// The output of `trireme status`.
    pub(crate) fn status(&self) -> anyhow::Result<String> {
        Ok(kubectl::run(self.command("trireme status")?, "")?.stdout)
    }

    /// Runs a join command that is expected to fail, and returns its error.
    pub(crate) fn fail_to_join(&self, join_command: &str, name: &str) -> anyhow::Result<String> {
        let output = kubectl::run(self.command(&format!("{join_command} --foreground --node-name={name}"))?, "")?;
        ensure!(output.code == 1, "{output:?}");
        Ok(output.stderr)
    }

    /// Runs the command that `token create` printed.
    pub(crate) fn join(&mut self, join_command: &str) -> anyhow::Result<()> {
        self.start(&format!("{join_command} --foreground --node-name={} {SHARED_DISK}", self.name))
    }

    pub(crate) fn start(&mut self, line: &str) -> anyhow::Result<()> {
        let log = File::options().create(true).append(true).open(self.directory.path().join("log"))?;
        self.agent = Some(self.command(line)?.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?);
        Ok(())
    }

    /// Stops the agent, and returns whether it exited successfully.
    pub(crate) fn stop(&mut self, signal: Signal) -> anyhow::Result<bool> {
        let Some(mut agent) = self.agent.take() else { return Ok(true) };
        kill(Pid::from_raw(agent.id().try_into()?), signal)?;
        Ok(agent.wait()?.success())
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Machine {
    #[allow(clippy::print_stderr, reason = "the log explains a failed test")]
    fn drop(&mut self) {
        let _stopped = self.stop(Signal::SIGTERM);
        let _cleaned = self.command("trireme down").and_then(|down| kubectl::run(down, ""));
        let log = self.log();
        let warnings =
            Vec::from_iter(log.lines().filter(|line| !line.contains(" INFO ") && !line.contains("level=info")));
        eprintln!("--- {}\n{}", self.name, warnings[warnings.len().saturating_sub(20)..].join("\n"));
    }
}

/// Runs `trireme token ARGUMENTS`.
pub(crate) fn run_token_command(kubeconfig: &std::path::Path, arguments: &str) -> anyhow::Result<String> {
    let mut command = Command::new(trireme_binary()?);
    command.arg("token").args(arguments.split_whitespace()).env("KUBECONFIG", kubeconfig);
    Ok(kubectl::run(command, "")?.ok()?.trim().to_owned())
}

/// Runs kubectl with space-separated arguments.
pub(crate) type Kubectl<'a> = &'a dyn Fn(&str) -> anyhow::Result<Output>;

/// Starts a Pod and a Service, both named after the node, and waits until the Pod is ready.
pub(crate) fn deploy_echo_on(kubectl: Kubectl<'_>, node: &str) -> anyhow::Result<()> {
    let ready = format!("wait node/{node} --for=condition=Ready --timeout=5s");
    poll::until(&format!("{node} to be ready"), LONG_TIMEOUT, || kubectl(&ready)?.ok())?;
    let overrides = json!({"spec": {"nodeName": node, "terminationGracePeriodSeconds": 1}});
    kubectl(&format!("run on-{node} --image=trireme.local/echo:1 --port=8080 --expose --overrides={overrides}"))?
        .ok()?;
    kubectl(&format!("wait pod/on-{node} --for=condition=Ready --timeout=120s"))?.ok().map(drop)
}

/// Checks exec and logs, and that each node's Pod resolves and reaches the Service of every other.
pub(crate) fn check_connectivity(kubectl: Kubectl<'_>, nodes: &[&str]) -> anyhow::Result<()> {
    // The request and its echo both exceed the MTU.
    let padding = "x".repeat(3000);
    for (from, to) in nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to))) {
        poll::until(&format!("{from} to reach {to}"), LONG_TIMEOUT, || {
            let response = kubectl(&format!("exec on-{from} -- /echo get on-{to}:8080/from-{from}/{padding}"))?.ok()?;
            ensure!(response.contains(&padding), "{response}");
            let log = kubectl(&format!("logs on-{to} --tail=5"))?.ok()?;
            ensure!(log.contains(&format!("/from-{from}/")), "{log}");
            Ok(())
        })?;
    }
    Ok(())
}
