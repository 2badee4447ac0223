//! Stops and removes a node's Pods through its runtime, which also releases their addresses and links.

use std::{collections::HashMap, path::Path, time::Duration};

use anyhow::Context as _;
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint, Uri};
use trireme_proto::runtime::v1::{
    Container, ContainerFilter, ContainerState, ContainerStateValue, ListContainersRequest, ListPodSandboxRequest,
    RemovePodSandboxRequest, StopContainerRequest, StopPodSandboxRequest, VersionRequest,
    runtime_service_client::RuntimeServiceClient,
};

/// How long a container may take to end after SIGTERM, whatever its Pod gives it: someone waits.
pub(crate) const GRACE: Duration = Duration::from_secs(10);
/// The annotation of a container with what its Pod gives it, in seconds: the kubelet's, as upstream has it.
const OWN_GRACE: &str = "io.kubernetes.pod.terminationGracePeriod";
/// How long the runtime may take besides to stop one Pod, and to say which there are.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How often a Pod that can't be removed yet is stopped and removed again, and how soon.
const TRIES: u32 = 10;
const PAUSE: Duration = Duration::from_millis(200);
/// The largest answer: annotations of many Pods are long. As the kubelet takes it.
const LARGEST: usize = 16 << 20;

/// Checks that the runtime's CRI service has finished starting and responds.
pub(crate) async fn ping(socket: &Path) -> anyhow::Result<()> {
    connect(socket).await?.version(VersionRequest::default()).await?;
    Ok(())
}

/// Stops and removes every Pod of the runtime behind `socket`, all at once. Containers are asked to end first: with its
/// sandbox, a runtime kills them. Images stay.
///
/// # Errors
/// The runtime does not answer, or cannot end a Pod.
pub(crate) fn remove_pods(socket: &Path) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let listed = async {
            let client = connect(socket).await?;
            let pods = client.clone().list_pod_sandbox(ListPodSandboxRequest::default()).await?;
            let state = Some(ContainerStateValue { state: ContainerState::ContainerRunning.into() });
            let running = ListContainersRequest { filter: Some(ContainerFilter { state, ..Default::default() }) };
            let running = client.clone().list_containers(running).await?.into_inner().containers;
            anyhow::Ok((client, pods.into_inner().items, running))
        };
        let listed = tokio::time::timeout(TIMEOUT, listed).await;
        let (client, pods, running) = listed
            .with_context(|| format!("no response within {} s", TIMEOUT.as_secs()))
            .flatten()
            .with_context(|| socket.display().to_string())?;
        let mut containers: HashMap<String, Vec<Container>> = HashMap::new();
        for container in running {
            containers.entry(container.pod_sandbox_id.clone()).or_default().push(container);
        }
        let ended = pods.into_iter().map(|pod| {
            let its = containers.remove(&pod.id).unwrap_or_default();
            remove(client.clone(), pod.id, its)
        });
        // One that does not end keeps no other from it.
        futures::future::join_all(ended).await.into_iter().collect()
    })
}

async fn remove(
    mut client: RuntimeServiceClient<Channel>,
    id: String,
    containers: Vec<Container>,
) -> anyhow::Result<()> {
    let ended = async {
        let stopped = containers.into_iter().map(|container| {
            let (mut client, timeout) = (client.clone(), grace(&container.annotations));
            async move { client.stop_container(StopContainerRequest { container_id: container.id, timeout }).await }
        });
        // What is left of one that could not be stopped ends with the sandbox.
        let _left = futures::future::join_all(stopped).await;
        let mut tries = TRIES;
        loop {
            client.stop_pod_sandbox(StopPodSandboxRequest { pod_sandbox_id: id.clone() }).await?;
            match client.remove_pod_sandbox(RemovePodSandboxRequest { pod_sandbox_id: id.clone() }).await {
                // A container that was just being started when it was to stop runs now.
                Err(_) if tries > 0 => tries -= 1,
                removed => return removed,
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    let limit = GRACE + TIMEOUT;
    tokio::time::timeout(limit, ended)
        .await
        .with_context(|| format!("sandbox {id} did not stop in {} s", limit.as_secs()))?
        .with_context(|| format!("sandbox {id}"))?;
    Ok(())
}

/// How many seconds a container is given.
fn grace(annotations: &HashMap<String, String>) -> i64 {
    let most = GRACE.as_secs().cast_signed();
    annotations.get(OWN_GRACE).and_then(|own| own.parse().ok()).map_or(most, |own: i64| own.clamp(0, most))
}

async fn connect(socket: &Path) -> anyhow::Result<RuntimeServiceClient<Channel>> {
    let path = socket.to_owned();
    // The address is never looked at: the connector dials the socket.
    let channel = Endpoint::from_static("http://cri.localhost")
        .connect_with_connector(tower::service_fn(move |_: Uri| {
            let path = path.clone();
            async move { UnixStream::connect(path).await.map(TokioIo::new) }
        }))
        .await?;
    Ok(RuntimeServiceClient::new(channel).max_decoding_message_size(LARGEST))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_has_the_time_of_its_pod_up_to_ours() {
        let given = |own: &str| grace(&HashMap::from([(OWN_GRACE.to_owned(), own.to_owned())]));
        assert_eq!(["0", "5", "30", "-1", "x"].map(given), [0, 5, 10, 0, 10]);
        assert_eq!(grace(&HashMap::new()), 10);
    }
}
