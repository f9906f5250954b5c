//! `saturn salvage`: makes a damaged data directory usable again.

use std::io::Write as _;
use std::ops::Range;
use std::path::PathBuf;

use anyhow::anyhow;
use clap::{Arg, ArgMatches, Command, value_parser};
use saturn_cluster::{SalvageReport, SecretFile, clock};
use saturn_storage::Loss;

pub(crate) fn command() -> Command {
    let data_dir = Arg::new("salvaged-dir")
        .long("data-dir")
        .value_name("DIR")
        .required(true)
        .value_parser(value_parser!(PathBuf))
        .help("Data directory of the stopped node");
    let key_file = Arg::new("key-file")
        .long("key-file")
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf))
        .help("The node's --storage.encryption-key-file, if the directory is encrypted");
    Command::new("salvage")
        .about("Remove the damage from a data directory, keep the damaged files, and report what was lost")
        .after_help("Nodes whose shards have other replicas do this by themselves.")
        .args([data_dir, key_file])
}

pub(crate) fn run(matches: &ArgMatches) -> anyhow::Result<()> {
    let read_key = |path: &PathBuf| {
        SecretFile::read(path.clone()).map_err(|problem| anyhow!("--key-file {} {problem}", path.display()))
    };
    let key_file = matches.get_one("key-file").map(read_key).transpose()?;

    let data_dir = matches.get_one::<PathBuf>("salvaged-dir").expect("it is required");
    let report = saturn_cluster::salvage(data_dir, key_file.as_ref().map(|file| &file.secrets))?;
    Ok(std::io::stdout().write_all(describe(&report).as_bytes())?)
}

fn describe(SalvageReport { losses, metadata, has_lost_deletions, kept_in }: &SalvageReport) -> String {
    let mut text: String = losses.iter().map(describe_loss).collect();
    if let Some((damage, entries)) = metadata {
        text += &format!(
            "LOST: possibly rules, silences and dashboards; {entries} entries were readable: {damage}\n\
             If there is an archive, run `saturnctl archive restore` to get them back and to resume uploads.\n"
        );
    }
    if *has_lost_deletions {
        text += "LOST: recent deletions. Their samples may be visible again: repeat them.\n";
    }

    match kept_in {
        None if text.is_empty() => return "The data directory is intact.\n".to_owned(),
        Some(_) if text.is_empty() => text += "The damage is removed. No samples were lost.\n",
        _ => {}
    }
    text.extend(kept_in.iter().map(|path| format!("The damaged files are kept in {}.\n", path.display())));
    if !losses.is_empty() {
        text += "Start the node. It fetches what its archive has. Queries of these times fail until the samples are \
                 complete, or until you run `saturnctl shard accept-loss`.\n";
    }
    text
}

fn describe_loss(Loss { shard, range, description, .. }: &Loss) -> String {
    let shards = shard.map_or("any shard".to_owned(), |shard| format!("shard {shard}"));
    let times = match *range {
        Range { start: i64::MIN, .. } => "with unknown timestamps".to_owned(),
        Range { start, end } => format!("from {} to {}", clock::rfc3339(start), clock::rfc3339(end)),
    };
    format!("LOST: samples of {shards} {times}: {description}\n")
}
