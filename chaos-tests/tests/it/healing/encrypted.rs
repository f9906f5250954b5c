//! Tests that a changed byte in any kind of encrypted file is detected and healed.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::damage::{files_in, flip_bit};
use saturn_chaos_tests::{KeyFile, now_ms, placement};

use super::deployment::Deployment;
use super::model::{HOUR, Model, days_ago};

/// Parts of the paths of the files that are changed together, each with the log line of its detection.
const ROUNDS: [&[(&str, &str)]; 2] = [
    &[
        ("storage/rocks/.sst", "removing damaged data"),
        ("placement.json", "a file is damaged; using its copy"),
        ("raft/.log", "fetching the damaged Raft log again"),
    ],
    &[
        ("storage/wal/.wal", "a WAL record is damaged"),
        ("storage/rocks/MANIFEST-", "rebuilding the damaged database"),
    ],
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_bytes_of_encrypted_files_are_healed() -> Result<()> {
    let key = KeyFile::create("first")?;
    let mut deployment = Deployment::start(3, None, &["--cluster.shards=1", &key.flag()]).await?;
    let mut model = Model::new(1);
    deployment.write(&model.add(10, days_ago(3), 24)).await?;
    placement::equal_replicas(&deployment.cluster, &deployment.members).await?;
    deployment.cluster.flush_and_compact().await?;

    for (node, round) in ROUNDS.into_iter().enumerate() {
        deployment.write(&model.add(10, now_ms() / 1000 * 1000 - HOUR, 1)).await?;
        placement::equal_replicas(&deployment.cluster, &deployment.members).await?;
        deployment.cluster.terminate(node).await?;

        let data_dir = deployment.data_dir(node);
        for kind in round.iter().map(|(kind, _)| *kind).chain(["data-key"]) {
            let mut files = files_in(&data_dir);
            files.retain(|file| {
                file.to_string_lossy().replace(|c: char| c.is_ascii_digit(), "").ends_with(kind)
            });
            let size = |file: &PathBuf| fs::metadata(file).map_or(0, |file| file.len());
            let largest = files.into_iter().max_by_key(size).context(kind)?;
            flip_bit(&largest, size(&largest) / 2, 0)?;
        }
        let damaged_key = fs::read(data_dir.join("data-key"))?;

        deployment.cluster.spawn(node)?;
        deployment.wait_healed(&model).await?;
        let log = deployment.cluster.log_text(node)?;
        for (kind, line) in round {
            ensure!(log.contains(line), "the damage of {kind} was not logged:\n{log}");
        }
        ensure!(fs::read(data_dir.join("data-key"))? != damaged_key);
    }
    deployment.cluster.finish().await
}
