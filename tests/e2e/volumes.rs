//! Volumes and resource metrics on a real node.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use trireme_testkit::poll;

use crate::{shared_cluster::Namespace, support::LONG_TIMEOUT};

const PROJECTED: &str = "---
{apiVersion: v1, kind: ConfigMap, metadata: {name: conf}, data: {a: one}}
---
apiVersion: v1
kind: Pod
metadata: {name: app}
spec:
  containers:
  - name: app
    image: trireme.local/echo:1
    resources: {requests: {cpu: 10m}, limits: {cpu: 1250m}}
    env: [{name: CORES, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: '0'}}}]
    volumeMounts:
    - {name: outer, mountPath: /etc/app}
    - {name: inner, mountPath: /etc/app/conf.d}
    - {name: inner, mountPath: /etc/app/one.ini, subPath: a}
    - {name: info, mountPath: /etc/app/conf.d/info}
  volumes:
  - {name: outer, configMap: {name: conf}}
  - {name: inner, projected: {sources: [{configMap: {name: conf}}]}}
  - name: info
    downwardAPI: {items: [{path: cores, resourceFieldRef: {containerName: app, resource: limits.cpu, divisor: '0'}}]}
";

#[test]
fn nested_volumes_are_mounted_and_outlive_their_config_map() -> anyhow::Result<()> {
    let namespace = Namespace::create("nested-volumes")?;
    let kubectl = |args: &str| namespace.kubectl(args)?.ok();
    let files = || kubectl("exec app -- /echo cat /etc/app/conf.d/a /etc/app/one.ini /etc/app/conf.d/info/cores");
    namespace.apply(PROJECTED)?;
    kubectl("wait pod/app --for=condition=Ready --timeout=120s")?;
    assert_eq!(files()?, "oneone2");
    assert!(kubectl("exec app -- /echo env")?.lines().any(|line| line == "CORES=2"));

    // Updating the Pod makes the kubelet refresh its volumes immediately.
    kubectl(r#"patch configmap conf --patch={"data":{"a":"two"}}"#)?;
    let mut round = 0;
    poll::until("the update", LONG_TIMEOUT, || {
        round += 1;
        kubectl(&format!("annotate pod app --overwrite round={round}"))?;
        ensure!(kubectl("exec app -- /echo cat /etc/app/a")? == "two" && files()? == "twoone2");
        Ok(())
    })?;

    kubectl("delete configmap conf")?;
    namespace.kubectl("exec app -- /echo get 127.0.0.1:8080/exit")?;
    kubectl("wait pod/app --for=jsonpath={.status.containerStatuses[0].restartCount}=1 --timeout=120s")?;
    assert_eq!(poll::until("the restart", LONG_TIMEOUT, files)?, "twotwo2");
    kubectl("delete pod app --timeout=120s").map(drop)
}

const LOCAL: &str = "---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  local: {path: 'DIRECTORY'}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-1]}]}]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: '', volumeName: disk, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  securityContext: {runAsUser: 1000, fsGroup: 2000}
  containers:
  - name: db
    image: trireme.local/echo:1
    resources: {limits: {memory: 64Mi}}
    readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 1}
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
";

/// The value of the first sample of `name` that has `label`.
fn sample(metrics: &str, name: &str, label: &str) -> anyhow::Result<f64> {
    let line = metrics.lines().find(|line| line.starts_with(name) && line.contains(label));
    let value = line.and_then(|line| line.split(' ').nth(1)).with_context(|| format!("no {name} in {metrics}"))?;
    Ok(value.parse()?)
}

#[test]
fn a_local_volume_reports_metrics_and_retains_its_data() -> anyhow::Result<()> {
    let disk = tempfile::tempdir()?;
    let namespace = Namespace::create("local-volume")?;
    let kubectl = |args: &str| namespace.kubectl(args)?.ok();
    let kubelet = |path: &str| kubectl(&format!("get --raw /api/v1/nodes/node-1/proxy/{path}"));
    namespace.apply(&LOCAL.replace("DIRECTORY", &disk.path().to_string_lossy()))?;
    kubectl("wait pod/db --for=condition=Ready --timeout=120s")?;
    kubectl("exec db -- /echo write /data/rows 42")?;

    let resource = kubelet("metrics/resource")?;
    let db_label = r#"pod="db""#;
    assert!(sample(&resource, "node_cpu_usage_seconds_total", "")? > 0.0);
    assert!(sample(&resource, "container_cpu_usage_seconds_total", db_label)? > 0.0);
    let working_set = sample(&resource, "container_memory_working_set_bytes", db_label)?;
    assert!(working_set > 0.0 && working_set < sample(&resource, "node_memory_working_set_bytes", "")?);
    let cadvisor = kubelet("metrics/cadvisor")?;
    assert_eq!(sample(&cadvisor, "container_spec_memory_limit_bytes", r#"container="db""#)?, f64::from(64 << 20));
    assert!(sample(&cadvisor, "container_network_receive_bytes_total", db_label)? > 0.0);
    let probes = kubelet("metrics/probes")?;
    let own_probes = String::from_iter(probes.split_inclusive('\n').filter(|line| line.contains(db_label)));
    assert!(sample(&own_probes, "prober_probe_total", r#"result="successful""#)? >= 1.0);
    let capacity = || sample(&kubelet("metrics")?, "kubelet_volume_stats_capacity_bytes", r#"claim="data""#);
    assert!(poll::until("volume stats", LONG_TIMEOUT, capacity)? > 0.0);

    let summary: Value = serde_json::from_str(&kubelet("stats/summary")?)?;
    let pods = summary["pods"].as_array().context("no pods")?;
    let container = &pods.iter().find(|pod| pod["podRef"]["name"] == "db").context("no db")?["containers"][0];
    let started = kubectl("get pod db -o jsonpath={.status.containerStatuses[0].state.running.startedAt}")?;
    assert_eq!(container["startTime"], started.trim());
    assert!(container["cpu"]["usageNanoCores"].is_u64() && summary["node"]["fs"]["usedBytes"].is_u64(), "{summary}");

    kubectl("delete pod db --timeout=120s")?;
    assert_eq!(std::fs::read_to_string(disk.path().join("rows"))?, "42");
    Ok(())
}
