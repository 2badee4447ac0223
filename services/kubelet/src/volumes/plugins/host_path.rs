//! Inline hostPath volumes.

use crate::error::Result;
use crate::host_paths::HostPaths;
use crate::volumes::host_path;
use crate::volumes::plugin::{Mounter, Plugin, Request, Sharing, Source};
use crate::volumes::volume::{Kind, Mounted};
use async_trait::async_trait;
use k8s_openapi::api::core::v1::{HostPathVolumeSource, Volume};
use std::path::Path;

pub(super) struct HostPath(pub(super) HostPaths);

#[async_trait]
impl Plugin for HostPath {
    fn name(&self) -> &'static str {
        "kubernetes.io/host-path"
    }

    async fn prepare(&self, source: Source<'_>, _: &mut Request<'_>) -> Result<Option<Box<dyn Mounter>>> {
        let Source::Inline(Volume { host_path: Some(source), .. }) = source else { return Ok(None) };
        let path = self.0.actual(source.path.as_ref()).to_string_lossy().into_owned();
        Ok(Some(Box::new(HostPathVolumeSource { path, ..source.clone() })))
    }
}

impl Mounter for HostPathVolumeSource {
    fn set_up(&self, _: &Path, _: Sharing) -> Result<Mounted> {
        Ok(Mounted { path: host_path::set_up(self)?, read_only: false, kind: Kind::HostPath, claim_ref: None })
    }
}
