//! Several nodes in the control plane, which kubeadm joins to the store as it would to etcd.

use crate::cluster::{Cluster, Release};

#[test]
fn the_cluster_outlives_its_first_node() -> anyhow::Result<()> {
    let nodes = "nodes: [{role: control-plane}, {role: control-plane}, {role: control-plane}, {role: worker}]";
    let cluster = Cluster::create(Release::Old, "three", nodes)?;
    cluster.until("kubectl get pods -n kube-system -l tier=control-plane | grep -c 1/1", "12")?;
    cluster.run("kubectl create configmap before")?;
    cluster.until("trireme history configmap/before", "kubernetes-admin")?;
    cluster.run("docker stop three-control-plane")?;
    cluster.until("kubectl apply -f web.yaml --request-timeout=10s", "service/web")?;
    cluster.until("kubectl rollout status deployment/web --timeout=20s", "successfully")?;
    cluster.until("kubectl get configmaps", "before")
}
