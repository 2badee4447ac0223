//! A component that the kernel kills when its parent exits, and that starts once the API server is ready.

use std::{
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use anyhow::ensure;
use clap::Parser as _;
use kube::config::{KubeConfigOptions, Kubeconfig};
use nix::sys::{prctl, signal::Signal};
use trireme_client::{Client, ClientArgs, Config, Tasks};
use trireme_machine::multicall;
use trireme_service::{CommonArgs, Context, Launcher, health::Scope};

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

#[derive(clap::Parser)]
struct KubeletFlags {
    nodes: u8,
    #[arg(long)]
    enable_test_clock: bool,
    #[arg(long)]
    provision_all_classes: bool,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// The command that runs a companion of this process. It must be spawned by the main thread.
pub(in crate::dev) fn command(kubeconfig: Option<&Path>, words: &[String]) -> anyhow::Result<Command> {
    let mut command = Command::new(multicall::current_binary()?);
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
    if words[0] == KUBELET {
        let flags = KubeletFlags::try_parse_from(words)?;
        return Ok(Launcher::new("simulated-kubelet", flags.common.clone()).run(|context| simulate(flags, context)));
    }
    Err(Command::new(multicall::current_binary()?).arg0(&words[0]).args(&words[1..]).exec().into())
}

async fn wait_until_ready(kubeconfig: &Path) -> anyhow::Result<()> {
    let _already_installed = rustls::crypto::ring::default_provider().install_default();
    let file = Kubeconfig::read_from(kubeconfig)?;
    let mut config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    config.proxy_url = None;
    let client = kube::Client::try_from(config)?;
    while client.request_text(http::Request::get("/readyz").body(Vec::new())?).await.is_err() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn simulate(flags: KubeletFlags, context: Context) -> anyhow::Result<()> {
    let client = Client::new(Config::from_args(&flags.client, "kubelet")?)?;
    let tasks = Tasks::from(context.tasks.clone());
    let registered = context.health.add_manual_check("nodes", Scope::Ready);
    // There is no default address, since several may share a machine.
    context.serve_endpoints("", None).await?;
    let mut settings = trireme_simulator::Settings::default();
    settings.nodes = flags.nodes;
    settings.has_test_clock = flags.enable_test_clock;
    settings.provisions_all_classes = flags.provision_all_classes;
    context.shutdown.run_until_cancelled(trireme_simulator::start(&client, settings, &tasks)).await;
    registered.pass();
    context.shutdown.cancelled().await;
    Ok(())
}
