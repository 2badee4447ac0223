//! Jobs, StatefulSets, disruption budgets and volume binding.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use kube::{
    Api, ResourceExt as _,
    api::{ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams},
};
use serde_json::json;
use trireme_testkit::{Cluster, Options, poll};

use crate::support::{self, DEFAULT, LONG_TIMEOUT, wait_for, without_add_ons};

const APPLICATION: &str = "
{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {clusterIP: None, selector: {app: db}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: db, image: 'trireme.local/echo:1'}]}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: db}, spec: {maxUnavailable: 1, selector: {matchLabels: {app: db}}}}
";

const CLIENT: &str = "
apiVersion: batch/v1
kind: Job
metadata: {name: client}
spec:
  completions: 2
  completionMode: Indexed
  template:
    spec:
      restartPolicy: OnFailure
      containers: [{name: client, image: 'trireme.local/echo:1', args: [get, 'db-$(JOB_COMPLETION_INDEX).db:8080/']}]
";

#[test]
fn a_job_reaches_each_member_of_a_statefulset_and_a_drain_respects_its_budget() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons(""))?;
    let kubectl = |args: &str| cluster.kubectl(args)?.ok();
    cluster.apply(&format!("---{APPLICATION}"))?;
    kubectl("rollout status statefulset/db --timeout=120s")?;
    cluster.apply(CLIENT)?;
    kubectl("wait job/client --for=condition=Complete --timeout=120s")?;
    let logs = kubectl("logs --selector=job-name=client --tail=-1")?;
    assert!(logs.contains("pod: db-0") && logs.contains("pod: db-1"), "{logs}");

    kubectl("drain node-1 --pod-selector=apps.kubernetes.io/pod-index=1 --timeout=120s")?;
    // kubectl retries until its timeout, which may also expire before the first response.
    poll::until("the eviction to be rejected", LONG_TIMEOUT, || {
        let blocked = kubectl("drain node-1 --pod-selector=apps.kubernetes.io/pod-index=0 --timeout=2s").unwrap_err();
        ensure!(blocked.to_string().contains("would violate the pod's disruption budget"), "{blocked}");
        Ok(())
    })?;
    Ok(())
}

const JOB_AND_STATEFULSET: &str = "
apiVersion: batch/v1
kind: Job
metadata: {name: job}
spec:
  completions: 200
  parallelism: 10
  template: {spec: {restartPolicy: Never, containers: [{name: c, image: c}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: set}
spec:
  replicas: 3
  selector: {matchLabels: {app: set}}
  template: {metadata: {labels: {app: set}}, spec: {nodeName: simulated, containers: [{name: c, image: c}]}}
";

/// Simulates the kubelet, and a garbage collector that deletes each finished Pod immediately.
#[derive(Default)]
struct SimulatedNode {
    /// The UIDs of the Job's Pods.
    completed: BTreeSet<String>,
    /// The UID of the running Pod for each of the StatefulSet's Pod names.
    running: BTreeMap<String, String>,
    stopped: usize,
}

impl SimulatedNode {
    async fn sync(&mut self, pods: &Api<DynamicObject>) -> anyhow::Result<()> {
        for pod in pods.list(&ListParams::default()).await? {
            let (name, uid) = (pod.name_any(), pod.uid().unwrap());
            let report = async |status| {
                pods.patch_status(&name, &PatchParams::default(), &Patch::Merge(json!({"status": status}))).await
            };
            let remove = async || pods.delete(&name, &DeleteParams::default().grace_period(0)).await;
            if name.starts_with("job-") {
                if self.completed.insert(uid) {
                    report(json!({"phase": "Succeeded"})).await?;
                    remove().await?;
                }
                continue;
            }
            assert_eq!(*self.running.entry(name.clone()).or_insert(uid.clone()), uid, "two Pods run as {name}");
            if pod.metadata.deletion_timestamp.is_some() {
                self.running.remove(&name);
                self.stopped += 1;
                remove().await?;
            } else if pod.data["status"]["phase"] == "Pending" {
                report(json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]})).await?;
            }
        }
        Ok(())
    }
}

#[test]
fn killed_workers_count_each_completion_once_and_never_duplicate_an_ordinal() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new(
        "--only store,apiserver,controllers --nodes 0 --controllers 2 --set controllers.shards=4 \
         --set controllers.lease-duration=3s --set controllers.controllers=job,statefulset,serviceaccount",
    ))?;
    let runtime = tokio::runtime::Runtime::new()?;
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("", "v1", "Pod"));
    let pods = Api::default_namespaced_with(runtime.block_on(support::client(&cluster))?, &resource);
    cluster.apply(JOB_AND_STATEFULSET)?;

    let mut node = SimulatedNode::default();
    for target in [40, 80, 120, 160, 200] {
        cluster.kubectl(&format!("set image statefulset/set c=c:{target}"))?.ok()?;
        poll::until("more completions", LONG_TIMEOUT, || {
            runtime.block_on(node.sync(&pods)).unwrap();
            ensure!(node.completed.len() >= target, "{} of {target}", node.completed.len());
            Ok(())
        })?;
        cluster.kill("controllers")?;
        cluster.kill("controllers-2")?;
        cluster.start()?;
    }
    let job = wait_for(&cluster, "the Job to complete and the set to roll", |api| {
        runtime.block_on(node.sync(&pods)).unwrap();
        let job = api.get("/apis/batch/v1/namespaces/default/jobs/job")?;
        ensure!(support::condition_status(&job, "Complete") == "True" && node.stopped >= 3, "{}", job["status"]);
        Ok(job)
    })?;
    assert_eq!(
        json!([node.completed.len(), job["status"]["succeeded"], job["status"]["failed"]]),
        json!([200, 200, null])
    );
    Ok(())
}

/// More Pods than the scheduler has bind slots, each with a volume that must be provisioned.
const UNPROVISIONED: &str = "
apiVersion: v1
kind: Node
metadata: {name: simulated, labels: {kubernetes.io/hostname: simulated}}
status: {allocatable: {pods: '200'}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: slow}
provisioner: example.com/slow
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: set}
spec:
  replicas: 105
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: set}}
  template:
    metadata: {labels: {app: set}}
    spec:
      tolerations: [{operator: Exists}]
      containers: [{name: c, image: c}]
      volumes:
      - name: data
        ephemeral:
          volumeClaimTemplate:
            spec: {storageClassName: slow, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

const PROVISIONED_VOLUME: &str = "
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  storageClassName: slow
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  persistentVolumeReclaimPolicy: Delete
  csi: {driver: slow.example.com, volumeHandle: disk}
  claimRef: {namespace: default, name: set-7-data}
";

#[test]
fn pods_wait_for_their_provisioner_without_blocking_the_scheduler() -> anyhow::Result<()> {
    let cluster =
        Cluster::up(Options::new("--only store,apiserver,controllers,scheduler --nodes 0 --set controllers.shards=4"))?;
    let kubectl = |args: &str| cluster.kubectl(args)?.ok();
    cluster.apply(UNPROVISIONED)?;
    // This takes more than 400 writes.
    let api = trireme_tests::api::Api::new(&cluster.kubeconfig())?;
    poll::until("every claim to be handed to the provisioner", LONG_TIMEOUT * 3, || {
        let claims = api.list(&format!("{DEFAULT}/persistentvolumeclaims"))?;
        let handed_over = claims.iter().filter(|claim| {
            let annotations = &claim["metadata"]["annotations"];
            annotations["volume.kubernetes.io/selected-node"] == "simulated"
                && annotations["volume.kubernetes.io/storage-provisioner"] == "example.com/slow"
        });
        let count = handed_over.count();
        ensure!(count == 105, "{count} of 105");
        Ok(())
    })?;

    cluster.apply(PROVISIONED_VOLUME)?;
    kubectl("wait pod/set-7 --for=condition=PodScheduled --timeout=120s")?;
    assert_eq!(kubectl("get pods --field-selector=spec.nodeName=simulated -o name")?.trim(), "pod/set-7");

    kubectl("delete pod/set-7 --force")?;
    kubectl("wait pv/disk --for=jsonpath={.status.phase}=Released --timeout=120s")?;
    Ok(())
}
