//! Runs the shell blocks of `docs/start/compose.md`, and those of the backup guide that use Compose.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tempfile::TempDir;
use trireme_testkit::{kubectl, poll};

use crate::{
    pages::{CHECKOUT, Shell, Step, blocks_of},
    registry::{self, NGINX, Registries},
    scale::wait_for_balance,
    stack::{Stack, docker},
};

/// The reader's shell. Compose uses the checkout's project, but files such as `.env` go to a temporary directory.
pub(crate) struct Terminal {
    pub(crate) shell: Shell,
    _directory: TempDir,
}

impl Terminal {
    pub(crate) fn new() -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let home = directory.path().to_owned();

        // Without a directory in its name, a client is in the PATH already.
        let kubectl = kubectl::command(&home, &home, &[]).get_program().to_owned();
        for (name, client) in [("docker", env::var_os("DOCKER").unwrap_or("docker".into())), ("kubectl", kubectl)] {
            if Path::new(&client).is_absolute() {
                symlink(client, home.join(name))?;
            }
        }

        // With other registry settings than those of `Stack`, Compose would replace the nodes.
        let registries = registry::config_dir()?;
        let variables = [
            ("COMPOSE_FILE", Path::new(CHECKOUT).join("docker-compose.yml")),
            ("TRIREME_CA_CERTIFICATES", registries.join("ca-certificates")),
            ("TRIREME_DOCKER_CONFIG", registries.join("docker")),
            ("TRIREME_REGISTRY_HOSTS", registries.join("certs.d")),
            ("PATH", format!("{}:{}", home.display(), env::var("PATH")?).into()),
            ("KUBECONFIG", home.join("no-kubeconfig")),
            ("KUBECACHEDIR", home.join("cache")),
            ("no_proxy", "localhost".into()),
        ];
        let shell = Shell::new(directory.path(), move || {
            let mut bash = Command::new("bash");
            bash.current_dir(&home).envs(variables.clone());
            bash
        })?;

        Ok(Self { shell, _directory: directory })
    }

    /// Checks that a `docker compose build` makes every image that `up` and `run` would otherwise build, and without
    /// optimization. Compose only prints its plan, because the build needs a registry.
    pub(crate) fn check_quick_build(&self, build: &Step) -> anyhow::Result<()> {
        let plan: Value = serde_json::from_str(&self.shell.run(&format!("{} --print 2>/dev/null", build.command))?)?;
        let targets = plan["target"].as_object().context("no targets")?;

        let images = self.shell.run("docker compose --profile '*' config --images")?;
        let images = Vec::from_iter(images.lines().filter(|image| image.starts_with("trireme.local/")));
        ensure!(!images.is_empty(), "the stack has none of Trireme's images");

        for image in images {
            let target = targets.values().find(|target| target["tags"][0] == image);
            let arguments = &target.with_context(|| format!("{image} is not built"))?["args"];
            ensure!(arguments["TRIREME_PROFILE"] == "dev", "{image}: {arguments}");
        }
        Ok(())
    }
}

/// A handle for the stack that a page has started with one node.
///
/// If another test has left three nodes running, two have just been removed. A reader's cluster has no such Nodes, so
/// this waits until they are deleted.
pub(crate) fn started_stack() -> anyhow::Result<Stack> {
    let stack = Stack::new()?;
    stack.compose(&["cp", "pki:/pki/admin.kubeconfig", &stack.kubeconfig().display().to_string()])?;

    let api = stack.api()?;
    poll::until("one Node", Duration::from_secs(240), || {
        let nodes = api.list("/api/v1/nodes")?.len();
        ensure!(nodes == 1, "there are {nodes}");
        Ok(())
    })?;

    Ok(stack)
}

/// Serves `nginx` in place of Docker Hub, until it is dropped.
struct DockerHub {
    settings: PathBuf,
    _registries: Registries,
}

impl DockerHub {
    fn start() -> anyhow::Result<Self> {
        let hosts = registry::config_dir()?.join("certs.d");
        let hub = Self { settings: hosts.join("docker.io"), _registries: Registries::start()? };

        docker(&["tag", NGINX, "127.0.0.1:5000/library/nginx"])?;
        docker(&["push", "127.0.0.1:5000/library/nginx"])?;

        fs::create_dir_all(&hub.settings)?;
        fs::copy(hosts.join("mirrored.test/hosts.toml"), hub.settings.join("hosts.toml"))?;
        Ok(hub)
    }
}

impl Drop for DockerHub {
    fn drop(&mut self) {
        let _not_created = fs::remove_dir_all(&self.settings);
    }
}

#[test]
fn the_start_page_opens_an_application_and_scales() -> anyhow::Result<()> {
    let [start, kubeconfig, application, scaling] = blocks_of("the_start_page_opens_an_application_and_scales")?;
    let terminal = Terminal::new()?;
    let shell = &terminal.shell;

    let [build, up, apply, why, trace] = start.into_steps()?;
    terminal.check_quick_build(&build)?;
    shell.enter(&up)?;
    let stack = started_stack()?;

    shell.enter(&apply)?;
    shell.enter(&why)?;
    let trace = shell.enter(&trace)?;
    ensure!(trace.contains("POST deployments"), "{trace}");

    let _docker_hub = DockerHub::start()?;
    let nodes = shell.paste(&kubeconfig)?;
    ensure!(nodes.contains("node-"), "{nodes}");

    shell.paste(&application)?;
    let output = shell.wait_for("curl --fail --silent --show-error --max-time 5 http://localhost:8080")?;
    ensure!(output.contains("Welcome to nginx!"), "{output}");
    stack.kubectl("delete deployment,service web nginx")?.ok()?;

    shell.paste(&scaling)?;
    wait_for_balance(&stack, 4)?;
    assert_eq!(stack.items("nodes")?.len(), 3);
    Ok(())
}

/// Replaces the volumes of the shared stack, and leaves it running.
#[test]
fn the_backup_guide_replaces_the_cluster() -> anyhow::Result<()> {
    let [backup, replace] = blocks_of("the_backup_guide_replaces_the_cluster")?;
    let stack = Stack::up()?;
    let terminal = Terminal::new()?;

    stack.kubectl("create configmap saved")?.ok()?;
    terminal.shell.paste(&backup)?;
    stack.kubectl("create configmap later")?.ok()?;

    terminal.shell.paste(&replace)?;
    let names = stack.kubectl("get configmaps -o name")?.ok()?;
    ensure!(names.contains("configmap/saved") && !names.contains("configmap/later"), "{names}");
    stack.kubectl("delete configmap saved")?.ok().map(drop)
}
