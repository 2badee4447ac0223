//! Third-party binaries, built once per version into the cache.

mod versioned;

use std::{fs, path::PathBuf};

use anyhow::Context as _;

pub(crate) use self::versioned::{Tool, cargo_install, conda_install};
use crate::{
    host, paths,
    run::{command, output, run as execute},
    setup,
};

/// A binary from a Go module.
pub(crate) struct GoBinary {
    name: &'static str,
    version: &'static str,
    package: &'static str,
    /// A dependency version to exclude.
    exclude: Option<&'static str>,
    /// For Kubernetes binaries, the version of the staging modules.
    staging_version: Option<&'static str>,
}

/// The Compose plugin of the docker command.
const COMPOSE: GoBinary = GoBinary {
    exclude: Some("github.com/davecgh/go-spew v1.1.2-0.20180830191138-d8f796af33cc"),
    ..GoBinary::new("docker-compose", "v2.40.3", "github.com/docker/compose/v2/cmd")
};
/// containerd, its runc shim and its CLI, for the node image and upstream's tests.
pub(crate) const CONTAINERD: [GoBinary; 3] = [
    GoBinary::new("containerd", CONTAINERD_VERSION, "github.com/containerd/containerd/v2/cmd/containerd"),
    GoBinary::new(
        "containerd-shim-runc-v2",
        CONTAINERD_VERSION,
        "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2",
    ),
    GoBinary::new("ctr", CONTAINERD_VERSION, "github.com/containerd/containerd/v2/cmd/ctr"),
];
const CONTAINERD_VERSION: &str = "v2.4.2";
/// The CLI for inspecting a container runtime.
pub(crate) const CRICTL: GoBinary = GoBinary::new("crictl", "v1.37.0", "sigs.k8s.io/cri-tools/cmd/crictl");
/// Stores and serves traces. The module includes the API but not the UI.
pub(crate) const JAEGER: GoBinary = GoBinary::new("jaeger", "v1.75.0", "github.com/jaegertracing/jaeger/cmd/jaeger");
/// Serves the custom metrics API, from which the chart's autoscaler reads the workers' backlog.
pub(crate) const PROMETHEUS_ADAPTER: GoBinary =
    GoBinary::new("prometheus-adapter", "v0.12.0", "sigs.k8s.io/prometheus-adapter/cmd/adapter");
/// The baseline for benchmarks of Trireme's store.
pub(crate) const ETCD: GoBinary = GoBinary::new("etcd", "v3.7.3", "go.etcd.io/etcd/server/v3");
/// The baseline for benchmarks of Trireme's API server.
pub(crate) const KUBE_APISERVER: GoBinary =
    GoBinary::kubernetes("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver");
/// etcd's own load generator.
pub(crate) const ETCD_BENCHMARK: GoBinary =
    GoBinary::new("etcd-benchmark", "v3.7.3", "go.etcd.io/etcd/v3/tools/benchmark");
/// The baseline for benchmarks of Trireme's controllers.
pub(crate) const KUBE_CONTROLLER_MANAGER: GoBinary =
    GoBinary::kubernetes("kube-controller-manager", "k8s.io/kubernetes/cmd/kube-controller-manager");
/// The baseline for benchmarks of Trireme's scheduler.
pub(crate) const KUBE_SCHEDULER: GoBinary =
    GoBinary::kubernetes("kube-scheduler", "k8s.io/kubernetes/cmd/kube-scheduler");
/// The baseline for benchmarks of Trireme's proxy.
pub(crate) const KUBE_PROXY: GoBinary = GoBinary::kubernetes("kube-proxy", "k8s.io/kubernetes/cmd/kube-proxy");
/// The baseline for benchmarks of Trireme's kubelet.
pub(crate) const KUBELET: GoBinary = GoBinary::kubernetes("kubelet", "k8s.io/kubernetes/cmd/kubelet");
/// It installs the cluster in the node image for kind.
pub(crate) const KUBEADM: GoBinary = GoBinary::kubernetes("kubeadm", "k8s.io/kubernetes/cmd/kubeadm");
/// The newest release of kind that the node image is tested with.
pub(crate) const KIND: GoBinary = GoBinary::new("kind", "v0.33.0", "sigs.k8s.io/kind");
/// A release of kind from before Kubernetes 1.37, whose formats the node image converts.
pub(crate) const OLD_KIND: GoBinary = GoBinary::new("old-kind", "v0.31.0", "sigs.k8s.io/kind");
/// Upstream's device plugin for tests.
pub(crate) const SAMPLE_DEVICE_PLUGIN: GoBinary =
    GoBinary::kubernetes("sample-device-plugin", "k8s.io/kubernetes/test/images/sample-device-plugin");
/// The DNS server that must work in place of Trireme's.
pub(crate) const COREDNS: GoBinary = GoBinary::new("coredns", "v1.14.6", "github.com/coredns/coredns");
/// Upstream components that must work in place of Trireme's own, or as a client of its store.
pub(crate) const COMPONENTS: [GoBinary; 5] = [
    GoBinary::new("etcdctl", "v3.7.3", "go.etcd.io/etcd/etcdctl/v3"),
    KUBE_APISERVER,
    KUBE_CONTROLLER_MANAGER,
    KUBE_SCHEDULER,
    KUBELET,
];

impl GoBinary {
    const fn new(name: &'static str, version: &'static str, package: &'static str) -> Self {
        Self { name, version, package, exclude: None, staging_version: None }
    }

    const fn kubernetes(name: &'static str, package: &'static str) -> Self {
        Self { name, version: "v1.37.2", package, exclude: None, staging_version: Some("v0.37.2") }
    }

    /// The environment variable that passes its path to tests, such as `KUBE_SCHEDULER`.
    pub(crate) fn env_var(&self) -> String {
        self.name.to_uppercase().replace('-', "_")
    }

    /// The directory that holds only this binary.
    pub(crate) fn directory(&self) -> PathBuf {
        paths::cache().join("tools").join(format!("{}-{}", self.name, self.version))
    }

    /// The path of the built binary.
    pub(crate) fn path(&self) -> PathBuf {
        self.directory().join(self.name)
    }

    /// Builds it unless it is already built.
    ///
    /// # Errors
    /// Go is not installed, or the build fails.
    pub(crate) fn ensure(&self) -> anyhow::Result<()> {
        let (directory, binary) = (self.directory(), self.path());
        if binary.exists() {
            return Ok(());
        }
        require_go(self.name)?;
        println!("setup: building {} into {}; this takes a few minutes", self.name, directory.display());
        // Use a temporary module, because `go install` cannot build a module with `replace` directives.
        let module = tempfile::tempdir()?;
        let exclude = self.exclude.map(|version| format!("exclude {version}\n")).unwrap_or_default();
        let replace = self.staging_version.map(replacements).transpose()?.unwrap_or_default();
        fs::write(module.path().join("go.mod"), format!("module tools\n\ngo 1.27\n\n{exclude}{replace}"))?;
        let go = || {
            let mut go = command("nice");
            go.args(["-n", "10", "go"]).current_dir(module.path());
            go.env("GOFLAGS", "-mod=mod -buildvcs=false").env("CGO_ENABLED", "0");
            // The compiler collects garbage less often, which saves CPU time.
            go.env("GOGC", "400");
            go
        };
        execute(go().args(["get", "-tool", &format!("{}@{}", self.package, self.version)]))?;
        fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let temporary = binary.with_extension("new");
        let stamp = self.staging_version.map(|_| kubernetes_version_flags(self.version));
        let flags = format!("-ldflags=-s -w{}", stamp.unwrap_or_default());
        execute(go().args(["build", "-trimpath", &flags, "-o"]).arg(&temporary).arg(self.package))?;
        fs::rename(&temporary, &binary).with_context(|| binary.display().to_string())
    }
}

/// Fails with [`setup::Unavailable`] if Go is not installed.
pub(crate) fn require_go(to_build: &str) -> anyhow::Result<()> {
    setup::require(host::find("go").is_some(), &format!("needs Go 1.27 or newer to build {to_build}"))
}

/// Linker flags that set the version of a Kubernetes binary, which has no other source for it.
fn kubernetes_version_flags(version: &str) -> String {
    let values = [version].into_iter().chain(version.trim_start_matches('v').split('.'));
    let variables = ["gitVersion", "gitMajor", "gitMinor"].into_iter().zip(values);
    variables.map(|(name, value)| format!(" -X k8s.io/component-base/version.{name}={value}")).collect()
}

/// The go.mod directives that replace Kubernetes' staging directories with the published modules.
fn replacements(staging_version: &str) -> anyhow::Result<String> {
    let module = format!("k8s.io/kubernetes@{}", KUBE_APISERVER.version);
    // Run outside this repository, so that no go.mod is required.
    let download = output(command("go").args(["mod", "download", "-json", &module]).current_dir(std::env::temp_dir()))?;
    let download: serde_json::Value = serde_json::from_str(&download).context("go mod download")?;
    let file = download["GoMod"].as_str().context("go mod download returned no go.mod path")?;
    Ok(replace_with_versions(&fs::read_to_string(file).with_context(|| file.to_owned())?, staging_version))
}

/// Rewrites each `MODULE => ./DIRECTORY` of a go.mod with a version in place of the directory.
fn replace_with_versions(upstream_mod: &str, version: &str) -> String {
    let directories =
        upstream_mod.lines().filter_map(|line| line.trim().trim_start_matches("replace ").split_once(" => ./"));
    directories.map(|(module, _)| format!("replace {module} => {module} {version}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::replace_with_versions;

    #[test]
    fn local_replacements_become_module_versions() {
        let upstream_mod = "module k8s.io/kubernetes\n\nrequire k8s.io/api v0.0.0\n\nreplace (\n\tk8s.io/api => ./staging/src/k8s.io/api\n\
            \tk8s.io/kms => ./staging/src/k8s.io/kms\n\texample.com/a => example.com/b v1.0.0\n)\n\nreplace k8s.io/x => ./x\n";
        let expected = "replace k8s.io/api => k8s.io/api v0.37.2\nreplace k8s.io/kms => k8s.io/kms v0.37.2\n\
            replace k8s.io/x => k8s.io/x v0.37.2\n";
        assert_eq!(replace_with_versions(upstream_mod, "v0.37.2"), expected);
    }
}
