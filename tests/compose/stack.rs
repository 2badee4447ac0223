//! The stack of `docker-compose.yml`, and what the tests ask it.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use trireme_testkit::kubectl::{self, Output};

/// The example that the README applies.
pub(crate) const WEB: &str = include_str!("../../examples/web.yaml");

/// How many nodes there are.
pub(crate) const NODES: usize = 3;

/// The running stack.
pub(crate) struct Stack {
    folder: tempfile::TempDir,
}

/// A container of the stack.
#[derive(Debug, Clone)]
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) service: String,
}

impl Stack {
    /// `docker compose up`, until all of it is well; what runs already stays.
    pub(crate) fn up() -> anyhow::Result<Self> {
        let stack = Self { folder: tempfile::tempdir()? };
        stack.scale(1)?;
        // As the README has it.
        stack.compose(&["cp", "pki:/pki/admin.kubeconfig", &stack.kubeconfig().display().to_string()])?;
        Ok(stack)
    }

    /// The same with so many controller workers. The nodes are as many in all tests: one that goes is missed for a while.
    pub(crate) fn scale(&self, workers: usize) -> anyhow::Result<()> {
        let up = ["up", "--detach", "--wait", "--wait-timeout=180", "--pull=never", "--no-build"];
        let scale = ["--scale", &format!("node={NODES}"), "--scale", &format!("controllers={workers}")];
        self.compose(&[&up[..], &scale].concat()).map(drop)
    }

    /// Where the administrator's kubeconfig was copied to.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.folder.path().join("kubeconfig")
    }

    /// `docker compose ARGUMENTS`: what it printed.
    pub(crate) fn compose(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docker-compose.yml");
        docker(&[&["compose", "--file", &file.display().to_string()], arguments].concat())
    }

    /// kubectl as the administrator; the arguments are separated by blanks.
    pub(crate) fn kubectl(&self, arguments: &str) -> anyhow::Result<Output> {
        self.kubectl_with(arguments, "")
    }

    /// The same with something on its standard input.
    pub(crate) fn kubectl_with(&self, arguments: &str, input: &str) -> anyhow::Result<Output> {
        let words: Vec<&str> = arguments.split_whitespace().collect();
        kubectl::run(kubectl::command(&self.kubeconfig(), self.folder.path(), &words), input)
    }

    /// Applies the example in a namespace of its own, which a test that is tried again finds there, and waits until its Pods serve.
    pub(crate) fn apply_web(&self, namespace: &str) -> anyhow::Result<()> {
        let own = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        self.kubectl_with("apply -f -", &own.to_string())?.ok()?;
        self.kubectl_with(&format!("apply --namespace {namespace} -f -"), WEB)?.ok()?;
        self.rolled_out(namespace)
    }

    /// Waits until the example's Pods serve.
    pub(crate) fn rolled_out(&self, namespace: &str) -> anyhow::Result<()> {
        self.kubectl(&format!("rollout status deployment/web --namespace {namespace} --timeout=120s"))?.ok().map(drop)
    }

    /// The items of a list, as `kubectl get` gives them.
    pub(crate) fn items(&self, what: &str) -> anyhow::Result<Vec<Value>> {
        let list = self.kubectl(&format!("get {what} -o json"))?.json()?;
        Ok(list["items"].as_array().context("not a list")?.clone())
    }

    /// The running containers of a service, or of all.
    pub(crate) fn containers(&self, service: &[&str]) -> anyhow::Result<Vec<Container>> {
        let printed = self.compose(&[&["ps", "--format=json"], service].concat())?;
        let lines = printed.lines().map(|line| {
            let container: Value = serde_json::from_str(line)?;
            let text = |field: &str| anyhow::Ok(container[field].as_str().context("docker compose ps")?.to_owned());
            anyhow::Ok(Container { id: text("ID")?, name: text("Name")?, service: text("Service")? })
        });
        lines.collect()
    }
}

/// `docker ARGUMENTS`: what it printed.
pub(crate) fn docker(arguments: &[&str]) -> anyhow::Result<String> {
    let program = std::env::var_os("DOCKER").unwrap_or_else(|| "docker".into());
    let registries = crate::registry::files()?;
    let mut docker = Command::new(program);
    docker.env("TRIREME_CA_CERTIFICATES", registries.join("ca-certificates"));
    docker.env("TRIREME_REGISTRY_HOSTS", registries.join("certs.d"));
    let output = docker.args(arguments).output().context("docker")?;
    if !output.status.success() {
        bail!("docker {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
