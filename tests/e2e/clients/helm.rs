//! Helm 4 with a chart that has a CRD, a custom resource and hooks.

use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use trireme_testkit::{Cluster, Output, installed, kubectl, poll};

use super::directory;
use crate::support::{LONG_TIMEOUT, without_add_ons};

#[test]
fn a_chart_is_installed_upgraded_rolled_back_and_uninstalled() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons(""))?;
    // Pods are rejected until the namespace has its default ServiceAccount, and the first hook is a Pod.
    cluster.kubectl("create namespace shop")?.ok()?;
    cluster.kubectl("wait --namespace shop --for=create serviceaccount/default --timeout=120s")?.ok()?;

    let install = helm(&cluster, "install web ./chart --wait --timeout 120s")?;
    ensure!(install.stderr.contains("one may come"), "the hook's log is not in {install:?}");
    install.ok()?;
    wait_for_text(&cluster, "one")?;

    helm(&cluster, "upgrade web ./chart --set text=two --wait --timeout 120s")?.ok()?;
    wait_for_text(&cluster, "two")?;

    let rejected = helm(&cluster, "upgrade web ./chart --set text=three,welcome=false --wait --timeout 120s")?;
    ensure!(rejected.code == 1, "{rejected:?}");
    for expected in ["UPGRADE FAILED: pre-upgrade hooks failed", "No such file or directory"] {
        ensure!(rejected.stderr.contains(expected), "no {expected:?} in {rejected:?}");
    }
    wait_for_text(&cluster, "two")?;

    helm(&cluster, "rollback web 1 --wait --timeout 120s")?.ok()?;
    wait_for_text(&cluster, "one")?;
    let history = helm(&cluster, "history web --output json")?.json()?;
    let states: Vec<&Value> = history.as_array().context("no list")?.iter().map(|release| &release["status"]).collect();
    assert_eq!(states, ["superseded", "superseded", "failed", "deployed"], "{history}");

    let uninstall = helm(&cluster, "uninstall web --wait --timeout 120s")?;
    ensure!(uninstall.stderr.contains("farewell"), "the hook's log is not in {uninstall:?}");
    uninstall.ok()?;
    let remaining =
        cluster.kubectl("get --namespace shop deployments,services,configmaps,secrets,greetings --output name")?;
    assert_eq!(remaining.ok()?, "configmap/kube-root-ca.crt\n");
    // Helm never deletes a CRD, since that would delete other users' objects.
    cluster.kubectl("get customresourcedefinition greetings.clients.trireme.test")?.ok().map(drop)
}

/// Runs `helm ARGUMENTS` in the test's namespace, next to its chart.
fn helm(cluster: &Cluster, arguments: &str) -> anyhow::Result<Output> {
    let mut command = Command::new(installed("bin/helm"));
    command.args(arguments.split_whitespace()).current_dir(directory());
    command.env("KUBECONFIG", cluster.kubeconfig()).env("HELM_NAMESPACE", "shop").env("HOME", cluster.state());
    kubectl::run(command, "")
}

/// Waits until the Pods and the custom resource have this text.
fn wait_for_text(cluster: &Cluster, text: &str) -> anyhow::Result<()> {
    let greeting = cluster.kubectl("get greeting web --namespace shop --output jsonpath={.spec.text}")?.ok()?;
    ensure!(greeting == text, "the greeting is {greeting:?}");
    // A Pod with the old text may still be terminating.
    poll::until(text, LONG_TIMEOUT, || {
        let served = cluster.kubectl("exec deployment/web --namespace shop -- /echo cat /served/text")?.ok()?;
        ensure!(served == text, "the Pod serves {served:?}");
        Ok(())
    })
}
