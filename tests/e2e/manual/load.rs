//! `examples/load.sh` when requests fail. The Compose test `main_use` runs it against a cluster.

use std::{env, fs, os::unix::fs::PermissionsExt as _, process::Command};

use trireme_testkit::{Output, kubectl};

use crate::pages::CHECKOUT;

/// Runs the load for `rounds` rounds. Its `kubectl apply` fails if the arithmetic condition on `round` is true.
fn run_load(rounds: u32, fails_if: &str) -> anyhow::Result<Output> {
    let directory = tempfile::tempdir()?;
    fs::write(directory.path().join("round"), "0")?;

    // The clock counts rounds, so the test does not wait.
    let kubectl = format!(
        r#"if [ "$1" = delete ]; then echo deleted >&2; exit; fi
        cat >/dev/null; round=$(cat round); exit $(({fails_if}))"#
    );
    for (name, script) in [
        ("date", "cat round"),
        ("sleep", "echo $(($(cat round) + 1)) >round"),
        ("kubectl", &kubectl),
        ("trireme", "echo WORKER"),
    ] {
        let path = directory.path().join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n"))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    }

    let mut load = Command::new("sh");
    load.arg(format!("{CHECKOUT}/examples/load.sh")).arg(rounds.to_string()).current_dir(&directory);
    load.env("PATH", format!("{}:{}", directory.path().display(), env::var("PATH")?));
    kubectl::run(load, "")
}

#[test]
fn the_load_continues_after_failed_requests() -> anyhow::Result<()> {
    let tables = run_load(60, "round % 20 != 19")?.ok()?;
    assert_eq!(tables, "WORKER\n".repeat(3));
    Ok(())
}

#[test]
fn the_load_stops_and_cleans_up_if_every_request_fails() -> anyhow::Result<()> {
    let error = format!("{:#}", run_load(60, "1")?.ok().unwrap_err());
    assert!(error.contains("has failed 30 times in a row") && error.contains("deleted"), "{error}");
    Ok(())
}
