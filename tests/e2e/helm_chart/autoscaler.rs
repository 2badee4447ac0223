//! The chart's autoscaler, with real Prometheus and prometheus-adapter beside the host cluster.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use trireme_testkit::{Cluster, Options, installed, poll, ports, trireme_binary};

use super::{CHART, VALUES, release::Release};
use crate::support::{KillOnDrop, LONG_TIMEOUT};

const MANUAL: &str = include_str!("../../../docs/guides/helm.md");
/// No worker reaches this CPU target, so only the backlog can add one.
const AUTOSCALING: &str = r#"--set-json=controllers.autoscaling={"enabled": true, "minReplicas": 1, "maxReplicas": 3,
    "targetBacklog": 20, "targetCPUUtilizationPercentage": 100000}"#;

#[test]
fn a_backlog_adds_workers() -> anyhow::Result<()> {
    let host = Cluster::up(Options::new("--no-metrics-server --no-recorder"))?;
    let release = Release::install(&host)?;
    release.helm("upgrade", &[CHART, VALUES, "--wait", AUTOSCALING])?;

    let prometheus_port = ports::reserve()?;
    let _prometheus = start_prometheus(&host, &release, prometheus_port)?;
    let _adapter = start_adapter(&host, release.directory.path(), prometheus_port)?;

    let autoscaler = || release.get("horizontalpodautoscaler demo-trireme-controllers");
    poll::until("the autoscaler to read the backlog", LONG_TIMEOUT, || {
        let status = autoscaler()?["status"].take();
        ensure!(status["currentMetrics"][1]["pods"]["current"]["averageValue"].is_string(), "{status}");
        Ok(())
    })?;
    assert_eq!(release.get("deployment demo-trireme-controllers")?["spec"]["replicas"], 1, "the idle workers");

    let api_server = release.host_kubectl("get service demo-trireme-apiserver --output=jsonpath={.spec.clusterIP}")?;
    let mut load = Command::new(trireme_binary()?);
    load.args(["backlog", "--pods=400", "--kubeconfig"]).arg(release.kubeconfig_for(&format!("{api_server}:6443"))?);
    let _load = KillOnDrop(load.spawn()?);

    super::monitoring::wait_for_workers(&release, 3)?;
    let events = release.host_kubectl("get events --field-selector=reason=SuccessfulRescale")?;
    assert!(events.contains("pods metric workqueue_depth above target"), "{events}");
    Ok(())
}

/// Scrapes the workers with the credentials and the labels that the ServiceMonitor would give it.
fn start_prometheus(host: &Cluster, release: &Release<'_>, port: u16) -> anyhow::Result<KillOnDrop> {
    let directory = release.directory.path();
    let secret = release.secret("pki-monitoring")?;
    for name in ["ca.crt", "monitoring.crt", "monitoring.key"] {
        fs::write(directory.join(name), STANDARD.decode(secret[name].as_str().context(name)?)?)?;
    }

    let job = json!({
        "job_name": "workers",
        "scheme": "https",
        "tls_config": {"server_name": "localhost", "ca_file": "ca.crt", "cert_file": "monitoring.crt", "key_file": "monitoring.key"},
        "kubernetes_sd_configs": [{"role": "pod", "kubeconfig_file": host.kubeconfig()}],
        "relabel_configs": [
            {"action": "keep", "source_labels": ["__meta_kubernetes_pod_container_port_number"], "regex": "10257"},
            {"source_labels": ["__meta_kubernetes_namespace"], "target_label": "namespace"},
            {"source_labels": ["__meta_kubernetes_pod_name"], "target_label": "pod"},
        ],
    });
    let config = json!({"global": {"scrape_interval": "5s"}, "scrape_configs": [job]});
    fs::write(directory.join("prometheus.yml"), config.to_string())?;

    let mut prometheus = Command::new(installed("tools/prometheus/bin/prometheus"));
    prometheus.args(["--log.level=warn", &format!("--web.listen-address=127.0.0.1:{port}")]).current_dir(directory);
    Ok(KillOnDrop(prometheus.stdout(Stdio::null()).spawn()?))
}

/// Serves the host's custom metrics API, with the rule that the manual gives.
fn start_adapter(host: &Cluster, directory: &Path, prometheus_port: u16) -> anyhow::Result<KillOnDrop> {
    let (_, section) = MANUAL.split_once("## Scaling the workers").context("the manual has no such section")?;
    let rules = section.split("```").nth(1).and_then(|block| block.strip_prefix("yaml")).context("it has no rule")?;
    fs::write(directory.join("rules.yaml"), rules)?;

    let port = ports::reserve()?;
    let mut adapter = Command::new(installed("tools/prometheus-adapter-v0.12.0/prometheus-adapter"));
    adapter.args([
        "--config=rules.yaml",
        "--cert-dir=adapter",
        "--metrics-relist-interval=10s",
        "--metrics-max-age=1m",
    ]);
    adapter.args([format!("--secure-port={port}"), format!("--prometheus-url=http://127.0.0.1:{prometheus_port}")]);
    for flag in ["--lister-kubeconfig", "--authentication-kubeconfig", "--authorization-kubeconfig"] {
        adapter.arg(flag).arg(host.kubeconfig());
    }
    let adapter = KillOnDrop(adapter.current_dir(directory).spawn()?);

    // The adapter is on the machine of the host's API server.
    let endpoints = host.kubectl("get endpointslice kubernetes -o json")?.json()?["endpoints"].take();
    for manifest in [
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "adapter"}, "spec": {"ports": [{"port": 443}]}}),
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": "adapter", "labels": {"kubernetes.io/service-name": "adapter"}},
            "addressType": "IPv4", "endpoints": endpoints, "ports": [{"name": "", "port": port}],
        }),
        json!({
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
            "metadata": {"name": "v1beta1.custom.metrics.k8s.io"},
            "spec": {
                "group": "custom.metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100,
                "service": {"namespace": "default", "name": "adapter"}, "insecureSkipTLSVerify": true,
            },
        }),
    ] {
        host.apply(&manifest.to_string())?;
    }
    Ok(adapter)
}
