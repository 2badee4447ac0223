//! The state of one Pod in the runtime.

use super::Cri;
use super::names::{self, ContainerAnnotations};
use crate::error::Result;
use futures::stream::{FuturesUnordered, TryStreamExt as _};
use k8s_openapi::api::core::v1::{ContainerUser, LinuxContainerUser};
use std::collections::HashMap;
use trireme_proto::runtime::v1 as pb;

/// The state of a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    /// Created but not started.
    Created,
    /// Its process runs.
    Running,
    /// Its process has exited.
    Exited,
    /// The runtime does not know.
    #[default]
    Unknown,
}

impl From<pb::ContainerState> for Stage {
    fn from(state: pb::ContainerState) -> Self {
        match state {
            pb::ContainerState::ContainerCreated => Self::Created,
            pb::ContainerState::ContainerRunning => Self::Running,
            pb::ContainerState::ContainerExited => Self::Exited,
            pb::ContainerState::ContainerUnknown => Self::Unknown,
        }
    }
}

/// One container of the Pod, alive or dead.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ContainerState {
    /// The runtime's id, without its scheme.
    pub(crate) id: String,
    /// Name within the Pod.
    pub(crate) name: String,
    /// Its sandbox, or an empty string if the runtime does not report it.
    pub(crate) sandbox_id: String,
    /// See [`Stage`].
    pub(crate) stage: Stage,
    /// When it was created. Like the next two fields, in nanoseconds since the Unix epoch, or zero if unset.
    pub(crate) created_at: i64,
    /// When its process started.
    pub(crate) started_at: i64,
    /// When its process exited.
    pub(crate) finished_at: i64,
    /// The exit code, once it has exited.
    pub(crate) exit_code: i32,
    /// `Completed`, `Error`, `OOMKilled`, …
    pub(crate) reason: String,
    /// The runtime's message, and the container's termination message.
    pub(crate) message: String,
    /// The image as the runtime names it.
    pub(crate) image: String,
    /// The image's digest form: the API's `imageID`.
    pub(crate) image_ref: String,
    /// The path of its log file.
    pub(crate) log_path: String,
    /// The annotations that the kubelet set when creating it.
    pub(crate) annotated: ContainerAnnotations,
    /// Its mounts: (path in the container, path on the host).
    pub(crate) mounts: Vec<(String, String)>,
    /// Its current resources. containerd reports them since 1.6.9.
    pub(crate) resources: Option<CgroupResources>,
    /// The paths in the container that are mounted recursively read-only.
    pub(crate) recursive_read_only_mounts: Vec<String>,
    /// The user and groups of its first process. containerd reports them since 2.0.
    pub(crate) user: Option<ContainerUser>,
}

/// The settings of a container's cgroup that a resize changes. A limit of 0 means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CgroupResources {
    /// From the CPU request.
    pub(crate) cpu_shares: i64,
    /// From the CPU limit.
    pub(crate) cpu_quota: i64,
    /// In bytes.
    pub(crate) memory_limit: i64,
}

impl From<&pb::LinuxContainerResources> for CgroupResources {
    fn from(resources: &pb::LinuxContainerResources) -> Self {
        Self {
            cpu_shares: resources.cpu_shares,
            cpu_quota: resources.cpu_quota.max(0),
            memory_limit: resources.memory_limit_in_bytes.max(0),
        }
    }
}

/// One sandbox of the Pod.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SandboxState {
    /// The runtime's id.
    pub(crate) id: String,
    /// The attempt number of this sandbox within its Pod.
    pub(crate) attempt: u32,
    /// Its namespaces and network are set up.
    pub(crate) ready: bool,
    /// When it was created, in nanoseconds since the Unix epoch.
    pub(crate) created_at: i64,
    /// Addresses of the Pod; empty on the host's network.
    pub(crate) ips: Vec<String>,
    /// It uses the host's network.
    pub(crate) host_network: bool,
}

/// The sandboxes and containers of a Pod, newest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct PodState {
    /// Newest first.
    pub(crate) sandboxes: Vec<SandboxState>,
    /// Newest first, all attempts.
    pub(crate) containers: Vec<ContainerState>,
}

impl PodState {
    /// The newest container of that name.
    pub(crate) fn latest(&self, name: &str) -> Option<&ContainerState> {
        self.containers.iter().find(|container| container.name == name)
    }

    /// The newest container of that name in the newest sandbox.
    pub(crate) fn active(&self, name: &str) -> Option<&ContainerState> {
        let sandbox = self.sandboxes.first()?;
        self.latest(name).filter(|container| container.sandbox_id.is_empty() || container.sandbox_id == sandbox.id)
    }

    /// Containers whose process may be alive.
    pub(crate) fn alive(&self) -> impl Iterator<Item = &ContainerState> {
        self.containers.iter().filter(|container| matches!(container.stage, Stage::Running | Stage::Unknown))
    }

    /// The Pod's addresses, once its sandbox is ready.
    pub(crate) fn ips(&self) -> &[String] {
        self.sandboxes.first().filter(|sandbox| sandbox.ready).map(|sandbox| sandbox.ips.as_slice()).unwrap_or_default()
    }

    /// Whether the runtime has no sandboxes or containers for the Pod.
    pub(crate) fn is_empty(&self) -> bool {
        self.sandboxes.is_empty() && self.containers.is_empty()
    }
}

impl Cri {
    /// Reads the sandboxes and containers of a Pod.
    pub(crate) async fn pod_state(&self, uid: &str) -> Result<PodState> {
        let (sandboxes, containers) =
            tokio::try_join!(self.list_pod_sandboxes(Some(uid)), self.list_containers(Some(uid)))?;
        let sandbox_ids: HashMap<&str, &str> =
            containers.iter().map(|c| (c.id.as_str(), c.pod_sandbox_id.as_str())).collect();
        let statuses: FuturesUnordered<_> = containers.iter().map(|c| self.container_status(&c.id)).collect();
        let sandbox_statuses: FuturesUnordered<_> = sandboxes.iter().map(|s| self.pod_sandbox_status(&s.id)).collect();
        let (statuses, sandbox_statuses): (Vec<_>, Vec<_>) =
            tokio::try_join!(statuses.try_collect::<Vec<_>>(), sandbox_statuses.try_collect::<Vec<_>>())?;

        let mut state = PodState {
            sandboxes: sandbox_statuses.into_iter().flatten().map(sandbox_state).collect(),
            containers: statuses
                .into_iter()
                .flatten()
                .map(|status| {
                    let sandbox_id = sandbox_ids.get(status.id.as_str()).copied().unwrap_or_default().to_owned();
                    container_state(status, sandbox_id)
                })
                .collect(),
        };
        state.sandboxes.sort_by(|a, b| (b.created_at, &b.id).cmp(&(a.created_at, &a.id)));
        state.containers.sort_by(|a, b| (b.created_at, &b.id).cmp(&(a.created_at, &a.id)));
        Ok(state)
    }
}

fn sandbox_state(status: pb::PodSandboxStatus) -> SandboxState {
    let ready = status.state() == pb::PodSandboxState::SandboxReady;
    let network = status.network.unwrap_or_default();
    let ips = std::iter::once(network.ip)
        .chain(network.additional_ips.into_iter().map(|ip| ip.ip))
        .filter(|ip| !ip.is_empty())
        .collect();
    let host_network = status
        .linux
        .and_then(|linux| linux.namespaces)
        .and_then(|namespaces| namespaces.options)
        .is_some_and(|options| options.network() == pb::NamespaceMode::Node);
    SandboxState {
        attempt: status.metadata.map(|meta| meta.attempt).unwrap_or_default(),
        id: status.id,
        ready,
        created_at: status.created_at,
        ips,
        host_network,
    }
}

fn container_state(status: pb::ContainerStatus, sandbox_id: String) -> ContainerState {
    let stage = Stage::from(status.state());
    let exited = stage == Stage::Exited;
    let annotated = ContainerAnnotations::parsed(&status.annotations);
    let recursive = status.mounts.iter().filter(|mount| mount.recursive_read_only);
    let user = status.user.and_then(|user| user.linux).map(|user| LinuxContainerUser {
        uid: user.uid,
        gid: user.gid,
        supplemental_groups: Some(user.supplemental_groups).filter(|groups| !groups.is_empty()),
    });
    ContainerState {
        recursive_read_only_mounts: recursive.map(|mount| mount.container_path.clone()).collect(),
        user: user.map(|linux| ContainerUser { linux: Some(linux) }),
        sandbox_id,
        stage,
        name: status.labels.get(names::CONTAINER_NAME).cloned().unwrap_or_default(),
        created_at: status.created_at,
        started_at: if stage == Stage::Created { 0 } else { status.started_at },
        finished_at: if exited { status.finished_at } else { 0 },
        exit_code: if exited { status.exit_code } else { 0 },
        reason: if exited { status.reason } else { String::new() },
        message: if exited { status.message } else { String::new() },
        image: status.image.map(|image| image.image).unwrap_or_default(),
        image_ref: status.image_ref,
        log_path: status.log_path,
        annotated,
        mounts: status.mounts.into_iter().map(|mount| (mount.container_path, mount.host_path)).collect(),
        resources: status.resources.and_then(|resources| resources.linux).as_ref().map(CgroupResources::from),
        id: status.id,
    }
}
