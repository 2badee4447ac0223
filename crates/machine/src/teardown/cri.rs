//! Stops and removes a node's Pods through its runtime, which also releases their addresses and links.

use std::{collections::HashMap, path::Path, time::Duration};

use anyhow::Context as _;
use tonic::transport::Channel;
use trireme_proto::runtime::v1::{
    Container, ContainerFilter, ContainerState, ContainerStateValue, ListContainersRequest, ListPodSandboxRequest,
    RemovePodSandboxRequest, StopContainerRequest, StopPodSandboxRequest, runtime_service_client::RuntimeServiceClient,
};

/// How long a container may take to exit after SIGTERM, whatever its Pod's grace period, since the user is waiting.
pub const MAX_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The kubelet's container annotation with the Pod's grace period in seconds, as upstream sets it.
const GRACE_PERIOD_ANNOTATION: &str = "io.kubernetes.pod.terminationGracePeriod";
/// The additional timeout for the runtime to stop one Pod, and to list the Pods.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The additional timeout for each Pod of the node, since they are stopped at once and share the CPUs.
const TIMEOUT_PER_POD: Duration = Duration::from_secs(1);
/// How many times stopping and removing a Pod is retried, and the delay between attempts.
const MAX_RETRIES: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The maximum response size, as in the kubelet. The annotations of many Pods can be large.
const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// Concurrently stops and removes every Pod of the runtime at `socket`. Containers are stopped gracefully first, since
/// stopping a sandbox kills them. Images are retained.
///
/// # Errors
/// The runtime does not respond, or cannot stop a Pod.
pub fn remove_pods(socket: &Path) -> anyhow::Result<()> {
    crate::runtime()?.block_on(async {
        let listing = async {
            let client = connect(socket);
            let pods = client.clone().list_pod_sandbox(ListPodSandboxRequest::default()).await?;
            let state = Some(ContainerStateValue { state: ContainerState::ContainerRunning.into() });
            let running = ListContainersRequest { filter: Some(ContainerFilter { state, ..Default::default() }) };
            let running = client.clone().list_containers(running).await?.into_inner().containers;
            anyhow::Ok((client, pods.into_inner().items, running))
        };
        let listing = tokio::time::timeout(TIMEOUT, listing).await;
        let (client, pods, running) = listing
            .with_context(|| format!("no response within {} s", TIMEOUT.as_secs()))
            .flatten()
            .with_context(|| socket.display().to_string())?;
        let mut containers: HashMap<String, Vec<Container>> = HashMap::new();
        for container in running {
            containers.entry(container.pod_sandbox_id.clone()).or_default().push(container);
        }
        let timeout = MAX_GRACE_PERIOD + TIMEOUT + TIMEOUT_PER_POD.mul_f64(pods.len() as f64);
        let stops = pods.into_iter().map(|pod| {
            let pod_containers = containers.remove(&pod.id).unwrap_or_default();
            remove_pod(client.clone(), pod.id, pod_containers, timeout)
        });
        // A Pod that fails to stop does not block the others.
        futures::future::join_all(stops).await.into_iter().collect()
    })
}

async fn remove_pod(
    mut client: RuntimeServiceClient<Channel>,
    id: String,
    containers: Vec<Container>,
    timeout: Duration,
) -> anyhow::Result<()> {
    let stopping = async {
        let stops = containers.into_iter().map(|container| {
            let (mut client, timeout) = (client.clone(), grace_seconds(&container.annotations));
            async move { client.stop_container(StopContainerRequest { container_id: container.id, timeout }).await }
        });
        // A container that could not be stopped is killed with the sandbox.
        let _results = futures::future::join_all(stops).await;
        retry(async || {
            client.stop_pod_sandbox(StopPodSandboxRequest { pod_sandbox_id: id.clone() }).await?;
            client.remove_pod_sandbox(RemovePodSandboxRequest { pod_sandbox_id: id.clone() }).await
        })
        .await
    };
    tokio::time::timeout(timeout, stopping)
        .await
        .with_context(|| format!("sandbox {id} did not stop in {} s", timeout.as_secs()))?
        .with_context(|| format!("sandbox {id}"))?;
    Ok(())
}

/// Stopping a sandbox fails if its shim exits at that moment, and removing it fails if a container that was starting is
/// now running. Both requests are idempotent.
async fn retry<T>(mut attempt: impl AsyncFnMut() -> tonic::Result<T>) -> tonic::Result<T> {
    for _ in 0..MAX_RETRIES {
        if let Ok(response) = attempt().await {
            return Ok(response);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    attempt().await
}

/// A container's grace period in seconds.
fn grace_seconds(annotations: &HashMap<String, String>) -> i64 {
    let max_seconds = MAX_GRACE_PERIOD.as_secs().cast_signed();
    annotations
        .get(GRACE_PERIOD_ANNOTATION)
        .and_then(|seconds| seconds.parse().ok())
        .map_or(max_seconds, |seconds: i64| seconds.clamp(0, max_seconds))
}

fn connect(socket: &Path) -> RuntimeServiceClient<Channel> {
    crate::process::probe::connect_cri(socket).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_passing_error_is_retried_and_a_lasting_one_is_returned() {
        let closed = || Err(tonic::Status::unknown("ttrpc: closed"));
        let mut responses = vec![Ok(()), closed(), closed()];
        retry(async || responses.pop().unwrap()).await.unwrap();
        assert_eq!(retry(async || closed()).await.unwrap_err().message(), "ttrpc: closed");
    }

    #[test]
    fn the_pods_grace_period_is_capped() {
        let grace_for =
            |seconds: &str| grace_seconds(&HashMap::from([(GRACE_PERIOD_ANNOTATION.to_owned(), seconds.to_owned())]));
        assert_eq!(["0", "5", "30", "-1", "x"].map(grace_for), [0, 5, 10, 0, 10]);
        assert_eq!(grace_seconds(&HashMap::new()), 10);
    }
}
