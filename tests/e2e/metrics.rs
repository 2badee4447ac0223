//! The built-in metrics server, through `kubectl top` and the aggregated API, and the components' own metrics.

mod prometheus;

use std::process::Command;

use anyhow::{Context as _, ensure};
use trireme_testkit::{Cluster, Options, kubectl, poll};

use crate::support::{LONG_TIMEOUT, WEB, http_get, items, wait_for_ready_pods};

#[test]
fn usage_is_served_to_authorized_users() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--nodes 2 --no-recorder --set metrics-server.metric-resolution=1s"))?;
    let resources = cluster.kubectl("api-resources --api-group metrics.k8s.io -o name")?;
    assert_eq!((&*resources.stdout, &*resources.stderr), ("nodes.metrics.k8s.io\npods.metrics.k8s.io\n", ""));
    cluster.apply(WEB)?;
    let pods = wait_for_ready_pods(&cluster, "app=web", 2)?;
    let name = pods[0]["metadata"]["name"].as_str().context("name")?;

    wait_for_top(&cluster, "nodes", r"^(node-[12] +\d+m +\d+% +[1-9]\d*Mi +\d+% *\n){2}$")?;
    wait_for_top(&cluster, "pods -l app=web", r"^(web-\S+ +\d+m +\d+Mi *\n){2}$")?;
    wait_for_top(&cluster, &format!("pod {name} --containers"), &format!(r"^{name} +\w+ +\d+m +\d+Mi *\n$"))?;
    assert!(items(&cluster, "get pods.v1beta1.metrics.k8s.io -l app=other -o json")?.is_empty());
    let table = cluster.kubectl("get nodemetrics")?.ok()?;
    assert_eq!(table.split_whitespace().take(4).collect::<Vec<_>>(), ["NAME", "CPU", "MEMORY", "WINDOW"]);

    let denied = cluster.kubectl("get podmetrics --as alice")?;
    assert!(denied.stderr.contains("(Forbidden)"), "{denied:?}");
    cluster.kubectl("create rolebinding alice --clusterrole view --user alice")?.ok()?;
    wait_for_top(&cluster, "pods --as alice", r"^(web-.*\n){2}$")?;
    assert!(cluster.kubectl("get podmetrics --all-namespaces --as alice")?.stderr.contains("(Forbidden)"));
    check_only_front_proxy_connects(&cluster)?;
    check_component_metrics(&cluster)?;

    cluster.kill("kubelet-2")?;
    wait_for_top(&cluster, "nodes", r"^node-1 +\d+m.*\nnode-2 +<unknown>.*\n$")
}

/// Series that kube-prometheus' rules and dashboards use, with upstream's labels and buckets.
fn check_component_metrics(cluster: &Cluster) -> anyhow::Result<()> {
    let get = |path: &str| cluster.kubectl(&format!("get --raw {path}"))?.ok();
    let kubelets = |path: &str| -> anyhow::Result<String> {
        ["node-1", "node-2"].iter().map(|node| get(&format!("/api/v1/nodes/{node}/proxy{path}"))).collect()
    };
    let scheduler = cluster.port("scheduler")?;
    poll::until("the components' metrics", LONG_TIMEOUT, || {
        let apiserver = get("/metrics")?;
        let kubelet = kubelets("/metrics")? + &kubelets("/metrics/slis")?;
        let scheduler = http_get("127.0.0.1", scheduler, "/metrics")?;
        for (text, name, labels, expected) in [
            (&apiserver, "kubernetes_build_info", r#"major="1" minor="37""#, Some(1.0)),
            (&apiserver, "apiserver_request_sli_duration_seconds_bucket", r#"verb="POST" le="1.25""#, None),
            (&apiserver, "apiserver_client_certificate_expiration_seconds_count", "", None),
            (&apiserver, "apiserver_client_certificate_expiration_seconds_bucket", r#"le="604800""#, Some(0.0)),
            (&kubelet, "kubelet_node_name", r#"node="node-2""#, Some(1.0)),
            (&kubelet, "kubelet_running_pods", "", Some(2.0)),
            (&kubelet, "kubelet_running_containers", r#"container_state="running""#, Some(2.0)),
            (&kubelet, "kubelet_pod_start_duration_seconds_bucket", r#"le="3600""#, Some(2.0)),
            (&kubelet, "kubelet_pod_worker_duration_seconds_count", r#"operation_type="create""#, Some(2.0)),
            (&kubelet, "kubelet_runtime_operations_total", "", None),
            (&kubelet, "kubelet_cgroup_manager_duration_seconds_count", r#"operation_type="create""#, None),
            (&kubelet, "kubelet_pleg_relist_duration_seconds_count", "", None),
            (&kubelet, "kubelet_pleg_relist_interval_seconds_count", "", None),
            // Each Pod has a volume for its service account token.
            (&kubelet, "volume_manager_total_volumes", r#"state="actual_state_of_world""#, Some(2.0)),
            (&kubelet, "storage_operation_duration_seconds_count", r#"operation_name="volume_mount""#, None),
            (&kubelet, "rest_client_requests_total", r#"code="200" method="GET""#, None),
            (&kubelet, "kubernetes_healthcheck", r#"name="ping" type="readyz""#, Some(2.0)),
            (&scheduler, "scheduler_scheduling_attempt_duration_seconds_count", r#"result="scheduled""#, Some(2.0)),
            (&scheduler, "rest_client_request_duration_seconds_count", r#"verb="POST""#, None),
        ] {
            let total = sum(text, name, labels);
            let is_right = total.is_some_and(|total| expected.map_or(total > 0.0, |expected| total == expected));
            ensure!(is_right, "{name} with {labels} is {total:?}, not {expected:?}");
        }
        Ok(())
    })
}

/// The sum of a metric's series that have these space-separated labels, if there are any.
fn sum(text: &str, name: &str, labels: &str) -> Option<f64> {
    let series = text.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
    let series = series.filter(|line| labels.split(' ').all(|label| line.contains(label)));
    series.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).reduce(|a: f64, b| a + b)
}

/// Waits until the rows of `kubectl top` match.
fn wait_for_top(cluster: &Cluster, arguments: &str, pattern: &str) -> anyhow::Result<()> {
    let pattern = regex::Regex::new(pattern)?;
    poll::until(&format!("kubectl top {arguments}"), LONG_TIMEOUT, || {
        let rows = cluster.kubectl(&format!("top {arguments} --no-headers"))?.ok()?;
        ensure!(pattern.is_match(&rows), "{rows}");
        Ok(())
    })
}

/// A certificate signed by the cluster CA, even for `system:masters`, is not accepted as a front proxy's.
fn check_only_front_proxy_connects(cluster: &Cluster) -> anyhow::Result<()> {
    let slice = cluster.kubectl("get endpointslice trireme-metrics-server -n kube-system -o json")?.json()?;
    let address = slice["endpoints"][0]["addresses"][0].as_str().context("address")?;
    let certificate = cluster.state().join("pki/apiserver-kubelet-client");
    let arguments = [
        "get",
        "--raw=/apis/metrics.k8s.io/v1/nodes",
        &format!("--server=https://{address}:{}", cluster.port("metrics-server")?),
        "--tls-server-name=trireme-metrics-server.kube-system.svc",
        &format!("--client-certificate={}.crt", certificate.display()),
        &format!("--client-key={}.key", certificate.display()),
    ];
    let rejected = cluster.kubectl_with(&arguments, "")?;
    assert!(rejected.stderr.contains("(Unauthorized)"), "{rejected:?}");
    Ok(())
}

#[test]
fn the_server_yields_to_another_and_unregisters_when_disabled() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,apiserver,containerd,metrics-server"))?;
    assert_eq!(backends(&cluster)?, ["trireme-metrics-server"; 2]);
    cluster.kill("metrics-server")?;
    let mut up = Command::new(trireme_testkit::trireme_binary()?);
    up.args(["up", "--only=store,apiserver", "--no-metrics-server", "--state-dir"]).arg(cluster.state());
    kubectl::run(up, "")?.ok()?;
    assert!(backends(&cluster)?.is_empty());
    assert!(!cluster.processes()?.contains(&"metrics-server".to_owned()));

    cluster.start()?;
    let take_over = r#"{"spec":{"service":{"name":"metrics-server"}}}"#;
    cluster.kubectl(&format!("patch apiservice v1beta1.metrics.k8s.io --type merge -p {take_over}"))?.ok()?;
    poll::until("the built-in server withdraws", LONG_TIMEOUT, || {
        let backends = backends(&cluster)?;
        ensure!(backends == ["metrics-server"], "{backends:?}");
        Ok(())
    })?;
    cluster.stop()?;
    cluster.start()?;
    assert_eq!(backends(&cluster)?, ["metrics-server"]);
    Ok(())
}

/// The Service of each aggregated API.
fn backends(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let names = cluster.kubectl("get apiservices -o jsonpath={.items[*].spec.service.name}")?.ok()?;
    Ok(names.split_whitespace().map(str::to_owned).collect())
}
