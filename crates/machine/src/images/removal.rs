//! Removes images from nodes: the named ones, or those that can be had again.

use std::{collections::BTreeSet, path::Path};

use anyhow::{Context as _, bail, ensure};
use trireme_proto::runtime::v1 as cri;

use super::{
    LoadedImages, archive, builtin, containerd,
    listing::{Image, Node, Source, image_service},
    supplied::Record,
};
use crate::state::lock;

/// An ID may be shortened to this many digits, as `trireme image list` prints it.
const MIN_ID_DIGITS: usize = 12;

/// An image that a node has lost, or some of its names.
#[derive(Debug)]
pub struct Removal {
    /// The image as it was.
    pub image: Image,
    /// The names that go. The image stays if it has others.
    pub names: Vec<String>,
}

impl Removal {
    /// Whether the image itself goes, and so frees its space.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.names == self.image.names
    }
}

/// Removes the images with these names or IDs, and their stored archives below `root`. It changes nothing if one of them
/// is missing, built in or in use.
pub fn remove(root: &Path, nodes: &[Node], wanted: &[String]) -> anyhow::Result<Vec<Removal>> {
    let loaded = LoadedImages::new(root);
    let _lock = lock::acquire(loaded.directory())?;
    let removals = plan_removal(&list(nodes)?, wanted)?;

    // The archives go first, since the agent imports those whose images a node has lost.
    let names = BTreeSet::from_iter(removals.iter().flat_map(|removal| removal.names.iter().cloned()));
    for name in loaded.forget(&names)? {
        crate::notices::warn(format_args!("new nodes still get {name}, because an archive in loaded-images has it"));
    }

    execute(nodes, &removals)?;
    Ok(removals)
}

/// Removes the images that no Pod uses, and that were pulled or have lost their names.
pub fn prune(nodes: &[Node]) -> anyhow::Result<Vec<Removal>> {
    let removals = plan_pruning(list(nodes)?);
    execute(nodes, &removals)?;
    Ok(removals)
}

/// The images of all these nodes.
pub fn list(nodes: &[Node]) -> anyhow::Result<Vec<Image>> {
    Ok(nodes.iter().map(Node::images).collect::<anyhow::Result<Vec<_>>>()?.concat())
}

fn plan_removal(images: &[Image], wanted: &[String]) -> anyhow::Result<Vec<Removal>> {
    for word in wanted {
        let is_present =
            images.iter().any(|image| has_id(image, word) || image.names.contains(&archive::normalize(word)));
        ensure!(is_present, "no node has the image {word}; `trireme image list` shows those that they have");
    }

    let wanted_names = BTreeSet::from_iter(wanted.iter().map(|word| archive::normalize(word)));
    let mut removals = Vec::new();
    for image in images {
        let is_wanted_whole = wanted.iter().any(|word| has_id(image, word));
        let mut names = image.names.clone();
        names.retain(|name| is_wanted_whole || wanted_names.contains(name));
        if names.is_empty() && !is_wanted_whole {
            continue;
        }

        let name = names.first().unwrap_or(&image.id);
        let is_built_in = builtin::IMAGES.iter().any(|builtin| names.contains(&builtin.reference()));
        ensure!(!is_built_in, "{name} is built in, and every node keeps it");
        if let Some(pod) = image.used_by.first() {
            bail!("the Pod {pod} on {} uses {name}; delete that first", image.node);
        }
        removals.push(Removal { image: image.clone(), names });
    }
    Ok(removals)
}

fn plan_pruning(mut images: Vec<Image>) -> Vec<Removal> {
    images.retain(|image| image.used_by.is_empty() && matches!(image.source, Source::Pulled | Source::Replaced));
    images.into_iter().map(|image| Removal { names: image.names.clone(), image }).collect()
}

fn has_id(image: &Image, word: &str) -> bool {
    let digits = word.trim_start_matches("sha256:");
    digits.len() >= MIN_ID_DIGITS && image.id.trim_start_matches("sha256:").starts_with(digits)
}

fn execute(nodes: &[Node], removals: &[Removal]) -> anyhow::Result<()> {
    for node in nodes {
        for removal in removals.iter().filter(|removal| removal.image.node == node.name) {
            let failure = || format!("failed to remove {} from {}", removal.image.id, node.name);
            remove_from(node, removal).with_context(failure)?;
        }
    }
    Ok(())
}

fn remove_from(node: &Node, removal: &Removal) -> anyhow::Result<()> {
    // Otherwise the agent would restore it.
    let mut record = Record::read(&node.directory);
    record.images.retain(|name| !removal.names.contains(name));
    record.write(&node.directory, &node.socket);

    // CRI removes an image with all of its names.
    if !removal.is_whole() {
        let names = removal.names.iter().map(String::as_str);
        return containerd::run(&node.socket, &Vec::from_iter(["images", "rm"].into_iter().chain(names))).map(drop);
    }
    let image = Some(cri::ImageSpec { image: removal.image.id.clone(), ..Default::default() });
    let request = async { image_service(&node.socket).remove_image(cri::RemoveImageRequest { image }).await };
    crate::runtime()?.block_on(request)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn images() -> Vec<Image> {
        let image = |digit: &str, names: &[&str], source, used_by: &[&str]| Image {
            node: "node-1".to_owned(),
            id: format!("sha256:{}", digit.repeat(64)),
            names: names.iter().map(|name| archive::normalize(name)).collect(),
            size: 1,
            source,
            used_by: used_by.iter().map(ToString::to_string).collect(),
        };
        vec![
            image("1", &["trireme.local/echo:1"], Source::BuiltIn, &[]),
            image("2", &["app:1", "app:latest"], Source::Archive, &[]),
            image("3", &["db:1"], Source::Pulled, &["default/db-0"]),
            image("4", &["tool:1"], Source::Pulled, &[]),
            image("5", &[], Source::Replaced, &[]),
        ]
    }

    fn plan(words: &str) -> anyhow::Result<Vec<bool>> {
        let removals = plan_removal(&images(), &Vec::from_iter(words.split(' ').map(str::to_owned)))?;
        Ok(removals.iter().map(Removal::is_whole).collect())
    }

    #[test]
    fn an_image_goes_with_its_last_name_or_by_its_id() {
        assert_eq!(plan("app").unwrap(), [false]);
        assert_eq!(plan("app docker.io/library/app:1 tool:1").unwrap(), [true, true]);
        assert_eq!(plan("222222222222 sha256:5555555555555").unwrap(), [true, true]);
    }

    #[test]
    fn one_image_that_must_stay_stops_the_whole_removal() {
        for (words, expected) in [
            ("tool:1 absent:1", "no node has the image absent:1"),
            ("tool:1 5555", "no node has the image 5555"),
            ("tool:1 db:1", "the Pod default/db-0 on node-1 uses"),
            ("tool:1 trireme.local/echo:1", "is built in"),
        ] {
            assert!(plan(words).unwrap_err().to_string().contains(expected), "{words}");
        }
    }

    #[test]
    fn pruning_keeps_what_is_in_use_or_cannot_be_pulled() {
        let pruned = Vec::from_iter(plan_pruning(images()).into_iter().map(|removal| removal.image.id));
        assert_eq!(pruned, [images()[3].id.clone(), images()[4].id.clone()]);
    }
}
