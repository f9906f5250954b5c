//! Remembers across a restart which tenants have just written old samples.
//!
//! A restart ends the watches of `watches.rs`. If that loses a quorum's records, rules recompute their last hours. This
//! file tells them whether they must go further back. It has a line with a tenant and a timestamp for each backfill.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_encryption::Encryption;
use saturn_model::{TenantId, WINDOW_MS};

const FILE_NAME: &str = "backfills";
/// Samples count from this age on.
const AGE_MIN_MS: i64 = 3_600_000;
/// Rules have stored their pending work within this time.
const LIFETIME: Duration = Duration::from_secs(10 * 60);

#[derive(Debug)]
pub(crate) struct RecentBackfills {
    path: PathBuf,
    encryption: Encryption,
    tenants: Mutex<HashMap<TenantId, Backfill>>,
}

#[derive(Debug)]
struct Backfill {
    from_ms: i64,
    updated: Instant,
}

impl RecentBackfills {
    pub(crate) fn load(dir: &Path, encryption: &Encryption) -> Self {
        let path = dir.join(FILE_NAME);
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let tenants = text.lines().filter_map(|line| {
            let line = encryption.decode_line(&path, line.as_bytes())?;
            let (tenant, from_ms) = str::from_utf8(&line).ok()?.rsplit_once(' ')?;
            Some((
                TenantId::new(tenant).ok()?,
                Backfill { from_ms: from_ms.parse().ok()?, updated: Instant::now() },
            ))
        });
        let tenants = Mutex::new(tenants.collect());
        Self { path, encryption: encryption.clone(), tenants }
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

    pub(crate) fn is_empty(&self) -> bool {
        self.tenants.lock().is_empty()
    }

    pub(crate) fn sweep(&self) {
        let mut tenants = self.tenants.lock();
        if tenants.extract_if(|_, backfill| backfill.updated.elapsed() > LIFETIME).count() > 0 {
            self.save(&tenants);
        }
    }

    /// The file is not synced, because an append must not wait for that. It survives the end of the process.
    fn save(&self, tenants: &HashMap<TenantId, Backfill>) {
        let write = || {
            let mut text = Vec::new();
            for (tenant, backfill) in tenants {
                text.extend(
                    self.encryption
                        .encode_line(&self.path, format!("{tenant} {}", backfill.from_ms).into())?,
                );
                text.push(b'\n');
            }

            let unfinished = self.path.with_extension("tmp");
            std::fs::write(&unfinished, text)?;
            std::fs::rename(&unfinished, &self.path)
        };
        if let Err(error) = write() {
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
        let backfills = RecentBackfills::load(dir.path(), &Encryption::default());
        backfills.record(&old, 7 * WINDOW_MS + 5, now_ms);
        backfills.record(&old, 9 * WINDOW_MS, now_ms);
        backfills.record(&recent, now_ms - 60_000, now_ms);

        let loaded = RecentBackfills::load(dir.path(), &Encryption::default());
        assert_eq!((loaded.start_of(&old), loaded.start_of(&recent)), (Some(7 * WINDOW_MS), None));
    }
}
