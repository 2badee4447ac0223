//! Every service is linked into this binary, which runs one when it is invoked as `trireme-SERVICE`.

use std::{env, path::PathBuf, process::ExitCode};

type Main = fn() -> ExitCode;

const SERVICES: &[(&str, Main)] = &[
    ("trireme-apiserver", trireme_apiserver::main),
    ("trireme-cloud-controller", trireme_cloud_controller::main),
    ("trireme-console", trireme_console::main),
    ("trireme-controllers", trireme_controllers::main),
    ("trireme-dns", trireme_dns::main),
    ("trireme-kubelet", trireme_kubelet::main),
    ("trireme-local-path", trireme_local_path::main),
    ("trireme-metrics-server", trireme_metrics_server::main),
    ("trireme-network", trireme_network::main),
    ("trireme-proxy", trireme_proxy::main),
    ("trireme-recorder", trireme_recorder::main),
    ("trireme-scheduler", trireme_scheduler::main),
    ("trireme-simulator", trireme_simulator::main),
    ("trireme-store", trireme_store::main),
];

/// The names under which kubeadm starts the services. `etcd` and `kube-apiserver` have entry points of their own.
const UPSTREAM_NAMES: &[(&str, Main)] = &[
    ("kube-controller-manager", trireme_controllers::main),
    ("kube-proxy", trireme_proxy::main),
    ("kube-scheduler", trireme_scheduler::main),
    ("kubelet", trireme_kubelet::main),
];

/// The entry point of the service that this process was invoked as, or one of `others`.
pub(crate) fn invoked_service(others: &[(&str, Main)]) -> Option<Main> {
    let argv0 = PathBuf::from(env::args_os().next()?);
    SERVICES.iter().chain(UPSTREAM_NAMES).chain(others).find(|(name, _)| argv0.ends_with(name)).map(|(_, main)| *main)
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_service_has_a_link() {
        let names = ["trireme-agent"].into_iter().chain(super::SERVICES.iter().map(|(name, _)| *name));
        assert_eq!(Vec::from_iter(names), trireme_machine::multicall::SERVICES);
    }
}
