//! Lists the images that a node's runtime has, and the Pods that use them.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use serde::Serialize;
use tonic::transport::{Channel, Endpoint};
use trireme_proto::runtime::v1::{self as cri, image_service_client::ImageServiceClient};

use super::{archive, builtin, supplied::Record};
use crate::process::probe;

/// The kubelet's annotation of a container, with the image as its Pod names it.
const IMAGE_ANNOTATION: &str = "trireme.dev/image";
const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// A running node.
#[derive(Debug, Clone)]
pub struct Node {
    pub(super) name: String,
    pub(super) directory: PathBuf,
    pub(super) socket: PathBuf,
}

/// An image on one node.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Image {
    /// The node's name.
    pub node: String,
    /// The digest of its configuration.
    pub id: String,
    /// Its tags. It has none once a later image has taken them.
    pub names: Vec<String>,
    /// Its compressed size in bytes.
    pub size: u64,
    /// Where the node got it.
    pub source: Source,
    /// The Pods that run it or name it, as `NAMESPACE/NAME`.
    pub used_by: BTreeSet<String>,
}

/// Where a node got an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Source {
    /// It is part of Trireme.
    BuiltIn,
    /// From `trireme image load`, `--images` or `ctr`, so no registry may have it.
    Archive,
    /// From a registry.
    Pulled,
    /// It has no name by which a Pod could ask for it.
    Replaced,
}

impl Node {
    /// A node with its directory, and the socket of its containerd.
    #[must_use]
    pub fn new(name: String, directory: PathBuf, socket: PathBuf) -> Self {
        Self { name, directory, socket }
    }

    /// Its images, ordered by name.
    pub fn images(&self) -> anyhow::Result<Vec<Image>> {
        let listing = async {
            let images = image_service(&self.socket).list_images(cri::ListImagesRequest::default()).await?;
            let mut runtime = probe::connect_cri(&self.socket).max_decoding_message_size(MAX_MESSAGE_BYTES);
            let containers = runtime.list_containers(cri::ListContainersRequest::default()).await?;
            anyhow::Ok((images.into_inner().images, containers.into_inner().containers))
        };
        let listing = crate::runtime()?.block_on(async { tokio::time::timeout(TIMEOUT, listing).await? });
        let (images, containers) = listing.with_context(|| format!("failed to list the images of {}", self.name))?;

        let supplied = Record::read(&self.directory).images;
        let mut images = Vec::from_iter(images.into_iter().map(|image| Image {
            node: self.name.clone(),
            source: source(&image, &supplied),
            used_by: containers.iter().filter(|container| uses(container, &image)).map(pod_name).collect(),
            id: image.id,
            names: image.repo_tags,
            size: image.size,
        }));
        images.sort_by(|a, b| (&a.names, &a.id).cmp(&(&b.names, &b.id)));
        Ok(images)
    }
}

pub(super) fn image_service(socket: &Path) -> ImageServiceClient<Channel> {
    let endpoint = Endpoint::from_static("http://cri.localhost").timeout(TIMEOUT);
    ImageServiceClient::new(trireme_service::connect::unix_channel(&endpoint, socket.into()))
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
}

fn source(image: &cri::Image, supplied: &BTreeSet<String>) -> Source {
    if builtin::IMAGES.iter().any(|builtin| image.repo_tags.contains(&builtin.reference())) {
        Source::BuiltIn
    } else if image.repo_tags.iter().chain(&image.repo_digests).any(|name| supplied.contains(name)) {
        Source::Archive
    } else if !image.repo_digests.is_empty() {
        Source::Pulled
    } else if image.repo_tags.is_empty() {
        Source::Replaced
    } else {
        // Only a pull records a digest, so this one was imported by other means, such as `ctr`.
        Source::Archive
    }
}

/// Whether a container runs the image, or will start from it next because the image has taken its name since.
fn uses(container: &cri::Container, image: &cri::Image) -> bool {
    if let Some(name) = container.annotations.get(IMAGE_ANNOTATION)
        && image.repo_tags.contains(&archive::normalize(name))
    {
        return true;
    }

    // Depending on its version, containerd reports the image's ID or one of its digests.
    let spec = container.image.clone().unwrap_or_default();
    let references = [&spec.image, &container.image_id, &container.image_ref];
    references.into_iter().any(|reference| *reference == image.id || image.repo_digests.contains(reference))
}

fn pod_name(container: &cri::Container) -> String {
    let [namespace, name] = ["io.kubernetes.pod.namespace", "io.kubernetes.pod.name"]
        .map(|label| container.labels.get(label).map_or("", String::as_str));
    format!("{namespace}/{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `prune` removes pulled images, and one that was imported cannot be had again.
    #[test]
    fn an_unrecorded_image_counts_as_pulled_only_if_it_has_a_digest() {
        let mut image = cri::Image { repo_tags: vec!["example.test/app:1".to_owned()], ..Default::default() };
        assert_eq!(source(&image, &BTreeSet::new()), Source::Archive);

        image.repo_digests.push("example.test/app@sha256:0".to_owned());
        assert_eq!(source(&image, &BTreeSet::new()), Source::Pulled);
    }
}
