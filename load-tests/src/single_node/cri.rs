//! Starts and stops Pods through the container runtime alone.

use std::{fs, time::Duration};

use anyhow::ensure;
use futures::future::try_join_all;
use tokio::time::Instant;
use tonic::transport::Channel;
use trireme_proto::runtime::v1::{self as pb, runtime_service_client::RuntimeServiceClient};

use super::{Host, pods::IMAGE};

/// The grace period that `trireme down` allows, in seconds.
const GRACE_SECONDS: i64 = 10;

/// A client of the host's containerd.
pub(super) struct Runtime<'a> {
    host: &'a Host,
    client: RuntimeServiceClient<Channel>,
}

impl<'a> Runtime<'a> {
    pub(super) async fn connect(host: &'a Host) -> anyhow::Result<Self> {
        let channel = tonic::transport::Endpoint::from_shared(host.runtime_endpoint())?.connect().await?;
        Ok(Self { host, client: RuntimeServiceClient::new(channel) })
    }

    /// Starts Pods concurrently, and returns the time until all are running.
    pub(super) async fn start_pods(&self, prefix: &str, count: usize) -> anyhow::Result<Duration> {
        let (before, started) = (self.running().await?.len(), Instant::now());
        try_join_all((0..count).map(|n| self.start_pod(format!("{prefix}-{n}")))).await?;
        let (elapsed, running) = (started.elapsed(), self.running().await?.len());
        ensure!(running == before + count, "{running} containers are running, not {}", before + count);
        Ok(elapsed)
    }

    /// The three calls with which a kubelet starts a Pod. The container has none of the kubelet's mounts.
    async fn start_pod(&self, name: String) -> anyhow::Result<()> {
        let mut client = self.client.clone();
        let logs = self.host.baseline_dir().join(&name);
        fs::create_dir_all(&logs)?;
        let namespace_options =
            Some(pb::NamespaceOption { pid: pb::NamespaceMode::Container.into(), ..<_>::default() });
        let sandbox = Some(pb::PodSandboxConfig {
            metadata: Some(pb::PodSandboxMetadata {
                name: name.clone(),
                uid: name.clone(),
                namespace: "default".to_owned(),
                attempt: 0,
            }),
            log_directory: logs.display().to_string(),
            linux: Some(pb::LinuxPodSandboxConfig {
                cgroup_parent: format!("/{}/kubepods/besteffort/pod{name}", self.host.cgroup()),
                security_context: Some(pb::LinuxSandboxSecurityContext {
                    namespace_options: namespace_options.clone(),
                    seccomp: Some(pb::SecurityProfile {
                        profile_type: pb::security_profile::ProfileType::RuntimeDefault.into(),
                        ..<_>::default()
                    }),
                    ..<_>::default()
                }),
                ..<_>::default()
            }),
            hostname: name,
            ..<_>::default()
        });
        let container = Some(pb::ContainerConfig {
            metadata: Some(pb::ContainerMetadata { name: "pause".to_owned(), attempt: 0 }),
            image: Some(pb::ImageSpec { image: IMAGE.to_owned(), ..<_>::default() }),
            log_path: "0.log".to_owned(),
            linux: Some(pb::LinuxContainerConfig {
                resources: Some(pb::LinuxContainerResources { cpu_shares: 2, oom_score_adj: 1000, ..<_>::default() }),
                security_context: Some(pb::LinuxContainerSecurityContext { namespace_options, ..<_>::default() }),
            }),
            ..<_>::default()
        });
        let run = pb::RunPodSandboxRequest { config: sandbox.clone(), ..<_>::default() };
        let pod_sandbox_id = client.run_pod_sandbox(run).await?.into_inner().pod_sandbox_id;
        let create = pb::CreateContainerRequest { pod_sandbox_id, config: container, sandbox_config: sandbox };
        let container_id = client.create_container(create).await?.into_inner().container_id;
        client.start_container(pb::StartContainerRequest { container_id }).await?;
        Ok(())
    }

    /// Sends SIGTERM to all containers, and returns the time until they have exited.
    pub(super) async fn stop_containers(&self) -> anyhow::Result<Duration> {
        let (containers, started) = (self.running().await?, Instant::now());
        ensure!(!containers.is_empty(), "no container is running");
        try_join_all(containers.into_iter().map(async |container| {
            let request = pb::StopContainerRequest { container_id: container.id, timeout: GRACE_SECONDS };
            self.client.clone().stop_container(request).await
        }))
        .await?;
        Ok(started.elapsed())
    }

    async fn running(&self) -> anyhow::Result<Vec<pb::Container>> {
        let state = Some(pb::ContainerStateValue { state: pb::ContainerState::ContainerRunning.into() });
        let filter = Some(pb::ContainerFilter { state, ..<_>::default() });
        Ok(self.client.clone().list_containers(pb::ListContainersRequest { filter }).await?.into_inner().containers)
    }
}
