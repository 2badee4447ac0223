//! Compiles the static `pause` and `echo` binaries, which are embedded as container images.
#![allow(clippy::disallowed_methods, reason = "a build script runs on no user's cluster")]

use std::{env, error::Error, path::PathBuf, process::Command};

/// Stable cargo cannot depend on another package's binary, and static linking needs different flags from the rest of
/// the build, so this runs a second cargo with its own target directory.
fn main() -> Result<(), Box<dyn Error>> {
    let target = env::var("TARGET")?;
    let directory = PathBuf::from(env::var("OUT_DIR")?).join("static");
    let mut cargo = Command::new(env::var("CARGO")?);
    cargo.args(["build", "--locked", "--profile=image", "--target", &target, "--target-dir"]).arg(&directory);
    for image in ["pause", "echo"] {
        println!("cargo:rerun-if-changed=../../images/{image}");
        cargo.arg(format!("--package=trireme-{image}"));
    }
    cargo.env("CARGO_ENCODED_RUSTFLAGS", "-Ctarget-feature=+crt-static").env_remove("RUSTC_WORKSPACE_WRAPPER");
    // A build directory from the user's configuration is locked by the outer cargo.
    cargo.env("CARGO_BUILD_BUILD_DIR", &directory);
    if !cargo.status()?.success() {
        return Err(
            "failed to build the pause and echo images; they need a static C library (glibc-static on Fedora)".into()
        );
    }
    println!("cargo:rustc-env=TRIREME_STATIC_BINARIES={}", directory.join(target).join("image").display());
    Ok(())
}
