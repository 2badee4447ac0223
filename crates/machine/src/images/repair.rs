//! Repairs the images that a power cut has damaged, once in each boot.
//!
//! containerd syncs its metadata and the contents of blobs. It does not sync the files that it unpacks, and 1.6 does not
//! sync the names of blobs either. What is damaged is removed from the metadata: CRI then unpacks a layer again from its
//! blob, without a registry, and a missing blob is imported or pulled again. Nothing that is intact is touched, so the
//! kubelet may already be running.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use trireme_proto::runtime::v1::StopContainerRequest;

use super::{containerd, loaded, snapshots::Snapshotter};
use crate::{process::probe, state};

/// containerd's root directory, below a node's.
const ROOT: &str = "containerd/root";
const BLOBS: &str = "io.containerd.content.v1.content/blobs";
/// The file with the [`Record`]. It is in the root directory, so that it is deleted with the layers that it describes.
const RECORD_FILE: &str = "trireme-checked.json";
/// A repair fails if the kubelet creates or removes a container at the wrong moment.
const ATTEMPTS: u32 = 5;
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The result of the last check.
#[derive(Default, Serialize, Deserialize)]
struct Record {
    boot: String,
    /// The directories of the intact layers. containerd never reuses their names.
    intact: BTreeSet<PathBuf>,
    /// Those that were intact in an earlier boot too. They were read from the disk, and need no further check.
    durable: BTreeSet<PathBuf>,
}

/// Checks and repairs a node's images, unless that has been done in this `boot`.
pub(super) fn once_per_boot(node_dir: &Path, socket: &Path, boot: &str) -> anyhow::Result<()> {
    let root = node_dir.join(ROOT);
    let file = root.join(RECORD_FILE);
    let previous: Option<Record> = state::read_json(&file).unwrap_or_default();
    let is_new_node = previous.is_none() && !root.join(BLOBS).exists();
    let previous = previous.unwrap_or_default();
    if previous.boot == boot {
        return Ok(());
    }
    let attempt = || repair(node_dir, socket, &previous.durable);
    let intact = match is_new_node {
        true => BTreeSet::new(),
        false => (1..ATTEMPTS).fold(attempt(), |result, _| result.or_else(|_| attempt()))?,
    };
    let durable = intact.intersection(&previous.intact).cloned().collect();
    let record = Record { boot: boot.to_owned(), intact, durable };
    // It is not synced, since its loss only repeats the check.
    fs::write(&file, serde_json::to_vec(&record)?).with_context(|| file.display().to_string())
}

/// Returns the directories of the intact layers.
fn repair(node_dir: &Path, socket: &Path, durable: &BTreeSet<PathBuf>) -> anyhow::Result<BTreeSet<PathBuf>> {
    let snapshotter = Snapshotter::detect(&node_dir.join(ROOT), socket);
    forget_lost_blobs(node_dir, socket)?;
    let layers = snapshotter.layers()?;
    let mut damaged = BTreeSet::new();
    for layer in &layers {
        if !durable.contains(&layer.directory) && layer.is_damaged()? {
            damaged.insert(layer.key.as_str());
        }
    }
    let removed = if damaged.is_empty() { Vec::new() } else { remove_layers(&snapshotter, &damaged)? };
    remove_unusable_images(node_dir, &snapshotter)?;
    Ok(layers.into_iter().filter(|layer| !removed.contains(&layer.key)).map(|layer| layer.directory).collect())
}

/// containerd does not fetch or import a blob that its metadata lists.
fn forget_lost_blobs(node_dir: &Path, socket: &Path) -> anyhow::Result<()> {
    let empty = format!("sha256:{}", hex::encode(Sha256::digest(b"")));
    for digest in containerd::run(socket, &["content", "ls", "--quiet"])?.lines() {
        let file = node_dir.join(ROOT).join(BLOBS).join(digest.replace(':', "/"));
        if state::if_exists(&file, fs::metadata)?.is_some_and(|metadata| metadata.len() > 0 || digest == empty) {
            continue;
        }
        state::remove_file(&file)?;
        crate::notices::warn(format_args!("the image blob {digest} was lost, as in a power cut"));
        loaded::forget_imports(node_dir)?;
        containerd::run(socket, &["content", "rm", digest])?;
    }
    Ok(())
}

/// Returns the keys of all snapshots that were removed. Containers that have exited keep their status and their logs.
fn remove_layers(snapshotter: &Snapshotter<'_>, damaged: &BTreeSet<&str>) -> anyhow::Result<Vec<String>> {
    for key in damaged {
        crate::notices::warn(format_args!(
            "the image layer {key} is incomplete, as after a power cut; it will be unpacked again"
        ));
    }
    let keys = snapshotter.with_descendants(damaged)?;
    let removed = snapshotter.remove(&keys);
    // Only now, or the kubelet would restart them from the same layers.
    stop_containers(snapshotter.socket, &keys)?;
    removed.map(|()| keys)
}

/// Kills the running containers among those with these IDs.
fn stop_containers(socket: &Path, ids: &[String]) -> io::Result<()> {
    let stop_all = async {
        let client = probe::connect_cri(socket);
        let stops = ids.iter().map(|id| {
            let mut client = client.clone();
            async move { client.stop_container(StopContainerRequest { container_id: id.clone(), timeout: 0 }).await }
        });
        // The request fails for the key of a layer or a sandbox.
        let _results = tokio::time::timeout(STOP_TIMEOUT, futures::future::join_all(stops)).await;
    };
    let run = || crate::runtime().map(|it| it.block_on(stop_all));
    // The caller's thread may be running another runtime.
    std::thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Removes the images that are not unpacked and lack a blob, since the kubelet pulls only an image that is absent.
fn remove_unusable_images(node_dir: &Path, snapshotter: &Snapshotter<'_>) -> anyhow::Result<()> {
    // It lists every image, but may exit with an error if one is incomplete.
    let mut check = containerd::command(snapshotter.socket);
    let output = check.args(["images", "check", "--snapshotter", snapshotter.name]).output()?;
    for row in containerd::rows(&String::from_utf8_lossy(&output.stdout)) {
        if let [name, _, _, "incomplete" | "unavailable", .., "false"] = row[..] {
            crate::notices::warn(format_args!("the image {name} is incomplete; it will be imported or pulled again"));
            loaded::forget_imports(node_dir)?;
            containerd::run(snapshotter.socket, &["images", "rm", name])?;
        }
    }
    Ok(())
}

/// These tests run containerd, and need root.
#[cfg(test)]
mod tests {
    use std::{
        process::{Child, Stdio},
        time::Instant,
    };

    use super::*;
    use crate::{
        binaries,
        images::{LoadedImages, builtin::IMAGES},
        process::POLL_INTERVAL,
    };

    /// A node whose containerd has unpacked the built-in images.
    struct Node {
        directory: tempfile::TempDir,
        socket: PathBuf,
        containerd: Child,
    }

    impl Node {
        fn start() -> Self {
            let directory = tempfile::tempdir().unwrap();
            let [root, state, socket, config] = [ROOT, "state", "sock", "toml"].map(|name| directory.path().join(name));
            let disabled = r#"["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]"#;
            let settings = format!("root = {root:?}\nstate = {state:?}\ndisabled_plugins = {disabled}");
            fs::write(&config, format!("version = 2\n{settings}\n[grpc]\naddress = {socket:?}\n")).unwrap();
            let mut command = binaries::command("containerd");
            let containerd = command.arg("--config").arg(config).stderr(Stdio::null()).spawn().unwrap();
            let node = Self { directory, socket, containerd };
            let deadline = Instant::now() + Duration::from_secs(60);
            while !node.socket.exists() && Instant::now() < deadline {
                std::thread::sleep(POLL_INTERVAL);
            }
            for image in IMAGES {
                let archive = node.directory.path().join(image.name);
                fs::write(&archive, image.archive().unwrap()).unwrap();
                let import = |flags: &[&str]| {
                    let arguments =
                        [&["images", "import", "--snapshotter=native"], flags, &[archive.to_str().unwrap()]];
                    containerd::run(&node.socket, &arguments.concat())
                };
                // Only containerd 1.7 and later have the flag.
                import(&["--local"]).or_else(|_| import(&[])).unwrap();
            }
            node
        }

        fn boot(&self, boot: &str) {
            once_per_boot(self.directory.path(), &self.socket, boot).unwrap();
        }

        /// The key of a built-in image's only layer, which is also the digest of its blob, and the image's binary.
        fn layer(&self, image: &str) -> Option<(String, PathBuf)> {
            let layers = Snapshotter { socket: &self.socket, name: "native" }.layers().unwrap();
            layers.into_iter().map(|layer| (layer.key, layer.directory.join(image))).find(|(_, file)| file.exists())
        }

        fn blob(&self, digest: &str) -> PathBuf {
            self.directory.path().join(ROOT).join(BLOBS).join(digest.replace(':', "/"))
        }

        fn ctr(&self, arguments: &str) -> String {
            containerd::run(&self.socket, &Vec::from_iter(arguments.split(' '))).unwrap()
        }
    }

    impl Drop for Node {
        fn drop(&mut self) {
            let _exited = self.containerd.kill().and_then(|()| self.containerd.wait());
        }
    }

    #[test]
    fn only_a_layer_that_lost_data_is_removed_and_its_image_stays() {
        let node = Node::start();
        let [(pause, _), (echo, binary)] = ["pause", "echo"].map(|image| node.layer(image).unwrap());
        node.ctr(&format!("snapshots --snapshotter=native prepare sandbox {pause}"));
        node.ctr(&format!("snapshots --snapshotter=native prepare container {echo}"));
        let snapshots = || {
            let table = node.ctr("snapshots --snapshotter=native ls");
            BTreeSet::from_iter(containerd::rows(&table).map(|row| row[0].to_owned()))
        };
        node.boot("first");
        fs::File::options().write(true).open(binary).unwrap().set_len(4096).unwrap();
        node.boot("first");
        assert_eq!(snapshots().len(), 4, "a restart checks nothing");

        node.boot("second");
        assert_eq!(snapshots(), [pause, "sandbox".to_owned()].into());
        assert_eq!(node.ctr("images ls --quiet"), "trireme.local/echo:1\ntrireme.local/pause:1\n");
        assert!(node.blob(&echo).exists());
    }

    #[test]
    fn an_image_that_lost_a_blob_is_imported_again() {
        let node = Node::start();
        let loaded = LoadedImages::new(node.directory.path());
        let sync = || loaded.sync(node.directory.path(), &node.socket);
        loaded.add(&IMAGES[1].archive().unwrap()[..], |_| sync()).unwrap();
        let [(pause, _), (echo, binary)] = ["pause", "echo"].map(|image| node.layer(image).unwrap());
        let blob = fs::read(node.blob(&echo)).unwrap();
        fs::remove_file(node.blob(&pause)).unwrap();
        fs::write(node.blob(&echo), "").unwrap();
        fs::write(binary, "").unwrap();

        node.boot("first");
        assert_eq!(node.ctr("images ls --quiet"), "trireme.local/pause:1\n", "an unpacked image needs no layer blob");
        sync().unwrap();
        assert!(fs::read(node.blob(&echo)).unwrap() == blob);
    }
}
