//! The control plane keeps working while Pod starts saturate the machine.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use trireme_testkit::{Cluster, Options, poll};
use trireme_tests::api::Api;

const PODS: usize = 200;
/// Log messages that show that a component's lease is at risk.
const LEASE_WARNINGS: [&str; 4] = ["failed to renew", "lost shard lease", "lost the leader lease", "lease expired"];

#[test]
fn starting_200_pods_at_once_loses_no_lease_and_fails_no_request() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--nodes 2 --controllers 2"))?;
    let log_offsets: Vec<_> = cluster.processes()?.into_iter().map(|name| (cluster.log(&name).len(), name)).collect();
    let errors_before = server_errors(&cluster)?;
    let done = AtomicBool::new(false);
    let requests = thread::scope(|scope| {
        let client = scope.spawn(|| {
            let mut count = 0;
            while !done.load(Ordering::Relaxed) {
                cluster.kubectl(&format!("create configmap probe-{count} --request-timeout=10s"))?.ok()?;
                count += 1;
                thread::sleep(Duration::from_millis(500));
            }
            anyhow::Ok(count)
        });
        let rollout = start_pods(&cluster);
        done.store(true, Ordering::Relaxed);
        rollout.and(client.join().expect("the client does not panic"))
    })?;
    ensure!(requests > 0);

    for (offset, process) in log_offsets {
        let log = cluster.log(&process);
        let warning = log[offset..].lines().find(|line| LEASE_WARNINGS.iter().any(|text| line.contains(text)));
        ensure!(warning.is_none(), "{process}: {warning:?}");
    }
    let events = cluster.kubectl("get events --all-namespaces --field-selector=reason=NodeNotReady -o name")?.ok()?;
    ensure!(events.is_empty(), "{events}");
    assert_eq!(server_errors(&cluster)?, errors_before);
    Ok(())
}

fn start_pods(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.kubectl(&format!("create deployment burst --image=trireme.local/pause:1 --replicas={PODS}"))?.ok()?;
    let api = Api::new(&cluster.kubeconfig())?;
    poll::until("all Pods to be ready", Duration::from_secs(420), || {
        let status = api.get("/apis/apps/v1/namespaces/default/deployments/burst")?["status"].take();
        ensure!(status["readyReplicas"] == PODS, "{status}");
        Ok(())
    })
}

/// The API server's counters of requests that it failed or shed.
fn server_errors(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let metrics = cluster.kubectl("get --raw /metrics")?.ok()?;
    let counters: Vec<&str> = metrics.lines().filter(|line| line.starts_with("apiserver_request_total{")).collect();
    counters.first().context("the API server counts no requests")?;
    let failed = counters.into_iter().filter(|line| line.contains("code=\"5") || line.contains("code=\"429"));
    let mut failed: Vec<String> = failed.map(str::to_owned).collect();
    failed.sort();
    Ok(failed)
}
