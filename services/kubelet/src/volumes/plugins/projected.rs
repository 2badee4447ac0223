//! Volumes whose files the kubelet writes: configMap, secret, downwardAPI and projected.

use crate::error::{Error, Result};
use crate::volumes::payload::{Payload, Sources};
use crate::volumes::plugin::{Mounter, Plugin, Request, Sharing, Source};
use crate::volumes::volume::{Kind, Mounted};
use crate::volumes::{atomic, ownership, tmpfs};
use async_trait::async_trait;
use k8s_openapi::api::core::v1::Volume;
use std::path::Path;

#[derive(Clone, Copy)]
pub(super) enum FilePlugin {
    ConfigMap,
    Secret,
    DownwardApi,
    Projected,
}

#[async_trait]
impl Plugin for FilePlugin {
    fn name(&self) -> &'static str {
        match self {
            Self::ConfigMap => "kubernetes.io/configmap",
            Self::Secret => "kubernetes.io/secret",
            Self::DownwardApi => "kubernetes.io/downward-api",
            Self::Projected => "kubernetes.io/projected",
        }
    }

    async fn prepare(&self, source: Source<'_>, request: &mut Request<'_>) -> Result<Option<Box<dyn Mounter>>> {
        let Source::Inline(volume) = source else { return Ok(None) };
        let mut sources = Sources {
            pod: request.pod,
            downward_values: request.downward_values,
            objects: request.objects,
            credentials: request.credentials,
            volume: &volume.name,
        };
        let payload = match (self, volume) {
            (Self::ConfigMap, Volume { config_map: Some(source), .. }) => sources.config_map_volume(source).await?,
            (Self::Secret, Volume { secret: Some(source), .. }) => sources.secret_volume(source).await?,
            (Self::DownwardApi, Volume { downward_api: Some(source), .. }) => sources.downward_volume(source)?,
            (Self::Projected, Volume { projected: Some(source), .. }) => sources.projected_volume(source).await?,
            _ => return Ok(None),
        };
        let in_memory = matches!(self, Self::Secret | Self::Projected);
        Ok(Some(Box::new(FileMounter { payload, in_memory, group: ownership::fs_group(request.pod)? })))
    }

    fn recover(&self, dir: &Path) -> Option<Mounted> {
        atomic::is_written(dir).then(|| mounted(dir))
    }
}

struct FileMounter {
    payload: Payload,
    /// Secrets and tokens never reach the disk.
    in_memory: bool,
    group: Option<u32>,
}

impl Mounter for FileMounter {
    fn set_up(&self, dir: &Path, _: Sharing) -> Result<Mounted> {
        std::fs::create_dir_all(dir).map_err(|error| Error::io("create", dir, error))?;
        if self.in_memory {
            tmpfs::mount(dir, None, None)?;
        }
        ownership::make_world_writable(dir)?;
        atomic::write(dir, &self.payload, self.group)?;
        Ok(mounted(dir))
    }
}

fn mounted(dir: &Path) -> Mounted {
    Mounted { path: dir.to_owned(), read_only: true, kind: Kind::Projected, claim_ref: None }
}
