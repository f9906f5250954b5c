//! Remembers across a restart which tenants have just written old samples.
//!
//! A restart ends the watches of `watches.rs`. If that loses a quorum's records, rules recompute their last hours. This
//! file tells them whether they must go further back. It has a line with a tenant and a timestamp for each backfill.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::{TenantId, WINDOW_MS};

const FILE_NAME: &str = "backfills";
/// Samples count from this age on.
const AGE_MIN_MS: i64 = 3_600_000;
/// Rules have stored their pending work within this time.
const LIFETIME: Duration = Duration::from_secs(10 * 60);

#[derive(Debug)]
pub(crate) struct RecentBackfills {
    path: PathBuf,
    tenants: Mutex<HashMap<TenantId, Backfill>>,
}

#[derive(Debug)]
struct Backfill {
    from_ms: i64,
    updated: Instant,
}

impl RecentBackfills {
    pub(crate) fn load(dir: &Path) -> Self {
        let path = dir.join(FILE_NAME);
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let tenants = text.lines().filter_map(|line| {
            let (tenant, from_ms) = line.rsplit_once(' ')?;
            Some((
                TenantId::new(tenant).ok()?,
                Backfill { from_ms: from_ms.parse().ok()?, updated: Instant::now() },
            ))
        });
        Self { path, tenants: Mutex::new(tenants.collect()) }
    }

    /// Records the earliest timestamp of a write. Call this before it is acknowledged.
    pub(crate) fn record(&self, tenant: &TenantId, earliest_ms: i64, now_ms: i64) {
        if earliest_ms > now_ms.saturating_sub(AGE_MIN_MS) {
            return;
        }

        let mut tenants = self.tenants.lock();
        let known_ms = tenants.get(tenant).map_or(i64::MAX, |known| known.from_ms);
        // Rounding keeps the file from changing with each write.
        let from_ms = known_ms.min(earliest_ms.saturating_sub(earliest_ms.rem_euclid(WINDOW_MS)));
        tenants.insert(tenant.clone(), Backfill { from_ms, updated: Instant::now() });
        if from_ms < known_ms {
            self.save(&tenants);
        }
    }

    pub(crate) fn start_of(&self, tenant: &TenantId) -> Option<i64> {
        self.tenants.lock().get(tenant).map(|backfill| backfill.from_ms)
    }

    pub(crate) fn sweep(&self) {
        let mut tenants = self.tenants.lock();
        if tenants.extract_if(|_, backfill| backfill.updated.elapsed() > LIFETIME).count() > 0 {
            self.save(&tenants);
        }
    }

    /// The file is not synced, because an append must not wait for that. It survives the end of the process.
    fn save(&self, tenants: &HashMap<TenantId, Backfill>) {
        let lines = tenants.iter().map(|(tenant, backfill)| format!("{tenant} {}\n", backfill.from_ms));
        let unfinished = self.path.with_extension("tmp");
        let written = std::fs::write(&unfinished, String::from_iter(lines));
        if let Err(error) = written.and_then(|()| std::fs::rename(&unfinished, &self.path)) {
            tracing::debug!(%error, path = %self.path.display(), "cannot record a backfill");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_old_sample_survives_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let [old, recent] = ["old", "recent"].map(|name| TenantId::new(name).expect("valid"));
        let now_ms = 100 * WINDOW_MS;
        let backfills = RecentBackfills::load(dir.path());
        backfills.record(&old, 7 * WINDOW_MS + 5, now_ms);
        backfills.record(&old, 9 * WINDOW_MS, now_ms);
        backfills.record(&recent, now_ms - 60_000, now_ms);

        let loaded = RecentBackfills::load(dir.path());
        assert_eq!((loaded.start_of(&old), loaded.start_of(&recent)), (Some(7 * WINDOW_MS), None));
    }
}
