//! The placement on disk: `placement.json`, and the later changes in `placement.log`.
//!
//! Each line of the log is a [`PlacementUpdate`], so a change does not rewrite all tenants and keys. When the
//! log has grown as large as `placement.json`, that file is replaced and the log is removed.
//!
//! The log ends at its first damaged line. The node gets the later changes again from its Raft groups and its peers.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use saturn_encryption::Encryption;
use saturn_ring::{Placement, PlacementUpdate};

use crate::runtime::files::remove;
use crate::runtime::state_files::{self, read_if_exists};

pub(super) const BASE: &str = "placement.json";
pub(super) const LOG: &str = "placement.log";
/// The log may always grow to this size.
const LOG_BYTES_MIN: usize = 256 << 10;

/// The placement files of a data directory.
#[derive(Debug)]
pub(crate) struct PlacementFile {
    dir: PathBuf,
    encryption: Encryption,
    /// `None` before the first write and after an error, when the log may end in a partial line.
    log: Option<OpenLog>,
}

#[derive(Debug)]
struct OpenLog {
    file: Option<fs::File>,
    /// The version of the member list that was written last.
    version: u64,
    bytes_left: usize,
}

impl PlacementFile {
    pub(super) fn new(dir: &Path, encryption: Encryption) -> Self {
        Self { dir: dir.to_owned(), encryption, log: None }
    }

    /// The placement that was stored last, if the node belongs to a cluster.
    pub(crate) fn load(&self) -> anyhow::Result<Option<Placement>> {
        let (base, log) = (self.dir.join(BASE), self.dir.join(LOG));
        let Some(mut placement) = state_files::load_either::<Placement>(&base, &self.encryption)? else {
            return Ok(None);
        };
        placement.validate().with_context(|| format!("{} is damaged", base.display()))?;

        let lines = read_if_exists(&log)?.unwrap_or_default();
        // A line without its end was interrupted by a crash, so the change never took effect.
        for line in lines.split_inclusive(|byte| *byte == b'\n').filter_map(|line| line.strip_suffix(b"\n")) {
            let update = state_files::decode_line(&log, line, &self.encryption);
            if let Err(error) = update.and_then(|update| replay(&mut placement, update)) {
                tracing::warn!(file = %log.display(), %error, "ignoring the rest of a damaged file");
                break;
            }
        }
        Ok(Some(placement))
    }

    /// Removes the placement, so that the node belongs to no cluster.
    pub(super) fn remove(&self) -> anyhow::Result<()> {
        remove(&self.dir.join(LOG))?;
        state_files::remove_both(&self.dir.join(BASE))
    }

    /// Writes the whole placement durably.
    pub(crate) fn replace(&mut self, placement: &Placement) -> anyhow::Result<()> {
        self.log = None;
        let bytes_left =
            state_files::store_twice(&self.dir.join(BASE), placement, &self.encryption)?.max(LOG_BYTES_MIN);
        remove(&self.dir.join(LOG))?;
        self.log = Some(OpenLog { file: None, version: placement.version, bytes_left });
        Ok(())
    }

    /// Removes the earlier placements from the files.
    pub(crate) fn compact(&mut self) -> anyhow::Result<()> {
        self.load()?.map_or(Ok(()), |placement| self.replace(&placement))
    }

    /// Makes a placement durable that follows the one which was written last.
    pub(crate) fn save(&mut self, placement: &Placement) -> anyhow::Result<()> {
        if let Some(log) = self.log.take() {
            let update = placement.update_since(log.version);
            if !update.is_complete() {
                let mut line = self.encryption.encode_line(Path::new(LOG), state_files::encode(&update))?;
                line.push(b'\n');
                if let Some(bytes_left) = log.bytes_left.checked_sub(line.len()) {
                    let failed = || format!("cannot write {}", self.dir.join(LOG).display());
                    let file = Some(self.append(log.file, &line).with_context(failed)?);
                    self.log = Some(OpenLog { file, version: placement.version, bytes_left });
                    return Ok(());
                }
            }
        }
        self.replace(placement)
    }

    fn append(&self, file: Option<fs::File>, line: &[u8]) -> io::Result<fs::File> {
        let is_new = file.is_none();
        let mut file = file.map_or_else(|| fs::File::create(self.dir.join(LOG)), Ok)?;
        file.write_all(line)?;
        file.sync_data()?;
        if is_new {
            fs::File::open(&self.dir)?.sync_all()?;
        }
        Ok(file)
    }
}

/// Applies a line of the log. After a crash during a replacement, it can be older than `placement`.
fn replay(placement: &mut Placement, update: PlacementUpdate) -> anyhow::Result<()> {
    if update.cluster() != placement.cluster {
        return Ok(());
    }

    let Some(mut next) = update.apply_to(Some(placement)) else {
        bail!("the changes after version {} are missing", placement.version);
    };
    for (new, old) in next.shards.iter_mut().zip(&placement.shards) {
        if old.epoch > new.epoch {
            new.clone_from(old);
        }
    }
    next.validate()?;
    *placement = next;
    Ok(())
}

#[cfg(test)]
mod tests {
    use saturn_model::TenantId;
    use saturn_ring::{
        ClusterCommand, ClusterId, ClusterMeta, Generation, MemberChange, NodeId, PlacementMember, Zone,
    };
    use uuid::Uuid;

    use super::*;

    /// Returns placements in which one tenant after the other gets a limit, and the shard a new epoch.
    fn placements() -> impl Iterator<Item = Placement> {
        let member =
            PlacementMember::new(NodeId::new("a").unwrap(), Generation(Uuid::nil()), Zone::new("z").unwrap());
        let mut formed = Placement::form(ClusterId(Uuid::nil()), &[member], 1, 1).unwrap();
        let mut meta = ClusterMeta::default();
        (0..).map(move |number| {
            let (tenant, changes) =
                (TenantId::new(&format!("t{number}")).ok(), [("series_max".into(), Some(1))].into());
            meta.apply(ClusterCommand { at_ms: 0, change: MemberChange::SetTenant { tenant, changes } })
                .unwrap();
            formed.shards[0].epoch = formed.shards[0].epoch.next();
            let ClusterMeta { version, tenants, settings_log, .. } = meta.clone();
            Placement { version, tenants, settings_log, ..formed.clone() }
        })
    }

    #[test]
    fn changes_are_appended_until_the_log_is_full() {
        let dir = tempfile::tempdir().unwrap();
        let (mut file, mut placements) =
            (PlacementFile::new(dir.path(), Encryption::default()), placements().skip(1000));
        let size = |name| fs::metadata(dir.path().join(name)).map_or(0, |file| file.len());
        placements.by_ref().take(1).for_each(|placement| file.save(&placement).unwrap());
        let base = size(BASE);
        assert_eq!(size(LOG), 0);
        let last = placements.next().unwrap();
        file.save(&last).unwrap();
        assert!(size(BASE) == base && (1..base / 20).contains(&size(LOG)));
        assert_eq!(file.load().unwrap(), Some(last));
        file.log.as_mut().unwrap().bytes_left = 10;
        let last = placements.next().unwrap();
        file.save(&last).unwrap();
        assert_eq!((size(LOG), file.load().unwrap()), (0, Some(last)));
    }

    #[test]
    fn the_log_ends_at_an_interrupted_or_damaged_change() {
        let dir = tempfile::tempdir().unwrap();
        let (mut file, placements) =
            (PlacementFile::new(dir.path(), Encryption::default()), Vec::from_iter(placements().take(4)));
        placements[..3].iter().for_each(|placement| file.save(placement).unwrap());
        let log = fs::read(dir.path().join(LOG)).unwrap();
        let load_with = |log: &[u8]| {
            fs::write(dir.path().join(LOG), log).unwrap();
            PlacementFile::new(dir.path(), Encryption::default()).load().map_err(|error| format!("{error:#}"))
        };
        assert_eq!(load_with(&log[..log.len() - 9]), Ok(Some(placements[1].clone())));
        assert_eq!(load_with(&log[1..]), Ok(Some(placements[0].clone())));
        let second_line = log.splitn(2, |byte| *byte == b'\n').last().unwrap();
        assert_eq!(load_with(second_line), Ok(Some(placements[0].clone())));
        file.replace(&placements[3]).unwrap();
        assert_eq!(load_with(&log), Ok(Some(placements[3].clone())), "the log outlived its replacement");
    }
}
