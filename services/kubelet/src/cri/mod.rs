//! The container runtime, over CRI v1 on a Unix socket.
//!
//! [`Cri`] is the client. Each call has a timeout, and calls that change something open a child span of the sync
//! (`cri.RunPodSandbox`, …). [`state`] reads a Pod's state, and [`names`] has the labels that identify its containers.

pub(crate) mod names;
pub(crate) mod state;
mod transport;

pub(crate) use transport::traced_request;

use crate::error::{Error, Result};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::Notify;
use tonic::{Response, Status};
use tracing::Instrument as _;
use transport::Services;
use trireme_proto::runtime::v1 as pb;
use trireme_telemetry::SpanExt as _;
use trireme_telemetry::attributes::{CONTAINER, IMAGE, RPC_METHOD};

/// The default timeout of a call (upstream's `runtimeRequestTimeout`).
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout of a pull, which may be slow. Deleting the Pod cancels it.
const PULL_TIMEOUT: Duration = Duration::from_secs(3600);

/// A CRI client. Cheap to clone; reconnects automatically after the runtime restarts.
#[derive(Clone)]
pub(crate) struct Cri {
    services: Services,
    identity: Arc<Identity>,
    pub(crate) activity: Arc<Activity>,
}

/// What is known of changes in the runtime without listing it.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// Notified after each call that changes something, each event, and the end of the events.
    pub(crate) changed: Notify,
    /// Whether a stream of events is open, and has delivered one.
    pub(crate) has_events: AtomicBool,
}

/// The name and version of a runtime.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    /// Such as `containerd`: the scheme of container ids.
    pub(crate) name: String,
    /// Such as `1.6.20`.
    pub(crate) version: String,
}

impl Identity {
    /// Fails if this is one of the listed runtimes, and older than its first release with these features.
    pub(crate) fn require(&self, features: &str, first_releases: &[(&str, (u32, u32))]) -> Result<()> {
        let Self { name, version, .. } = self;
        let Some(&(_, (major, minor))) = first_releases.iter().find(|(candidate, _)| candidate == name) else {
            return Ok(());
        };
        let mut numbers = version.trim_start_matches('v').split('.').map_while(|number| number.parse::<u32>().ok());
        if numbers.next().zip(numbers.next()).is_some_and(|release| release < (major, minor)) {
            let message = format!("{features} need {name} {major}.{minor} or later, but this node runs {version}");
            return Err(Error::Pod(message));
        }
        Ok(())
    }
}

impl Identity {
    fn from_response(response: pb::VersionResponse) -> Self {
        Self { name: response.runtime_name, version: response.runtime_version }
    }

    /// Whether it may have an event stream. containerd before 1.7 has none, and logs an error for each request.
    pub(crate) fn may_support_events(&self) -> bool {
        let mut numbers = self.version.trim_start_matches('v').split('.').map(|part| part.parse::<u32>().ok());
        match (self.name.as_str(), numbers.next().flatten(), numbers.next().flatten()) {
            ("containerd", Some(major), Some(minor)) => (major, minor) >= (1, 7),
            _ => true,
        }
    }
}

impl Cri {
    /// Like [`Cri::connect`], but waits for a runtime that is still starting. One without CRI v1 is rejected at once.
    pub(crate) async fn wait_for(endpoint: &str, timeout: Duration) -> Result<Self> {
        let deadline = tokio::time::Instant::now() + timeout;
        loop {
            match Self::connect(endpoint).await {
                Err(Error::Runtime { is_permanent: false, reason, .. }) if tokio::time::Instant::now() < deadline => {
                    tracing::debug!(endpoint, reason, "waiting for the container runtime");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Connects, and checks that the runtime serves CRI v1.
    pub(crate) async fn connect(endpoint: &str) -> Result<Self> {
        let services = Services::new(endpoint)?;
        let unavailable =
            |reason: String| Error::Runtime { endpoint: endpoint.to_owned(), reason, is_permanent: false };
        let version = pb::VersionRequest { version: "0.1.0".into() };
        let response = tokio::time::timeout(Duration::from_secs(10), services.runtime().version(version))
            .await
            .map_err(|_| unavailable("no response".into()))?
            .map_err(|status| match status.code() {
                tonic::Code::Unimplemented => Error::Runtime {
                    endpoint: endpoint.to_owned(),
                    reason: "it does not serve runtime.v1.RuntimeService".into(),
                    is_permanent: true,
                },
                _ => unavailable(transport::root_cause(&status)),
            })?
            .into_inner();
        Ok(Self { services, identity: Arc::new(Identity::from_response(response)), activity: Arc::default() })
    }

    /// A client whose runtime is unavailable.
    #[cfg(test)]
    pub(crate) fn unavailable() -> Self {
        let services = Services::new("unix:///run/no-runtime-is-here.sock").expect("valid socket path");
        Self {
            services,
            identity: Arc::new(Identity { name: "absent".into(), version: "0".into() }),
            activity: Arc::default(),
        }
    }

    /// Name and version of the runtime.
    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Queries the runtime for its current name and version.
    pub(crate) async fn version(&self) -> Result<Identity> {
        let request = pb::VersionRequest { version: "0.1.0".into() };
        let call = async { self.services.runtime().version(request).await };
        Ok(Identity::from_response(self.call("Version", Duration::from_secs(10), call).await?))
    }

    async fn call<T, F>(&self, method: &'static str, timeout: Duration, future: F) -> Result<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let started = std::time::Instant::now();
        let response = match tokio::time::timeout(timeout, future).await {
            Ok(response) => response.map(Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded(format!("{method}: no response within {} s", timeout.as_secs()))),
        };
        metrics::counter!("kubelet_runtime_operations_total", "operation_type" => method).increment(1);
        metrics::histogram!("kubelet_runtime_operations_duration_seconds", "operation_type" => method)
            .record(started.elapsed().as_secs_f64());
        if let Err(status) = &response {
            metrics::counter!("kubelet_runtime_operations_errors_total", "operation_type" => method).increment(1);
            tracing::debug!(method, code = ?status.code(), message = status.message(), "CRI call failed");
        }
        response.map_err(|status| Error::Cri { call: method, status: Box::new(status) })
    }

    /// Like [`Cri::call`], in a span of its own. Used for mutating calls.
    async fn call_traced<T, F>(
        &self,
        method: &'static str,
        timeout: Duration,
        span: tracing::Span,
        future: F,
    ) -> Result<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        span.attribute(RPC_METHOD, method);
        let response = self.call(method, timeout, future).instrument(span.clone()).await;
        self.activity.changed.notify_one();
        if let Err(error) = &response {
            span.fail(error.to_string());
        }
        response
    }

    /// Conditions `RuntimeReady` and `NetworkReady`.
    pub(crate) async fn status(&self) -> Result<pb::StatusResponse> {
        let request = pb::StatusRequest { verbose: false };
        self.call("Status", Duration::from_secs(10), async { self.services.runtime().status(request).await }).await
    }

    /// The runtime's cgroup driver, if it reports one (containerd 2, CRI-O 1.28).
    pub(crate) async fn cgroup_driver(&self) -> Option<pb::CgroupDriver> {
        let call = async { self.services.runtime().runtime_config(pb::RuntimeConfigRequest {}).await };
        let timed_out = |_| Err(Status::deadline_exceeded("no response"));
        match tokio::time::timeout(CALL_TIMEOUT, call).await.unwrap_or_else(timed_out) {
            Ok(response) => Some(response.into_inner().linux?.cgroup_driver()),
            Err(status) if status.code() == tonic::Code::Unimplemented => None,
            Err(status) => {
                tracing::warn!(error = %status, "failed to get the runtime's cgroup driver; using the configured one");
                None
            }
        }
    }

    /// Starts a sandbox and returns its ID.
    pub(crate) async fn run_pod_sandbox(&self, config: pb::PodSandboxConfig, handler: &str) -> Result<String> {
        let request = pb::RunPodSandboxRequest { config: Some(config), runtime_handler: handler.to_owned() };
        let span = transport::span("cri.RunPodSandbox");
        let call = async { self.services.runtime().run_pod_sandbox(transport::traced_request(request)).await };
        Ok(self.call_traced("RunPodSandbox", CALL_TIMEOUT * 2, span, call).await?.pod_sandbox_id)
    }

    /// Stops a sandbox's containers and releases its network.
    pub(crate) async fn stop_pod_sandbox(&self, id: &str) -> Result<()> {
        let request = pb::StopPodSandboxRequest { pod_sandbox_id: id.to_owned() };
        let span = transport::span("cri.StopPodSandbox");
        let call = async { self.services.runtime().stop_pod_sandbox(transport::traced_request(request)).await };
        self.call_traced("StopPodSandbox", CALL_TIMEOUT, span, call).await.map(|_| ())
    }

    /// Removes a sandbox and its containers.
    pub(crate) async fn remove_pod_sandbox(&self, id: &str) -> Result<()> {
        let request = pb::RemovePodSandboxRequest { pod_sandbox_id: id.to_owned() };
        let span = transport::span("cri.RemovePodSandbox");
        let call = async { self.services.runtime().remove_pod_sandbox(transport::traced_request(request)).await };
        self.call_traced("RemovePodSandbox", CALL_TIMEOUT, span, call).await.map(|_| ())
    }

    /// Lists the sandboxes of one Pod, or of all Pods.
    pub(crate) async fn list_pod_sandboxes(&self, pod_uid: Option<&str>) -> Result<Vec<pb::PodSandbox>> {
        let filter = pod_uid
            .map(|uid| pb::PodSandboxFilter { label_selector: names::pod_selector(uid), ..Default::default() })
            .unwrap_or_default();
        let request = pb::ListPodSandboxRequest { filter: Some(filter) };
        let call = async { self.services.runtime().list_pod_sandbox(request).await };
        Ok(self.call("ListPodSandbox", CALL_TIMEOUT, call).await?.items)
    }

    /// One sandbox, with its addresses.
    pub(crate) async fn pod_sandbox_status(&self, id: &str) -> Result<Option<pb::PodSandboxStatus>> {
        let request = pb::PodSandboxStatusRequest { pod_sandbox_id: id.to_owned(), verbose: false };
        let call = async { self.services.runtime().pod_sandbox_status(request).await };
        match self.call("PodSandboxStatus", CALL_TIMEOUT, call).await {
            Ok(response) => Ok(response.status),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lists the containers of one Pod, or of all Pods.
    pub(crate) async fn list_containers(&self, pod_uid: Option<&str>) -> Result<Vec<pb::Container>> {
        let filter = pod_uid
            .map(|uid| pb::ContainerFilter { label_selector: names::pod_selector(uid), ..Default::default() })
            .unwrap_or_default();
        let request = pb::ListContainersRequest { filter: Some(filter) };
        let call = async { self.services.runtime().list_containers(request).await };
        Ok(self.call("ListContainers", CALL_TIMEOUT, call).await?.containers)
    }

    /// The full status of a container; `None` if it no longer exists.
    pub(crate) async fn container_status(&self, id: &str) -> Result<Option<pb::ContainerStatus>> {
        let request = pb::ContainerStatusRequest { container_id: id.to_owned(), verbose: false };
        let call = async { self.services.runtime().container_status(request).await };
        match self.call("ContainerStatus", CALL_TIMEOUT, call).await {
            Ok(response) => Ok(response.status),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The first process of a running container, if the runtime's verbose status has it, as containerd's and CRI-O's do.
    pub(crate) async fn container_pid(&self, id: &str) -> Result<Option<u32>> {
        let request = pb::ContainerStatusRequest { container_id: id.to_owned(), verbose: true };
        let call = async { self.services.runtime().container_status(request).await };
        let response = self.call("ContainerStatus", CALL_TIMEOUT, call).await?;
        if response.status.is_none_or(|status| status.state() != pb::ContainerState::ContainerRunning) {
            return Ok(None);
        }

        let info = response.info.get("info").and_then(|text| serde_json::from_str::<serde_json::Value>(text).ok());
        Ok(info.and_then(|info| u32::try_from(info["pid"].as_u64()?).ok()))
    }

    /// Creates a container in a sandbox and returns its ID.
    pub(crate) async fn create_container(
        &self,
        sandbox: &str,
        config: pb::ContainerConfig,
        sandbox_config: pb::PodSandboxConfig,
    ) -> Result<String> {
        let span = transport::span("cri.CreateContainer");
        let name = config.metadata.as_ref().map(|metadata| metadata.name.clone()).unwrap_or_default();
        span.attribute(CONTAINER, name);
        let request = pb::CreateContainerRequest {
            pod_sandbox_id: sandbox.to_owned(),
            config: Some(config),
            sandbox_config: Some(sandbox_config),
        };
        let call = async { self.services.runtime().create_container(transport::traced_request(request)).await };
        Ok(self.call_traced("CreateContainer", CALL_TIMEOUT, span, call).await?.container_id)
    }

    /// Starts a created container.
    pub(crate) async fn start_container(&self, id: &str) -> Result<()> {
        let request = pb::StartContainerRequest { container_id: id.to_owned() };
        let span = transport::span("cri.StartContainer");
        let call = async { self.services.runtime().start_container(transport::traced_request(request)).await };
        self.call_traced("StartContainer", CALL_TIMEOUT, span, call).await.map(|_| ())
    }

    /// Sends the stop signal, and SIGKILL after the grace period.
    pub(crate) async fn stop_container(&self, id: &str, grace_seconds: i64) -> Result<()> {
        let request = pb::StopContainerRequest { container_id: id.to_owned(), timeout: grace_seconds };
        let span = transport::span("cri.StopContainer");
        let timeout = CALL_TIMEOUT + Duration::from_secs(grace_seconds.max(0).unsigned_abs());
        let call = async { self.services.runtime().stop_container(transport::traced_request(request)).await };
        self.call_traced("StopContainer", timeout, span, call).await.map(|_| ())
    }

    /// Changes the resources of a running container.
    pub(crate) async fn update_container_resources(
        &self,
        id: &str,
        resources: pb::LinuxContainerResources,
    ) -> Result<()> {
        let request = pb::UpdateContainerResourcesRequest {
            container_id: id.to_owned(),
            linux: Some(resources),
            ..Default::default()
        };
        let span = transport::span("cri.UpdateContainerResources");
        let call =
            async { self.services.runtime().update_container_resources(transport::traced_request(request)).await };
        self.call_traced("UpdateContainerResources", CALL_TIMEOUT, span, call).await.map(drop)
    }

    /// Removes a stopped container.
    pub(crate) async fn remove_container(&self, id: &str) -> Result<()> {
        let request = pb::RemoveContainerRequest { container_id: id.to_owned() };
        let call = async { self.services.runtime().remove_container(request).await };
        self.call("RemoveContainer", CALL_TIMEOUT, call).await.map(|_| ())
    }

    /// Makes the runtime reopen a container's log file after rotation.
    pub(crate) async fn reopen_container_log(&self, id: &str) -> Result<()> {
        let request = pb::ReopenContainerLogRequest { container_id: id.to_owned() };
        let call = async { self.services.runtime().reopen_container_log(request).await };
        self.call("ReopenContainerLog", CALL_TIMEOUT, call).await.map(|_| ())
    }

    /// Runs a command to completion and returns its output. A timeout of zero means none.
    pub(crate) async fn exec_sync(&self, id: &str, cmd: &[String], timeout: Duration) -> Result<pb::ExecSyncResponse> {
        let request = pb::ExecSyncRequest {
            container_id: id.to_owned(),
            cmd: cmd.to_vec(),
            timeout: i64::try_from(timeout.as_secs()).unwrap_or(i64::MAX),
        };
        // Without a timeout, the call is cancelled when the Pod is deleted.
        let call_timeout = if timeout.is_zero() { Duration::MAX } else { timeout + Duration::from_secs(2) };
        let call = async { self.services.runtime().exec_sync(request).await };
        self.call("ExecSync", call_timeout, call).await
    }

    /// The streaming URL for a command.
    pub(crate) async fn exec(&self, request: pb::ExecRequest) -> Result<String> {
        let call = async { self.services.runtime().exec(request).await };
        Ok(self.call("Exec", CALL_TIMEOUT, call).await?.url)
    }

    /// The streaming URL for a running container.
    pub(crate) async fn attach(&self, request: pb::AttachRequest) -> Result<String> {
        let call = async { self.services.runtime().attach(request).await };
        Ok(self.call("Attach", CALL_TIMEOUT, call).await?.url)
    }

    /// The streaming URL for connections into a sandbox.
    pub(crate) async fn port_forward(&self, request: pb::PortForwardRequest) -> Result<String> {
        let call = async { self.services.runtime().port_forward(request).await };
        Ok(self.call("PortForward", CALL_TIMEOUT, call).await?.url)
    }

    /// The resource usage of all containers.
    pub(crate) async fn list_container_stats(&self) -> Result<Vec<pb::ContainerStats>> {
        let request = pb::ListContainerStatsRequest { filter: None };
        let call = async { self.services.runtime().list_container_stats(request).await };
        Ok(self.call("ListContainerStats", CALL_TIMEOUT, call).await?.stats)
    }

    /// The stream of container events, where the runtime has one.
    pub(crate) async fn container_events(&self) -> Result<tonic::Streaming<pb::ContainerEventResponse>> {
        let call = async { self.services.runtime().get_container_events(pb::GetEventsRequest {}).await };
        // containerd sends nothing, not even the response headers, before the first event.
        self.call("GetContainerEvents", Duration::MAX, call).await
    }

    /// The status of an image; `None` if the runtime does not have it.
    pub(crate) async fn image_status(&self, image: &str) -> Result<Option<pb::Image>> {
        let spec = pb::ImageSpec { image: image.to_owned(), ..Default::default() };
        let request = pb::ImageStatusRequest { image: Some(spec), verbose: false };
        let call = async { self.services.images().image_status(request).await };
        Ok(self.call("ImageStatus", CALL_TIMEOUT, call).await?.image)
    }

    /// All images.
    pub(crate) async fn list_images(&self) -> Result<Vec<pb::Image>> {
        let call = async { self.services.images().list_images(pb::ListImagesRequest { filter: None }).await };
        Ok(self.call("ListImages", CALL_TIMEOUT, call).await?.images)
    }

    /// Pulls an image and returns its reference.
    pub(crate) async fn pull_image(
        &self,
        image: &str,
        auth: Option<pb::AuthConfig>,
        sandbox_config: pb::PodSandboxConfig,
    ) -> Result<String> {
        let span = transport::span("cri.PullImage");
        span.attribute(IMAGE, image.to_owned());
        let spec = pb::ImageSpec { image: image.to_owned(), ..Default::default() };
        let request = pb::PullImageRequest { image: Some(spec), auth, sandbox_config: Some(sandbox_config) };
        let call = async { self.services.images().pull_image(transport::traced_request(request)).await };
        Ok(self.call_traced("PullImage", PULL_TIMEOUT, span, call).await?.image_ref)
    }

    /// Removes an image with all its tags.
    pub(crate) async fn remove_image(&self, id: &str) -> Result<()> {
        let spec = pb::ImageSpec { image: id.to_owned(), ..Default::default() };
        let call = async { self.services.images().remove_image(pb::RemoveImageRequest { image: Some(spec) }).await };
        self.call("RemoveImage", CALL_TIMEOUT, call).await.map(drop)
    }

    /// The name of the sandbox image, if the runtime's verbose status has it, as containerd's does.
    pub(crate) async fn sandbox_image(&self) -> Result<Option<String>> {
        let call = async { self.services.runtime().status(pb::StatusRequest { verbose: true }).await };
        let info = self.call("Status", CALL_TIMEOUT, call).await?.info;
        let config = info.get("config").and_then(|text| serde_json::from_str::<serde_json::Value>(text).ok());
        Ok(config.and_then(|config| config["sandboxImage"].as_str().filter(|name| !name.is_empty()).map(str::to_owned)))
    }

    /// The file systems that hold images.
    pub(crate) async fn image_fs_info(&self) -> Result<pb::ImageFsInfoResponse> {
        let call = async { self.services.images().image_fs_info(pb::ImageFsInfoRequest {}).await };
        self.call("ImageFsInfo", CALL_TIMEOUT, call).await
    }
}

impl std::fmt::Debug for Cri {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cri").field("identity", &self.identity).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_containerd_has_no_events() {
        let supports =
            |name: &str, version: &str| Identity { name: name.into(), version: version.into() }.may_support_events();
        assert!(
            !supports("containerd", "1.6.20~ds1")
                && !supports("containerd", "v1.6.36")
                && !supports("containerd", "1.5.0")
        );
        assert!(
            supports("containerd", "v1.7.0") && supports("containerd", "1.7.27") && supports("containerd", "2.0.0")
        );
        assert!(supports("cri-o", "1.26.0") && supports("containerd", "main"));
    }
}
