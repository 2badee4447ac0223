//! Docker for those who have none, and images for those who reach no registry.
//!
//! [`Engine`] is a Docker Engine of our own, shut off from the machine and gone without a trace when it ends; [`images`]
//! makes every image that `docker-compose.yml` names.

pub(crate) mod compile;
mod engine;
mod images;

pub(crate) use engine::{Engine, Network, program};

use crate::{build, run::run, setup, tools::Tool};

/// Runs a command beside an engine of its own that has the images.
pub(crate) fn beside_engine(arguments: &[String]) -> anyhow::Result<()> {
    prepare()?;
    let engine = with_images()?;
    let Some((first, arguments)) = arguments.split_first() else { return Ok(()) };
    let first = if first == "docker" { program() } else { first };
    run(engine.command(first).args(arguments))
}

/// Gives the user's engine the images.
pub(crate) fn user_images() -> anyhow::Result<()> {
    prepare()?;
    images::make_for_user()
}

/// An engine that has the images and runs nothing. What they are made of has been built.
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

/// Installs and builds what the images are made of.
fn prepare() -> anyhow::Result<()> {
    setup::run()?;
    setup::docker()?;
    Tool::KUBECTL.ensure()?;
    build::services(build::TESTED)
}
