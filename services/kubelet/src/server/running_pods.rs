//! `/runningpods`: the Pods that run according to the container runtime, with only their identity and containers.

use k8s_openapi::List;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use trireme_proto::runtime::v1 as pb;

pub(super) fn list(sandboxes: &[pb::PodSandbox], containers: &[pb::Container]) -> List<Pod> {
    let pod = |sandbox: &pb::PodSandbox| {
        let is_running =
            |c: &&pb::Container| c.pod_sandbox_id == sandbox.id && c.state() == pb::ContainerState::ContainerRunning;
        let containers: Vec<_> = containers.iter().filter(is_running).map(container).collect();
        if containers.is_empty() && sandbox.state() != pb::PodSandboxState::SandboxReady {
            return None;
        }
        let pb::PodSandboxMetadata { name, namespace, uid, .. } = sandbox.metadata.clone()?;
        let metadata =
            ObjectMeta { name: Some(name), namespace: Some(namespace), uid: Some(uid), ..ObjectMeta::default() };
        Some(Pod { metadata, spec: Some(PodSpec { containers, ..PodSpec::default() }), status: None })
    };
    List { items: sandboxes.iter().filter_map(pod).collect(), metadata: Default::default() }
}

fn container(container: &pb::Container) -> Container {
    Container {
        name: container.metadata.as_ref().map(|metadata| metadata.name.clone()).unwrap_or_default(),
        image: container.image.as_ref().map(|spec| spec.image.clone()),
        ..Container::default()
    }
}
