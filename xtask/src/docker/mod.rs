//! Provides Docker and the Compose images on hosts without an engine or a registry.
//!
//! [`Engine`] is a private Docker Engine that is isolated from the host and cleans up when it stops. [`images`] builds
//! every image that `docker-compose.yml` names.

pub(crate) mod compile;
mod engine;
mod images;

pub(crate) use engine::{Engine, Network, program};

use crate::{build, run::run, setup, tools::Tool};

/// Runs a command against a private engine that has the images.
pub(crate) fn beside_engine(arguments: &[String]) -> anyhow::Result<()> {
    prepare()?;
    let engine = with_images()?;
    let Some((first, arguments)) = arguments.split_first() else { return Ok(()) };
    let first = if first == "docker" { program() } else { first };
    run(engine.command(first).args(arguments))
}

/// Builds the images in the user's engine.
pub(crate) fn user_images() -> anyhow::Result<()> {
    prepare()?;
    images::make_for_user()
}

/// An engine that has the images and no containers. The images' contents must already be built.
pub(crate) fn with_images() -> anyhow::Result<Engine> {
    images::make(&build_engine()?)?;
    Engine::start(Network::Own)
}

/// An engine on the machine's network, for building images.
fn build_engine() -> anyhow::Result<Engine> {
    // An earlier run's containers restart with the engine, so they are removed where they have no route out.
    Engine::start(Network::Own)?.clear()?;
    Engine::start(Network::Machine)
}

/// Installs and builds the contents of the images.
fn prepare() -> anyhow::Result<()> {
    setup::run()?;
    setup::docker()?;
    Tool::KUBECTL.ensure()?;
    build::services(build::TESTED)
}
