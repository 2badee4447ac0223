//! The Node's `status.nodeInfo`: software versions and machine IDs.

use crate::cgroup::is_in_user_namespace;
use crate::cri::Identity;
use k8s_openapi::api::core::v1::{NodeSwapStatus, NodeSystemInfo};

/// Reads the versions and IDs from the machine.
pub(super) fn read(runtime: &Identity) -> NodeSystemInfo {
    let read_trimmed =
        |file: &str| std::fs::read_to_string(file).map(|text| text.trim().to_owned()).unwrap_or_default();
    let read_first =
        |files: &[&str]| files.iter().map(|file| read_trimmed(file)).find(|text| !text.is_empty()).unwrap_or_default();
    let machine_id = read_first(&["/etc/machine-id", "/var/lib/dbus/machine-id"]);
    let swap = super::machine::meminfo("SwapTotal").ok();
    NodeSystemInfo {
        architecture: trireme_machinery::go::architecture().into(),
        boot_id: read_trimmed("/proc/sys/kernel/random/boot_id"),
        container_runtime_version: format!("{}://{}", runtime.name, runtime.version),
        kernel_version: read_trimmed("/proc/sys/kernel/osrelease"),
        kube_proxy_version: String::new(),
        kubelet_version: trireme_service::reported_version(),
        operating_system: "linux".into(),
        os_image: os_image(),
        system_uuid: {
            let uuid = read_first(&["/sys/class/dmi/id/product_uuid"]);
            if uuid.is_empty() { machine_id.clone() } else { uuid }
        },
        machine_id,
        running_in_user_namespace: is_in_user_namespace(),
        // A capacity of zero is invalid: a node without swap omits the field.
        swap: swap.filter(|capacity| *capacity > 0).map(|capacity| NodeSwapStatus { capacity: Some(capacity) }),
    }
}

fn os_image() -> String {
    let text = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
    let name = text.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.map_or_else(|| "Unknown".into(), |name| name.trim_matches('"').to_owned())
}
