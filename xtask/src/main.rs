//! `cargo xtask`: repository tasks. `tidy` checks the rules that the compiler, clippy and rustfmt do not;
//! `rocksdb` and `librdkafka` compile these libraries for all builds on this machine; `dist` builds the release packages, and
//! `licences` prints the licences of the libraries.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command line tool talks to its terminal")]

mod dist;
mod librdkafka;
mod rocksdb;
mod shell;
mod tidy;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};

const USAGE: &str = "usage: cargo xtask tidy | dist [BINARIES_DIR OUT_DIR] | licences | rocksdb CACHE_DIR TARGET_DIR | rocksdb-demo CACHE_DIR | librdkafka CACHE_DIR";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["tidy"] => tidy(),
        ["dist"] => dist("bin".as_ref(), "dist".as_ref()),
        ["dist", binaries, out] => dist(binaries.as_ref(), out.as_ref()),
        ["licences"] => root().and_then(|root| dist::licences::collect(&root)).map(|text| {
            print!("{text}");
            ExitCode::SUCCESS
        }),
        ["rocksdb", cache, target] => root()
            .and_then(|root| rocksdb::provide(&root, cache.as_ref(), target.as_ref()))
            .map(|()| ExitCode::SUCCESS),
        ["rocksdb-demo", cache] => {
            root().and_then(|root| rocksdb::demo_library(&root, cache.as_ref())).map(|library| {
                println!("{}", library.display());
                ExitCode::SUCCESS
            })
        }
        ["librdkafka", cache] => {
            root().and_then(|root| librdkafka::provide(&root, cache.as_ref())).map(|()| ExitCode::SUCCESS)
        }
        _ => Err(anyhow::anyhow!(USAGE)),
    };
    outcome.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(2)
    })
}

/// The repository root, from Cargo's run-time environment: another checkout may have compiled this program.
fn root() -> Result<PathBuf> {
    let own = std::env::var_os("CARGO_MANIFEST_DIR").context("start it with `cargo xtask`")?;
    Ok(Path::new(&own).parent().context("xtask/ lies in the repository")?.to_owned())
}

/// Builds the packages. Relative paths start at the repository root.
fn dist(binaries: &Path, out: &Path) -> Result<ExitCode> {
    let root = root()?;
    dist::write(&root, &root.join(binaries), &root.join(out)).map(|()| ExitCode::SUCCESS)
}

/// Prints every finding as `file:line: text`; any finding makes the command fail.
fn tidy() -> Result<ExitCode> {
    let (checked_files, findings) = tidy::run(&root()?)?;
    for finding in &findings {
        println!("{finding}");
    }
    if findings.is_empty() {
        println!("tidy: {checked_files} files, nothing to report");
        return Ok(ExitCode::SUCCESS);
    }
    println!("tidy: {} findings", findings.len());
    Ok(ExitCode::FAILURE)
}
