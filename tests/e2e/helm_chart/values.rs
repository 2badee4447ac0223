//! What the chart renders and rejects, without a cluster.

use std::process::Command;

use trireme_testkit::{
    installed,
    kubectl::{self, Output},
};

use super::{CHART, VALUES};

fn helm(command: &[&str], arguments: &[&str]) -> Output {
    let mut helm = Command::new(installed("bin/helm"));
    helm.args(command).arg(CHART).args(arguments);
    kubectl::run(helm, "").unwrap()
}

pub(super) fn template(arguments: &[&str]) -> Output {
    helm(&["template", "demo"], arguments)
}

#[test]
fn the_chart_passes_lint_and_has_the_version_of_the_services() -> anyhow::Result<()> {
    helm(&["lint", "--strict"], &[VALUES]).ok()?;
    assert!(template(&[]).ok()?.contains(concat!("\"trireme.local/store:", env!("CARGO_PKG_VERSION"), "\"")));
    Ok(())
}

#[test]
fn invalid_values_are_rejected_by_name() {
    for (values, message) in [
        ("store.replicas=2", "/store/replicas"),
        ("apiserver.replicas=0", "/apiserver/replicas"),
        ("controllers.replicas=many", "/controllers/replicas"),
        ("controllers.replica=3", "'replica' not allowed"),
        ("store.persistence.size=8GB", "/store/persistence/size"),
        ("store.resources.limits.memory=lots", "/store/resources/limits/memory"),
        ("network.serviceCIDR=10.96.0.300/16", "/network/serviceCIDR"),
        ("network.podCIDR=10.64.0.0/10", "must not overlap"),
        ("network.serviceCIDR=10.244.16.0/20", "must not overlap"),
        ("apiserver.externalURL=http://api.example.com", "/apiserver/externalURL"),
        ("scheduler.extraArgs={v=4}", "/scheduler/extraArgs/0"),
        ("jaeger.sampling=1.5", "/jaeger/sampling"),
        ("jaeger.spanNames=pod", "/jaeger/spanNames"),
        ("postgres.enabled=false,postgres.external.url=postgres://me:password@db/x", "/postgres/external/url"),
        ("postgres.enabled=false", "need a database"),
        ("nats.external.url=tls://nats:4222", "nats.enabled must be false"),
        ("nats.enabled=false,nats.external.tlsSecret=tls", "has a Secret but no url"),
        ("controllers.autoscaling.minReplicas=9", "minReplicas exceeds maxReplicas"),
        ("controllers.autoscaling.targetBacklog=50", "targetBacklog needs controllers.autoscaling.enabled"),
        ("apiserver.service.nodePort=30443", "needs the type NodePort"),
        ("monitoring.prometheusRule.enabled=true", "needs monitoring.serviceMonitor"),
    ] {
        let output = template(&["--set", values]);
        assert!(output.code != 0 && output.stderr.contains(message), "{values}: {}", output.stderr);
    }
}

#[test]
fn external_servers_replace_the_bundled_ones() -> anyhow::Result<()> {
    let manifests = template(&[
        "--set=nats.enabled=false,nats.external.url=tls://bus:4222,nats.external.credentialsSecret=bus",
        "--set=postgres.enabled=false,postgres.external.url=postgres://me@db/x,postgres.external.secret=db",
        "--set=jaeger.enabled=false,jaeger.external.otlpEndpoint=http://collector:4317",
    ])
    .ok()?;
    for (text, count) in [
        ("--nats-url=tls://bus:4222", 2),
        ("--nats-creds-file=/trireme/nats/nats.creds", 2),
        ("--database-url=postgres://me@db/x", 1),
        ("--database-password-file=/trireme/database/password", 1),
        ("--otlp-endpoint=http://collector:4317", 6),
        ("component: nats", 0),
        ("component: postgres", 0),
        ("component: jaeger", 0),
    ] {
        assert_eq!(manifests.matches(text).count(), count, "{text}");
    }
    Ok(())
}

#[test]
fn autoscaling_omits_the_replica_count() -> anyhow::Result<()> {
    let manifests = template(&["--set=controllers.autoscaling.enabled=true", "--show-only=templates/controllers.yaml"]);
    let manifests = manifests.ok()?;
    assert!(manifests.contains("kind: HorizontalPodAutoscaler") && !manifests.contains(" replicas:"), "{manifests}");
    assert!(!manifests.contains("workqueue_depth"), "{manifests}");
    Ok(())
}

#[test]
fn autoscaling_can_follow_the_backlog() -> anyhow::Result<()> {
    let values = "--set=controllers.autoscaling.enabled=true,controllers.autoscaling.targetBacklog=50";
    let manifests = template(&[values, "--show-only=templates/controllers.yaml"]).ok()?;
    assert!(manifests.contains("name: workqueue_depth") && manifests.contains("averageValue: \"50\""), "{manifests}");
    Ok(())
}

#[test]
fn the_api_certificate_has_the_external_name_and_the_first_service_address() -> anyhow::Result<()> {
    let values = "--set=apiserver.externalURL=https://api.example.com:8443,network.serviceCIDR=172.20.4.0/22";
    let manifests = template(&[values, "--show-only=templates/pki-hook.yaml"]).ok()?;
    assert!(manifests.contains(",api.example.com,172.20.4.1\n"), "{manifests}");
    Ok(())
}
