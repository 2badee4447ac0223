//! The chart in helm/trireme. Real Helm installs it on a *host* cluster, and its Pods are the control plane of a
//! *hosted* one.

mod autoscaler;
mod monitoring;
mod pki;
mod release;
mod values;

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use trireme_testkit::{Cluster, Options, poll};

use self::release::Release;
use crate::{
    machines::{self, Router},
    support::{self, LONG_TIMEOUT},
};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../helm/trireme");
const VALUES: &str = concat!("--values=", env!("CARGO_MANIFEST_DIR"), "/e2e/helm_chart/values.yaml");
/// Workers share the work by namespace, so each of these gets a Deployment.
const NAMESPACES: [&str; 4] = ["north", "east", "south", "west"];

#[test]
fn a_hosted_cluster_loses_nothing_in_scaling_upgrade_and_rollback() -> anyhow::Result<()> {
    let host = Cluster::up(Options::new("--no-metrics-server --no-recorder"))?;
    let release = Release::install(&host)?;
    let hosted = |args: &str| poll::until(args, LONG_TIMEOUT, || release.hosted_kubectl(args)?.ok());

    release.hosted_kubectl("create secret generic before --from-literal=key=value")?.ok()?;
    for namespace in NAMESPACES {
        release.hosted_kubectl(&format!("create namespace {namespace}"))?.ok()?;
        release.hosted_kubectl(&format!("create deployment web --namespace={namespace} --image=web"))?.ok()?;
    }
    let first_pods = wait_for_pods(&release, 1)?;
    release.host_kubectl("wait secret/demo-trireme-pki-store --for=jsonpath={.data.store-started} --timeout=120s")?;
    let keys = release.secret("pki")?;

    let acknowledged = while_writing(&release, || {
        // The log format is a flag of every service, so this replaces all their Pods, the store's too.
        release.helm("upgrade", &[CHART, VALUES, "--wait", "--set=controllers.replicas=2,logFormat=json"])?;
        monitoring::wait_for_workers(&release, 2)?;
        scale(&release, 2)?;
        release.helm("rollback", &["1", "--wait"])?;
        monitoring::wait_for_workers(&release, 1)
    })?;

    let stored = hosted("get configmaps --output=name")?;
    let stored: BTreeSet<&str> = stored.lines().filter_map(|line| line.strip_prefix("configmap/")).collect();
    let lost: Vec<&String> = acknowledged.iter().filter(|name| !stored.contains(name.as_str())).collect();
    ensure!(acknowledged.len() >= 5 && lost.is_empty(), "of {} writes, these were lost: {lost:?}", acknowledged.len());
    ensure!(scale(&release, 3)?.is_superset(&first_pods), "a Pod was replaced");
    ensure!(hosted("get secret before --output=jsonpath={.data.key}")? == "dmFsdWU=", "the Secret has changed");
    ensure!(release.secret("pki")? == keys, "the keys have changed");
    acknowledged.iter().try_for_each(|name| check_recorded_once(&release, name))?;

    release.helm("test", &[])?;
    release.follow_backup_manual()?;
    check_traces(&release)?;
    monitoring::check_metric_names(&release)?;
    monitoring::check_metrics_are_private(&release)?;
    release.host_kubectl("create job renewal --from=cronjob/demo-trireme-pki-renewal")?;
    release.host_kubectl("wait job/renewal --for=condition=Complete --timeout=120s")?;

    let error = release.helm("upgrade", &[CHART, "--set=store.replicas=5"]).err().context("the store was resized")?;
    ensure!(error.to_string().contains("the store's members are fixed"), "{error}");
    Ok(())
}

#[test]
fn machines_join_a_hosted_cluster() -> anyhow::Result<()> {
    let router = Router::new()?;
    let node_ports = format!("--set proxy.nodeport-addresses={}/32", machines::HOST_IP);
    let host = Cluster::up(Options::new(&format!("--no-metrics-server --no-recorder {node_ports}")))?;
    let release = Release::install(&host)?;
    let exposed = "--set=apiserver.service.type=NodePort,apiserver.service.nodePort=30443";
    release.helm("upgrade", &[CHART, VALUES, "--wait", exposed])?;
    let kubeconfig = release.kubeconfig_for(&format!("{}:30443", machines::HOST_IP))?;
    let join_command = poll::until("a token", LONG_TIMEOUT, || machines::run_token_command(&kubeconfig, "create"))?;

    let mut joined = [router.add_machine("east", 81)?, router.add_machine("west", 82)?];
    joined.iter_mut().try_for_each(|machine| machine.join(&join_command))?;
    let kubectl = |args: &str| release.hosted_kubectl(args);
    ["east", "west"].iter().try_for_each(|node| machines::deploy_echo_on(&kubectl, node))?;
    machines::check_connectivity(&kubectl, &["east", "west"])
}

/// Checks that a write is recorded exactly once. The recorder was also replaced twice, and stores its position in
/// PostgreSQL.
fn check_recorded_once(release: &Release<'_>, config_map: &str) -> anyhow::Result<()> {
    let args = format!("get --raw=/apis/history.trireme.dev/v1/namespaces/default/histories/configmaps:{config_map}");
    poll::until(&format!("the history of {config_map}"), LONG_TIMEOUT, || {
        let history = release.hosted_kubectl(&args)?.json()?;
        ensure!(history["changes"].as_array().is_some_and(|changes| changes.len() == 1), "{history}");
        Ok(())
    })
}

fn check_traces(release: &Release<'_>) -> anyhow::Result<()> {
    let jaeger = release.host_kubectl("get service demo-trireme-jaeger --output=jsonpath={.spec.clusterIP}")?;
    poll::until("spans in Jaeger", LONG_TIMEOUT, || {
        let services = support::http_get(&jaeger, 16686, "/api/services")?;
        ensure!(services.contains("apiserver") && services.contains("store"), "{services}");
        Ok(())
    })
}

/// Scales the Deployment in each namespace, and returns the UIDs of all Pods.
fn scale(release: &Release<'_>, replicas: usize) -> anyhow::Result<BTreeSet<String>> {
    for namespace in NAMESPACES {
        let args = format!("scale deployment web --namespace={namespace} --replicas={replicas}");
        poll::until(&args, LONG_TIMEOUT, || release.hosted_kubectl(&args)?.ok())?;
    }
    wait_for_pods(release, replicas)
}

/// Waits until there are exactly `replicas` Pods per namespace, and returns their UIDs.
fn wait_for_pods(release: &Release<'_>, replicas: usize) -> anyhow::Result<BTreeSet<String>> {
    poll::until("the controllers to create Pods", LONG_TIMEOUT, || {
        let uids =
            release.hosted_kubectl("get pods --all-namespaces --output=jsonpath={.items[*].metadata.uid}")?.ok()?;
        let uids: BTreeSet<String> = uids.split_whitespace().map(str::to_owned).collect();
        ensure!(uids.len() == replicas * NAMESPACES.len(), "there are {} Pods", uids.len());
        Ok(uids)
    })
}

/// Runs `work` while a client creates ConfigMaps, and returns the names of those that were acknowledged.
fn while_writing(release: &Release<'_>, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Vec<String>> {
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let names = (0..).map(|number| format!("write-{number}"));
            let written = names.take_while(|_| !done.load(Ordering::Relaxed)).filter(|name| {
                thread::sleep(Duration::from_secs(1));
                release.hosted_kubectl(&format!("create configmap {name}")).is_ok_and(|output| output.code == 0)
            });
            written.collect()
        });
        let result = work();
        done.store(true, Ordering::Relaxed);
        result.map(|()| writer.join().expect("the writer does not panic"))
    })
}
