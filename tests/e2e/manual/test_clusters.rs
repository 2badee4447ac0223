//! `docs/guides/test-clusters.md`.
//!
//! The page's commands run the reader's own Go code. A script named `go` stands in for it, so that nothing is compiled.

use std::{fs, os::unix::fs::PermissionsExt as _};

use anyhow::ensure;

use super::Project;
use crate::pages::{CHECKOUT, blocks_of};

/// The reader's tests, and an operator that creates one ConfigMap and survives every fault.
const GO: &str = r#"#!/bin/sh
case "$*" in
"test ./...") exec kubectl get nodes -o name ;;
"test ./e2e") exec kubectl wait --for=create configmap/child --timeout=2m ;;
"run ./cmd/operator")
    until kubectl create configmap child || kubectl get configmap child; do :; done
    exec sleep infinity
    ;;
*) exit 2 ;;
esac
"#;

const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.test}
spec:
  group: example.test
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";

fn go_project() -> anyhow::Result<Project> {
    let project = Project::new()?;

    let go = project.directory.join("../.local/bin/go");
    fs::write(&go, GO)?;
    fs::set_permissions(go, fs::Permissions::from_mode(0o755))?;

    fs::create_dir(project.directory.join("crds"))?;
    fs::write(project.directory.join("crds/widgets.yaml"), DEFINITION)?;
    Ok(project)
}

/// The path that a test server or a fork prints once it is ready.
fn printed_kubeconfig(output: &str) -> Option<String> {
    output.lines().find_map(|line| line.strip_prefix("export KUBECONFIG=")).map(str::to_owned)
}

#[test]
fn a_test_server_is_reset_forked_and_advanced() -> anyhow::Result<()> {
    let [server, reset, fork, advance] = blocks_of("a_test_server_is_reset_forked_and_advanced")?;
    let project = go_project()?;
    let shell = &project.shell;

    let output = shell.paste(&server)?;
    ensure!(output.contains("node/node-2"), "{output}");

    // The other blocks need a running cluster. With `cat` as its command, it stops even if this test is killed.
    let mut cluster =
        shell.start("trireme test server --nodes 1 --clock -- sh -c 'echo export KUBECONFIG=$KUBECONFIG; cat'")?;
    let kubeconfig = cluster.wait_for(printed_kubeconfig)?;
    shell.run(&format!(
        "cp {kubeconfig} kubeconfig
        export KUBECONFIG=$PWD/kubeconfig
        kubectl config rename-context $(kubectl config current-context) production
        kubectl apply -f {CHECKOUT}/examples/web.yaml
        kubectl rollout status deployment/web --timeout=2m
        trireme dump
        cp {CHECKOUT}/tests/fixtures/backup-format-1.backup cluster.backup
        export TRIREME_BACKUP_PASSPHRASE=throwaway"
    ))?;

    shell.paste(&reset)?;

    let [of_context, of_checkpoint, of_backup, of_dump] = fork.into_steps()?;
    for (step, object) in
        [(of_context, "deployment/web"), (of_checkpoint, "deployment/web"), (of_backup, "namespace/released")]
    {
        let mut fork = shell.start(&step.command)?;
        let kubeconfig = fork.wait_for(printed_kubeconfig)?;
        shell.run(&format!("kubectl --kubeconfig {kubeconfig} get {object}"))?;
        fork.interrupt()?;
    }
    shell.enter(&of_dump)?;

    shell.paste(&advance)?;
    let age = shell.run("kubectl get deployment web --no-headers")?;
    ensure!(age.trim_end().ends_with("24h"), "{age}");
    Ok(())
}

#[test]
fn an_operator_is_explored() -> anyhow::Result<()> {
    let [explore] = blocks_of("an_operator_is_explored")?;

    // The page shows the report for an operator with a bug, which takes 75 s to confirm. `test_clusters::` has those.
    let report = go_project()?.shell.paste(&explore)?;
    ensure!(report.contains("commit-then-fail:create:configmaps:1"), "{report}");
    Ok(())
}
