//! A private Docker Engine for one command. It has its own PID, mount and network namespaces, so everything it creates
//! is removed with it, and the host's own engine is not disturbed. Only its images persist, outside the checkout.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};

use crate::{
    host::{self, Capability},
    paths,
    run::{command, output, run as execute},
};

/// The timeout for startup and for shutdown, which stops its containers first.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The network that an engine's containers use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Network {
    /// Only the host's network, for image builds, which install packages.
    Host,
    /// An isolated network with no route out. Its containers reach nothing else and leave no rules behind.
    Isolated,
}

/// A running Docker Engine. It stops when dropped.
pub(crate) struct Engine {
    process: Child,
    directory: tempfile::TempDir,
    network: Network,
}

/// The docker CLI of the Debian package. Others may lack the image builder.
pub(crate) fn docker_cli() -> &'static str {
    if Path::new("/usr/bin/docker").exists() { "/usr/bin/docker" } else { "docker" }
}

impl Engine {
    /// Starts an engine.
    ///
    /// # Errors
    /// It does not start serving in time. The error includes the end of its log.
    pub(crate) fn start(network: Network) -> anyhow::Result<Self> {
        Self::start_limited(network, None)
    }

    /// Starts an engine that limits the memory of each container, including the steps of a build.
    pub(super) fn start_limited(network: Network, memory_bytes: Option<u64>) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let path = |name: &str| directory.path().join(name);
        let plugins = path("config/cli-plugins");
        fs::create_dir_all(&plugins)?;
        symlink(paths::tool("docker-compose"), plugins.join("docker-compose"))?;
        let log = fs::File::create(path("log"))?;
        let mut command = command("unshare");
        command.args(["--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        // dockerd would adopt the host's containerd, which cannot see this engine's mounts.
        let hide_containerd = "mkdir -p /run/containerd && mount -t tmpfs tmpfs /run/containerd";
        let keep_host_network = r#"touch "$HOST_NETWORK" && mount --bind /proc/self/ns/net "$HOST_NETWORK""#;
        let (namespace, start) = match network {
            Network::Isolated => (Some("--net"), "ip link set lo up && exec dockerd".to_owned()),
            // In the host's network namespace, dockerd would delete the `docker0` of the host's engine. So only its
            // containers enter that namespace, through `runc.sh`.
            Network::Host => {
                command.env("HOST_NETWORK", path("host-network"));
                (None, format!("{keep_host_network} && exec unshare --net dockerd --bridge=none --iptables=false"))
            }
        };
        let script = format!("{hide_containerd} && {start} \"$@\"");
        command.args(namespace).args(["--", "docker-init", "--", "sh", "-c", &script, "dockerd"]);
        // The host's systemd would take a PID of the engine's namespace for one of its own.
        command.arg("--exec-opt=native.cgroupdriver=cgroupfs");
        // The host's configuration may conflict with these flags.
        fs::write(path("daemon.json"), "{}")?;
        command
            .arg(format!("--config-file={}", path("daemon.json").display()))
            .envs((!host::has_capability(Capability::SysResource)?).then_some(("KEEP_LIMITS", "1")))
            .env("MEMORY_LIMIT", memory_bytes.map(|bytes| bytes.to_string()).unwrap_or_default())
            .arg(format!("--host={}", address(directory.path())))
            .arg(format!("--data-root={}", paths::cache().join("docker").display()))
            .arg(format!("--exec-root={}", path("exec").display()))
            .arg(format!("--pidfile={}", path("pid").display()))
            .env("RUNC", host::find("runc").context("runc is not installed")?)
            .env("PATH", search_path(directory.path())?)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let process = command.spawn().with_context(|| format!("cannot run {command:?}"))?;
        let mut engine = Self { process, directory, network };
        let deadline = Instant::now() + TIMEOUT;
        while !engine.docker().arg("version").output().is_ok_and(|output| output.status.success()) {
            if engine.process.try_wait()?.is_some() || Instant::now() >= deadline {
                let log = fs::read_to_string(engine.directory.path().join("log")).unwrap_or_default();
                let tail = log.lines().rev().take(8).collect::<Vec<_>>().into_iter().rev().collect::<Vec<_>>();
                bail!("the Docker Engine did not become ready:\n{}", tail.join("\n"));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(engine)
    }

    /// A command in the engine's namespaces, where it can reach published ports and see the containers' processes.
    pub(crate) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut cmd = match self.network {
            Network::Host => command(program),
            Network::Isolated => {
                let mut cmd = command("nsenter");
                cmd.args(["--target", &self.init_pid(), "--mount", "--pid", "--net"]);
                cmd.arg(format!("--wdns={}", paths::root().display())).arg("--").arg(program);
                cmd
            }
        };
        cmd.env("DOCKER_HOST", address(self.directory.path()));
        cmd.env("DOCKER_CONFIG", self.directory.path().join("config")).env("DOCKER", self::docker_cli());
        cmd
    }

    /// The init process of the engine's PID namespace. All other processes exit with it.
    fn init_pid(&self) -> String {
        let id = self.process.id();
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap_or_default();
        children.split_whitespace().next().unwrap_or_default().to_owned()
    }

    /// `docker` for this engine.
    pub(crate) fn docker(&self) -> Command {
        self.command(docker_cli())
    }

    /// Removes the containers, networks and volumes that killed runs left behind.
    pub(crate) fn clear(&self) -> anyhow::Result<()> {
        let containers = output(self.docker().args(["ps", "--all", "--quiet"]))?;
        if !containers.trim().is_empty() {
            execute(self.docker().args(["rm", "--force", "--volumes"]).args(containers.lines()).stdout(Stdio::null()))?;
        }
        execute(self.docker().args(["network", "prune", "--force"]).stdout(Stdio::null()))?;
        // Not `prune`, which skips named volumes since Docker 23.
        let volumes = output(self.docker().args(["volume", "ls", "--quiet"]))?;
        if !volumes.trim().is_empty() {
            execute(self.docker().args(["volume", "rm", "--force"]).args(volumes.lines()).stdout(Stdio::null()))?;
        }
        Ok(())
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let status = Command::new("kill").arg(self.init_pid()).status();
        let deadline =
            Instant::now() + if status.is_ok_and(|status| status.success()) { TIMEOUT } else { Duration::ZERO };
        while matches!(self.process.try_wait(), Ok(None)) {
            if Instant::now() >= deadline {
                // A failure cannot be handled here.
                let _ = self.process.kill();
                let _ = self.process.wait();
                return;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

fn address(directory: &Path) -> String {
    format!("unix://{}", directory.join("docker.sock").display())
}

/// The engine's PATH: a wrapper of `runc`, and then the system directories.
fn search_path(directory: &Path) -> anyhow::Result<std::ffi::OsString> {
    let bin_dir = directory.join("bin");
    fs::create_dir(&bin_dir)?;
    let runc = bin_dir.join("runc");
    fs::write(&runc, include_str!("runc.sh"))?;
    fs::set_permissions(&runc, fs::Permissions::from_mode(0o755))?;
    Ok(std::env::join_paths([bin_dir].into_iter().chain(host::search_path()))?)
}
