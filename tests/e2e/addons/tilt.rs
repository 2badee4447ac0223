//! The steps of docs/guides/inner-loop.md, with real Tilt and a Docker Engine of the test's own.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
};

use anyhow::{Context as _, ensure};
use trireme_testkit::{Cluster, installed, poll, trireme_binary};

use super::{run, stand_in};
use crate::support::{self, KillOnDrop, LONG_TIMEOUT, without_add_ons};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/tilt/.");

#[test]
fn tilt_builds_deploys_and_updates_an_application() -> anyhow::Result<()> {
    let images = stand_in::registry()?;
    let cluster = Cluster::up(without_add_ons(&format!("--nodes=2 --registry --images={}", images.path().display())))?;
    let home = tempfile::tempdir()?;
    let (project, socket) = (home.path().join("project"), format!("unix://{}/docker.sock", home.path().display()));
    let _engine = start_engine(home.path(), &socket)?;
    import_busybox(home.path(), &socket)?;
    run(Command::new("cp").args(["-r", EXAMPLE]).arg(&project))?;
    let tiltfile = fs::read_to_string(project.join("Tiltfile"))?;
    fs::write(project.join("Tiltfile"), format!("version_settings(check_updates=False)\n{tiltfile}"))?;

    let kubeconfig = home.path().join("kubeconfig");
    let mut merge = Command::new(trireme_binary()?);
    run(merge.args(["kubeconfig", "--merge", "--state-dir"]).arg(cluster.state()).env("KUBECONFIG", &kubeconfig))?;

    let log = home.path().join("tilt.log");
    let mut tilt = Command::new(installed("bin/tilt"));
    tilt.args(["up", "--context=trireme", "--stream", "--port=0"]).current_dir(&project).env_clear();
    tilt.env("PATH", "/usr/bin:/bin").env("HOME", home.path()).env("TILT_DISABLE_ANALYTICS", "1");
    tilt.env("KUBECONFIG", &kubeconfig).env("DOCKER_HOST", &socket);
    let output = File::create(&log)?;
    let _tilt = KillOnDrop(tilt.stdout(output.try_clone()?).stderr(output).spawn().context("tilt")?);
    // Through Tilt's port forward.
    let wait_for_page = |text: &str| {
        let waited = poll::until(text, LONG_TIMEOUT, || {
            let page = support::http_get("127.0.0.1", 8000, "/")?;
            ensure!(page.contains(text), "{page}");
            Ok(())
        });
        waited.with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
        cluster.kubectl("get deployment hello --output=jsonpath={.spec.template.spec.containers[0].image}")?.ok()
    };
    let first = wait_for_page("Hello")?;
    fs::write(project.join("index.html"), "Updated")?;
    let second = wait_for_page("Updated")?;
    ensure!(first != second && second.starts_with("localhost:5000/hello:"), "{first}, {second}");
    Ok(())
}

/// A Docker Engine that stops on drop. It builds and pushes, and runs no container.
struct Engine(std::process::Child);

impl Drop for Engine {
    fn drop(&mut self) {
        // With SIGTERM it stops its containerd and removes its mounts.
        let _ = Command::new("kill").arg(self.0.id().to_string()).status();
        let _ = self.0.wait();
    }
}

fn start_engine(directory: &Path, socket: &str) -> anyhow::Result<Engine> {
    let log = directory.join("dockerd.log");
    fs::write(directory.join("daemon.json"), "{}")?;
    let mut dockerd = Command::new("dockerd");
    dockerd.args(["--host", socket, "--bridge=none", "--iptables=false", "--storage-driver=vfs"]);
    for (flag, name) in
        [("config-file", "daemon.json"), ("data-root", "data"), ("exec-root", "exec"), ("pidfile", "pid")]
    {
        dockerd.arg(format!("--{flag}={}", directory.join(name).display()));
    }
    let output = File::create(&log)?;
    let engine = Engine(dockerd.stdout(output.try_clone()?).stderr(output).spawn().context("dockerd")?);
    let ready =
        poll::until("dockerd", LONG_TIMEOUT, || run(Command::new("docker").args(["--host", socket, "version"])));
    ready.with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
    Ok(engine)
}

/// Gives the engine Debian's BusyBox under the name of the example's base image.
fn import_busybox(directory: &Path, socket: &str) -> anyhow::Result<()> {
    let dockerfile = fs::read_to_string(Path::new(EXAMPLE).join("Dockerfile"))?;
    let image = dockerfile.lines().find_map(|line| line.strip_prefix("FROM ")).context("no base image")?;
    let archive = directory.join("busybox.tar");
    run(Command::new("tar").arg("-cf").arg(&archive).arg("-C").arg(installed("tools/busybox-static")).arg("."))?;
    run(Command::new("docker").args(["--host", socket, "import"]).arg(&archive).arg(image)).map(drop)
}
