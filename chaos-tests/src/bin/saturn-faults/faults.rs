//! `make faults`: measures the impact of faults on a cluster of three nodes under load. Writes its table to
//! `docs/reliability.md`.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use saturn_chaos_tests::scenarios::{Fault, Row, Stage};
use saturn_chaos_tests::{in_private_network, write_table};

/// How long each fault lasts.
const LASTING: Duration = Duration::from_secs(15);
const WRITE_PAUSE: Duration = Duration::from_millis(20);

pub(crate) fn execute(file: &Path, seed: Option<usize>) -> Result<()> {
    let seed = seed.unwrap_or(usize::try_from(std::process::id())? % 1000);
    println!("seed {seed}: which node each fault hits");
    let started = Instant::now();
    let rows = in_private_network(async |network| {
        let folder = tempfile::tempdir()?;
        let mut stage = Stage::start(network, folder.path(), WRITE_PAUSE).await?;
        let mut rows = Vec::new();
        for (number, fault) in Fault::ALL.into_iter().enumerate() {
            let row = stage.suffer(fault, (seed + number) % 3, LASTING).await?;
            println!("{}", line(&row));
            rows.push(row);
        }
        stage.finish().await?;
        Ok(rows)
    })?;
    let lines: String = rows.iter().map(|row| line(row) + "\n").collect();
    let minutes = started.elapsed().as_secs().div_ceil(60);
    let table = format!(
        "Seed {seed}, {minutes} minutes, each fault for {} s.\n\n\
         | fault | longest gap, writes / queries | recovered after | acknowledged samples, lost | wrong answers | `doctor` says |\n\
         |---|---|---|---|---|---|\n{lines}",
        LASTING.as_secs()
    );
    write_table(file, "faults", &table)?;
    rows.iter().try_for_each(Row::check)
}

fn line(row: &Row) -> String {
    let seconds = |duration: Duration| format!("{:.1} s", duration.as_secs_f64());
    // Several nodes may report the same finding.
    let mut seen: Vec<String> = row.seen.iter().map(|text| shortened(text)).collect();
    seen.dedup();
    seen.truncate(3);
    let seen = if seen.is_empty() { "-".to_owned() } else { seen.join("; ") };
    format!(
        "| {} | {} / {} | {} | {}, {} | {} | {seen} |",
        row.fault,
        seconds(row.write_gap),
        seconds(row.query_gap),
        seconds(row.whole_after),
        row.acked,
        row.lost,
        row.wrong.len(),
    )
}

/// Removes the paths of this run from a finding, and truncates it.
fn shortened(text: &str) -> String {
    let without_path = |word| if str::starts_with(word, '/') { "..." } else { word };
    let text = text.replace('|', "/").split(' ').map(without_path).collect::<Vec<_>>().join(" ");
    match text.char_indices().nth(110) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}
