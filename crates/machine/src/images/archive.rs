//! Reading image archives: the output of `docker save`, or an OCI image layout.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{BufRead as _, BufReader, Cursor, Read, Seek as _},
    path::Path,
};

use anyhow::{Context as _, bail, ensure};
use flate2::bufread::MultiGzDecoder;
use serde_json::Value;

use super::builtin::add_file;

/// The size limit of an archive's indexes, manifests and configurations, each and together.
const MAX_DOCUMENT_BYTES: u64 = 4 << 20;
const MAX_TOTAL_BYTES: u64 = 64 << 20;
/// How deeply indexes may nest.
const MAX_INDEX_DEPTH: u8 = 3;
const BLOCK_SIZE: u64 = 512;
/// The annotation from which containerd takes an image's name.
const NAME_ANNOTATION: &str = "io.containerd.image.name";
const INVALID_ARCHIVE: &str = "not a complete image archive; create one with `docker save`";

/// Undoes gzip compression, if any.
pub(super) fn decompressed<'a>(input: impl Read + 'a) -> anyhow::Result<Box<dyn Read + 'a>> {
    let mut input = BufReader::new(input);
    match input.fill_buf()? {
        [0x1f, 0x8b, ..] => Ok(Box::new(MultiGzDecoder::new(input))),
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0xfd, b'7', b'z', ..] | [b'B', b'Z', b'h', ..] => {
            bail!("only gzip compression is supported; decompress the archive first")
        }
        _ => Ok(Box::new(input)),
    }
}

/// What an archive contains.
#[derive(Default)]
pub(super) struct Contents {
    /// The images' names, as the archive spells them.
    pub(super) names: BTreeSet<String>,
    /// The platforms of an image that has none for this machine.
    foreign_platforms: Option<BTreeSet<String>>,
    /// Where the entries end, and an `index.json` to append there, if containerd would name the images otherwise than
    /// Pods do.
    new_index: Option<(u64, Value)>,
}

/// The JSON files of an archive, by path.
struct Documents(BTreeMap<String, Value>);

impl Contents {
    /// # Errors
    /// The file is not an image archive, is truncated, or names no image.
    pub(super) fn of_file(path: &Path) -> anyhow::Result<Self> {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        // Layers are skipped where the file allows it.
        let plain = Self::from_entries(tar::Archive::new(&file).entries_with_seek()?, length);
        plain.or_else(|_| {
            file.rewind()?;
            Self::read(decompressed(file)?)
        })
    }

    /// Like [`Self::of_file`], for an uncompressed stream.
    pub(super) fn read(archive: impl Read) -> anyhow::Result<Self> {
        Self::from_entries(tar::Archive::new(archive).entries()?, u64::MAX)
    }

    fn from_entries(entries: tar::Entries<'_, impl Read>, length: u64) -> anyhow::Result<Self> {
        let (mut documents, mut total, mut end) = (BTreeMap::new(), 0, 0);
        for entry in entries {
            // The tar crate's errors quote the bytes of the file, whatever it is.
            let entry = entry.ok().context(INVALID_ARCHIVE)?;
            let (path, size) = (String::from_utf8_lossy(&entry.path_bytes()).into_owned(), entry.size());
            let path = path.trim_start_matches("./");
            end = entry.raw_file_position().saturating_add(size.div_ceil(BLOCK_SIZE).saturating_mul(BLOCK_SIZE));
            ensure!(end <= length, INVALID_ARCHIVE);
            let is_index = matches!(path, "manifest.json" | "index.json" | "oci-layout");
            if size <= MAX_DOCUMENT_BYTES
                && (is_index || total < MAX_TOTAL_BYTES)
                && let Ok(document) = serde_json::from_reader(BufReader::new(entry))
            {
                total += size;
                documents.insert(path.to_owned(), document);
            }
        }
        let contents = Documents(documents).contents(end)?;
        ensure!(
            !contents.names.is_empty(),
            "the archive names no image, so no Pod could use it; save the image by name, not by ID"
        );
        Ok(contents)
    }

    /// The names under which nodes store the images.
    pub(super) fn references(&self) -> BTreeSet<String> {
        self.names.iter().map(|name| normalize(name)).collect()
    }

    /// Fails if an image cannot run on this machine.
    pub(super) fn check_platform(&self) -> anyhow::Result<()> {
        let Some(platforms) = &self.foreign_platforms else { return Ok(()) };
        let local = format!("linux/{}", trireme_machinery::go::architecture());
        bail!(
            "an image is built for the platform {}, but the nodes are {local}; build it with `--platform {local}`",
            Vec::from_iter(platforms.iter().map(String::as_str)).join(", ")
        )
    }

    /// The uncompressed archive as containerd must see it. Of two entries with one path, it uses the later.
    pub(super) fn for_import<'a>(&self, archive: impl Read + 'a) -> anyhow::Result<Box<dyn Read + 'a>> {
        let Some((end, index)) = &self.new_index else { return Ok(Box::new(archive)) };
        let mut tail = tar::Builder::new(Vec::new());
        add_file(&mut tail, "index.json", index.to_string().as_bytes(), 0o644)?;
        Ok(Box::new(archive.take(*end).chain(Cursor::new(tail.into_inner()?))))
    }
}

impl Documents {
    fn get(&self, path: &str) -> &Value {
        self.0.get(path).unwrap_or(&Value::Null)
    }

    fn blob(&self, descriptor: &Value) -> &Value {
        self.get(&format!("blobs/{}", descriptor["digest"].as_str().unwrap_or_default().replace(':', "/")))
    }

    /// Like containerd, this prefers the OCI layout where an archive has both formats.
    fn contents(&self, end: u64) -> anyhow::Result<Contents> {
        let (docker, index) = (self.get("manifest.json"), self.get("index.json"));
        ensure!(!docker.is_null() || !index.is_null(), INVALID_ARCHIVE);
        let tags = items(docker).flat_map(|image| items(&image["RepoTags"])).filter_map(Value::as_str);
        let tags: BTreeSet<String> = tags.map(str::to_owned).collect();
        if index.is_null() || !docker.is_null() && self.get("oci-layout").is_null() {
            let config =
                |image: &Value| self.get(image["Config"].as_str().unwrap_or_default().trim_start_matches("./"));
            let mut platforms = items(docker).map(|image| BTreeSet::from_iter(platform(config(image))));
            return Ok(Contents { names: tags, foreign_platforms: platforms.find(is_foreign), new_index: None });
        }

        let (mut names, mut manifests, mut is_renamed) = (BTreeSet::new(), Vec::new(), false);
        let is_single = items(&index["manifests"]).count() == 1;
        for descriptor in items(&index["manifests"]) {
            let own = match oci_name(&descriptor["annotations"]) {
                Some(name) => [name.to_owned()].into(),
                None if is_single => tags.clone(),
                None => BTreeSet::new(),
            };
            if own.is_empty() {
                manifests.push(descriptor.clone());
                continue;
            }
            for reference in own.iter().map(|name| normalize(name)) {
                let mut descriptor = descriptor.as_object().context(INVALID_ARCHIVE)?.clone();
                let annotations = descriptor.entry("annotations").or_insert_with(|| serde_json::Map::new().into());
                let annotations = annotations.as_object_mut().context(INVALID_ARCHIVE)?;
                let previous = annotations.insert(NAME_ANNOTATION.to_owned(), reference.as_str().into());
                is_renamed |= previous.is_none_or(|previous| previous != reference);
                manifests.push(descriptor.into());
            }
            names.extend(own);
        }
        // One name may have an entry for each platform.
        let platforms = items(&index["manifests"]).flat_map(|descriptor| self.platforms(descriptor, MAX_INDEX_DEPTH));
        let foreign_platforms = Some(platforms.collect()).filter(is_foreign);
        let normalized = |names: &BTreeSet<String>| BTreeSet::from_iter(names.iter().map(|name| normalize(name)));
        let names = if normalized(&tags) == normalized(&names) { tags } else { names };
        let new_index = is_renamed.then(|| {
            let mut index = index.clone();
            index["manifests"] = manifests.into();
            (end, index)
        });
        Ok(Contents { names, foreign_platforms, new_index })
    }

    /// The platforms whose manifests the archive has.
    fn platforms(&self, descriptor: &Value, depth: u8) -> BTreeSet<String> {
        let document = self.blob(descriptor);
        let children = items(&document["manifests"]).take(if depth == 0 { 0 } else { 64 });
        children
            .flat_map(|child| self.platforms(child, depth - 1))
            .chain(platform(self.blob(&document["config"])))
            .collect()
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// An attestation has the platform unknown/unknown.
fn platform(config: &Value) -> Option<String> {
    let architecture = config["architecture"].as_str().filter(|name| !matches!(*name, "" | "unknown"))?;
    Some(format!("{}/{architecture}", config["os"].as_str().filter(|os| !os.is_empty()).unwrap_or("linux")))
}

fn is_foreign(platforms: &BTreeSet<String>) -> bool {
    let local: &[&str] = match trireme_machinery::go::architecture() {
        "amd64" => &["amd64", "x86_64", "386"],
        "arm64" => &["arm64", "aarch64", "arm"],
        other => &[other],
    };
    !platforms.is_empty() && !local.iter().any(|architecture| platforms.contains(&format!("linux/{architecture}")))
}

fn oci_name(annotations: &Value) -> Option<&str> {
    // The standard annotation may hold a tag alone.
    let standard = annotations["org.opencontainers.image.ref.name"].as_str().filter(|name| name.contains(['/', ':']));
    annotations[NAME_ANNOTATION].as_str().or(standard)
}

/// The full reference that a runtime looks up for a Pod's `image`.
pub(super) fn normalize(name: &str) -> String {
    let is_registry = |host: &str| host.contains(['.', ':']) || host == "localhost" || host != host.to_lowercase();
    let (registry, path) = match name.split_once('/') {
        Some(("index.docker.io", path)) => ("docker.io", path),
        Some((host, path)) if is_registry(host) => (host, path),
        _ => ("docker.io", name),
    };
    let namespace = if registry == "docker.io" && !path.contains('/') { "library/" } else { "" };
    format!("{registry}/{namespace}{path}{}", if path.contains(':') { "" } else { ":latest" })
}

/// An archive with these files and a layer.
#[cfg(test)]
pub(super) fn archive(files: &[(&str, Value)]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, document) in files {
        add_file(&mut archive, name, document.to_string().as_bytes(), 0o644).unwrap();
    }
    add_file(&mut archive, "layer.tar", &[1; 4096], 0o644).unwrap();
    archive.into_inner().unwrap()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::images::builtin::IMAGES;

    fn docker_archive(tags: Value) -> Vec<u8> {
        archive(&[("manifest.json", json!([{"RepoTags": tags}]))])
    }

    fn read(mut input: impl Read) -> Result<Vec<String>, String> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        std::io::copy(&mut input, &mut file).unwrap();
        Contents::of_file(file.path()).map(|contents| Vec::from_iter(contents.names)).map_err(|e| format!("{e:#}"))
    }

    #[test]
    fn both_formats_are_read_with_or_without_gzip() {
        let docker = docker_archive(json!(["app:1", "app:2"]));
        assert_eq!(read(&docker[..]).unwrap(), ["app:1", "app:2"]);
        let gzipped = flate2::read::GzEncoder::new(&docker[..], flate2::Compression::fast());
        assert_eq!(read(gzipped).unwrap(), ["app:1", "app:2"]);
        assert_eq!(read(&IMAGES[0].archive().unwrap()[..]).unwrap(), ["trireme.local/pause:1"]);
    }

    #[test]
    fn unusable_archives_are_rejected_with_a_reason() {
        let truncated = &docker_archive(json!(["app:1"]))[..3000];
        for input in [b"", "password\n".repeat(200).as_bytes(), truncated] {
            assert_eq!(read(input).unwrap_err(), INVALID_ARCHIVE);
        }
        assert!(read(&docker_archive(Value::Null)[..]).unwrap_err().contains("names no image"));
        assert!(read(&b"\x28\xb5\x2f\xfd"[..]).unwrap_err().contains("only gzip"));
    }

    #[test]
    fn names_are_normalized_as_docker_does() {
        for (name, reference) in [
            ("app:1", "docker.io/library/app:1"),
            ("team/app", "docker.io/team/app:latest"),
            ("index.docker.io/app:1", "docker.io/library/app:1"),
            ("localhost/app:1", "localhost/app:1"),
            ("registry:5000/app", "registry:5000/app:latest"),
        ] {
            assert_eq!(normalize(name), reference);
        }
    }

    #[test]
    fn containerd_gets_the_full_name_of_an_oci_image() {
        let named = json!({"annotations": {"org.opencontainers.image.ref.name": "app:1"}});
        for (descriptor, docker) in [(named, Value::Null), (json!({}), json!([{"RepoTags": ["app:1"]}]))] {
            let index = json!({"manifests": [descriptor]});
            let bytes = archive(&[("oci-layout", json!({})), ("index.json", index), ("manifest.json", docker)]);
            let contents = Contents::read(&bytes[..]).unwrap();
            assert_eq!(Vec::from_iter(&contents.names), ["app:1"]);
            let imported = Contents::read(contents.for_import(&bytes[..]).unwrap()).unwrap();
            assert!(imported.new_index.is_none());
            assert_eq!(Vec::from_iter(imported.references()), ["docker.io/library/app:1"]);
        }
    }

    #[test]
    fn an_image_for_another_platform_is_reported() {
        let check = |files: &[(&str, Value)]| Contents::read(&archive(files)[..]).unwrap().check_platform();
        for (architecture, is_usable) in [("mips", false), (trireme_machinery::go::architecture(), true)] {
            let config = ("blobs/sha256/c", json!({"os": "linux", "architecture": architecture}));
            let docker = ("manifest.json", json!([{"Config": config.0, "RepoTags": ["app:1"]}]));
            let oci = [
                ("index.json", json!({"manifests": [{"digest": "sha256:i", "annotations": {NAME_ANNOTATION: "a:1"}}]})),
                ("blobs/sha256/i", json!({"manifests": [{"digest": "sha256:absent"}, {"digest": "sha256:m"}]})),
                ("blobs/sha256/m", json!({"config": {"digest": "sha256:c"}})),
                config.clone(),
            ];
            for result in [check(&[docker, config]), check(&oci)] {
                assert_eq!(result.is_ok(), is_usable);
                assert!(is_usable || result.unwrap_err().to_string().contains("linux/mips"));
            }
        }
    }
}
