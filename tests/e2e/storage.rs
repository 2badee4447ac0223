//! Persistent volumes: the default StorageClass, and the protection of storage that is in use.

use std::fs;

use anyhow::ensure;
use trireme_testkit::{Cluster, Options, poll};

use crate::support::{DEFAULT, LONG_TIMEOUT, wait_for, wait_for_ready_pods, without_add_ons};

/// The volume and the claim have different classes, since a bound volume would be protected too.
const STORAGE: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], storageClassName: manual, resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {accessModes: [ReadWriteOnce], storageClassName: unclaimed, capacity: {storage: 1Gi}, hostPath: {path: /srv/disk}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata: {name: fast}
driverName: example.com
parameters: {iops: '100'}
";
/// Bound to a node that does not exist, so that only the test terminates it.
const CONSUMER_POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: user}
spec:
  nodeName: nowhere
  containers: [{name: c, image: c}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
";
/// A claim without a class, and a Pod that mounts it.
const READER: &str = include_str!("../fixtures/claim.yaml");
const IMMEDIATE: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: immediate}
provisioner: local-path.trireme.io
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: unsupported}
spec: {accessModes: [ReadWriteOnce], storageClassName: immediate, resources: {requests: {storage: 1Gi}}}
";

#[test]
fn a_claim_without_a_class_has_a_directory_until_it_is_deleted() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons(""))?;
    poll::until("the default ServiceAccount", LONG_TIMEOUT, || cluster.apply(READER))?;
    wait_for_ready_pods(&cluster, "app=reader", 1)?;
    let volume = cluster.kubectl("get pvc data -o jsonpath={.spec.volumeName}")?.ok()?;
    let directory = cluster.state().join("nodes/1/local-path").join(&volume);
    fs::write(directory.join("rows"), "42\n")?;
    let read = || cluster.kubectl("exec reader -- /echo cat /data/rows")?.ok();
    assert_eq!(read()?, "42\n");

    cluster.kubectl("delete pod reader")?.ok()?;
    cluster.kubectl("annotate storageclass local-path storageclass.kubernetes.io/is-default-class-")?.ok()?;
    cluster.stop()?;
    cluster.start()?;
    cluster.apply(READER)?;
    wait_for_ready_pods(&cluster, "app=reader", 1)?;
    assert_eq!(read()?, "42\n");
    let classes = cluster.kubectl("get storageclasses")?.ok()?;
    assert!(classes.contains("local-path") && !classes.contains("(default)"), "the edit was undone: {classes}");

    cluster.kubectl("delete pod/reader pvc/data")?.ok()?;
    wait_for_deletion(&cluster, "/api/v1/persistentvolumes", &volume)?;
    assert!(!directory.exists());

    cluster.apply(IMMEDIATE)?;
    wait_for(&cluster, "the rejection", |api| {
        let events = api.list(&format!("{DEFAULT}/events?fieldSelector=reason=ProvisioningFailed"))?;
        ensure!(events.iter().any(|event| event["involvedObject"]["name"] == "unsupported"), "{events:?}");
        Ok(())
    })
}

#[test]
fn a_claim_in_use_is_protected_from_deletion() -> anyhow::Result<()> {
    let cluster = Cluster::up(Options::new("--only store,nats,apiserver,controllers --nodes 0"))?;
    cluster.apply(STORAGE)?;
    poll::until("the default ServiceAccount", LONG_TIMEOUT, || cluster.apply(CONSUMER_POD))?;
    cluster.kubectl("delete pvc/data pv/disk volumeattributesclass/fast --wait=false")?.ok()?;
    wait_for_deletion(&cluster, "/api/v1/persistentvolumes", "disk")?;
    wait_for_deletion(&cluster, "/apis/storage.k8s.io/v1/volumeattributesclasses", "fast")?;
    let claim = cluster.kubectl("get pvc data -o json")?.json()?;
    assert!(claim["metadata"]["deletionTimestamp"].is_string(), "{claim}");
    assert_eq!(claim["metadata"]["finalizers"][0], "kubernetes.io/pvc-protection", "{claim}");
    cluster.kubectl("delete pod user --force --grace-period=0")?.ok()?;
    wait_for_deletion(&cluster, &format!("{DEFAULT}/persistentvolumeclaims"), "data")
}

fn wait_for_deletion(cluster: &Cluster, collection: &str, name: &str) -> anyhow::Result<()> {
    wait_for(cluster, &format!("{collection}/{name} is deleted"), |api| {
        let remaining = api.list(&format!("{collection}?fieldSelector=metadata.name={name}"))?;
        ensure!(remaining.is_empty(), "{remaining:?}");
        Ok(())
    })
}
