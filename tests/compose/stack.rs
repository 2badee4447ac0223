//! The stack of `docker-compose.yml`, and helpers to query it.

use std::{path::PathBuf, process::Command};

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use trireme_testkit::kubectl::{self, Output};
use trireme_tests::api::Api;

/// The example that the README applies.
pub(crate) const WEB: &str = include_str!("../../examples/web.yaml");

/// The number of nodes.
pub(crate) const NODES: usize = 3;

/// The running stack.
pub(crate) struct Stack {
    directory: tempfile::TempDir,
    /// A file in this directory that overrides `docker-compose.yml`.
    override_file: Option<&'static str>,
}

/// A container of the stack.
#[derive(Debug, Clone)]
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) service: String,
}

impl Stack {
    /// A handle that starts nothing.
    pub(crate) fn new() -> anyhow::Result<Self> {
        Ok(Self { directory: tempfile::tempdir()?, override_file: None })
    }

    /// Runs `docker compose up` and waits until every service is healthy. Running containers are reused.
    pub(crate) fn up() -> anyhow::Result<Self> {
        Self::up_with(None)
    }

    /// Like [`Self::up`], with a file of this directory that overrides `docker-compose.yml`.
    pub(crate) fn up_with(override_file: Option<&'static str>) -> anyhow::Result<Self> {
        let stack = Self { override_file, ..Self::new()? };
        stack.scale_workers(1)?;
        // The same command as in the README.
        stack.compose(&["cp", "pki:/pki/admin.kubeconfig", &stack.kubeconfig().display().to_string()])?;
        Ok(stack)
    }

    /// Brings the stack up with this many controller workers. All tests use the same number of nodes, because a removed
    /// Node lingers for a while.
    pub(crate) fn scale_workers(&self, workers: usize) -> anyhow::Result<()> {
        let up = ["up", "--detach", "--wait", "--wait-timeout=360", "--pull=never", "--no-build"];
        let scale = ["--scale", &format!("node={NODES}"), "--scale", &format!("controllers={workers}")];
        let result = self.compose(&[&["--progress=quiet"], &up[..], &scale].concat());
        result.map(drop).with_context(|| self.describe_unhealthy().unwrap_or_else(|error| format!("{error:#}")))
    }

    /// The status and the end of the log of each container that is unhealthy, still starting or has failed.
    fn describe_unhealthy(&self) -> anyhow::Result<String> {
        let statuses = self.compose(&["ps", "--all", "--format={{.Service}} {{.Status}}"])?;
        let mut description = String::new();
        for status in statuses.lines().filter(|line| !line.contains("(healthy)") && !line.contains("Exited (0)")) {
            let service = status.split(' ').next().unwrap_or_default();
            description.extend([status, "\n", &self.compose(&["logs", "--tail=10", service])?]);
        }
        Ok(description)
    }

    /// The path of the copied administrator's kubeconfig.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("kubeconfig")
    }

    /// A client for waits.
    pub(crate) fn api(&self) -> anyhow::Result<Api> {
        Api::new(&self.kubeconfig())
    }

    /// Runs `docker compose ARGUMENTS` and returns its output.
    pub(crate) fn compose(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let tests = env!("CARGO_MANIFEST_DIR");
        let mut files = vec![format!("--file={tests}/../docker-compose.yml")];
        files.extend(self.override_file.map(|file| format!("--file={tests}/compose/{file}")));
        docker(&[&["compose"], &files.iter().map(String::as_str).collect::<Vec<_>>()[..], arguments].concat())
    }

    /// Runs kubectl as the administrator. The arguments are separated by spaces.
    pub(crate) fn kubectl(&self, arguments: &str) -> anyhow::Result<Output> {
        self.kubectl_with_stdin(arguments, "")
    }

    /// Runs kubectl with this standard input.
    pub(crate) fn kubectl_with_stdin(&self, arguments: &str, input: &str) -> anyhow::Result<Output> {
        let args: Vec<&str> = arguments.split_whitespace().collect();
        kubectl::run(kubectl::command(&self.kubeconfig(), self.directory.path(), &args), input)
    }

    /// Applies the example in its own namespace, which may exist already in a retried test, and waits until its Pods
    /// serve.
    pub(crate) fn apply_web(&self, namespace: &str) -> anyhow::Result<()> {
        let manifest = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        self.kubectl_with_stdin("apply -f -", &manifest.to_string())?.ok()?;
        self.kubectl_with_stdin(&format!("apply --namespace {namespace} -f -"), WEB)?.ok()?;
        self.wait_for_rollout(namespace)
    }

    /// Waits until the example's Pods serve.
    pub(crate) fn wait_for_rollout(&self, namespace: &str) -> anyhow::Result<()> {
        self.kubectl(&format!("rollout status deployment/web --namespace {namespace} --timeout=120s"))?.ok().map(drop)
    }

    /// The items of a list from `kubectl get`.
    pub(crate) fn items(&self, resources: &str) -> anyhow::Result<Vec<Value>> {
        let list = self.kubectl(&format!("get {resources} -o json"))?.json()?;
        Ok(list["items"].as_array().context("not a list")?.clone())
    }

    /// The running containers of these services, or of all services if the list is empty.
    pub(crate) fn containers(&self, services: &[&str]) -> anyhow::Result<Vec<Container>> {
        let output = self.compose(&[&["ps", "--format=json"], services].concat())?;
        let lines = output.lines().map(|line| {
            let container: Value = serde_json::from_str(line)?;
            let text = |field: &str| anyhow::Ok(container[field].as_str().context("docker compose ps")?.to_owned());
            anyhow::Ok(Container { id: text("ID")?, name: text("Name")?, service: text("Service")? })
        });
        lines.collect()
    }
}

/// Runs `docker ARGUMENTS` and returns its output.
pub(crate) fn docker(arguments: &[&str]) -> anyhow::Result<String> {
    let binary = std::env::var_os("DOCKER").unwrap_or_else(|| "docker".into());
    let registries = crate::registry::config_dir()?;
    let mut docker = Command::new(binary);
    docker.env("TRIREME_CA_CERTIFICATES", registries.join("ca-certificates"));
    docker.env("TRIREME_DOCKER_CONFIG", registries.join("docker"));
    docker.env("TRIREME_REGISTRY_HOSTS", registries.join("certs.d"));
    let output = docker.args(arguments).output().context("docker")?;
    if !output.status.success() {
        bail!("docker {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
