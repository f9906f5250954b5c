//! `saturn-faults`: the long fault runs in one program, which links faster than one program each. `make help` lists their targets.

#![expect(clippy::print_stdout, reason = "a command line tool talks to its terminal")]

mod archive;
mod drill;
mod excess;
mod faults;
mod overload;

use std::path::PathBuf;

use clap::Parser;
use saturn_chaos_tests::drill::DrillOptions;
use saturn_chaos_tests::scenarios::Fault;

/// Saturn's fault runs. FILE is the page into which a run writes its table.
#[derive(Parser)]
enum Run {
    /// An archive that is slow and then unavailable, and a restore from it.
    Archive { file: PathBuf },
    /// An upgrade of the reference deployment, seeded faults and a failover.
    Drill(DrillOptions),
    /// Ten times the load that a node can store.
    Excess { file: PathBuf },
    /// One fault after the other, under load. SEED chooses the nodes.
    Faults {
        file: PathBuf,
        seed: Option<usize>,
        /// Runs these faults once each, and writes no table.
        #[arg(long, value_delimiter = ',')]
        only: Vec<Fault>,
    },
    /// Stored data of the binaries in SATURN_BIN_DIR, for the compatibility tests of later versions.
    Fixture { folder: PathBuf, release: String },
    /// Misbehaving clients.
    Overload { file: PathBuf },
}

fn main() -> anyhow::Result<()> {
    match Run::parse() {
        Run::Archive { file } => archive::execute(&file),
        Run::Drill(options) => drill::execute(&options),
        Run::Excess { file } => excess::execute(&file),
        Run::Faults { file, seed, only } => faults::execute(&file, seed, &only),
        Run::Fixture { folder, release } => {
            let file = tokio::runtime::Runtime::new()?
                .block_on(saturn_chaos_tests::fixture::write(&folder, &release))?;
            println!("wrote {}", file.display());
            Ok(())
        }
        Run::Overload { file } => overload::execute(&file),
    }
}
