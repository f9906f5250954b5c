//! Generates the internal gRPC code from `schema/`, without a `protoc` binary.

use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    for file in ["peer", "meta", "region"] {
        println!("cargo:rerun-if-changed=schema/{file}.proto");
    }
    let files = protox::compile(["schema/peer.proto"], ["schema"])?;
    tonic_prost_build::configure().bytes(".saturn.peer.v1").compile_fds(files)?;
    // Use a separate directory, because this run generates an empty file for the imported `peer.proto`.
    let dir = PathBuf::from(std::env::var("OUT_DIR")?).join("meta");
    std::fs::create_dir_all(&dir)?;
    let files = protox::compile(["schema/meta.proto"], ["schema"])?;
    tonic_prost_build::configure()
        .out_dir(dir)
        .bytes(".saturn.meta.v1")
        // Sorted maps make the encoding deterministic.
        .btree_map(".saturn.meta.v1")
        .extern_path(".saturn.peer.v1", "crate::peer")
        .compile_fds(files)?;
    let dir = PathBuf::from(std::env::var("OUT_DIR")?).join("region");
    std::fs::create_dir_all(&dir)?;
    tonic_prost_build::configure()
        .out_dir(dir)
        .btree_map(".saturn.region.v1")
        .extern_path(".saturn.peer.v1", "crate::peer")
        .extern_path(".saturn.meta.v1", "crate::meta")
        .compile_fds(protox::compile(["schema/region.proto"], ["schema"])?)?;
    Ok(())
}
