//! User-configured runtime handlers, selected through RuntimeClasses.

use anyhow::bail;
use trireme_testkit::{Cluster, Options, poll};

use crate::support::{LONG_TIMEOUT, wait_for_ready_pods};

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
    let cluster = Cluster::up(Options::new("--runtime-handler another=io.containerd.runc.v2"))?;
    cluster.apply(CLASSES)?;
    for class in ["second", "missing"] {
        poll::until("the default ServiceAccount", LONG_TIMEOUT, || cluster.apply(&pod(class)))?;
    }
    wait_for_ready_pods(&cluster, "class=second", 1)?;
    // The runtime receives the handler's name, not the class's.
    poll::until("the rejection", LONG_TIMEOUT, || {
        let events = cluster.kubectl("get events --field-selector involvedObject.name=missing")?.ok()?;
        if !events.contains("\"nobody\"") {
            bail!("{events}");
        }
        Ok(())
    })
}
