//! The README's two commands on a bare machine: a fresh Debian root in its own mount, PID, host name and network
//! namespaces, where an ordinary user has sudo, and Rust and the clone in their home.
//!
//! It downloads packages and builds everything, which takes over half an hour on two cores, so CI skips it. Run it with
//! `cargo xtask e2e --run-ignored only bare --no-capture`, which also prints the time of each command.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a test that runs for half an hour reports its progress")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::Value;
use trireme_testkit::{installed, poll};

use crate::{pages::blocks_of, support::is_ready};

/// What the README requires, and CA certificates for the registries. Debian's Python is too old, but brings the libraries
/// that the host's needs.
const BASE_PACKAGES: &str = "gcc,libc6-dev,ca-certificates,git,python3-venv,sudo";
/// The host's name servers and trusted CAs, which any machine on this network has.
const HOST_FILES: [&str; 2] = ["/etc/resolv.conf", "/etc/ssl/certs/ca-certificates.crt"];
/// The host's address, the machine's address, and their subnet.
const NETWORK: [&str; 3] = ["10.254.77.1", "10.254.77.2", "10.254.77.0/24"];
const NAMESPACE: &str = "trireme-bare";
const LINK: &str = "tri-bare";

#[test]
#[ignore = "builds everything in a fresh Debian root; takes half an hour and needs network access"]
fn two_commands_on_a_bare_machine() -> anyhow::Result<()> {
    let mut machine = Machine::new()?;
    let outcome = check(&mut machine);
    if outcome.is_err() {
        eprintln!("{}", machine.run("tail -n 20 .trireme/logs/*.log || true")?);
    }
    outcome
}

fn check(machine: &mut Machine) -> anyhow::Result<()> {
    let [start, test, start_again] = blocks_of("two_commands_on_a_bare_machine")?;
    let [up, export, get, console] = start.into_steps()?;
    let [test] = test.into_steps()?;
    let [up_again] = start_again.into_steps()?;
    let up = &up.command;

    let output = machine.time(up, "test -e target/debug/trireme.d")?;
    assert_eq!(machine.run("find ~ -user root ! -path '*/.rust*'")?, "", "the build must run as the user");
    machine.run(&format!("set -e\n{}\n{}\n{}", export.command, get.command, console.command))?;

    let printed =
        |text: &str| output.lines().find(|line| line.starts_with("  ") && line.contains(text)).context(text.to_owned());
    printed("export KUBECONFIG=")?.clone_into(&mut machine.shell_prelude);
    for step in ["kubectl get", "trireme console", "trireme why", "trireme status"] {
        machine.run(printed(step)?)?;
    }

    let nodes = machine.json("kubectl get nodes -o json")?;
    assert!(nodes.len() == 1 && nodes.iter().all(is_ready), "{nodes:?}");
    let pods = poll::until("the example's Pods", Duration::from_secs(60), || {
        let pods = machine.json("kubectl get pods -A -o json")?;
        if pods.len() != 2 || !pods.iter().all(is_ready) {
            bail!("{}", machine.run("kubectl get pods -A")?);
        }
        Ok(pods)
    })?;
    println!("{}", machine.run("kubectl get nodes,pods -A")?);

    let tasks = machine.run(printed("ctr --address")?)?;
    for pod in &pods {
        let id = pod["status"]["containerStatuses"][0]["containerID"].as_str().context("containerID")?;
        let id = id.strip_prefix("containerd://").context("containerd://")?;
        assert!(tasks.lines().any(|l| l.starts_with(id) && l.contains("RUNNING")), "{id} in:\n{tasks}");
    }

    let address = machine.run("kubectl get service web -o jsonpath='{.spec.clusterIP}'")?;
    let request = format!("exec 3<>/dev/tcp/{address}/80 && printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3 && cat <&3");
    poll::until("a response from both Pods", Duration::from_secs(30), || {
        let responses: String = (0..16).map(|_| machine.run(&request)).collect::<anyhow::Result<_>>()?;
        let missing =
            pods.iter().filter_map(|p| p["metadata"]["name"].as_str()).find(|name| !responses.contains(*name));
        missing.map_or(Ok(()), |name| bail!("{name} did not respond: {responses}"))
    })?;

    machine.run(&up_again.command)?;
    machine.run(printed("trireme down")?)?;
    // Match by process name, because command lines contain the same words, including this shell's.
    let leftover = machine.run(r"grep -shE '\((trireme-|containerd|nats-server).*\) [^Z]' /proc/*/stat || true")?;
    assert_eq!(leftover, "", "`down` must stop every process");
    machine.run(&format!("{up} --no-build"))?;
    assert_eq!(
        machine.json("kubectl get pods -A -o json")?.iter().map(uid).collect::<Vec<_>>(),
        pods.iter().map(uid).collect::<Vec<_>>(),
        "the next `up` must preserve the Pods"
    );
    machine.run(printed("trireme down")?)?;

    machine.run("sudo rm /usr/local/bin/kubectl /etc/sudoers.d/developer")?;
    // The environment's file exists from the start, but lists the requirements only once they are installed.
    let has_python_packages = "cmp tests/requirements.txt ~/.cache/trireme/venv/requirements.txt";
    let test_output = machine.time(&test.command, has_python_packages)?;
    assert!(!test_output.contains(" skipped  "), "every suite must run");

    let first_build = compiled_dependencies(&output);
    assert!(!first_build.is_empty(), "the output must name the compiled packages");
    let repeated = &first_build & &compiled_dependencies(&test_output);
    assert!(repeated.is_empty(), "the tests must reuse the first build, but compiled {repeated:?} again");
    Ok(())
}

/// The name and version of each package that cargo compiled. It adds the path to those of the workspace, which are left out.
fn compiled_dependencies(output: &str) -> BTreeSet<&str> {
    let packages = output.lines().filter_map(|line| line.trim().strip_prefix("Compiling "));
    packages.filter(|package| !package.ends_with(')')).collect()
}

fn uid(object: &Value) -> Option<&str> {
    object["metadata"]["uid"].as_str()
}

/// A root filesystem with a process that holds its namespaces. On drop, everything in it is killed and removed.
struct Machine {
    root: tempfile::TempDir,
    init: Child,
    /// The host PID of that process.
    pid: u32,
    /// The shell commands that the user has already entered.
    shell_prelude: String,
}

impl Machine {
    fn new() -> anyhow::Result<Self> {
        let root = tempfile::Builder::new().prefix("trireme-bare-").tempdir()?;
        let path = root.path();
        run_on_host(
            Command::new("debootstrap").args(["--variant=minbase", "--include", BASE_PACKAGES, "bookworm"]).arg(path),
        )?;
        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let clone = path.join("home/developer/trireme");
        run_on_host(Command::new("git").args(["clone", "--quiet", "--no-hardlinks"]).arg(&repository).arg(&clone))?;
        let _ = fs::remove_file(path.join("etc/resolv.conf"));
        for file in HOST_FILES {
            if Path::new(file).exists() {
                fs::copy(file, path.join(file.trim_start_matches('/'))).context(file)?;
            }
        }
        fs::copy(installed("bin/kubectl"), path.join("usr/local/bin/kubectl")).context("kubectl")?;
        let sysroot = PathBuf::from(run_on_host(Command::new("rustc").args(["--print", "sysroot"]))?.trim());
        fs::create_dir_all(path.join("home/developer/.rust"))?;
        let python = run_on_host(Command::new("python3").args(["-c", "import sys; print(sys.base_prefix)"]))?;
        fs::create_dir_all(path.join("opt/python"))?;
        fs::write(path.join("etc/ld.so.conf.d/python.conf"), "/opt/python/lib\n")?;

        let add_user = "useradd developer; chown -R developer: /home/developer; chmod 755 /; echo 127.0.0.1 localhost bare >/etc/hosts
            echo 'developer ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/developer";
        run_on_host(Command::new("chroot").arg(path).args(["sh", "-ec", add_user]))?;

        set_up_network()?;
        let script = format!(
            "set -e; root={root}; mount --bind $root $root; mount --bind {rust} $root/home/developer/.rust; \
             mount -o remount,bind,ro $root/home/developer/.rust; mount -t sysfs sysfs $root/sys; \
             mount --bind -o ro {python} $root/opt/python; chroot $root ldconfig; \
             mount --rbind /sys/fs/cgroup $root/sys/fs/cgroup; mount --rbind /dev $root/dev; \
             mount -t proc proc $root/proc; mount -t tmpfs tmpfs $root/run; mount -t tmpfs tmpfs $root/tmp; \
             cd $root; pivot_root . .; umount -l .; hostname bare; touch /run/made; exec bash -c 'while :; do sleep 60; done'",
            root = path.display(),
            rust = sysroot.display(),
            python = python.trim(),
        );
        let init = Command::new("nsenter")
            .arg(format!("--net=/run/netns/{NAMESPACE}"))
            .args(["unshare", "--mount", "--pid", "--uts", "--fork", "--kill-child", "--propagation", "private"])
            .args(["sh", "-c", &script])
            .stdin(Stdio::null())
            .spawn()?;
        let mut machine = Self { root, pid: init.id(), init, shell_prelude: "true".to_owned() };
        machine.pid = poll::until("the machine's first process", Duration::from_secs(10), || machine.init_pid())?;
        poll::until("the machine", Duration::from_secs(10), || machine.run("test -e /run/made").map(drop))?;
        Ok(machine)
    }

    /// `unshare` forks, and its child is the machine's PID 1.
    fn init_pid(&self) -> anyhow::Result<u32> {
        let file = format!("/proc/{0}/task/{0}/children", self.init.id());
        let children = fs::read_to_string(&file)?;
        children.split_whitespace().next().with_context(|| format!("{file} is empty"))?.parse().map_err(Into::into)
    }

    /// Runs a command line in the clone as the user, and returns its output.
    fn run(&self, line: &str) -> anyhow::Result<String> {
        let pid = self.pid.to_string();
        let path = "/home/developer/.rust/bin:/opt/python/bin:/usr/local/bin:/usr/bin:/bin";
        let mut command = Command::new("nsenter");
        command.args(["--target", &pid, "--mount", "--pid", "--uts", "--net", "--root"]);
        command.args(["setpriv", "--reuid=developer", "--regid=developer", "--init-groups"]);
        command
            .args(["bash", "-c", &format!("cd ~/trireme; {}; {line}", self.shell_prelude)])
            .env_clear()
            .current_dir("/");
        command.envs([("PATH", path), ("HOME", "/home/developer")]);
        run_on_host(&mut command)
    }

    /// Like [`Self::run`], and prints the output and the time taken. The machine has a route out only until the shell
    /// command `has_downloaded` succeeds, which is before any cluster starts.
    fn time(&self, line: &str, has_downloaded: &str) -> anyhow::Result<String> {
        let forwarding = format!("/proc/sys/net/ipv4/conf/{LINK}/forwarding");
        fs::write(&forwarding, "1")?;
        let output = thread::scope(|scope| {
            let command = scope.spawn(|| self.run(&format!("{{ time {line}; }} 2>&1")));
            while !command.is_finished() && self.run(has_downloaded).is_err() {
                thread::sleep(Duration::from_secs(1));
            }
            fs::write(&forwarding, "0")?;
            command.join().unwrap()
        })?;
        println!("$ {line}\n{output}");
        Ok(output)
    }

    /// The items that a command line prints as a JSON list.
    fn json(&self, line: &str) -> anyhow::Result<Vec<Value>> {
        let list: Value = serde_json::from_str(&self.run(line)?)?;
        Ok(list["items"].as_array().context("not a list")?.clone())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.init.kill();
        let _ = self.init.wait();
        let _ = run_on_host(Command::new("ip").args(["link", "delete", LINK]));
        let _ = run_on_host(Command::new("ip").args(["netns", "delete", NAMESPACE]));
        let _ = run_on_host(Command::new("nft").args(["delete", "table", "ip", NAMESPACE]));
        eprintln!("{} was removed", self.root.path().display());
    }
}

/// Sets up the machine's network: one link to the host, with NAT.
fn set_up_network() -> anyhow::Result<()> {
    let [host_ip, machine_ip, subnet] = NETWORK;
    let script = format!(
        "set -e; ip netns add {NAMESPACE}; ip link add {LINK} type veth peer name eth0 netns {NAMESPACE}; \
         ip address add {host_ip}/24 dev {LINK}; ip link set {LINK} up; \
         ip -n {NAMESPACE} link set lo up; ip -n {NAMESPACE} address add {machine_ip}/24 dev eth0; \
         ip -n {NAMESPACE} link set eth0 up; ip -n {NAMESPACE} route add default via {host_ip}; \
         sysctl -qw net.ipv4.ip_forward=1; nft add table ip {NAMESPACE}; \
         nft 'add chain ip {NAMESPACE} out {{ type nat hook postrouting priority 100; }}'; \
         nft add rule ip {NAMESPACE} out ip saddr {subnet} masquerade"
    );
    run_on_host(Command::new("sh").args(["-c", &script])).map(drop)
}

fn run_on_host(command: &mut Command) -> anyhow::Result<String> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("{command:?}"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        bail!("{command:?}: {}\n{text}{}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(text)
}
