//! The first lesson of a course on Kubernetes.

use crate::cluster::{Cluster, Release};

const SCHEDULER: &str = "kube-scheduler-formation-control-plane";
const MANIFEST: &str = "/etc/kubernetes/manifests/kube-scheduler.yaml";

#[test]
fn the_cluster_has_kubeadms_layout() -> anyhow::Result<()> {
    let nodes = "nodes: [{role: control-plane}, {role: worker}, {role: worker}]";
    let cluster = Cluster::create(Release::Current, "formation", nodes)?;
    let roles =
        "formation-control-plane Ready control-plane\nformation-worker Ready <none>\nformation-worker2 Ready <none>";
    cluster.until("kubectl get nodes -o wide | awk '{print $1, $2, $3}'", roles)?;
    let ready = "kubectl get pods -n kube-system -L component,k8s-app | awk '$2 == \"1/1\" {print $NF}' | sort | uniq -c | xargs";
    let expected =
        "1 etcd 3 kindnet 1 kube-apiserver 1 kube-controller-manager 2 kube-dns 3 kube-proxy 1 kube-scheduler";
    cluster.until(ready, expected)?;
    assert_eq!(cluster.run("kubectl get pods -n kube-system -o name | wc -l")?, "12");
    cluster.until("docker exec formation-worker crictl ps", "kube-proxy")?;

    cluster.until("kubectl version", "Server Version: v1.37.2+trireme.")?;
    cluster.until("kubectl get node formation-worker", "v1.37.2+trireme.")?;
    cluster.until("docker exec formation-worker crictl inspecti registry.k8s.io/kube-proxy:v1.37.2", "\"Trireme\"")?;

    let container = "docker exec formation-control-plane crictl ps --quiet --name kube-scheduler";
    let before = cluster.run(container)?;
    cluster.run(&format!("kubectl delete pod -n kube-system {SCHEDULER}"))?;
    cluster.until(&format!("kubectl get pod -n kube-system {SCHEDULER}"), "Running")?;
    assert_eq!(cluster.run(container)?, before);

    cluster.run(&format!("docker exec formation-control-plane mv {MANIFEST} /tmp"))?;
    cluster.until(&format!("echo \"[$({container})]\""), "[]")?;
    cluster.run("kubectl apply -f web.yaml")?;
    cluster.until("trireme why deployment/web || true", "SchedulerNotRunning")?;
    assert_eq!(cluster.run("kubectl get pods -o jsonpath={..phase}")?, "Pending Pending");
    cluster.run(&format!("docker exec formation-control-plane mv /tmp/kube-scheduler.yaml {MANIFEST}"))?;
    cluster.serves_example()?;

    // The new API server starts without one, and only after the old one has released its port.
    let edit = "sed -i '/- kube-apiserver$/a\\    - --event-ttl=2h' /etc/kubernetes/manifests/kube-apiserver.yaml";
    cluster.run(&format!("docker exec formation-control-plane {edit}"))?;
    let server = "kubectl get pod -n kube-system kube-apiserver-formation-control-plane --request-timeout=10s";
    cluster.until(
        &format!("{server} -o 'jsonpath={{..command[1]}} {{..ready}} {{..restartCount}}'"),
        "--event-ttl=2h true 0",
    )?;

    cluster.run("kind export logs logs")?;
    cluster.until("cat logs/formation-worker/kubelet.log", "starting kubelet")
}
