//! Compiles every `.proto` file in this directory with protox, so that protoc is not needed.
use std::path::{Path, PathBuf};

use protox::prost::Message as _;

fn proto_files(dir: &Path, out: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            proto_files(&path, out)?;
        } else if path.extension().is_some_and(|e| e == "proto") {
            out.push(path);
        }
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?);
    let mut files = Vec::new();
    for dir in ["trireme", "etcd", "cri", "csi", "devices", "kms"] {
        let dir = root.join(dir);
        println!("cargo:rerun-if-changed={}", dir.display());
        if dir.exists() {
            proto_files(&dir, &mut files)?;
        }
    }
    files.sort();
    let descriptors = protox::compile(&files, [&root])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    let builder = || {
        let builder = tonic_prost_build::configure().bytes(".").build_transport(true);
        let builder = builder.type_attribute(".trireme.multiplex", "#[non_exhaustive]");
        let builder = builder.message_attribute(".trireme.writes", "#[non_exhaustive]");
        let builder = builder.message_attribute(".trireme.agent", "#[non_exhaustive]");
        let builder = builder.message_attribute(".trireme.actors", "#[non_exhaustive]");
        builder.message_attribute(".trireme.spans", "#[non_exhaustive]")
    };
    builder().compile_fds(descriptors.clone())?;

    // The Raft service has gained methods since its first release, so they need default implementations. The option
    // applies to every service and changes the signatures of streaming methods, so only this file is used.
    let (with_stubs, raft) = (out.join("stubs"), "trireme.raft.v1.rs");
    std::fs::create_dir_all(&with_stubs)?;
    builder().generate_default_stubs(true).out_dir(&with_stubs).compile_fds(descriptors)?;
    std::fs::copy(with_stubs.join(raft), out.join(raft))?;
    Ok(())
}
