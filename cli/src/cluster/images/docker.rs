//! The local Docker Engine, as the source of an image and as the host of a Compose cluster.

use std::{
    io::Read,
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use trireme_machine::binaries;

/// `$DOCKER` selects a compatible client, such as podman.
fn docker(arguments: &[&str]) -> Command {
    let mut command = binaries::command(std::env::var_os("DOCKER").unwrap_or_else(|| "docker".into()));
    command.args(arguments);
    command
}

fn output(arguments: &[&str]) -> anyhow::Result<String> {
    let output = docker(arguments).output().context("failed to run docker")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Streams the archive of a local image to `consume`.
pub(super) fn save(image: &str, consume: impl FnOnce(&mut dyn Read) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let image = with_tag(image);
    output(&["image", "inspect", "--", &image]).context("neither a file nor a local Docker image")?;
    let mut child = docker(&["save", "--", &image]).stdout(Stdio::piped()).spawn().context("failed to run docker")?;
    let result = consume(&mut child.stdout.take().context("docker has no standard output")?);
    let status = child.wait()?;
    result?;
    ensure!(status.success(), "docker save: {status}");
    Ok(())
}

/// Without a tag, `docker save` would export every tag of the repository.
fn with_tag(image: &str) -> String {
    let tagged = image.rsplit('/').next().is_some_and(|last| last.contains(':'));
    if tagged { image.to_owned() } else { format!("{image}:latest") }
}

/// The ID of a running node container of a Compose project.
pub(super) fn node_container(project: &str) -> anyhow::Result<String> {
    let filter = format!("--filter=label=com.docker.compose.project={project}");
    let ids = output(&[
        "ps",
        "--quiet",
        "--filter=status=running",
        "--filter=label=com.docker.compose.service=node",
        &filter,
    ])?;
    ids.lines().next().map(str::to_owned).with_context(|| format!("Compose project {project:?} has no running node"))
}

/// `trireme image load` in a node container, which reaches the other nodes.
pub(super) fn load_command(container: &str) -> Command {
    docker(&["exec", "--interactive", container, "trireme", "image", "load", "-"])
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_registry_port_is_not_a_tag() {
        assert_eq!(super::with_tag("localhost:5000/app"), "localhost:5000/app:latest");
        assert_eq!(super::with_tag("localhost:5000/app:1"), "localhost:5000/app:1");
    }
}
