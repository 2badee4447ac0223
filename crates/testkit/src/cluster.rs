//! A dedicated cluster instance for a test.

use std::{
    fs,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, bail};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;

use crate::kubectl::{self, Output};

/// The options for `trireme up`, other than the state directory.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Arguments of `trireme up`.
    pub arguments: Vec<String>,
    /// Variables in the environment of every service.
    pub environment: Vec<(String, String)>,
}

impl Options {
    /// Options from space-separated arguments of `trireme up`.
    #[must_use]
    pub fn new(arguments: &str) -> Self {
        Self { arguments: arguments.split_whitespace().map(str::to_owned).collect(), environment: Vec::new() }
    }

    /// Adds a variable to the environment of every service.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }
}

/// A running instance; taken down when dropped, or when the test is killed.
#[derive(Debug)]
pub struct Cluster {
    directory: tempfile::TempDir,
    options: Options,
    watchdog: Child,
}

impl Cluster {
    /// Brings an instance up in a temporary state directory.
    ///
    /// # Errors
    /// `trireme up` failed; the error has its output.
    pub fn up(options: Options) -> anyhow::Result<Self> {
        let cluster = Self::new(options)?;
        cluster.start()?;
        Ok(cluster)
    }

    /// Creates an instance without starting it.
    ///
    /// # Errors
    /// The temporary directory cannot be created, or `sh` cannot be run.
    pub fn new(options: Options) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let watchdog = spawn_watchdog(directory.path())?;
        Ok(Self { directory, options, watchdog })
    }

    /// Runs `trireme up` again, to start any stopped processes.
    ///
    /// # Errors
    /// It failed; the error has its output.
    pub fn start(&self) -> anyhow::Result<String> {
        self.run_up(&[])
    }

    /// Like [`Self::start`], for only these comma-separated components.
    ///
    /// # Errors
    /// As for [`Self::start`].
    pub fn start_only(&self, components: &str) -> anyhow::Result<String> {
        self.run_up(&["--only", components])
    }

    fn run_up(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(trireme_binary()?);
        command.args(["up", "--no-examples", "--state-dir"]).arg(self.state()).args(&self.options.arguments);
        command.args(arguments);
        command.envs(self.options.environment.iter().map(|(k, v)| (k, v)));
        let output = command.output().context("trireme up")?;
        let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        if !output.status.success() {
            bail!("trireme up: {}: {text}", output.status);
        }
        Ok(text)
    }

    /// Runs `trireme down`.
    ///
    /// # Errors
    /// It failed; the error has its output.
    pub fn stop(&self) -> anyhow::Result<()> {
        let output = Command::new(trireme_binary()?).args(["down", "--state-dir"]).arg(self.state()).output()?;
        if !output.status.success() {
            bail!("trireme down: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(())
    }

    /// The state directory.
    #[must_use]
    pub fn state(&self) -> PathBuf {
        self.directory.path().join("state")
    }

    /// The administrator's kubeconfig.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.state().join("kubeconfig")
    }

    /// A port by its name in `ports.json`.
    ///
    /// # Errors
    /// No such file or name.
    pub fn port(&self, name: &str) -> anyhow::Result<u16> {
        let ports: Value = serde_json::from_slice(&fs::read(self.state().join("ports.json"))?)?;
        let port = ports[name].as_u64().with_context(|| format!("no port named {name}"))?;
        Ok(u16::try_from(port)?)
    }

    /// Runs kubectl as the administrator, with space-separated arguments.
    ///
    /// # Errors
    /// It could not be run. Its own failures are in the output.
    pub fn kubectl(&self, arguments: &str) -> anyhow::Result<Output> {
        self.kubectl_with(&arguments.split_whitespace().collect::<Vec<_>>(), "")
    }

    /// Runs kubectl with these arguments and this standard input.
    ///
    /// # Errors
    /// It could not be run.
    pub fn kubectl_with(&self, arguments: &[&str], input: &str) -> anyhow::Result<Output> {
        kubectl::run(self.kubectl_command(arguments), input)
    }

    /// A kubectl command for the test to start.
    #[must_use]
    pub fn kubectl_command(&self, arguments: &[&str]) -> Command {
        kubectl::command(&self.kubeconfig(), self.directory.path(), arguments)
    }

    /// Runs `kubectl apply -f -` on a manifest.
    ///
    /// # Errors
    /// kubectl failed; the error has its output.
    pub fn apply(&self, manifest: &str) -> anyhow::Result<String> {
        self.kubectl_with(&["apply", "-f", "-"], manifest)?.ok()
    }

    /// The names of the processes that `up` started.
    ///
    /// # Errors
    /// The pid directory cannot be read.
    pub fn processes(&self) -> anyhow::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.state().join("pids"))? {
            let path = entry?.path();
            if path.extension().is_some_and(|e| e == "json") {
                names.push(path.file_stem().unwrap_or_default().to_string_lossy().into_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    /// The pid of a process that `up` started.
    ///
    /// # Errors
    /// No such process was started.
    pub fn pid(&self, process: &str) -> anyhow::Result<i32> {
        let file = self.state().join("pids").join(format!("{process}.json"));
        let record: Value = serde_json::from_slice(&fs::read(&file).with_context(|| file.display().to_string())?)?;
        Ok(i32::try_from(record["pid"].as_i64().context("pid")?)?)
    }

    /// Sends a signal to a process that `up` started. After SIGKILL or SIGTERM it stays down until [`Self::start`].
    ///
    /// # Errors
    /// The process was not started, or is not running.
    pub fn signal(&self, process: &str, signal: Signal) -> anyhow::Result<()> {
        if matches!(signal, Signal::SIGKILL | Signal::SIGTERM) {
            fs::write(self.state().join("pids").join(format!("{process}.down")), "")?;
        }
        kill(Pid::from_raw(self.pid(process)?), signal).with_context(|| format!("signal to {process}"))
    }

    /// Sends SIGKILL to a process that `up` started, and keeps the agent from restarting it.
    ///
    /// # Errors
    /// As [`Self::signal`].
    pub fn kill(&self, process: &str) -> anyhow::Result<()> {
        self.signal(process, Signal::SIGKILL)
    }

    /// The log of a process.
    #[must_use]
    pub fn log(&self, process: &str) -> String {
        fs::read_to_string(self.state().join("logs").join(format!("{process}.log"))).unwrap_or_default()
    }
}

impl Drop for Cluster {
    #[allow(clippy::print_stderr, reason = "`drop` cannot return an error")]
    fn drop(&mut self) {
        // Do not panic, so that a failure of `down` does not hide the test's own failure.
        if let Err(error) = self.stop() {
            eprintln!("{error:#}");
        }
        let _already_exited = self.watchdog.kill();
        let _reaped = self.watchdog.wait();
    }
}

/// Starts a shell that removes the cluster in `directory` once its input is closed. The services are daemons, and would
/// outlive a test that is interrupted or times out.
fn spawn_watchdog(directory: &Path) -> anyhow::Result<Child> {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"read -r _; "$0" down --state-dir "$1/state" && rm -rf --one-file-system "$1""#]);
    // In its own process group, it does not receive the test's signal.
    shell.process_group(0);
    // A missing binary is reported when the cluster is started.
    shell.arg(trireme_binary().unwrap_or_default()).arg(directory);
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("cannot run sh")
}

/// The `trireme` binary: in `$TRIREME_BIN`, or else in the target directory's `release` or `debug`.
///
/// # Errors
/// It is in none of them.
pub fn trireme_binary() -> anyhow::Result<PathBuf> {
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target"), PathBuf::from);
    let directories = std::env::var_os("TRIREME_BIN").map(PathBuf::from).into_iter();
    directories
        .chain([target.join("release"), target.join("debug")])
        .map(|directory| directory.join("trireme"))
        .find(|path| path.exists())
        .context("the trireme binary was not found: run `cargo xtask build`")
}
