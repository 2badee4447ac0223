//! Reading image archives: the output of `docker save`, or an OCI image layout.

use std::{
    collections::BTreeSet,
    io::{BufRead as _, BufReader, Read},
};

use anyhow::{Context as _, bail, ensure};
use flate2::bufread::MultiGzDecoder;
use serde_json::Value;

/// The size limit of an archive's `manifest.json` and `index.json`.
const MAX_INDEX_BYTES: u64 = 16 << 20;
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

/// The names of the images in an archive.
///
/// # Errors
/// It is not an image archive, is truncated, or names no image.
pub(super) fn names(archive: impl Read) -> anyhow::Result<BTreeSet<String>> {
    let (mut docker, mut oci) = (Value::Null, Value::Null);
    for entry in tar::Archive::new(archive).entries()? {
        // The tar crate's errors quote the bytes of the file, whatever it is.
        let entry = entry.ok().context(INVALID_ARCHIVE)?;
        let index = match &*entry.path_bytes() {
            b"manifest.json" | b"./manifest.json" => &mut docker,
            b"index.json" | b"./index.json" => &mut oci,
            _ => continue,
        };
        *index = serde_json::from_reader(entry.take(MAX_INDEX_BYTES)).context(INVALID_ARCHIVE)?;
    }
    ensure!(!docker.is_null() || !oci.is_null(), INVALID_ARCHIVE);
    let mut names: BTreeSet<&str> =
        items(&docker).flat_map(|image| items(&image["RepoTags"])).filter_map(Value::as_str).collect();
    if names.is_empty() {
        names.extend(items(&oci["manifests"]).filter_map(|manifest| oci_name(&manifest["annotations"])));
    }
    ensure!(!names.is_empty(), "the archive names no image, so no Pod could use it; save the image by name, not by ID");
    Ok(names.into_iter().map(str::to_owned).collect())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn oci_name(annotations: &Value) -> Option<&str> {
    // The standard annotation may hold a tag alone.
    let standard = annotations["org.opencontainers.image.ref.name"].as_str().filter(|name| name.contains(['/', ':']));
    annotations["io.containerd.image.name"].as_str().or(standard)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::builtin::{IMAGES, add_file};

    fn docker_archive(manifest: &str) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        add_file(&mut archive, "manifest.json", manifest.as_bytes(), 0o644).unwrap();
        add_file(&mut archive, "layer.tar", &[1; 4096], 0o644).unwrap();
        archive.into_inner().unwrap()
    }

    fn read(input: impl Read) -> Result<Vec<String>, String> {
        decompressed(input).and_then(names).map(Vec::from_iter).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn both_formats_are_read_with_or_without_gzip() {
        let docker = docker_archive(r#"[{"RepoTags": ["app:1", "app:2"]}]"#);
        assert_eq!(read(&docker[..]).unwrap(), ["app:1", "app:2"]);
        let gzipped = flate2::read::GzEncoder::new(&docker[..], flate2::Compression::fast());
        assert_eq!(read(gzipped).unwrap(), ["app:1", "app:2"]);
        assert_eq!(read(&IMAGES[0].archive().unwrap()[..]).unwrap(), ["trireme.local/pause:1"]);
    }

    #[test]
    fn unusable_archives_are_rejected_with_a_reason() {
        let truncated = &docker_archive(r#"[{"RepoTags": ["app:1"]}]"#)[..3000];
        for input in [b"", "password\n".repeat(200).as_bytes(), truncated] {
            assert_eq!(read(input).unwrap_err(), INVALID_ARCHIVE);
        }
        assert!(read(&docker_archive(r#"[{"RepoTags": null}]"#)[..]).unwrap_err().contains("names no image"));
        assert!(read(&b"\x28\xb5\x2f\xfd"[..]).unwrap_err().contains("only gzip"));
    }
}
