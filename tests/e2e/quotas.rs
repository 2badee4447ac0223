//! Resource quotas: charging, rejection and release, also for custom resources, and their effect on controllers that
//! create Pods.

use anyhow::bail;
use serde_json::{Value, json};
use trireme_testkit::{Cluster, Options};

use crate::custom_resources::{CRD, OBJECT};
use crate::support::{DEFAULT, condition_status, wait_for};

const CRON_TABS: &str = "count/crontabs.stable.example.com";
const QUOTA: &str = "
apiVersion: v1
kind: ResourceQuota
metadata: {name: small}
spec: {hard: {count/crontabs.stable.example.com: '1', pods: '2', requests.cpu: '1'}}
";
const WEB: &str = "
apiVersion: v1
kind: ReplicationController
metadata: {name: web}
spec:
  replicas: 3
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: c, image: c, resources: {requests: {cpu: 100m}}}]}
";

#[test]
fn a_quota_tracks_usage_and_limits_controllers() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,nats,apiserver,controllers --nodes 0"))?;
    cluster.apply(CRD)?;
    cluster.kubectl("wait --for=condition=Established crd/crontabs.stable.example.com --timeout=120s")?.ok()?;
    cluster.apply(QUOTA)?;
    wait_for_usage(&cluster, json!({CRON_TABS: "0", "pods": "0", "requests.cpu": "0"}))?;

    cluster.apply(OBJECT)?;
    wait_for_usage(&cluster, json!({CRON_TABS: "1", "pods": "0", "requests.cpu": "0"}))?;
    let rejected = cluster.apply(&OBJECT.replace("name: mine", "name: other")).unwrap_err().to_string();
    let message =
        format!("exceeded quota: small, requested: {CRON_TABS}=1, used: {CRON_TABS}=1, limited: {CRON_TABS}=1");
    assert!(rejected.contains(&message), "{rejected}");
    cluster.kubectl("delete ct mine")?.ok()?;
    wait_for_usage(&cluster, json!({CRON_TABS: "0", "pods": "0", "requests.cpu": "0"}))?;

    cluster.apply(WEB)?;
    wait_for_usage(&cluster, json!({CRON_TABS: "0", "pods": "2", "requests.cpu": "200m"}))?;
    let wait_for_replica_failure = |expected: &str| {
        wait_for(&cluster, "the status reported by the controller", |api| {
            let web = api.get(&format!("{DEFAULT}/replicationcontrollers/web"))?;
            if web["status"]["replicas"] != 2 || condition_status(&web, "ReplicaFailure") != expected {
                bail!("{}", web["status"]);
            }
            Ok(())
        })
    };
    wait_for_replica_failure("True")?;
    cluster.kubectl("scale rc web --replicas=2")?.ok()?;
    wait_for_replica_failure("")?;
    cluster.kubectl("delete rc web")?.ok()?;
    wait_for_usage(&cluster, json!({CRON_TABS: "0", "pods": "0", "requests.cpu": "0"}))
}

/// Waits until the quota reports this usage.
fn wait_for_usage(cluster: &Cluster, expected: Value) -> anyhow::Result<()> {
    wait_for(cluster, &format!("used: {expected}"), |api| {
        let quota = api.get(&format!("{DEFAULT}/resourcequotas/small"))?;
        if quota["status"]["used"] != expected {
            bail!("{}", quota["status"]);
        }
        Ok(())
    })
}
