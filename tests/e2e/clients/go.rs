//! client-go and controller-runtime, both in the binary `tests/clients/go`.
//!
//! The first Go build takes several minutes.

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use anyhow::ensure;
use trireme_testkit::{Cluster, Options, kubectl};

use super::{directory, greetings};
use crate::support::KillOnDrop;

/// Uses client-go as Kubernetes components do: only protobuf in both directions, an informer and leader election.
#[test]
fn client_go_works_with_protobuf_only() -> anyhow::Result<()> {
    let binary = build()?;
    let cluster = Cluster::up(Options::new("--only store,apiserver"))?;
    let mut component = Command::new(binary);
    component.arg("component").arg(cluster.kubeconfig());
    let output = kubectl::run(component, "")?.ok()?;
    ensure!(output.ends_with("ok\n"), "{output}");
    Ok(())
}

/// A manager with its cache, its finalizer and its lease.
#[test]
fn a_controller_runtime_controller_reconciles() -> anyhow::Result<()> {
    let binary = build()?;
    let cluster = Cluster::up(Options::new("--only store,nats,apiserver,controllers --nodes 0"))?;
    cluster.apply(greetings::CRD)?;
    cluster.kubectl("wait --for=condition=Established crd/greetings.clients.trireme.test --timeout=120s")?.ok()?;
    greetings::check_controller(&cluster, || {
        let log = std::fs::File::options().create(true).append(true).open(cluster.state().join("logs/operator.log"))?;
        let mut operator = Command::new(&binary);
        operator.arg("operator").arg(cluster.kubeconfig()).stdout(Stdio::null()).stderr(log);
        Ok(KillOnDrop(operator.spawn()?))
    })
    .map_err(|error| error.context(cluster.log("operator")))
}

#[test]
fn an_operators_envtest_collects_garbage_and_readies_pods() -> anyhow::Result<()> {
    let assets = tempfile::tempdir()?;
    let mut envtest = Command::new(trireme_testkit::trireme_binary()?);
    envtest.args(["envtest", "--nodes=2", "--dir"]).arg(assets.path());
    let (path, binary) = (kubectl::run(envtest, "")?.ok()?, build()?);
    // As `go test ./...` runs two packages.
    let run = || {
        let mut test = Command::new(&binary);
        test.arg("envtest").arg(directory().join("chart/crds")).env("KUBEBUILDER_ASSETS", path.trim());

        // A file, because the servers that a failed run leaves behind would hold a pipe open.
        let log = tempfile::NamedTempFile::new()?;
        let status = test.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?).status()?;
        ensure!(status.success(), "{status}: {}", std::fs::read_to_string(&log)?);
        Ok(())
    };
    std::thread::scope(|scope| {
        let other = scope.spawn(run);
        run().and(other.join().expect("the thread does not panic"))
    })
}

#[test]
fn envtest_overrides_the_assets_of_a_makefile_and_warns_if_it_was_not_used() -> anyhow::Result<()> {
    let binary = build()?;
    let run = |script: &str| {
        let mut envtest = Command::new(trireme_testkit::trireme_binary()?);
        envtest.args(["envtest", "--nodes=2", "--", "sh", "-c", script]).arg(&binary).arg(directory());
        kubectl::run(envtest, "")
    };
    let used = run(r#"KUBEBUILDER_ASSETS=/nonexistent "$0" envtest "$1/chart/crds""#)?;
    assert!(used.code == 0 && !used.stderr.contains("no test started"), "{used:?}");
    let unused = run("exit 7")?;
    assert!(unused.code == 7 && unused.stderr.contains("no test started"), "{unused:?}");
    Ok(())
}

/// Builds the binary, unless it is up to date.
fn build() -> anyhow::Result<PathBuf> {
    let binary = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("go-clients");
    let lock = std::fs::File::create(binary.with_extension("lock"))?;
    lock.lock()?;
    let mut go = Command::new("go");
    go.args(["build", "-trimpath", "-o"]).arg(&binary).arg(".").current_dir(directory().join("go"));
    go.env("CGO_ENABLED", "0");
    kubectl::run(go, "")?.ok()?;
    Ok(binary)
}
