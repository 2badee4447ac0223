//! User-configured runtime handlers, selected through RuntimeClasses.

use trireme_testkit::{Cluster, poll};

use crate::support::{LONG_TIMEOUT, wait_for_event, wait_for_ready_pods, without_add_ons};

const CLASSES: &str = "
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: second}
handler: another
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: missing}
handler: nobody
";

fn pod(class: &str) -> String {
    format!(
        "
apiVersion: v1
kind: Pod
metadata: {{name: {class}, labels: {{class: {class}}}}}
spec:
  runtimeClassName: {class}
  containers: [{{name: echo, image: 'trireme.local/echo:1'}}]
"
    )
}

#[test]
fn a_runtime_class_is_run_by_its_handler() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons("--runtime-handler another=io.containerd.runc.v2"))?;
    cluster.apply(CLASSES)?;
    for class in ["second", "missing"] {
        poll::until("the default ServiceAccount", LONG_TIMEOUT, || cluster.apply(&pod(class)))?;
    }
    wait_for_ready_pods(&cluster, "class=second", 1)?;
    // The runtime receives the handler's name, not the class's.
    wait_for_event(&cluster, "missing", "\"nobody\"")
}
