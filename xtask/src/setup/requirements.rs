//! The host requirements of each cluster component. Requirements are files, never package names: Docker CE, for
//! example, provides containerd and runc under another package name.

use std::path::Path;

use crate::{host, run::command};

/// Binaries that tests run, with their Debian packages.
pub(crate) const TEST_BINARIES: &[(&str, &str)] =
    &[("curl", "curl"), ("debugfs", "e2fsprogs"), ("iptables", "iptables"), ("kill", "procps")];

/// Binaries that the Compose tests run, with their Debian packages.
pub(crate) const DOCKER_BINARIES: &[(&str, &str)] =
    &[("dockerd", "docker.io"), ("docker-init", "docker.io"), ("debootstrap", "debootstrap"), ("strip", "binutils")];

/// The components of `trireme up --only` that run on a node.
pub(crate) const NODE_COMPONENTS: &[&str] = &["containerd", "kubelet", "proxy", "network", "local-path"];
const RUNTIME_COMPONENTS: &[&str] = &["containerd", "kubelet"];

const BY_COMPONENT: &[(&[&str], Requirement<'static>)] = &[
    (RUNTIME_COMPONENTS, Requirement::binary("containerd", "containerd")),
    (RUNTIME_COMPONENTS, Requirement::binary("ctr", "containerd")),
    (RUNTIME_COMPONENTS, Requirement::binary("runc", "runc")),
    (RUNTIME_COMPONENTS, Requirement::new("CA certificates", "ca-certificates", Probe::AnyFile(CA_BUNDLES)).optional()),
    (&["kubelet"], Requirement::binary("mount", "mount")),
    (&["proxy"], Requirement::binary("conntrack", "conntrack")),
    (&["network"], Requirement::new("CNI plugins", "containernetworking-plugins", Probe::AnyFile(CNI_BRIDGES))),
    (NODE_COMPONENTS, Requirement::binary("ip", "iproute2")),
    (NODE_COMPONENTS, Requirement::binary("nft", "nftables")),
    (NODE_COMPONENTS, Requirement::binary("nsenter", "util-linux")),
    // Without the bus, API servers watch the store directly.
    (&["nats"], Requirement::binary("nats-server", "nats-server").optional()),
];
const CNI_BRIDGES: &[&str] = &["/usr/lib/cni/bridge", "/usr/libexec/cni/bridge", "/opt/cni/bin/bridge"];
const CA_BUNDLES: &[&str] =
    &["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"];

/// Debian ships Python's `venv` support in a separate package.
pub(crate) const PYTHON: Requirement<'static> =
    Requirement::new("python3 with venv", "python3-venv", Probe::PythonModule("ensurepip"));

/// The built-in images are linked statically.
pub(crate) const STATIC_LIBC: Requirement<'static> =
    Requirement::new("a static C library (glibc-static on Fedora)", "libc6-dev", Probe::Library("libc.a"));

/// Something that must be on the host.
#[derive(Clone, Copy)]
pub(crate) struct Requirement<'a> {
    pub(super) name: &'a str,
    /// The Debian package that provides it.
    pub(super) package: &'a str,
    /// Installed where possible; its absence is not an error.
    pub(super) optional: bool,
    probe: Probe,
}

#[derive(Clone, Copy)]
enum Probe {
    Binary,
    AnyFile(&'static [&'static str]),
    Library(&'static str),
    PythonModule(&'static str),
}

impl<'a> Requirement<'a> {
    const fn new(name: &'a str, package: &'a str, probe: Probe) -> Self {
        Self { name, package, optional: false, probe }
    }

    pub(super) const fn binary(name: &'a str, package: &'a str) -> Self {
        Self::new(name, package, Probe::Binary)
    }

    const fn optional(self) -> Self {
        Self { optional: true, ..self }
    }

    pub(super) fn is_met(&self) -> bool {
        match self.probe {
            Probe::Binary => host::find(self.name).is_some(),
            Probe::AnyFile(paths) => paths.iter().any(|path| Path::new(path).exists()),
            // The compiler echoes a name that it cannot find. Without `cc`, another linker is configured.
            Probe::Library(name) => {
                let found = command("cc").arg(format!("-print-file-name={name}")).output();
                !found.is_ok_and(|output| output.stdout.trim_ascii() == name.as_bytes())
            }
            Probe::PythonModule(module) => {
                let import = command("python3").args(["-c", &format!("import {module}")]).output();
                import.is_ok_and(|output| output.status.success())
            }
        }
    }
}

/// The requirements of the components in `only`, or of all components if it is empty.
pub(crate) fn for_components(only: &[&str]) -> Vec<Requirement<'static>> {
    let selected = |components: &[&str]| only.is_empty() || components.iter().any(|component| only.contains(component));
    BY_COMPONENT.iter().filter(|(components, _)| selected(components)).map(|(_, requirement)| *requirement).collect()
}

/// The Debian packages without which a node cannot run Pods from a registry, in alphabetical order.
pub(crate) fn node_packages() -> Vec<&'static str> {
    let mut packages = Vec::from_iter(for_components(NODE_COMPONENTS).iter().map(|requirement| requirement.package));
    packages.sort_unstable();
    packages.dedup();
    packages
}

/// The requirements of all components, none of them optional.
pub(super) fn for_cluster() -> Vec<Requirement<'static>> {
    BY_COMPONENT.iter().map(|(_, requirement)| Requirement { optional: false, ..*requirement }).collect()
}
