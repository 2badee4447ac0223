//! `cargo xtask programs`: runs third-party programs on clusters with real Pods.

use crate::{
    build, host,
    run::{python, run as execute},
    setup,
};

/// `arguments` are those of the Python package `tests/programs`, which gets the programs and starts the clusters.
pub(crate) fn run(arguments: &[String]) -> anyhow::Result<()> {
    setup::python()?;
    let mut programs = python("programs");
    programs.env("PYTHONPATH", "tests:tests/conformance").args(arguments);
    if arguments.iter().any(|argument| argument == "--help") {
        return execute(&mut programs);
    }

    setup::require(host::is_root(), "needs root")?;
    setup::require(cfg!(target_arch = "x86_64"), "the programs' images can be built only on x86-64")?;
    setup::install_e2e_prerequisites()?;
    build::programs()?;

    programs.arg("--trireme").arg(build::tested_binaries().join("trireme"));
    programs.env("KUBE_RS_EXAMPLE", build::Profile::Dev.directory().join("examples/kube-rs"));
    execute(&mut programs)
}
