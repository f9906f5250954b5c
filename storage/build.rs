//! Compiles the C++ side of RocksDB's encrypted file system, which its C interface cannot express.

use std::path::PathBuf;

const SOURCE: &str = "src/rocks/encrypted/env.cc";

fn main() {
    let rocksdb = std::env::var_os("DEP_ROCKSDB_CARGO_MANIFEST_DIR").expect("librocksdb-sys sets it");
    cc::Build::new()
        .cpp(true)
        .std("c++20")
        // RocksDB is compiled without assertions, which changes some of its types.
        .define("NDEBUG", None)
        .flag("-isystem")
        .flag(PathBuf::from(rocksdb).join("rocksdb/include"))
        .file(SOURCE)
        .compile("saturn_encrypted_env");
    println!("cargo::rerun-if-changed={SOURCE}");
}
