//! A test node: containerd with its own directories and Pod network, and the kubelet binary.

use crate::cri::Cri;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};
use trireme_testkit::trireme_binary;

/// The timeout of every wait. It is shorter than the minute after which garbage collection would clean up anyway.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(50);

/// Polls `check` until it returns a value. Panics with `description` after the deadline.
pub(crate) async fn wait_until<T, F>(description: &str, mut check: impl FnMut() -> F) -> T
where
    F: Future<Output = Option<T>>,
{
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = check().await {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub(crate) struct Node {
    dir: tempfile::TempDir,
    containerd: Child,
    kubelet: Option<Child>,
    pub(crate) id: String,
    /// The port of the unauthenticated `/healthz`, which is disabled by default.
    pub(crate) healthz_port: u16,
}

const CNI_BIN_DIR: &str = "/usr/lib/cni";

impl Node {
    /// Starts containerd and imports the images of `cargo xtask images`.
    pub(crate) async fn start() -> Self {
        static NEXT_ID: AtomicU16 = AtomicU16::new(0);
        let number = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let id = format!("tk{}-{number}", std::process::id());
        let dir = tempfile::Builder::new().prefix("kubelet-").tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        for subdir in ["cni", "manifests", "logs"] {
            std::fs::create_dir_all(path(subdir)).unwrap();
        }
        let third_octet = (std::process::id() % 200) as u16 + number;
        let network = serde_json::json!({"cniVersion": "0.4.0", "name": id, "plugins": [{
            "type": "ptp",
            "ipam": {"type": "host-local", "dataDir": path("ipam"), "ranges": [[{"subnet": format!("10.253.{}.0/24", third_octet % 256)}]]},
        }]});
        std::fs::write(path("cni/10-test.conflist"), network.to_string()).unwrap();
        let config = format!(
            r#"version = 2
root = "{root}"
state = "{state}"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.zfs", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.devmapper"]
[grpc]
address = "{socket}"
[ttrpc]
address = "{socket}.ttrpc"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "trireme.local/pause:1"
disable_apparmor = true
restrict_oom_score_adj = true
stream_server_address = "127.0.0.1"
stream_server_port = "0"
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "{CNI_BIN_DIR}"
conf_dir = "{cni}"
"#,
            root = path("root").display(),
            state = path("state").display(),
            socket = path("containerd.sock").display(),
            cni = path("cni").display(),
        );
        std::fs::write(path("containerd.toml"), config).unwrap();
        let log = std::fs::File::create(path("containerd.log")).unwrap();
        let containerd = Command::new("containerd")
            .arg("--config")
            .arg(path("containerd.toml"))
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("containerd is installed");
        let node = Self { dir, containerd, kubelet: None, id, healthz_port: 0 };
        wait_until("containerd serves CRI", || async { Cri::connect(&node.endpoint()).await.ok() }).await;
        for image in ["pause", "echo"] {
            let archive = target_dir().join("images").join(format!("{image}.tar"));
            assert!(archive.exists(), "{} is missing: run `cargo xtask images`", archive.display());
            let imported = node.ctr(&["images", "import", &archive.to_string_lossy()]);
            assert!(imported.status.success(), "{}", String::from_utf8_lossy(&imported.stderr));
        }
        node
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("unix://{}", self.path("containerd.sock").display())
    }

    pub(crate) fn ctr(&self, arguments: &[&str]) -> std::process::Output {
        let socket = self.path("containerd.sock");
        Command::new("ctr").arg("-a").arg(socket).args(["-n", "k8s.io"]).args(arguments).output().unwrap()
    }

    /// The flags of a kubelet without a kubeconfig.
    pub(crate) fn kubelet_flags(&self) -> Vec<String> {
        let flag = |name: &str, value: &Path| format!("--{name}={}", value.display());
        vec![
            "--hostname-override=node".to_owned(),
            "--node-ip=127.0.0.1".to_owned(),
            "--address=127.0.0.1".to_owned(),
            "--port=0".to_owned(),
            "--shared-disk".to_owned(),
            format!("--healthz-port={}", self.healthz_port),
            "-v=4".to_owned(),
            format!("--container-runtime-endpoint={}", self.endpoint()),
            format!("--cgroup-root={}", self.id),
            format!("--table-suffix={}", self.id),
            flag("root-dir", &self.path("kubelet")),
            flag("pod-log-dir", &self.path("logs")),
            flag("pod-manifest-path", &self.path("manifests")),
        ]
    }

    /// Starts the kubelet binary.
    pub(crate) fn start_kubelet(&mut self) {
        let log = std::fs::OpenOptions::new().create(true).append(true).open(self.path("kubelet.log")).unwrap();
        let child = Command::new(trireme_binary().unwrap())
            .arg0("trireme-kubelet")
            .args(self.kubelet_flags())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.kubelet = Some(child);
    }

    /// Stops the kubelet with this signal.
    pub(crate) fn stop_kubelet(&mut self, signal: Signal) {
        if let Some(mut child) = self.kubelet.take() {
            let _ = kill(Pid::from_raw(child.id() as i32), signal);
            let _ = child.wait();
        }
    }

    /// Writes a manifest of a static Pod.
    pub(crate) fn write_manifest(&self, name: &str, manifest: &serde_json::Value) {
        let temporary = self.path(&format!("{name}.tmp"));
        std::fs::write(&temporary, manifest.to_string()).unwrap();
        std::fs::rename(temporary, self.path("manifests").join(format!("{name}.yaml"))).unwrap();
    }

    pub(crate) fn remove_manifest(&self, name: &str) {
        std::fs::remove_file(self.path("manifests").join(format!("{name}.yaml"))).unwrap();
    }

    pub(crate) fn kubelet_log(&self) -> String {
        std::fs::read_to_string(self.path("kubelet.log")).unwrap_or_default()
    }

    /// The port that the kubelet chose.
    pub(crate) async fn port(&self) -> u16 {
        wait_until("the kubelet serves", || async {
            let log = self.kubelet_log();
            let line = log.lines().rev().find(|line| line.contains("serving") && line.contains("port="))?.to_owned();
            line.split("port=").nth(1)?.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
        })
        .await
    }

    fn clean_up(&mut self) {
        // A running kubelet tears down its Pods itself, including their networks.
        if self.kubelet.is_some() {
            let _ = std::fs::remove_dir_all(self.path("manifests"));
            let deadline = Instant::now() + Duration::from_secs(15);
            while Instant::now() < deadline && !self.ctr(&["containers", "ls", "-q"]).stdout.is_empty() {
                std::thread::sleep(Duration::from_millis(100));
            }
        }
        self.stop_kubelet(Signal::SIGTERM);
        let tasks = self.ctr(&["tasks", "ls", "-q"]);
        for task in String::from_utf8_lossy(&tasks.stdout).lines() {
            self.ctr(&["tasks", "kill", "-s", "SIGKILL", "-a", task]);
            self.ctr(&["tasks", "rm", "-f", task]);
        }
        let _ = kill(Pid::from_raw(self.containerd.id() as i32), Signal::SIGTERM);
        let _ = self.containerd.wait();
        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let mut node_mounts: Vec<&str> = mounts
            .lines()
            .filter_map(|line| line.split(' ').nth(1))
            .filter(|mount_point| Path::new(mount_point).starts_with(self.dir.path()))
            .collect();
        node_mounts.sort_by_key(|mount_point| std::cmp::Reverse(mount_point.len()));
        for mount_point in node_mounts {
            let _ = nix::mount::umount2(mount_point, nix::mount::MntFlags::MNT_DETACH);
        }
        let _ = Command::new("nft").arg(format!("delete table ip kubelet-{}", self.id)).output();
        remove_cgroups(Path::new("/sys/fs/cgroup"), &self.id, 2);
    }
}

fn remove_cgroups(dir: &Path, id: &str, depth: usize) {
    fn remove(dir: &Path) {
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                remove(&entry.path());
            }
        }
        let _ = std::fs::remove_dir(dir);
    }
    remove(&dir.join(id));
    if depth > 0 {
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) && entry.path().join("tasks").exists() && depth == 2 {
                remove_cgroups(&entry.path(), id, 0);
            }
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- the kubelet's log\n{}", self.kubelet_log());
        }
        self.clean_up();
    }
}

/// The target directory that `cargo xtask images` wrote to.
fn target_dir() -> PathBuf {
    let binary = trireme_binary().unwrap();
    let default = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target");
    let mut candidates = binary.ancestors().map(Path::to_owned).chain([default.clone()]);
    candidates.find(|dir| dir.join("images").is_dir()).unwrap_or(default)
}
