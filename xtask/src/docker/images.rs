//! Builds every image that `docker-compose.yml` names, without a registry: Trireme's from the existing binaries, and
//! third-party ones from Debian packages and Go modules, under the names in that file.

use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use anyhow::{Context as _, bail};
use serde_json::Value;

use super::{Engine, docker_cli};
use crate::{
    build, paths,
    run::{command, output, run as execute},
    tools,
};

/// The Debian release of the images that run Trireme, and of most stand-ins.
pub(super) const DEBIAN_13: &str = "trixie";
/// The Debian release of PostgreSQL and of the compilers.
pub(super) const DEBIAN_12: &str = "bookworm";
pub(super) const STAND_IN_FILE: &str = "images/stand-ins/Dockerfile";
/// The repositories of third-party images, and the targets of `images/stand-ins/Dockerfile` that stand in for them.
const STAND_INS: &[(&str, &str)] = &[
    ("haproxy", "haproxy"),
    ("jaegertracing/jaeger", "jaeger"),
    ("nats", "nats"),
    ("postgres", "postgres"),
    ("prom/prometheus", "prometheus"),
];

/// Builds the images in a private engine.
pub(crate) fn build_for_tests(engine: &Engine) -> anyhow::Result<()> {
    let docker = || engine.docker();
    build_all(&docker)?;
    for target in ["registry", "nginx"] {
        let (image, context) = (format!("trireme.test/{target}:1"), paths::root().join("tests/compose"));
        build_from_binaries(&docker, "tests/compose/Dockerfile", target, &image, &context)?;
    }
    build_from_binaries(&docker, "Dockerfile", "cluster", "trireme.test/cluster:1", &paths::target().join("compose"))?;
    prune(engine)
}

/// Removes the images that the tags pointed to before. A user's engine is not pruned, since it has unrelated dangling
/// images.
pub(super) fn prune(engine: &Engine) -> anyhow::Result<()> {
    output(engine.docker().args(["image", "prune", "--force"]))?;
    // Each new binary leaves about 1 GB in the build cache, which the engine never evicts by itself.
    output(engine.docker().args(["builder", "prune", "--force", "--keep-storage=8GB"])).map(drop)
}

/// Builds the images in the engine that the docker CLI connects to.
pub(crate) fn build_for_user() -> anyhow::Result<()> {
    require_user_engine()?;
    build_all(&|| command(docker_cli()))
}

pub(super) fn require_user_engine() -> anyhow::Result<()> {
    if !command(docker_cli()).arg("version").output().is_ok_and(|output| output.status.success()) {
        bail!("no Docker Engine is reachable: start one, or run a private one with: cargo xtask engine bash");
    }
    Ok(())
}

fn build_all(docker: &dyn Fn() -> Command) -> anyhow::Result<()> {
    let context = paths::target().join("compose");
    stage(&context, &build::tested_binaries(), &[tools::CRICTL, tools::JAEGER])?;
    fs::copy(paths::root().join("images/stand-ins/postgres.sh"), context.join("postgres.sh"))?;
    build_base(docker, DEBIAN_13)?;
    build_base(docker, DEBIAN_12)?;
    build_from_binaries(docker, STAND_IN_FILE, "kubectl", &dockerfile_base("kubectl")?, &context)?;
    let file = paths::root().join("docker-compose.yml");
    let config = output(docker().args(["compose", "--file"]).arg(&file).args(["config", "--format=json"]))?;
    let config: Value = serde_json::from_str(&config).context("docker compose config")?;
    let services = config["services"].as_object().context("no services")?;
    let mut built = BTreeSet::new();
    for (service, spec) in services {
        let image = spec["image"].as_str().with_context(|| format!("{service} has no image"))?;
        if !built.insert(image) {
            continue;
        }
        // Only one of the services that share an image builds it.
        let mut sharing = services.values().filter(|other| other["image"] == image);
        let (dockerfile, target) = match sharing.find_map(|other| other["build"]["target"].as_str()) {
            Some(target) => ("Dockerfile", target),
            None => (STAND_IN_FILE, stand_in(image)?),
        };
        build_from_binaries(docker, dockerfile, target, image, &context)?;
    }
    Ok(())
}

/// A `docker build` command that still needs its context.
pub(super) fn build_command(docker: &dyn Fn() -> Command, dockerfile: &str, target: &str, image: &str) -> Command {
    println!("images: {image}");
    let mut build = docker();
    build.env("DOCKER_BUILDKIT", "1").args(["build", "--network=host", "--tag", image, "--target", target, "--file"]);
    build.arg(paths::root().join(dockerfile));
    build
}

/// Builds an image from prebuilt binaries.
pub(super) fn build_from_binaries(
    docker: &dyn Fn() -> Command,
    dockerfile: &str,
    target: &str,
    image: &str,
    context: &Path,
) -> anyhow::Result<()> {
    output(
        build_command(docker, dockerfile, target, image)
            .args(["--quiet", "--build-arg=PROGRAMS=prebuilt"])
            .arg(context),
    )
    .map(drop)
}

/// The full name of one of the Dockerfile's base images, such as `rust`.
pub(super) fn dockerfile_base(name: &str) -> anyhow::Result<String> {
    let dockerfile = fs::read_to_string(paths::root().join("Dockerfile"))?;
    let mut images = dockerfile.lines().filter_map(|line| line.strip_prefix("FROM ")?.split(' ').next());
    let image = images.find(|image| image.contains(&format!("{name}:")));
    image.map(str::to_owned).with_context(|| format!("the Dockerfile has no {name} base image"))
}

fn stand_in(image: &str) -> anyhow::Result<&'static str> {
    let repository = image.rsplit_once(':').map_or(image, |(repository, _)| repository);
    let found = STAND_INS.iter().find(|(name, _)| *name == repository).map(|(_, target)| *target);
    found.with_context(|| format!("no stand-in for {image} in images/stand-ins/Dockerfile"))
}

/// Fills the build context with binaries that are already built: `trireme` from `built`, kubectl, containerd and others.
pub(super) fn stage<'a>(
    context: &Path,
    built: &Path,
    others: impl IntoIterator<Item = &'a tools::GoBinary>,
) -> anyhow::Result<()> {
    let bin = context.join("bin");
    let _not_found = fs::remove_dir_all(context);
    fs::create_dir_all(&bin).with_context(|| bin.display().to_string())?;
    execute(command("strip").arg("-o").arg(bin.join("trireme")).arg(built.join("trireme")))?;
    let kubectl = output(command("sh").args(["-c", "command -v kubectl"]))?;
    let tools = tools::CONTAINERD.iter().chain(others).map(tools::GoBinary::path);
    execute(command("cp").arg("--preserve=timestamps").args(tools).arg(kubectl.trim()).arg(&bin))
}

/// Builds the base image of a Debian release from its packages.
pub(super) fn build_base(docker: &dyn Fn() -> Command, release: &str) -> anyhow::Result<()> {
    let image = format!("debian:{release}-slim");
    if docker().args(["image", "inspect", &image]).output()?.status.success() {
        return Ok(());
    }
    println!("images: {image}");
    let directory = tempfile::tempdir()?;
    let (root, archive) = (directory.path().join("root"), directory.path().join("root.tar"));
    output(command("debootstrap").args(["--variant=minbase", release]).arg(&root))?;
    // As in Debian's official images, packages do not start their services on installation, and apt keeps no cache.
    let policy = root.join("usr/sbin/policy-rc.d");
    fs::write(&policy, "#!/bin/sh\nexit 101\n").with_context(|| policy.display().to_string())?;
    fs::set_permissions(&policy, fs::Permissions::from_mode(0o755))?;
    fs::write(
        root.join("etc/apt/apt.conf.d/docker-clean"),
        "Dir::Cache::pkgcache \"\";\nDir::Cache::srcpkgcache \"\";\n",
    )?;
    execute(command("chroot").arg(&root).args(["apt-get", "clean"]))?;
    execute(command("tar").arg("--create").arg("--file").arg(&archive).arg("--directory").arg(&root).arg("."))?;
    output(docker().arg("import").arg(&archive).arg(image)).map(drop)
}
