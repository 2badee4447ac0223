//! Volumes and resource metrics on a real node.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use trireme_testkit::{Cluster, Options, poll};

use crate::support::LONG;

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
    let cluster = Cluster::up(Options::new(""))?;
    let kubectl = |line: &str| cluster.kubectl(line)?.ok();
    let files = || kubectl("exec app -- /echo cat /etc/app/conf.d/a /etc/app/one.ini /etc/app/conf.d/info/cores");
    cluster.apply(PROJECTED)?;
    kubectl("wait pod/app --for=condition=Ready --timeout=60s")?;
    assert_eq!(files()?, "oneone2");
    assert!(kubectl("exec app -- /echo env")?.lines().any(|line| line == "CORES=2"));

    // A change of the Pod has its volumes refreshed at once.
    kubectl(r#"patch configmap conf --patch={"data":{"a":"two"}}"#)?;
    let mut round = 0;
    poll::until("the update", LONG, || {
        round += 1;
        kubectl(&format!("annotate pod app --overwrite round={round}"))?;
        ensure!(kubectl("exec app -- /echo cat /etc/app/a")? == "two" && files()? == "twoone2");
        Ok(())
    })?;

    kubectl("delete configmap conf")?;
    cluster.kubectl("exec app -- /echo get 127.0.0.1:8080/exit")?;
    kubectl("wait pod/app --for=jsonpath={.status.containerStatuses[0].restartCount}=1 --timeout=60s")?;
    assert_eq!(poll::until("the restart", LONG, files)?, "twotwo2");
    kubectl("delete pod app --timeout=60s").map(drop)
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
fn a_pod_with_a_local_volume_is_measured_and_leaves_its_data() -> anyhow::Result<()> {
    let disk = tempfile::tempdir()?;
    let cluster = Cluster::up(Options::new(""))?;
    let kubectl = |line: &str| cluster.kubectl(line)?.ok();
    let kubelet = |path: &str| kubectl(&format!("get --raw /api/v1/nodes/node-1/proxy/{path}"));
    cluster.apply(&LOCAL.replace("DIRECTORY", &disk.path().to_string_lossy()))?;
    kubectl("wait pod/db --for=condition=Ready --timeout=60s")?;
    kubectl("exec db -- /echo write /data/rows 42")?;

    let resource = kubelet("metrics/resource")?;
    let of_db = r#"pod="db""#;
    assert!(sample(&resource, "node_cpu_usage_seconds_total", "")? > 0.0);
    assert!(sample(&resource, "container_cpu_usage_seconds_total", of_db)? > 0.0);
    let working_set = sample(&resource, "container_memory_working_set_bytes", of_db)?;
    assert!(working_set > 0.0 && working_set < sample(&resource, "node_memory_working_set_bytes", "")?);
    let cadvisor = kubelet("metrics/cadvisor")?;
    assert_eq!(sample(&cadvisor, "container_spec_memory_limit_bytes", r#"container="db""#)?, f64::from(64 << 20));
    assert!(sample(&cadvisor, "container_network_receive_bytes_total", of_db)? > 0.0);
    assert!(sample(&kubelet("metrics/probes")?, "prober_probe_total", r#"result="successful""#)? >= 1.0);
    let capacity = || sample(&kubelet("metrics")?, "kubelet_volume_stats_capacity_bytes", r#"claim="data""#);
    assert!(poll::until("volume stats", LONG, capacity)? > 0.0);

    let summary: Value = serde_json::from_str(&kubelet("stats/summary")?)?;
    let pods = summary["pods"].as_array().context("no pods")?;
    let container = &pods.iter().find(|pod| pod["podRef"]["name"] == "db").context("no db")?["containers"][0];
    let started = kubectl("get pod db -o jsonpath={.status.containerStatuses[0].state.running.startedAt}")?;
    assert_eq!(container["startTime"], started.trim());
    assert!(container["cpu"]["usageNanoCores"].is_u64() && summary["node"]["fs"]["usedBytes"].is_u64(), "{summary}");

    kubectl("delete pod db --timeout=60s")?;
    assert_eq!(std::fs::read_to_string(disk.path().join("rows"))?, "42");
    Ok(())
}

/// What a kubelet reports and enforces while a Pod runs and stops.
mod pod_lifecycle {
    use trireme_testkit::{Cluster, Options};

    /// A Pod with this spec, given as indented YAML.
    fn pod(name: &str, spec: &str) -> String {
        format!("---\napiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:{spec}")
    }

    fn wait(cluster: &Cluster, pod: &str, field: &str, value: &str) -> anyhow::Result<()> {
        cluster.kubectl(&format!("wait pod/{pod} --for=jsonpath={{{field}}}={value} --timeout=60s"))?.ok().map(drop)
    }

    fn wait_ready(cluster: &Cluster, pods: &str) -> anyhow::Result<()> {
        cluster.kubectl(&format!("wait pod {pods} --for=condition=Ready --timeout=60s"))?.ok().map(drop)
    }

    /// Its liveness probe fails first, and stopping it then takes minutes.
    const HUNG: &str = "
  terminationGracePeriodSeconds: 300
  containers:
  - name: a
    image: trireme.local/echo:1
    livenessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 1, failureThreshold: 2, timeoutSeconds: 5}
    readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 1, failureThreshold: 5, timeoutSeconds: 5}
    lifecycle: {preStop: {sleep: {seconds: 300}}}
  - {name: b, image: 'trireme.local/echo:1', env: [{name: ECHO_PORT, value: '8081'}]}
";

    #[test]
    fn probes_and_exits_are_reported_while_a_container_is_being_stopped() -> anyhow::Result<()> {
        let cluster = Cluster::up(Options::new(""))?;
        cluster.apply(&pod("hung", HUNG))?;
        wait_ready(&cluster, "hung")?;
        cluster.kubectl("exec hung -c a -- /echo get 127.0.0.1:8080/unready")?.ok()?;
        wait(&cluster, "hung", ".status.containerStatuses[0].ready", "false")?;
        cluster.kubectl("exec hung -c a -- /echo get 127.0.0.1:8081/exit?code=7")?;
        wait(&cluster, "hung", ".status.containerStatuses[1].state.terminated.exitCode", "7")?;
        wait(&cluster, "hung", ".status.containerStatuses[0].restartCount", "0")
    }

    /// It exits with 0 on SIGTERM.
    const PLAIN: &str = "
  containers: [{name: c, image: 'trireme.local/echo:1'}]
";

    const STUCK_IN_HOOK: &str = "
  containers: [{name: c, image: 'trireme.local/echo:1', lifecycle: {postStart: {exec: {command: [/echo, sleep, '600']}}}}]
";

    #[test]
    fn a_deadline_that_is_set_later_fails_the_pod() -> anyhow::Result<()> {
        let cluster = Cluster::up(Options::new(""))?;
        cluster.apply(&(pod("stuck", STUCK_IN_HOOK) + &pod("plain", PLAIN)))?;
        wait_ready(&cluster, "plain")?;
        for name in ["plain", "stuck"] {
            cluster.kubectl(&format!(r#"patch pod {name} --patch={{"spec":{{"activeDeadlineSeconds":1}}}}"#))?.ok()?;
            wait(&cluster, name, ".status.reason", "DeadlineExceeded")?;
            wait(&cluster, name, ".status.phase", "Failed")?;
        }
        wait(&cluster, "plain", ".status.containerStatuses[0].state.terminated.exitCode", "0")
    }

    /// The main container's hooks get a 404 and outlast the test; the sidecar's hook makes it unready.
    const WITH_SIDECAR: &str = "
  terminationGracePeriodSeconds: 300
  initContainers:
  - name: sidecar
    image: trireme.local/echo:1
    restartPolicy: Always
    startupProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 60}
    readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 1, timeoutSeconds: 5}
    lifecycle: {preStop: {httpGet: {path: /unready, port: 8080}}}
  containers:
  - name: main
    image: trireme.local/echo:1
    args: [sleep]
    lifecycle: {postStart: {httpGet: {path: '/fail?code=404', port: 8080}}, preStop: {sleep: {seconds: 300}}}
";

    #[test]
    fn a_sidecar_drains_while_the_main_container_stops() -> anyhow::Result<()> {
        let cluster = Cluster::up(Options::new(""))?;
        cluster.apply(&pod("mesh", WITH_SIDECAR))?;
        wait_ready(&cluster, "mesh")?;
        cluster.kubectl("delete pod mesh --wait=false")?.ok()?;
        wait(&cluster, "mesh", ".status.initContainerStatuses[0].ready", "false")?;
        for container in ["sidecar", "main"] {
            assert_eq!(cluster.kubectl(&format!("exec mesh -c {container} -- /echo say running"))?.ok()?, "running\n");
        }
        Ok(())
    }

    const RESIZABLE: &str = "
  containers:
  - name: c
    image: trireme.local/echo:1
    resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {cpu: 200m, memory: 64Mi}}
    resizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]
";

    #[test]
    fn a_resize_is_enforced_before_it_is_reported() -> anyhow::Result<()> {
        const STATUS: &str = ".status.containerStatuses[0]";
        const ERROR: &str = r#".status.conditions[?(@.type=="PodResizeInProgress")].reason"#;
        let cluster = Cluster::up(Options::new(""))?;
        let kubectl = |line: &str| cluster.kubectl(line)?.ok();
        let resize = |resources: &str| {
            let patch = format!(r#"{{"spec":{{"containers":[{{"name":"c","resources":{resources}}}]}}}}"#);
            kubectl(&format!("patch pod app --subresource=resize --patch={patch}"))
        };
        let limit = || {
            let cat = |file| kubectl(&format!("exec app -- /echo cat /sys/fs/cgroup/{file}"));
            cat("memory.max").or_else(|_| cat("memory/memory.limit_in_bytes"))
        };
        cluster.apply(&pod("app", RESIZABLE))?;
        wait_ready(&cluster, "app")?;
        for mebibytes in [128, 48] {
            resize(&format!(r#"{{"limits":{{"memory":"{mebibytes}Mi"}}}}"#))?;
            wait(&cluster, "app", &format!("{STATUS}.resources.limits.memory"), &format!("{mebibytes}Mi"))?;
            assert_eq!(limit()?, format!("{}\n", mebibytes << 20));
        }

        resize(r#"{"requests":{"memory":"8Ki"},"limits":{"memory":"8Ki"}}"#)?;
        wait(&cluster, "app", ERROR, "Error")?;
        wait(&cluster, "app", &format!("{STATUS}.resources.limits.memory"), "48Mi")?;
        wait(&cluster, "app", &format!("{STATUS}.restartCount"), "0")?;

        resize(r#"{"limits":{"cpu":"400m","memory":"48Mi"}}"#)?;
        wait(&cluster, "app", &format!("{STATUS}.restartCount"), "1")?;
        wait(&cluster, "app", &format!("{STATUS}.resources.limits.cpu"), "400m")?;
        assert!(!kubectl("get pod app -o jsonpath={.status.conditions[*].type}")?.contains("Resize"));
        Ok(())
    }

    #[test]
    fn a_deleted_mirror_pod_returns_with_its_status() -> anyhow::Result<()> {
        let cluster = Cluster::up(Options::new(""))?;
        let manifests = cluster.state().join("nodes/1/manifests");
        std::fs::create_dir_all(&manifests)?;
        std::fs::write(manifests.join("web.yaml"), pod("web", PLAIN))?;
        let container = || {
            cluster.kubectl("wait pod/web-node-1 --for=create --timeout=60s")?.ok()?;
            wait_ready(&cluster, "web-node-1")?;
            cluster.kubectl("get pod web-node-1 -o jsonpath={.status.containerStatuses[0].containerID}")?.ok()
        };
        let before = container()?;
        cluster.kubectl("delete pod web-node-1 --timeout=60s")?.ok()?;
        assert_eq!(container()?, before);
        Ok(())
    }

    /// An empty directory already takes more than this limit on most filesystems; the file makes sure of it.
    const OVER_ITS_LIMIT: &str = "
  initContainers:
  - {name: fill, image: 'trireme.local/echo:1', args: [write, /d/file, text], volumeMounts: [{name: d, mountPath: /d}]}
  containers: [{name: c, image: 'trireme.local/echo:1'}]
  volumes: [{name: d, emptyDir: {sizeLimit: '1'}}]
";

    #[test]
    fn a_pod_that_exceeds_the_size_limit_of_an_empty_dir_is_evicted() -> anyhow::Result<()> {
        let cluster = Cluster::up(Options::new(""))?;
        cluster.apply(&pod("full", OVER_ITS_LIMIT))?;
        wait(&cluster, "full", ".status.reason", "Evicted")?;
        let message = cluster.kubectl("get pod full -o jsonpath={.status.message}")?.ok()?;
        assert_eq!(message, "Usage of EmptyDir volume \"d\" exceeds the limit \"1\". ");
        Ok(())
    }
}
