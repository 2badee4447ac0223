//! The Python client. The test itself is `tests/clients/python/main.py`.

use std::process::Command;

use trireme_testkit::{Cluster, installed, kubectl};

use super::directory;
use crate::support::without_add_ons;

#[test]
fn the_python_client_supports_typed_exec_and_dynamic_apis() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons(""))?;
    let temporary = tempfile::tempdir()?;
    let mut python = Command::new(installed("venv/bin/python"));
    python.arg(directory().join("python/main.py")).arg(cluster.kubeconfig());
    python.arg(directory().join("chart/crds/greetings.yaml"));
    // The client caches discovery there, keyed by the server's address.
    python.env("TMPDIR", temporary.path());
    kubectl::run(python, "")?.ok().map(drop)
}
