//! Compiles librdkafka once for all profiles and checkouts of this machine, and makes cargo link it and OpenSSL statically.
//!
//! `.cargo/config.toml` includes the configuration that this writes, if it is there. Without it, cargo compiles librdkafka
//! for each profile, and links OpenSSL dynamically.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use cargo_metadata::{Metadata, MetadataCommand};

use crate::rocksdb::package;
use crate::shell::run;

/// Part of the library's directory name. Increase it whenever the options change.
const RECIPE: u32 = 1;
const LOCAL_CONFIG: &str = ".cargo/kafka.toml";
/// As in the crate's own build script, with the features in `Cargo.toml`.
const OPTIONS: &str =
    "--enable-ssl --enable-zstd --enable-lz4-ext --disable-gssapi --disable-curl --disable-debug-symbols";
/// The crates that compile the compression libraries, each with the folder of its headers.
const CODECS: [(&str, &str); 3] =
    [("libz-sys", "src/zlib"), ("lz4-sys", "liblz4/lib"), ("zstd-sys", "zstd/lib")];

/// Makes sure that the library is in `cache`, and that cargo uses it.
pub(crate) fn provide(root: &Path, cache: &Path) -> Result<()> {
    let metadata = MetadataCommand::new().manifest_path(root.join("Cargo.toml")).exec()?;
    let (version, sources) = package(&metadata, "rdkafka-sys")?;
    let architecture = std::env::consts::ARCH;
    let library = cache.join(format!("librdkafka-{version}-{architecture}-{RECIPE}"));
    if !library.join("librdkafka.a").exists() {
        compile(&metadata, &sources.join("librdkafka"), &library)?;
    }

    let openssl = openssl_folder()?;
    let config = format!(
        "# Written by `make`: the compiled librdkafka, and OpenSSL's static libraries.\n\
         [target.{architecture}-unknown-linux-gnu.rdkafka]\nrustc-link-lib = [\"static=rdkafka\"]\nrustc-link-search = [{library:?}]\n\n\
         [env]\nOPENSSL_STATIC = \"1\"\nOPENSSL_LIB_DIR = {openssl:?}\nOPENSSL_INCLUDE_DIR = \"/usr/include\"\n"
    );
    let file = root.join(LOCAL_CONFIG);
    if std::fs::read_to_string(&file).ok().as_ref() != Some(&config) {
        std::fs::write(&file, config).context(LOCAL_CONFIG)?;
    }
    Ok(())
}

fn openssl_folder() -> Result<PathBuf> {
    let archive = PathBuf::from(run(Command::new("cc").arg("-print-file-name=libssl.a"))?.trim());
    ensure!(
        archive.is_absolute(),
        "OpenSSL's static libraries are missing: run `xtask/install-deps.sh build`"
    );
    Ok(archive.with_file_name("").canonicalize()?)
}

fn compile(metadata: &Metadata, sources: &Path, library: &Path) -> Result<()> {
    eprintln!("== compiling librdkafka, once for this machine");
    let cache = library.parent().context("the library has a folder")?;
    let work = cache.join(format!("librdkafka-{}.tmp", std::process::id()));
    std::fs::create_dir_all(cache)?;
    run(Command::new("cp").arg("-a").arg(sources).arg(&work))?;

    // `configure` links test programs with the compression libraries, which cargo has not compiled yet.
    let mut includes = String::new();
    for (name, headers) in CODECS {
        includes += &format!(" -I{}", package(metadata, name)?.1.join(headers).display());
    }
    let stubs = work.join("stubs");
    write_stub_libraries(&stubs)?;

    let mut configure = Command::new("./configure");
    configure.env("CFLAGS", includes).env("LDFLAGS", format!("-L{}", stubs.display()));
    run(configure.args(OPTIONS.split(' ')).current_dir(&work))?;
    let jobs = format!("-j{}", std::thread::available_parallelism()?);
    run(Command::new("make")
        .args([&jobs, "-C", "src", "librdkafka.a"])
        .env_remove("MAKEFLAGS")
        .current_dir(&work))?;

    // The rename makes the complete directory appear atomically.
    let done = work.join("done");
    std::fs::create_dir(&done)?;
    std::fs::rename(work.join("src/librdkafka.a"), done.join("librdkafka.a"))?;
    std::fs::rename(&done, library).with_context(|| library.display().to_string())?;
    Ok(std::fs::remove_dir_all(&work)?)
}

/// Writes libraries that have only the symbols of `configure`'s test programs.
fn write_stub_libraries(folder: &Path) -> Result<()> {
    let symbols = ["inflate", "ZSTD_getFrameContentSize", "LZ4F_compressFrameBound"];
    std::fs::create_dir(folder)?;
    std::fs::write(
        folder.join("stub.c"),
        symbols.map(|symbol| format!("void {symbol}(void) {{}}\n")).concat(),
    )?;
    run(Command::new("cc").args(["-c", "stub.c"]).current_dir(folder))?;
    for name in ["libz.a", "liblz4.a", "libzstd.a"] {
        run(Command::new("ar").args(["rcs", name, "stub.o"]).current_dir(folder))?;
    }
    Ok(())
}
