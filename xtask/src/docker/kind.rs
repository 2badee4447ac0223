//! `cargo xtask kind`: builds the node image for kind without a registry, and tests it.

use std::{ffi::OsStr, path::PathBuf, process::Command};

use super::{
    Engine, Network, docker_cli,
    images::{self, STAND_IN_FILE, build_from_binaries},
    start_build_engine,
};
use crate::{
    build::{self, Profile},
    paths,
    run::{command, run as execute},
    setup, test,
    tools::{self, GoBinary, Tool},
};

const IMAGE: &str = "trireme.local/kind-node:dev";
/// The same image with Kubernetes' own components.
const UPSTREAM_IMAGE: &str = "trireme.test/kind-upstream:1";
/// The image that [`tools::OLD_KIND`] balances several control planes with.
const BALANCER_IMAGE: &str = "kindest/haproxy:v20251211-v0.29.0-alpha-100-g82a92c5d";
const TOOLS: [GoBinary; 3] = [tools::CRICTL, tools::KUBEADM, tools::COREDNS];
const KINDS: [GoBinary; 2] = [tools::KIND, tools::OLD_KIND];

/// What to do with the node image.
#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Build it into your Docker Engine, as trireme.local/kind-node:dev.
    Image {
        /// Build without optimization.
        #[arg(long)]
        dev: bool,
    },
    /// Test it with two releases of kind, in a temporary Docker Engine (root).
    Test {
        /// Arguments for nextest, such as a test name filter.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run a command against a temporary, isolated Docker Engine that has the image (root).
    Engine {
        /// The command to run, such as `bash`. It finds kind at $KIND.
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
}

pub(crate) fn run(action: &Action) -> anyhow::Result<()> {
    match action {
        Action::Image { dev } => {
            let profile = if *dev { Profile::Dev } else { Profile::Release };
            images::require_user_engine()?;
            ensure_tools()?;
            build::trireme(profile)?;
            build_image(&|| command(docker_cli()), profile, &[])?;
            println!("Start a cluster with: kind create cluster --image {IMAGE}");
            Ok(())
        }
        Action::Test { arguments } => test::kind(arguments),
        Action::Engine { command } => {
            build::trireme(Profile::Dev)?;
            execute(command_in(&start_engine(Profile::Dev, &[])?, &command[0]).args(&command[1..]))
        }
    }
}

/// An isolated engine with the image of the built `trireme` binary, and with another image of the `upstream` components.
pub(crate) fn start_engine(profile: Profile, upstream: &[GoBinary]) -> anyhow::Result<Engine> {
    setup::binaries(setup::requirements::DOCKER_BINARIES)?;
    ensure_tools()?;
    KINDS.iter().try_for_each(GoBinary::ensure)?;
    let builder = start_build_engine(None)?;
    let docker = || builder.docker();
    let context = build_image(&docker, profile, upstream)?;
    build_from_binaries(&docker, STAND_IN_FILE, "kind-haproxy", BALANCER_IMAGE, &context)?;
    if !upstream.is_empty() {
        build_from_binaries(&docker, "load-tests/kind/Dockerfile", "upstream", UPSTREAM_IMAGE, &context)?;
    }
    images::prune(&builder)?;
    drop(builder);
    Engine::start(Network::Isolated)
}

/// A command against the engine, with the variables that name the images and the releases of kind.
pub(crate) fn command_in(engine: &Engine, binary: impl AsRef<OsStr>) -> Command {
    let mut command = engine.command(binary);
    command.envs(KINDS.iter().map(|kind| (kind.env_var(), kind.path())));
    command.env("NODE_IMAGE", IMAGE).env("UPSTREAM_NODE_IMAGE", UPSTREAM_IMAGE);
    command
}

fn ensure_tools() -> anyhow::Result<()> {
    Tool::KUBECTL.ensure()?;
    TOOLS.iter().chain(&tools::CONTAINERD).try_for_each(GoBinary::ensure)
}

/// Returns the build context, which has the `extra` binaries too.
fn build_image(docker: &dyn Fn() -> Command, profile: Profile, extra: &[GoBinary]) -> anyhow::Result<PathBuf> {
    let context = paths::target().join("kind");
    images::stage(&context, &profile.directory(), TOOLS.iter().chain(extra))?;
    execute(command("cp").args(["--recursive", "--parents", "--preserve=mode", "images/kind"]).arg(&context))?;
    images::build_base(docker, images::DEBIAN_13)?;
    for name in ["kubectl", "coredns"] {
        build_from_binaries(docker, STAND_IN_FILE, name, &images::dockerfile_base(name)?, &context)?;
    }
    build_from_binaries(docker, "Dockerfile", "kind-node", IMAGE, &context).map(|()| context)
}
