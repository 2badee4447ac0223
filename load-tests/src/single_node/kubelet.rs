//! Upstream's kubelet, kept from changing the host.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::json;
use trireme_pki::{CaName, Identity, Pki};

use super::{Host, NODE};
use crate::harness::server::Process;

/// The kernel parameters of the whole host that the kubelet sets, unless they have these values.
const SYSCTLS: [(&str, &str); 6] = [
    ("vm/overcommit_memory", "1"),
    ("vm/panic_on_oom", "0"),
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/keys/root_maxbytes", "25000000"),
];
/// The directories that the kubelet writes to, whatever its flags.
const FIXED_DIRECTORIES: [&str; 2] = ["/var/lib/kubelet", "/var/log/containers"];
const CGROUP_MOUNT: &str = "/sys/fs/cgroup";

/// Bind mounts over paths of the host, in the benchmark's mount namespace. Removed when dropped.
#[derive(Default)]
pub(super) struct Masks {
    mounted: Vec<PathBuf>,
    created: Vec<PathBuf>,
}

// === impl Masks ===

impl Masks {
    /// Replaces everything that the kubelet would change on the host with files in `dir`.
    pub(super) fn mount(dir: &Path) -> anyhow::Result<Self> {
        let mut masks = Self::default();
        for (name, value) in SYSCTLS {
            let file = dir.join(name.replace('/', "."));
            fs::write(&file, value)?;
            masks.bind(&file, Path::new("/proc/sys").join(name))?;
        }
        for target in FIXED_DIRECTORIES {
            let directory = dir.join(target.replace('/', "-"));
            fs::create_dir(&directory)?;
            if fs::create_dir(target).is_ok() {
                masks.created.push(target.into());
            }
            masks.bind(&directory, target.into())?;
        }
        Ok(masks)
    }

    fn bind(&mut self, source: &Path, target: PathBuf) -> anyhow::Result<()> {
        mount(Some(source), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>)
            .with_context(|| format!("failed to mount over {}", target.display()))?;
        self.mounted.push(target);
        Ok(())
    }
}

impl Drop for Masks {
    fn drop(&mut self) {
        // A mount that remains disappears with the namespace.
        for target in &self.mounted {
            let _ = umount2(target, MntFlags::MNT_DETACH);
        }
        for directory in &self.created {
            let _ = fs::remove_dir(directory);
        }
    }
}

/// Starts the kubelet on the host's containerd. Its intervals and rate limits are the defaults.
pub(super) fn start(binary: &Path, host: &Host, pki: &Pki, kubeconfig: &Path) -> anyhow::Result<Process> {
    let dir = host.baseline_dir();
    create_cgroup(&host.cgroup())?;
    let serving = pki.issue(&Identity::kubelet_server(NODE, &[host.node_address()]))?;
    let config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "tlsCertFile": serving.cert,
        "tlsPrivateKeyFile": serving.key,
        "authentication": {"x509": {"clientCAFile": pki.ca_file(CaName::Cluster)}},
        "containerRuntimeEndpoint": host.runtime_endpoint(),
        "cgroupDriver": "cgroupfs",
        "cgroupRoot": format!("/{}", host.cgroup()),
        "failCgroupV1": false,
        "failSwapOn": false,
        "podLogsDir": dir.join("pod-logs"),
        "volumePluginDir": dir.join("volume-plugins"),
        "clusterDNS": ["10.96.0.10"],
        "clusterDomain": "cluster.local",
        // These two need no CAP_SYS_RESOURCE.
        "maxOpenFiles": nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE)?.1.min(1_000_000),
        "oomScoreAdj": 0,
        // A developer's disk is often nearly full, and the images cannot be pulled again.
        "evictionHard": {"memory.available": "100Mi", "nodefs.available": "0%", "nodefs.inodesFree": "0%"},
        "imageGCHighThresholdPercent": 100,
    });
    let config_file = dir.join("kubelet.json");
    fs::write(&config_file, config.to_string())?;
    let flags = [
        format!("--config={}", config_file.display()),
        format!("--kubeconfig={}", kubeconfig.display()),
        format!("--root-dir={}", dir.join("kubelet").display()),
        format!("--cert-dir={}", dir.join("kubelet/pki").display()),
        format!("--hostname-override={NODE}"),
        format!("--node-ip={}", host.node_address()),
    ];
    Process::start(binary, &flags, dir.join("kubelet.log"))
}

/// Creates the parent cgroup of Pods, which the kubelet expects in every hierarchy.
fn create_cgroup(name: &str) -> anyhow::Result<()> {
    let mount = Path::new(CGROUP_MOUNT);
    if mount.join("cgroup.controllers").exists() {
        return Ok(fs::create_dir_all(mount.join(name))?);
    }
    for hierarchy in fs::read_dir(mount)? {
        let hierarchy = hierarchy?.path();
        let cgroup = hierarchy.join(name);
        fs::create_dir_all(&cgroup).with_context(|| cgroup.display().to_string())?;
        // A new cpuset is empty, and nothing can run in it.
        for file in ["cpuset.cpus", "cpuset.mems"] {
            if let Ok(value) = fs::read_to_string(hierarchy.join(file)) {
                fs::write(cgroup.join(file), value).with_context(|| format!("{file} of {}", cgroup.display()))?;
            }
        }
    }
    Ok(())
}
