//! Provides Docker and the Compose images on hosts without an engine or a registry.
//!
//! [`Engine`] is a private Docker Engine that is isolated from the host and cleans up when it stops. [`images`] builds
//! every image that `docker-compose.yml` names.

pub(crate) mod compile;
mod engine;
mod images;
pub(crate) mod kind;

pub(crate) use engine::{Engine, Network, docker_cli};

use crate::{build, run::run, setup, tools::Tool};

/// Runs a command against a private engine that has the images.
pub(crate) fn run_with_engine(arguments: &[String]) -> anyhow::Result<()> {
    prepare()?;
    let engine = start_engine_with_images()?;
    let Some((program, arguments)) = arguments.split_first() else { return Ok(()) };
    let program = if program == "docker" { docker_cli() } else { program };
    run(engine.command(program).args(arguments))
}

/// Builds the images in the user's engine.
pub(crate) fn build_user_images() -> anyhow::Result<()> {
    prepare()?;
    images::build_for_user()
}

/// An engine that has the images and no containers. The images' contents must already be built.
pub(crate) fn start_engine_with_images() -> anyhow::Result<Engine> {
    images::build_for_tests(&start_build_engine(None)?)?;
    Engine::start(Network::Isolated)
}

/// An engine on the host network, for building images.
fn start_build_engine(memory_bytes: Option<u64>) -> anyhow::Result<Engine> {
    // Containers from an earlier run restart with the engine, so remove them on the isolated network first.
    Engine::start(Network::Isolated)?.clear()?;
    Engine::start_limited(Network::Host, memory_bytes)
}

/// Installs and builds the contents of the images.
fn prepare() -> anyhow::Result<()> {
    setup::run()?;
    setup::docker()?;
    Tool::KUBECTL.ensure()?;
    build::services(build::Profile::Dev)
}
