//! Finds the commit and the level of optimization that `trireme --version` reports, and whether the console was built.
#![allow(clippy::disallowed_methods, reason = "a build script runs on no user's cluster")]

#[path = "build/commit.rs"]
mod commit;

use std::{env, error::Error, path::Path};

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new("..");
    let found = commit::find(root, env::var(commit::VARIABLE).ok().as_deref())?;
    println!("cargo:rerun-if-env-changed={}", commit::VARIABLE);
    for input in found.inputs {
        println!("cargo:rerun-if-changed={}", root.join(input).display());
    }
    let commit = found.commit.as_deref();
    let number = env::var("CARGO_PKG_VERSION")?;
    println!("cargo:rustc-env=TRIREME_BUILT_COMMIT={}", commit.unwrap_or_default());
    println!("cargo:rustc-env=TRIREME_VERSION_TEXT={number} ({})", commit.unwrap_or("unknown commit"));
    println!("cargo:rustc-env=TRIREME_OPT_LEVEL={}", env::var("OPT_LEVEL")?);
    println!("cargo:rustc-env=TRIREME_HAS_CONSOLE={}", env::var("DEP_TRIREME_CONSOLE_HAS_PAGES")?);
    Ok(())
}
