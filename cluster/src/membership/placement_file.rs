//! The placement on disk: `placement.json`, and the later changes in `placement.log`.
//!
//! Each line of the log is a [`PlacementUpdate`], so a change does not rewrite all tenants and keys. When the
//! log has grown as large as `placement.json`, that file is replaced and the log is removed. Earlier releases do
//! not read the log, so it is used from metadata version 10 on.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use saturn_ring::{LARGE_CLUSTER_VERSION, Placement, PlacementUpdate};

use crate::membership::metadata_version::MetadataVersion;
use crate::runtime::files::replace_file;

pub(super) const BASE: &str = "placement.json";
pub(super) const LOG: &str = "placement.log";
/// The log may always grow to this size.
const LOG_BYTES_MIN: usize = 256 << 10;

/// The placement files of a data directory.
pub(crate) struct PlacementFile {
    dir: PathBuf,
    /// `None` before the first write and after an error, when the log may end in a partial line.
    log: Option<OpenLog>,
}

struct OpenLog {
    file: Option<fs::File>,
    /// The version of the member list that was written last.
    version: u64,
    bytes_left: usize,
}

fn read_if_exists(file: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read {}", file.display())),
    }
}

fn remove_if_exists(file: &Path) -> anyhow::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", file.display())),
    }
}

impl PlacementFile {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), log: None }
    }

    /// The placement that was stored last, if the node belongs to a cluster.
    pub(crate) fn load(&self) -> anyhow::Result<Option<Placement>> {
        let (base, log) = (self.dir.join(BASE), self.dir.join(LOG));
        let Some(bytes) = read_if_exists(&base)? else { return Ok(None) };
        let parse = || {
            let placement: Placement = serde_json::from_slice(&bytes)?;
            placement.validate()?;
            anyhow::Ok(placement)
        };
        let placement = parse().with_context(|| format!("{} is damaged", base.display()))?;
        let lines = read_if_exists(&log)?.unwrap_or_default();
        replay(placement, &lines).map(Some).with_context(|| format!("{} is damaged", log.display()))
    }

    /// Removes the placement, so that the node belongs to no cluster.
    pub(super) fn remove(&self) -> anyhow::Result<()> {
        [LOG, BASE].into_iter().try_for_each(|name| remove_if_exists(&self.dir.join(name)))
    }

    /// Writes the whole placement durably.
    pub(crate) fn replace(&mut self, placement: &Placement) -> anyhow::Result<()> {
        self.log = None;
        let bytes = serde_json::to_vec(placement)?;
        replace_file(&self.dir.join(BASE), &bytes)?;
        remove_if_exists(&self.dir.join(LOG))?;
        let bytes_left = bytes.len().max(LOG_BYTES_MIN);
        self.log = Some(OpenLog { file: None, version: placement.version, bytes_left });
        Ok(())
    }

    /// Makes a placement durable that follows the one which was written last.
    pub(crate) fn save(
        &mut self,
        placement: &Placement,
        metadata_version: &MetadataVersion,
    ) -> anyhow::Result<()> {
        if let Some(log) = self.log.take().filter(|_| metadata_version.get() >= LARGE_CLUSTER_VERSION) {
            let update = placement.update_since(log.version);
            if !update.is_complete() {
                let line = [serde_json::to_vec(&update)?, vec![b'\n']].concat();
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

/// Applies the lines of a log. After a crash during a replacement, they can be older than `placement`.
fn replay(mut placement: Placement, log: &[u8]) -> anyhow::Result<Placement> {
    let mut lines = log.split_inclusive(|byte| *byte == b'\n').peekable();
    while let Some(line) = lines.next() {
        let update: PlacementUpdate = match serde_json::from_slice(line) {
            Ok(update) => update,
            // A crash interrupted this write, so the change never took effect.
            Err(_) if lines.peek().is_none() => break,
            Err(error) => return Err(error.into()),
        };
        if update.cluster() != placement.cluster {
            continue;
        }
        let Some(mut next) = update.apply_to(Some(&placement)) else {
            bail!("the changes after version {} are missing", placement.version);
        };
        for (new, old) in next.shards.iter_mut().zip(placement.shards) {
            if old.epoch > new.epoch {
                *new = old;
            }
        }
        next.validate()?;
        placement = next;
    }
    Ok(placement)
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

    fn version(number: u32) -> MetadataVersion {
        let version = MetadataVersion::default();
        version.raise(number);
        version
    }

    #[test]
    fn changes_are_appended_only_once_all_members_can_read_them() {
        let dir = tempfile::tempdir().unwrap();
        let (mut file, mut placements) = (PlacementFile::new(dir.path()), placements().skip(1000));
        let size = |name| fs::metadata(dir.path().join(name)).map_or(0, |file| file.len());
        placements.by_ref().take(2).for_each(|placement| file.save(&placement, &version(9)).unwrap());
        let base = size(BASE);
        assert_eq!(size(LOG), 0);
        let last = placements.next().unwrap();
        file.save(&last, &version(10)).unwrap();
        assert!(size(BASE) == base && (1..base / 20).contains(&size(LOG)));
        assert_eq!(file.load().unwrap(), Some(last));
        file.log.as_mut().unwrap().bytes_left = 10;
        let last = placements.next().unwrap();
        file.save(&last, &version(10)).unwrap();
        assert_eq!((size(LOG), file.load().unwrap()), (0, Some(last)));
    }

    #[test]
    fn crashes_lose_only_the_interrupted_change_and_damage_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let (mut file, placements) = (PlacementFile::new(dir.path()), Vec::from_iter(placements().take(4)));
        placements[..3].iter().for_each(|placement| file.save(placement, &version(10)).unwrap());
        let log = fs::read(dir.path().join(LOG)).unwrap();
        let load_with = |log: &[u8]| {
            fs::write(dir.path().join(LOG), log).unwrap();
            PlacementFile::new(dir.path()).load().map_err(|error| format!("{error:#}"))
        };
        assert_eq!(load_with(&log[..log.len() - 9]), Ok(Some(placements[1].clone())));
        assert!(load_with(&log[1..]).unwrap_err().contains("placement.log is damaged"));
        let second_line = log.splitn(2, |byte| *byte == b'\n').last().unwrap();
        assert!(load_with(second_line).unwrap_err().contains("after version 1 are missing"));
        file.replace(&placements[3]).unwrap();
        assert_eq!(load_with(&log), Ok(Some(placements[3].clone())), "the log outlived its replacement");
    }
}
