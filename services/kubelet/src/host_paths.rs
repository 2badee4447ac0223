//! The node's standard paths, such as `/var/log/pods`, when its files are elsewhere (`--host-path`).
//!
//! Nodes that share a host cannot all own these paths, so each container gets its node's in its own mount namespace. A
//! namespace for the whole node would cut mount propagation with the host, and could not hold an external runtime.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use trireme_proto::runtime::v1 as pb;

/// The kubelet's root directory, as manifests assume it.
pub(crate) const KUBELET_DIR: &str = "/var/lib/kubelet";

/// A standard path, and where this node has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mapping {
    standard: PathBuf,
    actual: PathBuf,
}

impl std::str::FromStr for Mapping {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (standard, actual) = text.split_once('=').unwrap_or_default();
        let (standard, actual) = (without_var_run(standard.as_ref()), PathBuf::from(actual));
        let is_valid = standard.is_absolute() && standard.parent().is_some() && actual.is_absolute();
        is_valid
            .then_some(Self { standard, actual })
            .ok_or("expected two absolute paths, such as /var/log/pods=/srv/logs")
    }
}

/// Translates between standard and actual paths.
#[derive(Debug, Clone, Default)]
pub(crate) struct HostPaths(Arc<[Mapping]>);

/// A standard path below one of a container's mounts.
#[derive(Debug, PartialEq)]
struct Overlay {
    mount: pb::Mount,
    /// The mount point on the host.
    point: PathBuf,
    /// Whether a missing mount point is created. A Pod that mounts `/` does not create them all.
    is_required: bool,
}

impl HostPaths {
    pub(crate) fn new(mappings: Vec<Mapping>) -> Self {
        Self(mappings.into_iter().filter(|mapping| mapping.standard != mapping.actual).collect())
    }

    /// Where this node has a path that a Pod names.
    pub(crate) fn actual(&self, path: &Path) -> PathBuf {
        let pairs = self.0.iter().map(|mapping| (&mapping.standard, &mapping.actual));
        replace_longest_prefix(&without_var_run(path), pairs).unwrap_or_else(|| path.to_owned())
    }

    /// The name by which Pods know a path of this node.
    pub(crate) fn standard(&self, path: &Path) -> PathBuf {
        let pairs = self.0.iter().map(|mapping| (&mapping.actual, &mapping.standard));
        replace_longest_prefix(path, pairs).unwrap_or_else(|| without_var_run(path))
    }

    /// Adds the mounts that complete a container's view of its node, and creates their mount points. Blocks.
    pub(crate) fn complete(&self, mut mounts: Vec<pb::Mount>) -> Vec<pb::Mount> {
        let aliases = self.aliases(&mounts);
        for Overlay { mount, point, is_required } in self.overlays(&mounts) {
            if is_required
                && !point.exists()
                && let Err(error) = create_mount_point(&point, Path::new(&mount.host_path).is_dir())
            {
                tracing::warn!(%error, path = %point.display(), "failed to create a mount point");
            }
            if point.exists() {
                mounts.push(mount);
            }
        }
        mounts.extend(aliases);
        mounts
    }

    fn overlays(&self, mounts: &[pb::Mount]) -> Vec<Overlay> {
        let mut overlays = Vec::new();
        // Below a bidirectional mount, an overlay would propagate to the host and hide its directory.
        for outer in mounts.iter().filter(|mount| !is_bidirectional(mount) && !mount.host_path.is_empty()) {
            let (base, source) = (Path::new(&outer.container_path), self.standard(outer.host_path.as_ref()));
            for Mapping { standard, actual } in self.0.iter().filter(|mapping| mapping.standard != source) {
                let (Ok(relative), Some(parent), Some(name)) =
                    (standard.strip_prefix(&source), standard.parent(), standard.file_name())
                else {
                    continue;
                };
                let target = base.join(relative);
                let mut others = mounts.iter().map(|mount| Path::new(&mount.container_path));
                if others.any(|other| other != base && other.starts_with(base) && target.starts_with(other)) {
                    continue;
                }
                let directory = self.actual(parent);
                overlays.push(Overlay {
                    mount: pb::Mount { container_path: text(&target), host_path: text(actual), ..outer.clone() },
                    point: directory.join(name),
                    is_required: parent == source || directory != parent,
                });
            }
        }
        overlays
    }

    /// A CSI driver mounts the kubelet's directories bidirectionally, and receives their actual paths in its calls.
    fn aliases(&self, mounts: &[pb::Mount]) -> Vec<pb::Mount> {
        let is_moved = |mount: &&pb::Mount| {
            let standard = self.standard(mount.host_path.as_ref());
            standard.starts_with(KUBELET_DIR) && mounts.iter().all(|other| other.container_path != mount.host_path)
        };
        let moved =
            mounts.iter().filter(|mount| is_bidirectional(mount) && self.is_moved(KUBELET_DIR)).filter(is_moved);
        let mut aliases: Vec<_> =
            moved.map(|mount| pb::Mount { container_path: mount.host_path.clone(), ..mount.clone() }).collect();
        aliases.sort_by(|a, b| a.container_path.cmp(&b.container_path));
        aliases.dedup_by(|inner, outer| Path::new(&inner.container_path).starts_with(&outer.container_path));
        aliases
    }

    /// Whether this node has the standard path elsewhere.
    fn is_moved(&self, standard: &str) -> bool {
        self.0.iter().any(|mapping| mapping.standard == Path::new(standard))
    }
}

fn replace_longest_prefix<'a>(path: &Path, pairs: impl Iterator<Item = (&'a PathBuf, &'a PathBuf)>) -> Option<PathBuf> {
    let matches = pairs.filter_map(|(from, to)| Some((path.strip_prefix(from).ok()?, to)));
    let (rest, to) = matches.min_by_key(|(rest, _)| rest.components().count())?;
    Some(to.components().chain(rest.components()).collect())
}

/// `/var/run` is a link to `/run`.
fn without_var_run(path: &Path) -> PathBuf {
    path.strip_prefix("/var/run").map_or_else(|_| path.to_owned(), |rest| Path::new("/run").join(rest))
}

fn is_bidirectional(mount: &pb::Mount) -> bool {
    mount.propagation() == pb::MountPropagation::PropagationBidirectional
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn create_mount_point(point: &Path, is_directory: bool) -> std::io::Result<()> {
    if is_directory { fs::create_dir_all(point) } else { fs::write(point, "") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths() -> HostPaths {
        let mappings = [
            "/var/log/pods=/n/logs",
            "/var/lib/kubelet=/n/kubelet",
            "/run/cri=/n/state",
            "/run/cri/cri.sock=/n/s.sock",
        ];
        HostPaths::new(mappings.map(|text| text.parse().unwrap()).into())
    }

    fn mount(host: &str, container: &str) -> pb::Mount {
        pb::Mount { host_path: host.into(), container_path: container.into(), readonly: true, ..Default::default() }
    }

    fn bidirectional(host: &str, container: &str) -> pb::Mount {
        pb::Mount { propagation: pb::MountPropagation::PropagationBidirectional.into(), ..mount(host, container) }
    }

    #[test]
    fn whole_components_of_the_longest_prefix_are_replaced() {
        for (standard, actual) in [
            ("/var/lib/kubelet/pods/", "/n/kubelet/pods"),
            ("/var/lib/kubelet-other", "/var/lib/kubelet-other"),
            ("/var/run/cri/cri.sock", "/n/s.sock"),
            ("/var/run/docker.sock", "/var/run/docker.sock"),
            ("/var/log", "/var/log"),
        ] {
            assert_eq!(paths().actual(standard.as_ref()).as_os_str(), actual);
        }
        assert_eq!(paths().standard("/n/logs/a/0.log".as_ref()), Path::new("/var/log/pods/a/0.log"));
        for text in ["/a", "a=/b", "/a=b", "/=/b"] {
            assert!(text.parse::<Mapping>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_parent_directory_shows_the_nodes_own_paths() {
        let overlay = |host, container, point: &str, is_required| Overlay {
            mount: mount(host, container),
            point: point.into(),
            is_required,
        };
        let overlays = |mounts: &[pb::Mount]| paths().overlays(mounts);
        assert_eq!(overlays(&[mount("/var/log", "/log")]), [overlay("/n/logs", "/log/pods", "/var/log/pods", true)]);
        assert_eq!(
            overlays(&[mount("/n/state", "/r")]),
            [overlay("/n/s.sock", "/r/cri.sock", "/n/state/cri.sock", true)]
        );
        assert_eq!(
            overlays(&[mount("/", "/host")])[0],
            overlay("/n/logs", "/host/var/log/pods", "/var/log/pods", false)
        );
        assert_eq!(overlays(&[mount("/var/log", "/log"), mount("/other", "/log/pods")]), []);
        assert_eq!(overlays(&[bidirectional("/var/lib", "/lib"), mount("/n/logs", "/logs"), mount("", "/image")]), []);
    }

    #[test]
    fn a_csi_driver_also_finds_the_kubelets_directories_at_their_actual_paths() {
        let stock = [bidirectional("/n/kubelet/pods", "/var/lib/kubelet/pods"), mount("/n/kubelet/plugins/x", "/csi")];
        assert_eq!(paths().aliases(&stock), [bidirectional("/n/kubelet/pods", "/n/kubelet/pods")]);
        assert_eq!(paths().aliases(&[bidirectional("/n/kubelet", "/n/kubelet"), bidirectional("/mnt", "/m")]), []);
        assert_eq!(HostPaths::default().aliases(&[bidirectional("/var/lib/kubelet", "/k")]), []);
    }
}
