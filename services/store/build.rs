//! Compiles the store's private protocol.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["forward.proto"], ["proto", "../../proto"])?;
    let builder = tonic_prost_build::configure().build_transport(false);
    Ok(builder.extern_path(".trireme.raft.v1", "::trireme_proto::raft::v1").compile_fds(descriptors)?)
}
