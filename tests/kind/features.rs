//! Trireme's own commands, and the cluster's data across a restart.

use crate::cluster::{Cluster, Release};

const CLAIM_AND_POD: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  containers: [{name: echo, image: 'trireme.local/echo:1', volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
";

#[test]
fn triremes_commands_need_no_setup() -> anyhow::Result<()> {
    let cluster = Cluster::create(Release::Current, "tools", "")?;
    cluster.until("kubectl rollout status -n kube-system deployment/coredns --timeout=20s", "successfully")?;
    cluster.run("trireme test checkpoint empty && kubectl apply -f web.yaml")?;
    cluster.serves_example()?;
    for trireme in ["trireme", "docker exec tools-control-plane trireme"] {
        cluster.until(&format!("{trireme} history deployment/web"), "kubernetes-admin")?;
        cluster.until(&format!("{trireme} audit --resource deployments"), "kubernetes-admin")?;
        for span in ["reconcile deployment", "schedule", "sync pod", "sync rules"] {
            cluster.until(&format!("{trireme} trace deployment/web -o json"), span)?;
        }
        cluster.until(&format!("{trireme} why --all-namespaces --exit-code"), "")?;
    }
    let console = "timeout 10 trireme console --port 18001 --no-open >link &
        curl --silent --retry 5 --retry-connrefused --retry-delay 1 http://127.0.0.1:18001/; kill $!";
    cluster.until(console, "<title>")?;

    cluster.run("trireme test reset empty")?;
    assert_eq!(cluster.run("kubectl get deployments -o name")?, "");
    cluster.run("kubectl apply -f web.yaml")?;
    cluster.serves_example()
}

#[test]
fn nodes_that_start_again_with_other_addresses_keep_their_data() -> anyhow::Result<()> {
    let cluster = Cluster::create(Release::Current, "again", "nodes: [{role: control-plane}, {role: worker}]")?;
    cluster.pipe(CLAIM_AND_POD, "kubectl apply -f - -f web.yaml")?;
    cluster.until("kubectl exec writer -- /echo write /data/file kept", "")?;
    assert_eq!(cluster.run("kubectl get pv -o jsonpath={..storageClassName}")?, "standard");

    // Docker assigns the lowest free address, so the nodes swap theirs.
    let by_address = "kubectl get nodes --sort-by=.status.addresses[0].address -o name | cut -d/ -f2";
    let swapped = cluster.run(&format!("{by_address} | tac | xargs"))?;
    cluster.run(&format!("docker stop {swapped} && docker start {swapped}"))?;
    cluster.until(&format!("{by_address} | xargs"), &swapped)?;
    cluster.until("kubectl exec writer -- /echo cat /data/file", "kept")?;
    cluster.serves_example()?;
    cluster.until("trireme history pod/writer", "kubernetes-admin")?;

    cluster.run("kubectl delete pod/writer pvc/data")?;
    cluster.until("echo \"[$(docker exec again-worker ls /var/local-path-provisioner)]\"", "[]")
}
