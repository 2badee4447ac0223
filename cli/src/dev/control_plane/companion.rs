//! A component that the kernel kills when its parent exits, and that starts once the API server is ready.

use std::{
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use anyhow::ensure;
use kube::config::{KubeConfigOptions, Kubeconfig};
use nix::sys::{prctl, signal::Signal};
use trireme_machine::{binaries, multicall};

/// The command of the simulated kubelet.
pub(super) const KUBELET: &str = "nodes";
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// In place of a kubeconfig, for the store and the API server themselves.
const NO_KUBECONFIG: &str = "-";

/// The command line.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The process whose exit ends this one.
    parent: u32,
    kubeconfig: PathBuf,
    /// A service and its flags, or `nodes` and their number.
    #[arg(allow_hyphen_values = true, required = true)]
    command: Vec<String>,
}

/// The command that runs a companion of this process. It must be spawned by the main thread.
pub(in crate::dev) fn command(kubeconfig: Option<&Path>, words: &[String]) -> anyhow::Result<Command> {
    let mut command = binaries::plain_command(multicall::current_binary()?);
    command.args(["envtest-companion", &std::process::id().to_string()]);
    command.arg(kubeconfig.unwrap_or(NO_KUBECONFIG.as_ref())).args(words).stdin(Stdio::null());
    Ok(command)
}

pub(crate) fn start(Options { parent, kubeconfig, command }: &Options) -> anyhow::Result<ExitCode> {
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    ensure!(std::os::unix::process::parent_id() == *parent, "the API server has exited");
    let mut words = command.clone();
    if kubeconfig != Path::new(NO_KUBECONFIG) {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(wait_until_ready(kubeconfig))?;
        words.push(format!("--kubeconfig={}", kubeconfig.display()));
    }
    let service = if words[0] == KUBELET { "trireme-simulator" } else { &words[0] };
    Err(binaries::plain_command(multicall::current_binary()?).arg0(service).args(&words[1..]).exec().into())
}

async fn wait_until_ready(kubeconfig: &Path) -> anyhow::Result<()> {
    let _already_installed = trireme_service::tls::ring_provider().install_default();
    let file = Kubeconfig::read_from(kubeconfig)?;
    let mut config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    config.proxy_url = None;
    let client = kube::Client::try_from(config)?;
    while client.request_text(http::Request::get("/readyz").body(Vec::new())?).await.is_err() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
