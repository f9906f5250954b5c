//! Compiles RocksDB once for all profiles and checkouts of this machine, and once more without optimisation for `make run`.
//!
//! Cargo would compile it for each profile anew, file by file: twenty minutes of CPU time each. Here several sources go
//! into one compilation, which halves that, and the library is kept outside the checkout. `.cargo/local.toml` tells
//! cargo where it is; `.cargo/config.toml` includes that file if it is there. Without it, cargo compiles RocksDB itself.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use cargo_metadata::{Metadata, MetadataCommand};

/// Part of the library's directory name. Increase it whenever the sources or the compiler options change.
const RECIPE: u32 = 1;
/// The Cargo configuration file that points to the library.
const LOCAL_CONFIG: &str = ".cargo/local.toml";

/// A way to compile the library.
struct Variant {
    /// The suffix of its directory name.
    suffix: &'static str,
    opt_level: u32,
    /// Size of the sources that are compiled as one unit. Larger units take less time in total, and more
    /// memory each.
    unit_bytes: u64,
}

/// For tests, benchmarks and releases. A unit needs 1 GiB.
const OPTIMISED: Variant = Variant { suffix: "", opt_level: 2, unit_bytes: 400 << 10 };
/// For `make run` only.
const DEMO: Variant = Variant { suffix: "-demo", opt_level: 0, unit_bytes: 1000 << 10 };

/// As in the crate's own build script, for Linux.
const DEFINES: &[&str] = &[
    "NDEBUG",
    "LZ4",
    "ZSTD",
    "HAVE_ALIGNED_NEW",
    "HAVE_UINT128_EXTENSION",
    "OS_LINUX",
    "ROCKSDB_PLATFORM_POSIX",
    "ROCKSDB_LIB_IO_POSIX",
    "ROCKSDB_SCHED_GETCPU_PRESENT",
    "ROCKSDB_AUXV_GETAUXVAL_PRESENT",
    "ROCKSDB_FALLOCATE_PRESENT",
    "ROCKSDB_RANGESYNC_PRESENT",
];

/// Sources of which Saturn uses nothing. The linker drops the functions of RocksDB's C interface that would need them.
const UNUSED: &[&str] = &[
    "test_util/",
    "tools/",
    "utilities/agg_merge/",
    "utilities/backup/",
    "utilities/blob_db/",
    "utilities/cache_dump_load",
    "utilities/cassandra/",
    "utilities/checkpoint/",
    "utilities/copy_engine/",
    "utilities/debug",
    "utilities/env_mirror",
    "utilities/fault_injection",
    "utilities/option_change_migration/",
    "utilities/persistent_cache/",
    "utilities/secondary_index/",
    "utilities/simulator_cache/",
    "utilities/sorted_run_builder/",
    "utilities/trace/file_trace",
    "utilities/transactions/lock/",
    "utilities/transactions/optimistic",
    "utilities/transactions/pessimistic",
    "utilities/transactions/transaction",
    "utilities/transactions/write_",
];

/// Makes sure that the library is in `cache`, and that cargo uses it and builds into `target`.
pub(crate) fn provide(root: &Path, cache: &Path, target: &Path) -> Result<()> {
    let library = library(root, cache, &OPTIMISED)?;
    let config = format!(
        "# Written by `make`: the compiled RocksDB, and where build output goes.\n\
         [env]\nROCKSDB_LIB_DIR = {library:?}\nROCKSDB_STATIC = \"1\"\n\n[build]\ntarget-dir = {target:?}\n"
    );
    let file = root.join(LOCAL_CONFIG);
    if std::fs::read_to_string(&file).ok().as_ref() != Some(&config) {
        std::fs::write(&file, config).context(LOCAL_CONFIG)?;
    }
    Ok(())
}

/// The directory of an unoptimised library in `cache`. It is never written to `.cargo/local.toml`, so no
/// other build links it by accident.
pub(crate) fn demo_library(root: &Path, cache: &Path) -> Result<PathBuf> {
    library(root, cache, &DEMO)
}

/// The directory of the library in `cache`. Compiles the library if it is missing.
fn library(root: &Path, cache: &Path, variant: &Variant) -> Result<PathBuf> {
    let metadata = MetadataCommand::new().manifest_path(root.join("Cargo.toml")).exec()?;
    let (version, _) = package(&metadata, "librocksdb-sys")?;
    let library =
        cache.join(format!("rocksdb-{version}-{}-{RECIPE}{}", std::env::consts::ARCH, variant.suffix));
    if !library.join("librocksdb.a").exists() {
        compile(&metadata, &library, variant)?;
    }
    Ok(library)
}

/// The version and the source directory of a dependency.
pub(crate) fn package(metadata: &Metadata, name: &str) -> Result<(String, PathBuf)> {
    let package = metadata.packages.iter().find(|package| *package.name == name);
    let package = package.with_context(|| format!("Saturn does not depend on {name} any more"))?;
    let folder = package.manifest_path.parent().context("a manifest lies in a folder")?;
    Ok((package.version.to_string(), folder.into()))
}

fn compile(metadata: &Metadata, library: &Path, variant: &Variant) -> Result<()> {
    eprintln!("== compiling RocksDB, once for this machine");
    let started = Instant::now();
    let (_, sources) = package(metadata, "librocksdb-sys")?;
    let parent = library.parent().context("the library has a folder")?;
    std::fs::create_dir_all(parent)?;
    let work = parent.join(format!("rocksdb-{}.tmp", std::process::id()));
    std::fs::create_dir(&work).with_context(|| work.display().to_string())?;
    let units = write_units(&sources, &work, variant.unit_bytes)?;
    let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let mut build = cc::Build::new();
    build
        .cpp(true)
        .std("c++20")
        .warnings(false)
        .opt_level(variant.opt_level)
        .debug(false)
        .cargo_metadata(false);
    build.host(&target).target(&target).out_dir(&work).files(&units);
    build.flag("-include").flag("cstdint");
    // As for the Rust code, see `.cargo/config.toml`: it gives RocksDB its hardware CRC32C.
    build.flag(if cfg!(target_arch = "x86_64") { "-march=x86-64-v2" } else { "-march=armv8-a+crc+crypto" });
    build.include(sources.join("rocksdb/include")).include(sources.join("rocksdb")).include(&sources);
    build.include(package(metadata, "lz4-sys")?.1.join("liblz4/lib"));
    build.include(package(metadata, "zstd-sys")?.1.join("zstd/lib"));
    for define in DEFINES {
        build.define(define, Some("1"));
    }
    let (running, finished) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let (work, total) = (&work, units.len());
        scope.spawn(move || print_progress(work, total, &finished));
        let _running = running;
        build.try_compile("rocksdb").context("cannot compile RocksDB")
    })?;
    // The rename makes the complete directory appear atomically.
    let done = work.join("done");
    std::fs::create_dir(&done)?;
    std::fs::rename(work.join("librocksdb.a"), done.join("librocksdb.a"))?;
    std::fs::rename(&done, library).with_context(|| library.display().to_string())?;
    std::fs::remove_dir_all(&work)?;
    eprintln!("RocksDB compiled in {:.0} s: {}", started.elapsed().as_secs_f64(), library.display());
    Ok(())
}

/// Prints a line for each new object file in `work`, until the sender of `finished` is dropped.
fn print_progress(work: &Path, total: usize, finished: &Receiver<()>) {
    let mut printed = 0;
    while finished.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
        let files = std::fs::read_dir(work).into_iter().flatten().flatten();
        let compiled = files.filter(|file| file.path().extension().is_some_and(|kind| kind == "o")).count();
        if compiled > printed {
            eprintln!("   RocksDB: {compiled} of {total} parts compiled");
            printed = compiled;
        }
    }
}

/// Writes the compilation units, each of which includes several source files.
fn write_units(sources: &Path, work: &Path, unit_bytes: u64) -> Result<Vec<PathBuf>> {
    let list = std::fs::read_to_string(sources.join("rocksdb_lib_sources.txt"))?;
    let is_used = |file: &&str| !UNUSED.iter().any(|unused| file.starts_with(unused));
    // The crate has a `build_version.cc` of its own.
    let used = list.split_whitespace().filter(|file| *file != "util/build_version.cc").filter(is_used);
    let files = used.map(|file| format!("rocksdb/{file}")).chain(["build_version.cc".to_owned()]);
    let mut units: Vec<(u64, String)> = Vec::new();
    for file in files {
        let path = sources.join(&file);
        let bytes = std::fs::metadata(&path).with_context(|| path.display().to_string())?.len();
        let includes = format!("#include {:?}\n", path.display().to_string());
        match units.last_mut() {
            Some((size, text)) if *size + bytes <= unit_bytes => {
                *size += bytes;
                text.push_str(&includes);
            }
            _ => units.push((bytes, includes)),
        }
    }
    let mut paths = Vec::new();
    for (number, (_, text)) in units.into_iter().enumerate() {
        let path = work.join(format!("unit{number:02}.cc"));
        std::fs::write(&path, text)?;
        paths.push(path);
    }
    Ok(paths)
}
