//! The CRI config of a Pod's sandbox.

use super::security;
use crate::admission::sysctls::normalized;
use crate::api::Objects;
use crate::cri::names;
use crate::error::{Error, Result};
use crate::model::view::{self, spec};
use k8s_openapi::api::core::v1::Pod;
use std::path::PathBuf;
use trireme_proto::runtime::v1 as pb;

/// The kernel's limit for a host name.
const MAX_HOSTNAME_LEN: usize = 64;

/// The node-specific settings of a sandbox.
#[derive(Debug, Clone)]
pub(crate) struct NodeSettings {
    /// The Pod's log directory.
    pub(crate) log_directory: PathBuf,
    /// The Pod's cgroup.
    pub(crate) cgroup_parent: String,
    /// The contents of resolv.conf.
    pub(crate) dns: pb::DnsConfig,
    /// Host name within the Pod.
    pub(crate) hostname: String,
    /// Domain of the host name.
    pub(crate) domain: String,
    /// The Pod's user namespace, if it has one.
    pub(crate) user_namespace: Option<pb::UserNamespace>,
}

/// The runtime handler of the Pod's RuntimeClass, or an empty string for the default.
pub(crate) async fn runtime_handler(objects: &dyn Objects, pod: &Pod) -> Result<String> {
    match spec(pod).runtime_class_name.as_deref().unwrap_or_default() {
        "" => Ok(String::new()),
        class => objects.runtime_handler(class).await,
    }
}

/// Builds the sandbox config of a Pod.
pub(crate) fn config(pod: &Pod, attempt: u32, node: &NodeSettings) -> Result<pb::PodSandboxConfig> {
    let spec = spec(pod);
    let host_network = view::host_network(pod);
    let hostname = match spec.set_hostname_as_fqdn {
        Some(true) if !node.domain.is_empty() => format!("{}.{}", node.hostname, node.domain),
        _ => node.hostname.clone(),
    };
    if hostname.len() > MAX_HOSTNAME_LEN && !host_network {
        return Err(Error::Pod(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {hostname} is too long \
             ({MAX_HOSTNAME_LEN} characters is the max, {} characters requested)",
            hostname.len()
        )));
    }
    let context = spec.security_context.clone().unwrap_or_default();
    let sysctls =
        context.sysctls.into_iter().flatten().map(|sysctl| (normalized(&sysctl.name), sysctl.value)).collect();
    Ok(pb::PodSandboxConfig {
        metadata: Some(pb::PodSandboxMetadata {
            name: view::name(pod).to_owned(),
            uid: view::uid(pod).to_owned(),
            namespace: view::namespace(pod).to_owned(),
            attempt,
        }),
        hostname: if host_network { String::new() } else { hostname },
        log_directory: node.log_directory.to_string_lossy().into_owned(),
        dns_config: Some(node.dns.clone()),
        port_mappings: if host_network { Vec::new() } else { port_mappings(pod) },
        labels: names::sandbox_labels(pod),
        annotations: names::sandbox_annotations(pod),
        linux: Some(pb::LinuxPodSandboxConfig {
            cgroup_parent: node.cgroup_parent.clone(),
            security_context: Some(pb::LinuxSandboxSecurityContext {
                namespace_options: Some(security::namespaces(pod, node.user_namespace.as_ref())?),
                selinux_options: context.se_linux_options.map(security::selinux),
                run_as_user: context.run_as_user.map(|value| pb::Int64Value { value }),
                run_as_group: context.run_as_group.map(|value| pb::Int64Value { value }),
                supplemental_groups: security::groups(pod),
                supplemental_groups_policy: security::groups_policy(pod).into(),
                privileged: security::has_privileged(pod),
                seccomp: Some(pb::SecurityProfile {
                    profile_type: pb::security_profile::ProfileType::RuntimeDefault.into(),
                    localhost_ref: String::new(),
                }),
                ..Default::default()
            }),
            sysctls,
            ..Default::default()
        }),
    })
}

fn port_mappings(pod: &Pod) -> Vec<pb::PortMapping> {
    let containers =
        spec(pod).containers.iter().chain(view::init_containers(pod).iter().filter(|c| view::is_sidecar(c)));
    let mut mappings: Vec<pb::PortMapping> = Vec::new();
    for port in containers.flat_map(|container| container.ports.iter().flatten()) {
        let protocol = match port.protocol.as_deref() {
            Some("UDP") => pb::Protocol::Udp,
            Some("SCTP") => pb::Protocol::Sctp,
            _ => pb::Protocol::Tcp,
        };
        let mapping = pb::PortMapping {
            protocol: protocol.into(),
            container_port: port.container_port,
            host_port: port.host_port.unwrap_or_default(),
            host_ip: port.host_ip.clone().unwrap_or_default(),
        };
        if mapping.host_port > 0 && !mappings.contains(&mapping) {
            mappings.push(mapping);
        }
    }
    mappings
}
