//! `kubeadm` in the node image for kind. Upstream's kubeadm does all the installing. When kind calls `init` or `join`,
//! this wrapper first adapts kind's configuration, and then reports any component that fails to start, because kubeadm's
//! output is all that kind shows its user.

mod config;
mod crashes;
mod recorder;

use std::{
    env, fs,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, ExitCode},
    thread,
    time::Duration,
};

use anyhow::{Context as _, bail};
use serde_json::Value;
use trireme_inspect::manifests;
use trireme_machine::{binaries, multicall};
use trireme_machinery::codec::yaml;

use crate::ui::terminal;

const KUBEADM: &str = "/usr/bin/kubeadm";
/// kind writes this, with the user's patches applied.
const CONFIG: &str = "/kind/kubeadm.conf";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const POLLS_PER_CHECK: u32 = 100;

pub(crate) fn main() -> ExitCode {
    terminal::own_exit_code(run())
}

fn run() -> anyhow::Result<ExitCode> {
    let mut kubeadm = binaries::plain_command(KUBEADM);
    kubeadm.args(env::args_os().skip(1));
    let arguments = Vec::from_iter(kubeadm.get_args().map(|argument| argument.to_string_lossy()));
    let is_init = match Vec::from_iter(arguments.iter().map(AsRef::as_ref))[..] {
        ["init", flag, ..] if flag.strip_prefix("--config=") == Some(CONFIG) => true,
        ["join", "--config", CONFIG, ..] => false,
        _ => return Err(kubeadm.exec()).context(KUBEADM),
    };

    let mut documents = manifests::read(Path::new(CONFIG))?;
    documents.iter_mut().try_for_each(config::adapt)?;
    if is_init {
        documents.iter().filter(|document| document["kind"] == "KubeProxyConfiguration").try_for_each(check_proxy)?;
    }
    fs::write(CONFIG, Vec::from_iter(documents.iter().map(yaml::write)).join("---\n")).context(CONFIG)?;
    recorder::configure_audit()?;
    if !supervise(&mut kubeadm)? {
        return Ok(ExitCode::FAILURE);
    }
    if is_init {
        recorder::install()?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The proxy starts only after kubeadm has exited. `--cleanup` reads its configuration, and a new node has no rules.
fn check_proxy(configuration: &Value) -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(&file, configuration.to_string())?;
    multicall::run("kube-proxy", &[format!("--config={}", file.path().display()), "--cleanup".to_owned()])
}

/// Runs kubeadm, and returns whether it succeeded. It would wait four minutes for a component that cannot start.
fn supervise(kubeadm: &mut Command) -> anyhow::Result<bool> {
    let earlier = crashes::of_static_pods(Path::new(crashes::POD_LOGS));
    let mut kubeadm = kubeadm.spawn().context(KUBEADM)?;
    loop {
        for _ in 0..POLLS_PER_CHECK {
            if let Some(status) = kubeadm.try_wait()? {
                return Ok(status.success());
            }
            thread::sleep(POLL_INTERVAL);
        }
        let mut crashes = crashes::of_static_pods(Path::new(crashes::POD_LOGS));
        crashes.retain(|crash| !earlier.contains(crash));
        crashes.extend(crashes::of_kubelet());
        if !crashes.is_empty() {
            kubeadm.kill()?;
            kubeadm.wait()?;
            bail!("{}", Vec::from_iter(crashes.iter().map(ToString::to_string)).join("\n"));
        }
    }
}
