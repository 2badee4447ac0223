//! The recorder keeps spans, so that `trireme trace` needs no collector.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use trireme_testkit::{Cluster, Options, Output, installed, kubectl, poll, trireme_binary};

use crate::support::{LONG_TIMEOUT, WEB};

#[test]
fn a_helm_install_is_one_trace_that_outlives_a_restart() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--nodes 2"))?;
    install_chart(&cluster)?;
    let trace = poll::until("the trace is complete", LONG_TIMEOUT, || {
        let trace = trireme(&cluster, "trace deployment/web -o json")?.json()?;
        for step in
            ["/secrets", "/services", "/deployments", "raft.propose", "bind", "cri.StartContainer", "sync rules"]
        {
            ensure!(
                spans(&trace).any(|span| span["name"].as_str().is_some_and(|name| name.ends_with(step))),
                "no {step}"
            );
        }
        for step in ["helm install", "authenticate", "authorize", "admit.mutate", "validate", "admit.validate", "audit"]
        {
            ensure!(spans(&trace).any(|span| span["name"] == step), "no {step}");
        }
        let has_child = |parent: &Value| spans(&trace).any(|span| span["parent"] == parent["id"]);
        let is_reconcile = |span: &&Value| span["name"].as_str().is_some_and(|name| name.starts_with("reconcile "));
        let idle = spans(&trace).filter(is_reconcile).find(|span| !has_child(span) && span["error"].is_null());
        ensure!(idle.is_none() && trace["gap"].is_null(), "{idle:?}, {}", trace["gap"]);
        Ok(trace)
    })?;
    let id = trace["trace"].as_str().context("no trace ID")?;
    assert_eq!(trireme(&cluster, "history service/web -o json")?.json()?["changes"][0]["traceId"], id);

    cluster.kill("recorder")?;
    let cached = trireme(&cluster, &format!("trace {id} -o json"))?.json()?;
    assert!(cached["gap"].as_str().is_some_and(|gap| gap.contains("API server spans only")), "{}", cached["gap"]);
    cluster.kill("apiserver")?;
    cluster.start_only("apiserver")?;
    cluster.start_only("recorder")?;
    poll::until("the trace is read from the database", LONG_TIMEOUT, || {
        let stored = trireme(&cluster, &format!("trace {id} -o json"))?.json()?;
        ensure!(spans(&stored).count() >= spans(&trace).count(), "{}", stored["gap"]);
        Ok(())
    })?;
    access_follows_rbac(&cluster, id)?;
    a_change_during_a_rollout_names_the_earlier_trace(&cluster)?;
    a_deletion_lasts_until_its_finalizer_is_removed(&cluster)
}

fn wait_for_text(cluster: &Cluster, object: &str, expected: &str) -> anyhow::Result<String> {
    poll::until(expected, LONG_TIMEOUT, || {
        let text = trireme(cluster, &format!("trace {object}"))?.ok()?;
        ensure!(text.contains(expected), "{text}");
        Ok(text)
    })
}

fn a_change_during_a_rollout_names_the_earlier_trace(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.kubectl("set resources deployment/web --requests=cpu=640")?.ok()?;
    let first = wait_for_text(cluster, "deployment/web", "still waiting")?;
    cluster.kubectl("scale deployment/web --replicas=1")?.ok()?;
    wait_for_text(cluster, "deployment/web", &format!("earlier, in the {}", first.lines().next().unwrap())).map(drop)
}

fn a_deletion_lasts_until_its_finalizer_is_removed(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: held, finalizers: [example.test/drain]}}")?;
    cluster.kubectl("delete configmap/held --wait=false")?.ok()?;
    wait_for_text(cluster, "configmap/held", "still waiting: configmaps/held had example.test/drain")?;
    cluster.kubectl(r#"patch configmap/held -p {"metadata":{"finalizers":null}}"#)?.ok()?;
    wait_for_text(cluster, "configmap/held", "  configmaps/held had example.test/drain").map(drop)
}

fn access_follows_rbac(cluster: &Cluster, id: &str) -> anyhow::Result<()> {
    cluster.kubectl("create rolebinding view --clusterrole=view --user=ann")?.ok()?;
    cluster.kubectl("create rolebinding view --clusterrole=view --user=bob -n kube-public")?.ok()?;
    poll::until("a viewer sees no Secret", LONG_TIMEOUT, || {
        let text = trireme(cluster, &format!("trace {id} --all --as ann"))?.ok()?;
        ensure!(text.contains("cri.StartContainer") && text.contains("you may not list"), "{text}");
        assert!(!text.contains("secrets"), "{text}");
        Ok(())
    })?;
    let foreign = trireme(cluster, &format!("trace {id} --as bob"))?;
    assert!(foreign.code == 1 && foreign.stderr.contains("was not found"), "{foreign:?}");
    let forged = cluster.kubectl("create --raw /apis/history.trireme.dev/v1/traces -f /dev/null --as ann")?;
    assert!(forged.stderr.contains("Forbidden"), "{forged:?}");
    Ok(())
}

fn install_chart(cluster: &Cluster) -> anyhow::Result<()> {
    let chart = tempfile::tempdir()?;
    fs::create_dir(chart.path().join("templates"))?;
    fs::write(chart.path().join("Chart.yaml"), "{apiVersion: v2, name: web, version: 1.0.0}")?;
    fs::write(chart.path().join("templates/web.yaml"), WEB)?;
    let mut helm = Command::new(installed("bin/helm"));
    helm.args(["install", "web", "--wait"]).arg(chart.path());
    helm.env("KUBECONFIG", cluster.kubeconfig()).env("HOME", chart.path());
    kubectl::run(helm, "")?.ok().map(drop)
}

fn spans(trace: &Value) -> impl Iterator<Item = &Value> {
    trace["spans"].as_array().into_iter().flatten()
}

fn trireme(cluster: &Cluster, args: &str) -> anyhow::Result<Output> {
    let mut command = Command::new(trireme_binary()?);
    command.args(args.split_whitespace()).env("KUBECONFIG", cluster.kubeconfig());
    kubectl::run(command, "")
}
