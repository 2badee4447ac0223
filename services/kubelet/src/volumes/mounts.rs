//! Converts a container's volumeMounts to CRI mounts.

use super::{Kind, Mounted, VolumeRoot, Volumes, mountinfo, nested, subpath};
use crate::error::{Error, Result};
use crate::model::expand::expand;
use crate::model::view;
use k8s_openapi::api::core::v1::{Container, Pod, VolumeMount};
use std::collections::BTreeMap;
use std::path::Path;
use trireme_proto::runtime::v1 as pb;

/// The variables of a container, which a subPathExpr may name.
pub(super) type Env = BTreeMap<String, String>;

impl VolumeRoot {
    /// The mounts of a container: its volumes, and the Pod's /etc/hosts unless it has its own. Blocks.
    pub(crate) fn mounts(
        &self,
        pod: &Pod,
        container: &Container,
        volumes: &Volumes,
        env: &Env,
    ) -> Result<Vec<pb::Mount>> {
        let mut mounts = Vec::new();
        let mut projected = Vec::new();
        let mut mounts_etc_hosts = false;
        for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
            mounts_etc_hosts |= mount.mount_path == "/etc/hosts";
            if let Some(image) = super::image_volumes::mount(pod, mount, env)? {
                mounts.push(image);
                continue;
            }
            let volume = volumes.get(&mount.name).ok_or_else(|| {
                Error::Pod(format!(
                    "cannot find volume \"{}\" to mount into container \"{}\"",
                    mount.name, container.name
                ))
            })?;
            if volume.kind == Kind::Projected {
                projected.push(index);
            }
            mounts.push(self.build_mount(pod, container, index, mount, volume, env)?);
        }
        let hosts = self.hosts_file(view::uid(pod));
        if !mounts_etc_hosts && hosts.exists() {
            mounts.push(pb::Mount {
                container_path: "/etc/hosts".into(),
                host_path: hosts.to_string_lossy().into_owned(),
                ..Default::default()
            });
        }
        projected.into_iter().try_for_each(|outer| nested::make_mount_points(&mounts, outer))?;
        Ok(mounts)
    }

    /// The /etc/hosts of a Pod.
    pub(crate) fn hosts_file(&self, uid: &str) -> std::path::PathBuf {
        self.pod_dir(uid).join("etc-hosts")
    }

    fn build_mount(
        &self,
        pod: &Pod,
        container: &Container,
        index: usize,
        mount: &VolumeMount,
        volume: &Mounted,
        env: &Env,
    ) -> Result<pb::Mount> {
        // The runtime would replace a missing directory with an empty one.
        if volume.kind == Kind::Persistent && !volume.path.is_dir() {
            return Err(Error::Pod(format!("volume \"{}\": path {:?} does not exist", mount.name, volume.path)));
        }
        let sub_path = match mount.sub_path_expr.as_deref().filter(|expr| !expr.is_empty()) {
            Some(expr) => {
                let expanded = expand(expr, |name| env.get(name).cloned());
                if expanded.contains("$(") {
                    return Err(Error::Pod(format!("missing value for variable in subPathExpr \"{expr}\"")));
                }
                expanded
            }
            None => mount.sub_path.clone().unwrap_or_default(),
        };
        let propagation = match mount.mount_propagation.as_deref() {
            Some("HostToContainer") => pb::MountPropagation::PropagationHostToContainer,
            Some("Bidirectional") => pb::MountPropagation::PropagationBidirectional,
            _ => pb::MountPropagation::PropagationPrivate,
        };
        let path = if sub_path.is_empty() {
            volume.path.clone()
        } else {
            let mount_point =
                self.pod_dir(view::uid(pod)).join("volume-subpaths").join(&mount.name).join(&container.name);
            let prepared = subpath::prepare(&volume.path, &sub_path, &mount_point.join(index.to_string()));
            let prepared = prepared.and_then(|path| match propagation {
                pb::MountPropagation::PropagationBidirectional => Ok(path),
                _ => mountinfo::stop_propagation_to_source(&path).map(|()| path),
            });
            prepared.map_err(|error| match error {
                Error::Pod(_) => error,
                other => {
                    // The error has details of the node, which must not be exposed to the user.
                    tracing::warn!(error = %other, "failed to prepare subPath");
                    Error::Pod(format!(
                        "failed to prepare subPath for volumeMount \"{}\" of container \"{}\"",
                        mount.name, container.name
                    ))
                }
            })?
        };
        let container_path = if Path::new(&mount.mount_path).is_absolute() {
            mount.mount_path.clone()
        } else {
            format!("/{}", mount.mount_path)
        };
        Ok(pb::Mount {
            container_path,
            host_path: path.to_string_lossy().into_owned(),
            readonly: mount.read_only.unwrap_or_default() || volume.read_only,
            propagation: propagation.into(),
            ..Default::default()
        })
    }
}
