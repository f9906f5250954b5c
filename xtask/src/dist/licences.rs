//! Collects the licences of everything that is compiled into the programs: crates, their C libraries, and the
//! scripts of the web UI.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use cargo_metadata::MetadataCommand;

use crate::shell::run;

const HEAD: &str = "\
Saturn contains the software below. The source of each crate is at https://crates.io/crates/NAME/VERSION.
Where its authors offer a choice with the GPL, as those of RocksDB and zstd do, Saturn takes the other licence.
The server also contains OpenSSL (https://www.openssl.org), under the Apache License 2.0.

";
/// The licence file that the build of the web UI writes. It is missing if the UI was not built.
const UI_LICENCES: &str = "ui/dist/pages/ui/licences.txt";
const LINKED: &str =
    "tree --locked -p saturn-node -p saturn-ctl -p saturn-agent --edges normal,no-proc-macro --prefix none";
const FILES: &str =
    "-maxdepth 4 -type f ( -iname licen[cs]e* -o -iname copying* -o -iname notice* ) ! -name *.rs";

/// Returns a list of the crates, followed by each distinct licence text.
pub(crate) fn collect(root: &Path) -> Result<String> {
    let linked = run(Command::new("cargo").args(LINKED.split(' ')).current_dir(root))?;
    let linked: BTreeSet<&str> = linked.lines().collect();
    let (mut all, mut texts) = (HEAD.to_owned(), BTreeMap::<String, Vec<String>>::new());
    for package in MetadataCommand::new().current_dir(root).exec()?.packages {
        let name = format!("{} v{}", package.name, package.version);
        if !linked.contains(&*name) {
            continue;
        }
        all += &format!("{name}: {}\n", package.license.as_deref().unwrap_or("see below"));
        let folder = package.manifest_path.with_file_name("");
        for file in run(Command::new("find").arg(".").args(FILES.split(' ')).current_dir(&folder))?.lines() {
            let text = String::from_utf8_lossy(&std::fs::read(folder.join(file))?).trim().to_owned();
            texts.entry(text).or_default().push(format!("{name}, {file}\n"));
        }
    }
    for (text, mut whose) in texts {
        whose.sort();
        all += &format!("\n{}\n{}\n{text}\n", "=".repeat(80), whose.concat());
    }
    Ok(all + "\n" + &std::fs::read_to_string(root.join(UI_LICENCES)).unwrap_or_default())
}
