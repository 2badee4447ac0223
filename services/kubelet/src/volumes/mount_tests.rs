use super::*;
use crate::host_paths::HostPaths;
use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;
use serde_json::json;
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

/// A fake node: the kubelet's directory, with other host directories beside it.
struct Node {
    dir: tempfile::TempDir,
}

impl Node {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn create_dir(&self, name: &str) -> PathBuf {
        fs::create_dir_all(self.path(name)).unwrap();
        self.path(name)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        mountinfo::unmount_below(self.dir.path()).unwrap();
    }
}

fn bind(from: &Path, to: &Path) {
    mount(Some(from), to, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
}

fn mount_shared_disk(path: &Path) {
    mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    mount(None::<&str>, path, None::<&str>, MsFlags::MS_SHARED, None::<&str>).unwrap();
}

/// Mounts the subPath `x` of a volume for the Pod `u`. Returns the path that the runtime gets.
fn mount_sub_path(root: &VolumeRoot, volume: PathBuf, propagation: &str) -> PathBuf {
    let pod = serde_json::from_value(json!({"metadata": {"uid": "u"}})).unwrap();
    let volume_mount = json!({"name": "v", "mountPath": "/v", "subPath": "x", "mountPropagation": propagation});
    let container = serde_json::from_value(json!({"name": "c", "volumeMounts": [volume_mount]})).unwrap();
    let mounted = Mounted { path: volume, read_only: false, kind: Kind::Persistent, claim_ref: None };
    let volumes = Volumes::from([("v".to_owned(), mounted)]);
    root.mounts(&pod, &container, &volumes, &mounts::Env::new()).unwrap().remove(0).host_path.into()
}

fn mounts_at(path: &Path) -> usize {
    let mountinfo = fs::read_to_string("/proc/self/mountinfo").unwrap();
    mountinfo.lines().filter(|line| line.split(' ').nth(4) == path.to_str()).count()
}

fn read(path: PathBuf) -> String {
    fs::read_to_string(path).unwrap()
}

fn mode(path: &Path) -> u32 {
    fs::symlink_metadata(path).unwrap().mode() & 0o7777
}

#[test]
fn mounted_sources_outlive_the_pod() {
    let node = Node::new();
    fs::write(node.create_dir("srv/x").join("data"), "kept").unwrap();
    // As on machines with a second disk.
    node.create_dir("data");
    symlink(node.path("data"), node.path("kubelet")).unwrap();
    let root = VolumeRoot::open(&node.path("kubelet")).unwrap();
    root.make_pod_dirs("u").unwrap();
    subpath::prepare(&node.path("srv"), "x", &node.path("kubelet/pods/u/volume-subpaths/v/c/0")).unwrap();
    let bind_target = node.create_dir("data/pods/u/volumes/kubernetes.io~empty-dir/e/in");
    bind(&node.path("srv"), &bind_target);
    root.tear_down("u").unwrap();
    assert_eq!(read(node.path("srv/x/data")), "kept");
    assert!(!node.path("data/pods/u").exists());
}

#[test]
fn a_mount_during_removal_is_not_deleted() {
    let node = Node::new();
    fs::write(node.create_dir("srv").join("data"), "kept").unwrap();
    bind(&node.path("srv"), &node.create_dir("pod/a/b"));
    symlink(node.path("srv"), node.path("pod/link")).unwrap();
    assert!(removal::remove(&node.path("pod")).is_err());
    mountinfo::unmount_below(&node.path("pod")).unwrap();
    removal::remove(&node.path("pod")).unwrap();
    assert_eq!(read(node.path("srv/data")), "kept");
    assert!(!node.path("pod").exists());
}

#[test]
fn deep_trees_are_removed() {
    let node = Node::new();
    let mut dir_fd = nix::fcntl::open(&node.create_dir("pod/deep"), nix::fcntl::OFlag::O_PATH, Mode::empty()).unwrap();
    for _ in 0..5000 {
        nix::sys::stat::mkdirat(&dir_fd, "d", Mode::S_IRWXU).unwrap();
        dir_fd = nix::fcntl::openat(&dir_fd, "d", nix::fcntl::OFlag::O_PATH, Mode::empty()).unwrap();
    }
    fs::write(node.path("pod/..removed-1"), "of the Pod").unwrap();
    removal::remove(&node.path("pod")).unwrap();
    assert!(!node.path("pod").exists());
}

#[test]
fn host_submounts_of_a_source_stay_mounted() {
    let node = Node::new();
    let srv = node.create_dir("srv");
    mount_shared_disk(&srv);
    let root = VolumeRoot::open(&node.path("kubelet")).unwrap();
    root.make_pod_dirs("u").unwrap();
    let mount_point = subpath::prepare(&srv, "x", &root.pod_dir("u").join("volume-subpaths/v/c/0")).unwrap();
    let inner = node.create_dir("srv/x/disk");
    mount(Some("tmpfs"), &inner, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    assert_eq!(mounts_at(&mount_point.join("disk")), 1, "later submounts propagate to the bind mount");
    root.tear_down("u").unwrap();
    assert_eq!(mounts_at(&inner), 1);
}

#[test]
fn a_mount_over_a_volume_in_use_stays_mounted() {
    let node = Node::new();
    mount_shared_disk(&node.create_dir("srv"));
    let volume = node.create_dir("srv/pv");
    let root = VolumeRoot::open(&node.path("kubelet")).unwrap().of_node(HostPaths::default());
    let all = plugins::built_in(&root, Some(node.path("srv")), None);
    let node_local = all.iter().find(|plugin| plugin.name() == "trireme.io/node-local").unwrap();
    let record_dir = node.create_dir("kubelet/pods/u/plugins/trireme.io~node-local/v");
    let claimed = json!({"namespace": "default", "claim": "data", "volume": "pv"});
    let record = json!({"location": {"localPath": "pv"}, "claimed": claimed, "readOnly": false});
    fs::write(record_dir.join("volume.json"), record.to_string()).unwrap();
    node_local.recover(&record_dir).unwrap();
    let sub_path = mount_sub_path(&root, volume.clone(), "None");

    mount_shared_disk(&volume.join("x"));
    mount_shared_disk(&volume);
    for point in [sub_path, root.pod_dir("u").join("volumes/kubernetes.io~csi/pv/mount")] {
        assert_eq!(mounts_at(&point), 2, "a copy hides the bind mount at {}", point.display());
    }
    root.tear_down("u").unwrap();
    assert_eq!(mounts_at(&volume), 1);
    assert_eq!(mounts_at(&volume.join("x")), 1);
}

#[test]
fn only_a_bidirectional_sub_path_propagates_mounts_to_its_volume() {
    for (propagation, expected) in [("HostToContainer", 0), ("Bidirectional", 1)] {
        let node = Node::new();
        mount_shared_disk(&node.create_dir("srv"));
        let root = VolumeRoot::open(&node.path("kubelet")).unwrap();
        let sub_path = mount_sub_path(&root, node.path("srv"), propagation);
        mount_shared_disk(&node.create_dir("srv/x/from-host"));
        assert_eq!(mounts_at(&sub_path.join("from-host")), 1, "{propagation}");
        let on_host = node.create_dir("srv/x/from-pod");
        mount_shared_disk(&sub_path.join("from-pod"));
        assert_eq!(mounts_at(&on_host), expected, "{propagation}");
    }
}

#[test]
fn a_uid_cannot_escape_the_pods_directory() {
    let node = Node::new();
    let root = VolumeRoot::open(&node.path("kubelet")).unwrap();
    root.make_pod_dirs("u").unwrap();
    for uid in ["", ".", "..", "../pods", "/tmp"] {
        root.tear_down(uid).unwrap();
    }
    assert!(root.pod_dir("u").exists());
}

#[test]
fn a_sub_path_stays_in_its_volume() {
    let node = Node::new();
    let volume = node.create_dir("volume");
    node.create_dir("other");
    symlink("/etc", volume.join("out")).unwrap();
    symlink("../other", volume.join("beside")).unwrap();
    symlink("missing", volume.join("nowhere")).unwrap();
    for (n, sub_path) in ["out/passwd", "beside", "beside/x", "nowhere/x", "../other", "/etc"].into_iter().enumerate() {
        assert!(subpath::prepare(&volume, sub_path, &node.path(&format!("place/{n}"))).is_err(), "{sub_path}");
    }
    assert_eq!(fs::read_dir(node.path("other")).unwrap().count(), 0);
    fs::set_permissions(&volume, fs::Permissions::from_mode(0o2777)).unwrap();
    let mount_point = subpath::prepare(&volume, "in/side", &node.path("place/in")).unwrap();
    assert_eq!(mode(&volume.join("in/side")), 0o2777, "same mode as its volume");
    fs::write(volume.join("in/side/f"), "seen").unwrap();
    assert_eq!(read(mount_point.join("f")), "seen");
    // A link that replaces the directory before the runtime mounts it has no effect.
    fs::rename(volume.join("in"), volume.join("moved")).unwrap();
    symlink("../other", volume.join("in")).unwrap();
    assert_eq!(read(mount_point.join("f")), "seen");
}

#[test]
fn a_file_that_was_renamed_keeps_its_content() {
    let node = Node::new();
    let (volume, mount_point) = (node.create_dir("volume"), node.path("place/0"));
    fs::write(volume.join("app.log"), "old").unwrap();
    subpath::prepare(&volume, "app.log", &mount_point).unwrap();
    fs::rename(volume.join("app.log"), volume.join("app.log.1")).unwrap();
    fs::write(volume.join("app.log"), "new").unwrap();
    for _ in 0..3 {
        subpath::prepare(&volume, "app.log", &mount_point).unwrap();
    }
    assert_eq!(read(volume.join("app.log.1")), "old");
    assert_eq!(read(mount_point.clone()), "new");
    assert_eq!(mounts_at(&mount_point), 1);
    // The path becomes a directory, and then a file again.
    fs::remove_file(volume.join("app.log")).unwrap();
    fs::write(node.create_dir("volume/app.log").join("f"), "within").unwrap();
    subpath::prepare(&volume, "app.log", &mount_point).unwrap();
    assert_eq!(read(mount_point.join("f")), "within");
    fs::rename(volume.join("app.log"), volume.join("folder")).unwrap();
    fs::write(volume.join("app.log"), "file").unwrap();
    subpath::prepare(&volume, "app.log", &mount_point).unwrap();
    assert_eq!((read(mount_point.clone()), mounts_at(&mount_point)), ("file".into(), 1));
    assert_eq!(read(volume.join("folder/f")), "within");
}

#[test]
fn a_sub_path_may_be_a_socket_or_a_pipe() {
    let node = Node::new();
    let volume = node.create_dir("volume");
    let _socket = std::os::unix::net::UnixListener::bind(volume.join("socket")).unwrap();
    nix::unistd::mkfifo(&volume.join("pipe"), Mode::S_IRWXU).unwrap();
    for name in ["socket", "pipe"] {
        let mount_point = node.path("place").join(name);
        for _ in 0..2 {
            subpath::prepare(&volume, name, &mount_point).unwrap();
        }
        let ino = |path: &Path| fs::symlink_metadata(path).unwrap().ino();
        assert_eq!((ino(&mount_point), mounts_at(&mount_point)), (ino(&volume.join(name)), 1));
    }
    // A new FIFO with the same name must not block waiting for its other end.
    fs::rename(volume.join("pipe"), volume.join("old")).unwrap();
    nix::unistd::mkfifo(&volume.join("pipe"), Mode::S_IRWXU).unwrap();
    subpath::prepare(&volume, "pipe", &node.path("place/pipe")).unwrap();
}

#[test]
fn pod_directories_are_private() {
    let node = Node::new();
    let existing_dir = node.create_dir("kubelet/pods/u/volumes");
    for directory in ["kubelet/pods", "kubelet/pods/u", "kubelet/pods/u/volumes"] {
        fs::set_permissions(node.path(directory), fs::Permissions::from_mode(0o755)).unwrap();
    }
    let root = VolumeRoot::open(&node.path("kubelet")).unwrap();
    root.make_pod_dirs("u").unwrap();
    let new_root = VolumeRoot::open(&node.path("new/kubelet")).unwrap();
    new_root.make_pod_dirs("w").unwrap();
    let mut paths = vec![node.path("kubelet/pods"), root.pod_dir("u"), existing_dir];
    paths.extend([node.path("new/kubelet"), node.path("new/kubelet/pods"), new_root.pod_dir("w")]);
    paths.extend(["volumes", "plugins", "containers"].map(|name| new_root.pod_dir("w").join(name)));
    for path in paths {
        assert_eq!(mode(&path) & 0o027, 0, "{}", path.display());
    }
}
