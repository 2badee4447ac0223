//! The images embedded in this binary, as OCI image layout archives. `build.rs` compiles their contents.

use std::io;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// An image of one static binary.
pub struct Image {
    /// The name of the binary.
    pub name: &'static str,
    user: &'static str,
    binary: &'static [u8],
}

/// Every built-in image.
pub static IMAGES: &[Image] = &[
    Image {
        name: "pause",
        user: "65535:65535",
        binary: include_bytes!(concat!(env!("TRIREME_STATIC_BINARIES"), "/pause")),
    },
    Image { name: "echo", user: "", binary: include_bytes!(concat!(env!("TRIREME_STATIC_BINARIES"), "/echo")) },
];

impl Image {
    /// The name under which Pods use it.
    pub fn reference(&self) -> String {
        format!("trireme.local/{}:1", self.name)
    }

    /// The image as an OCI archive.
    pub fn archive(&self) -> io::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(Vec::new());
        let layer = add_blob(&mut archive, "layer.v1.tar", &self.layer()?)?;
        let config = json!({
            "architecture": trireme_machinery::go::architecture(),
            "os": "linux",
            "config": {"Entrypoint": [format!("/{}", self.name)], "Env": ["PATH=/"], "WorkingDir": "/", "User": self.user},
            "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
        });
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": add_blob(&mut archive, "config.v1+json", config.to_string().as_bytes())?,
            "layers": [layer],
        });
        let mut entry = add_blob(&mut archive, "manifest.v1+json", manifest.to_string().as_bytes())?;
        entry["annotations"] = json!({
            "io.containerd.image.name": self.reference(),
            "org.opencontainers.image.ref.name": self.reference(),
        });
        let index = json!({"schemaVersion": 2, "manifests": [entry]});
        add_file(&mut archive, "oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#, 0o644)?;
        add_file(&mut archive, "index.json", index.to_string().as_bytes(), 0o644)?;
        archive.into_inner()
    }

    fn layer(&self) -> io::Result<Vec<u8>> {
        let mut layer = tar::Builder::new(Vec::new());
        for (directory, mode) in [("tmp/", 0o1777), ("etc/", 0o755)] {
            let mut header = tar::Header::new_ustar();
            header.set_entry_type(tar::EntryType::Directory);
            header.set_size(0);
            header.set_mode(mode);
            layer.append_data(&mut header, directory, io::empty())?;
        }
        add_file(&mut layer, self.name, self.binary, 0o755)?;
        layer.into_inner()
    }
}

/// Returns the blob's descriptor.
fn add_blob(archive: &mut tar::Builder<Vec<u8>>, media_type: &str, content: &[u8]) -> io::Result<Value> {
    let digest = hex::encode(Sha256::digest(content));
    add_file(archive, &format!("blobs/sha256/{digest}"), content, 0o644)?;
    Ok(json!({
        "mediaType": format!("application/vnd.oci.image.{media_type}"),
        "digest": format!("sha256:{digest}"),
        "size": content.len(),
    }))
}

pub(super) fn add_file(archive: &mut tar::Builder<Vec<u8>>, name: &str, content: &[u8], mode: u32) -> io::Result<()> {
    let mut header = tar::Header::new_ustar();
    header.set_size(content.len() as u64);
    header.set_mode(mode);
    archive.append_data(&mut header, name, content)
}
