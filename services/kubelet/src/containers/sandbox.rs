//! Creates the sandbox of a Pod.

use crate::blocking;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::model::view;
use crate::pod::spec::{container, sandbox, user_namespace};
use k8s_openapi::api::core::v1::Pod;
use trireme_proto::runtime::v1 as pb;

/// The sandbox that containers are started in.
#[derive(Debug, Clone)]
pub(crate) struct Sandbox {
    pub(crate) id: String,
    pub(crate) config: pb::PodSandboxConfig,
    pub(crate) ips: Vec<String>,
}

impl Sandbox {
    pub(super) fn user_namespace(&self) -> Option<&pb::UserNamespace> {
        self.config.linux.as_ref()?.security_context.as_ref()?.namespace_options.as_ref()?.userns_options.as_ref()
    }
}

/// Creates a sandbox. A failure is also recorded as an event.
pub(crate) async fn create(host: &Host, pod: &Pod, attempt: u32) -> Result<Sandbox> {
    if let Some((reason, message)) = blocking_reason(host, pod) {
        host.api.events.pod(pod, None, true, reason, message.clone());
        return Err(Error::Pod(message));
    }
    prepare_claims(host, pod).await?;
    let (id, config) = run(host, pod, attempt).await.inspect_err(|error| {
        let message = format!("Failed to create pod sandbox: {}", error.message_with_code());
        host.api.events.pod(pod, None, true, "FailedCreatePodSandBox", message);
    })?;
    let status = host.cri.pod_sandbox_status(&id).await?;
    let network = status.and_then(|status| status.network).unwrap_or_default();
    let ips = if view::host_network(pod) {
        host.machine.ips.clone()
    } else {
        let additional = network.additional_ips.into_iter().map(|ip| ip.ip);
        std::iter::once(network.ip).chain(additional).filter(|ip| !ip.is_empty()).collect()
    };
    Ok(Sandbox { id, config, ips })
}

/// Has the DRA drivers prepare the Pod's claims. A failure is also recorded as an event.
pub(crate) async fn prepare_claims(host: &Host, pod: &Pod) -> Result<()> {
    let outcome = match &host.claims {
        Some(claims) => claims.prepare(pod).await,
        None if view::spec(pod).resource_claims.as_ref().is_none_or(Vec::is_empty) => Ok(()),
        None => Err(crate::error::Error::Pod("resourceClaims need an API server".to_owned())),
    };
    outcome.inspect_err(|error| {
        let message = format!("Failed to prepare dynamic resources: {error}");
        host.api.events.pod(pod, None, true, "FailedPrepareDynamicResources", message);
    })
}

/// The reason and message of the event, if the Pod cannot get a sandbox yet.
fn blocking_reason(host: &Host, pod: &Pod) -> Option<(&'static str, String)> {
    let reason = host.network.borrow().clone().err().filter(|_| !view::host_network(pod))?;
    Some(("NetworkNotReady", format!("network is not ready: {reason}")))
}

async fn run(host: &Host, pod: &Pod, attempt: u32) -> Result<(String, pb::PodSandboxConfig)> {
    let handler = sandbox::runtime_handler(&*host.api.objects, pod).await?;
    let config = config(host, pod, attempt).await?;
    let logs = &config.log_directory;
    std::fs::create_dir_all(logs).map_err(|error| Error::io("create", logs, error))?;
    Ok((host.cri.run_pod_sandbox(config.clone(), &handler).await?, config))
}

/// The config of a sandbox, which the runtime also needs for each container.
pub(crate) async fn config(host: &Host, pod: &Pod, attempt: u32) -> Result<pb::PodSandboxConfig> {
    let (hostname, domain) = host.resolver.hostname(pod)?;
    let settings = sandbox::NodeSettings {
        log_directory: container::log_directory(&host.config.pod_log_dir, pod),
        cgroup_parent: host.cgroups.parent_of(pod),
        dns: host.resolver.pod_config(pod)?,
        hostname,
        domain,
        user_namespace: pod_user_namespace(host, pod).await?,
    };
    sandbox::config(pod, attempt, &settings)
}

async fn pod_user_namespace(host: &Host, pod: &Pod) -> Result<Option<pb::UserNamespace>> {
    if !view::has_user_namespace(pod) {
        return Ok(None);
    }
    let handler = sandbox::runtime_handler(&*host.api.objects, pod).await?;
    if !host.features.borrow().user_namespaces.contains(&handler) {
        return Err(user_namespace::unsupported(&handler));
    }
    let (root, uid) = (host.volumes.clone(), view::uid(pod).to_owned());
    blocking::run(move || user_namespace::get_or_allocate(&root, &uid)).await.map(Some)
}
