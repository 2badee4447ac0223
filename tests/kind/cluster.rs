//! A kind cluster, and a shell in which tests type what a user would.

use std::{env, os::unix::fs::symlink, process::Command, time::Duration};

use anyhow::{Context as _, ensure};
use trireme_testkit::{installed, kubectl, poll, trireme_binary};

const TIMEOUT: Duration = Duration::from_mins(3);

#[derive(Clone, Copy)]
pub(crate) enum Release {
    Current,
    /// The last one that generates kubeadm's v1beta3.
    Old,
}

/// It is deleted when dropped.
pub(crate) struct Cluster {
    name: &'static str,
    /// The working directory of commands, which has `web.yaml`.
    home: tempfile::TempDir,
}

impl Cluster {
    /// `fields` are those of kind's configuration.
    pub(crate) fn create(release: Release, name: &'static str, fields: &str) -> anyhow::Result<Self> {
        let variable = match release {
            Release::Current => "KIND",
            Release::Old => "OLD_KIND",
        };
        let home = tempfile::tempdir()?;
        symlink(env::var(variable).context("run `cargo xtask kind test`")?, home.path().join("kind"))?;
        symlink(trireme_binary()?, home.path().join("trireme"))?;
        symlink(installed("bin/kubectl"), home.path().join("kubectl"))?;
        std::fs::write(home.path().join("web.yaml"), include_str!("../../examples/web.yaml"))?;
        let cluster = Self { name, home };
        let config = format!("kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\n{fields}");
        cluster.pipe(&config, "kind create cluster --image $NODE_IMAGE --config -").map(|_| cluster)
    }

    /// Runs a script that must succeed, and returns its output without the last newline.
    pub(crate) fn run(&self, script: &str) -> anyhow::Result<String> {
        self.pipe("", script)
    }

    pub(crate) fn pipe(&self, input: &str, script: &str) -> anyhow::Result<String> {
        let home = self.home.path();
        let mut shell = Command::new("bash");
        shell.args(["-ec", script]).current_dir(home).env("HOME", home).env("KIND_CLUSTER_NAME", self.name);
        shell
            .env("KUBECONFIG", home.join("kubeconfig"))
            .env("PATH", format!("{}:{}", home.display(), env::var("PATH")?));
        Ok(kubectl::run(shell, input)?.ok().context(script.to_owned())?.trim_end().to_owned())
    }

    /// Repeats a script until it succeeds and its output contains `expected`.
    pub(crate) fn until(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        poll::until(&format!("`{script}` prints {expected:?}"), TIMEOUT, || {
            let output = self.run(script)?;
            ensure!(output.contains(expected), "{output}");
            Ok(())
        })
    }

    /// Waits until one Pod of the example reaches its Service by name.
    pub(crate) fn serves_example(&self) -> anyhow::Result<()> {
        self.until("kubectl rollout status deployment/web --timeout=20s", "successfully")?;
        self.until("timeout 20 kubectl exec deployment/web -- /echo get web.default.svc.cluster.local:80/", "web-")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The engine removes what remains.
        let _failed = self.run("kind delete cluster");
    }
}
