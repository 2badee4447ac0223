//! emptyDir volumes.

use crate::error::Result;
use crate::model::downward::DownwardValues;
use crate::volumes::empty_dir;
use crate::volumes::plugin::{Mounter, Plugin, Request, Sharing, Source};
use crate::volumes::volume::{Kind, Mounted};
use async_trait::async_trait;
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Pod, Volume};
use std::path::Path;

pub(super) struct EmptyDir;

#[async_trait]
impl Plugin for EmptyDir {
    fn name(&self) -> &'static str {
        "kubernetes.io/empty-dir"
    }

    async fn prepare(&self, source: Source<'_>, request: &mut Request<'_>) -> Result<Option<Box<dyn Mounter>>> {
        let Source::Inline(Volume { empty_dir: Some(source), .. }) = source else { return Ok(None) };
        let mounter = EmptyDirMounter {
            pod: request.pod.clone(),
            source: source.clone(),
            downward_values: request.downward_values.clone(),
        };
        Ok(Some(Box::new(mounter)))
    }
}

struct EmptyDirMounter {
    pod: Pod,
    source: EmptyDirVolumeSource,
    downward_values: DownwardValues,
}

impl Mounter for EmptyDirMounter {
    fn set_up(&self, dir: &Path, _: Sharing) -> Result<Mounted> {
        empty_dir::set_up(dir, &self.pod, &self.source, &self.downward_values)?;
        Ok(Mounted { path: dir.to_owned(), read_only: false, kind: Kind::EmptyDir, claim_ref: None })
    }
}
