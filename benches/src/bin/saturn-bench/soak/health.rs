//! Tracks the memory usage and the compaction backlog of the node over the parts of a soak test.

use anyhow::{Result, ensure};
use saturn_benches::{SystemUnderTest, median};

/// Number of periods of the run that are reported separately.
const PARTS: usize = 6;
/// The most that the median heap size may grow within the second half of the run.
const HEAP_GROWTH_MAX: f64 = 1.1;
const MIB: f64 = 1_048_576.0;

/// The state of the node at one time. Sizes are in MiB.
#[derive(Debug)]
struct Observation {
    resident: f64,
    block_cache: f64,
    /// Allocated memory without the block cache.
    heap: f64,
    pending_compactions: f64,
}

/// The observations of each part of the run.
#[derive(Debug, Default)]
pub(super) struct Health([Vec<Observation>; PARTS]);

impl Health {
    /// Records the state of the node. `progress` is the share of the run that has passed.
    pub(super) async fn observe(&mut self, system: &SystemUnderTest, progress: f64) -> Result<()> {
        let block_cache = system.own_metric("saturn_storage_block_cache_bytes").await? / MIB;
        let observation = Observation {
            resident: system.resident_bytes()? as f64 / MIB,
            block_cache,
            heap: system.own_metric("saturn_allocator_allocated_bytes").await? / MIB - block_cache,
            pending_compactions: system.own_metric("saturn_storage_compactions_pending").await?,
        };

        let part = (progress * PARTS as f64) as usize;
        self.0[part.min(PARTS - 1)].push(observation);
        Ok(())
    }

    pub(super) fn print(&self) {
        println!("\n| In each sixth of the run | |\n|---|---|");
        let row = |name: &str, figures: Vec<f64>| {
            let cells = Vec::from_iter(figures.iter().map(|figure| format!("{figure:.0}")));
            println!("| {name} | {} |", cells.join(", "));
        };

        row("Peak resident memory, MiB", self.by_part(|seen| seen.resident, maximum));
        row("Median block cache size, MiB", self.by_part(|seen| seen.block_cache, median));
        row("Median heap size without the block cache, MiB", self.by_part(|seen| seen.heap, median));
        row("Most pending compactions", self.by_part(|seen| seen.pending_compactions, maximum));
        row("Fewest pending compactions", self.by_part(|seen| seen.pending_compactions, minimum));
    }

    /// Fails if the heap still grows, or if compaction has not caught up in the last part.
    pub(super) fn check(&self) -> Result<()> {
        ensure!(self.0.iter().all(|part| !part.is_empty()), "the run is too short");

        let heap = self.by_part(|seen| seen.heap, median);
        let growth = heap[PARTS - 1] / heap[PARTS / 2];
        ensure!(growth <= HEAP_GROWTH_MAX, "the heap grew {growth:.2} times in the second half");

        let pending = self.by_part(|seen| seen.pending_compactions, minimum)[PARTS - 1];
        ensure!(pending < 1.0, "the run ends with a backlog of at least {pending} compactions");
        Ok(())
    }

    fn by_part(&self, figure: fn(&Observation) -> f64, summarize: fn(Vec<f64>) -> f64) -> Vec<f64> {
        let observed = self.0.iter().filter(|part| !part.is_empty());
        observed.map(|part| summarize(part.iter().map(figure).collect())).collect()
    }
}

fn maximum(figures: Vec<f64>) -> f64 {
    figures.into_iter().fold(0.0, f64::max)
}

fn minimum(figures: Vec<f64>) -> f64 {
    figures.into_iter().fold(f64::INFINITY, f64::min)
}
