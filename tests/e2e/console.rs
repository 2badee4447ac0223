//! The web console in a real browser. The steps are in `services/console/web/e2e`.

use std::{ffi::OsStr, fs, path::Path, process::Command};

use anyhow::{Context as _, ensure};
use serde_json::json;
use trireme_testkit::{Cluster, Options, installed, kubectl, poll, trireme_binary};

use crate::support::{KillOnDrop, LONG_TIMEOUT};

const WEB: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../services/console/web");

fn playwright(file: &str, state: &Path, kubeconfig: &Path, kubectl: &OsStr) -> anyhow::Result<()> {
    let mut playwright = Command::new("node");
    playwright.current_dir(WEB).args(["node_modules/@playwright/test/cli.js", "test", file, "--output"]);
    playwright.arg(state.with_file_name("playwright"));
    playwright.env("TRIREME", trireme_binary()?).env("STATE", state).env("KUBECONFIG", kubeconfig);
    playwright.env("KUBECTL", kubectl);
    ensure!(playwright.status().context("node: run `cargo xtask e2e`")?.success(), "see Playwright's report above");
    Ok(())
}

#[test]
fn the_console_works_in_chromium() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--nodes 2"))?;
    playwright("console.spec", &cluster.state(), &cluster.kubeconfig(), cluster.kubectl_command(&[]).get_program())
}

#[test]
fn the_page_of_actors_agrees_with_the_metrics() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--set apiserver.enable-faults=true"))?;
    playwright("actors.spec", &cluster.state(), &cluster.kubeconfig(), cluster.kubectl_command(&[]).get_program())
}

/// The test has a network of its own, so the default ports are free.
#[test]
fn the_console_works_on_kubernetes() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let kubeconfig = home.path().join("kubeconfig");
    let config = json!({
        "clusters": [{"name": "peer", "cluster": {"server": "https://127.0.0.1:6443", "insecure-skip-tls-verify": true}}],
        "users": [{"name": "admin", "user": {"token": "token"}}],
        "contexts": [{"name": "peer", "context": {"cluster": "peer", "user": "admin"}}], "current-context": "peer",
    });
    fs::write(&kubeconfig, config.to_string())?;
    fs::write(home.path().join("tokens"), "token,admin,1,system:masters\n")?;
    let pki = trireme_pki::Pki::open(&home.path().join("pki"))?;
    let start = |package: &str, name: &str, flags: &str| {
        let mut command = Command::new(installed(&format!("tools/{package}/bin/{name}")));
        let command =
            command.args(flags.split_whitespace()).current_dir(&home).stderr(fs::File::create(home.path().join(name))?);
        anyhow::Ok(KillOnDrop(command.spawn().with_context(|| name.to_owned())?))
    };
    let _etcd = start("etcd", "etcd", "")?;
    let flags = format!(
        "--etcd-servers=http://127.0.0.1:2379 --cert-dir=. --token-auth-file=tokens --authorization-mode=RBAC \
         --service-account-issuer=https://kubernetes.default --service-account-key-file={} \
         --service-account-signing-key-file={}",
        pki.service_account_public_key().display(),
        pki.service_account_key().display(),
    );
    let _server = start("kube-apiserver", "kube-apiserver", &flags)?;
    let client = installed("bin/kubectl");
    poll::until("kube-apiserver is ready", LONG_TIMEOUT, || {
        let mut command = Command::new(&client);
        command.args(["get", "--raw=/readyz"]).env("KUBECONFIG", &kubeconfig);
        kubectl::run(command, "")?.ok()
    })?;
    let _controllers = start("kube-apiserver", "kube-controller-manager", "--kubeconfig=kubeconfig")?;
    let _scheduler = start("kube-apiserver", "kube-scheduler", "--kubeconfig=kubeconfig")?;
    playwright("kubernetes.spec", &home.path().join("state"), &kubeconfig, client.as_os_str())
}
