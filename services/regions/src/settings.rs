//! Copies a tenant's settings, its own API keys, and the configurations and tags of its agents to its standby.
//!
//! Each region keeps a *mirror*: the hashes of the peer's documents as it has last seen them. When a document changes in
//! the primary, the standby follows if it had the primary's earlier version. So whatever its operator has changed stays, and
//! the mirror shows the differences even while the primary is down.

mod differences;
mod effective;
mod record;

use std::collections::BTreeMap;
use std::time::Duration;

use saturn_cluster::store::{ShardStore, key, put, remove};
use saturn_cluster::{DocumentChanges, Intervals, Serving, StandbyService, StoreEntry};
use saturn_model::TenantId;
use saturn_proto::region::Differences;
use saturn_ring::Replication;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_128;

use self::effective::{Adoption, PeerValues};
use crate::documents::{DocumentHashes, document_hash, fetch_changes, hashes_of};
use crate::error::{ReplicationError, Result, unless_rejected};
use crate::peer::Peer;
use crate::state::{KEY_ROOT, Replicator};

/// A poll spends about this long on adopting documents.
const ADOPTION_TIME: Duration = Duration::from_secs(4);
/// The number of changes after which the mirror is saved.
const CHANGES_PER_COMMIT: usize = 16;
/// The start of the paths of agent configurations.
const CONFIGS: &str = "configs/";

/// A set of documents.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SettingsSet {
    /// The tenant's record, and its keys.
    Record,
    Agents,
}

impl SettingsSet {
    /// The name of its endpoint.
    fn name(self) -> &'static str {
        match self {
            Self::Record => "settings",
            Self::Agents => "agents",
        }
    }
}

/// A document of the peer.
#[derive(Serialize, Deserialize)]
struct Mirrored {
    path: String,
    hash: u64,
    /// What a list of differences shows of it.
    summary: String,
}

/// The stored mirror of one set.
struct Mirror {
    prefix: String,
}

impl Mirror {
    /// A restored copy, and one that begins to copy settings, must not take what it lacks for its operator's choice. So
    /// they have a new mirror.
    fn of(tenant: &TenantId, state: &Replication, set: SettingsSet) -> Self {
        let generation = format!("{}-{:x}", state.copy.copies_settings, state.id);
        Self { prefix: key([KEY_ROOT, tenant.as_str(), "peer", set.name(), &generation, ""]) }
    }

    fn read(&self, store: &ShardStore) -> Result<Vec<Mirrored>> {
        Ok(store.values(&self.prefix)?)
    }

    async fn save(&self, store: &ShardStore, changes: &[(String, Option<String>)]) -> Result<()> {
        let entries = changes.iter().map(|(path, content)| self.entry(path, content.as_deref()));
        Ok(store.commit(entries.collect()).await?)
    }

    fn key(&self, path: &str) -> String {
        format!("{}{:x}", self.prefix, xxh3_128(path.as_bytes()))
    }

    fn entry(&self, path: &str, content: Option<&str>) -> StoreEntry {
        let Some(content) = content else { return remove(self.key(path)) };
        let summary = differences::summary(path, content);
        put(self.key(path), &Mirrored { path: path.to_owned(), hash: document_hash(path, content), summary })
    }
}

/// The hashes of this region's documents. A rollout that has only advanced while this was the primary counts as unchanged.
fn own_hashes(documents: &BTreeMap<String, String>, mirrored: &[Mirrored]) -> DocumentHashes {
    let mut hashes = hashes_of(documents);
    for Mirrored { path, hash, summary } in mirrored.iter().filter(|known| known.path.starts_with(CONFIGS)) {
        if documents.get(path).is_some_and(|content| differences::summary(path, content) == *summary) {
            hashes.insert(path.clone(), *hash);
        }
    }
    hashes
}

/// Whether a standby adopts a change of the primary. `own` is the hash of its document, and `before` that of the primary's
/// earlier one.
fn follows(path: &str, content: Option<&str>, own: Option<u64>, before: Option<u64>) -> bool {
    let new = content.map(|content| document_hash(path, content));
    let is_revocation = path.starts_with(record::KEYS) && new.is_none();
    own != new && (own == before || is_revocation)
}

/// The settings of the peer before and after its changes.
fn peer_values(mirrored: &[Mirrored], changes: &DocumentChanges) -> (PeerValues, PeerValues) {
    let mut before = PeerValues::default();
    mirrored.iter().for_each(|known| before.update(&known.path, Some(&known.summary)));

    let mut now = before.clone();
    for (path, content) in changes {
        now.update(path, content.as_ref().map(|content| differences::summary(path, content)).as_deref());
    }
    (before, now)
}

impl Replicator {
    /// This region's documents of a set.
    pub(crate) async fn export_settings(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        set: SettingsSet,
    ) -> Result<BTreeMap<String, String>> {
        match set {
            SettingsSet::Record => self.export_record(serving, tenant),
            SettingsSet::Agents => {
                Ok(self.node.services.standby_documents(StandbyService::Agents)?.export(tenant).await?)
            }
        }
    }

    /// Updates the mirrors. A standby and a recovering primary also adopt the changes. Agents are many, so they wait unless it
    /// `is_urgent`.
    pub(crate) async fn follow_settings(
        &self,
        serving: &Serving,
        store: &ShardStore,
        peer: &Peer,
        state: &Replication,
        is_urgent: bool,
    ) -> Result<()> {
        let pair = self.pair(&peer.own_tenant);
        self.follow_set(serving, store, peer, state, SettingsSet::Record).await?;

        let is_due = pair.agents_fetched.lock().is_none_or(|at| at.elapsed() >= Intervals::get().replication);
        if is_due || is_urgent {
            self.follow_set(serving, store, peer, state, SettingsSet::Agents).await?;
            *pair.agents_fetched.lock() = Some(Instant::now());
        }
        Ok(())
    }

    /// Reads a mirror. A new one takes over what the earlier one has about this region's documents, so that a restored
    /// key or setting follows the changes that it has missed.
    async fn read_mirror(
        &self,
        serving: &Serving,
        store: &ShardStore,
        tenant: &TenantId,
        set: SettingsSet,
        mirror: &Mirror,
    ) -> Result<Vec<Mirrored>> {
        let mut mirrored = mirror.read(store)?;
        let prefix = key([KEY_ROOT, tenant.as_str(), "peer", set.name(), ""]);
        let earlier = if mirrored.is_empty() { store.scan(&prefix)? } else { Vec::new() };

        if !earlier.is_empty() {
            let own = self.export_settings(serving, tenant, set).await?;
            mirrored = store.values(&prefix)?;
            // Where settings were copied, one that only the peer had is its operator's choice.
            let was_copied = !store.scan(&format!("{prefix}true-"))?.is_empty();
            mirrored.retain(|known| {
                own.contains_key(&known.path) || was_copied && known.path.starts_with(effective::LIMITS)
            });

            let removals = earlier.into_iter().map(|(key, _)| remove(key));
            let inherited = mirrored.iter().map(|known| put(mirror.key(&known.path), known));
            store.commit(removals.chain(inherited).collect()).await?;
        }
        Ok(mirrored)
    }

    async fn follow_set(
        &self,
        serving: &Serving,
        store: &ShardStore,
        peer: &Peer,
        state: &Replication,
        set: SettingsSet,
    ) -> Result<()> {
        let tenant = &peer.own_tenant;
        let mirror = Mirror::of(tenant, state, set);
        let mirrored = self.read_mirror(serving, store, tenant, set, &mirror).await?;
        let before = DocumentHashes::from_iter(mirrored.iter().map(|known| (known.path.clone(), known.hash)));

        let is_behind = !state.is_primary() || state.copy.recovering_from_ms.is_some();
        let adopts = is_behind && state.copy.copies_settings;
        let configs = serving.coordinator.tenants();
        let mut known = before.clone();
        if adopts && record::lacks_ingest(&configs, tenant, &before) {
            known.remove(record::EFFECTIVE_INGEST);
        }

        let changes = fetch_changes(peer, set.name(), known).await?;
        let own = if adopts && !changes.is_empty() {
            own_hashes(&self.export_settings(serving, tenant, set).await?, &mirrored)
        } else {
            DocumentHashes::new()
        };
        let is_adopted = |(path, content): &&(String, Option<String>)| {
            let is_followed = match path.as_str() {
                record::EFFECTIVE_INGEST => record::follows_ingest(&configs, tenant, &before),
                _ => follows(path, content.as_deref(), own.get(path).copied(), before.get(path).copied()),
            };
            adopts && is_followed
        };

        // Settings depend on each other, as the retention of the tiers does, so they change together.
        let (limits, others): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|(path, _)| !adopts || record::is_setting(path));
        let began = Instant::now();
        if adopts && set == SettingsSet::Record {
            let (before, now) = peer_values(&mirrored, &limits);
            let adoption = Adoption {
                configs: &configs,
                tenant,
                before: &before,
                now: &now,
                is_home: state.peer != state.home,
            };
            record::adopt_limits(serving, &adoption, limits.iter().filter(is_adopted).cloned().collect())
                .await?;
        }
        mirror.save(store, &limits).await?;

        for some in others.chunks(CHANGES_PER_COMMIT) {
            if began.elapsed() > ADOPTION_TIME {
                return Err(ReplicationError::Unavailable(
                    "the tenant's keys and agents are still being copied".into(),
                ));
            }
            self.adopt_settings(serving, tenant, set, some.iter().filter(is_adopted).cloned().collect())
                .await?;
            mirror.save(store, some).await?;
        }

        let found = if state.is_primary() {
            Differences::default()
        } else {
            self.differences_of(serving, store, tenant, state, set).await?
        };
        self.pair(tenant).differences.lock().insert(set.name(), [found.risks, found.notes].concat());
        Ok(())
    }

    async fn adopt_settings(
        &self,
        serving: &Serving,
        tenant: &TenantId,
        set: SettingsSet,
        changes: DocumentChanges,
    ) -> Result<()> {
        if set == SettingsSet::Record {
            return record::adopt(serving, tenant, changes).await;
        }

        let agents = self.node.services.standby_documents(StandbyService::Agents)?;
        for change in changes {
            unless_rejected(agents.import(tenant, vec![change]).await.map_err(Into::into))?;
        }
        Ok(())
    }

    async fn differences_of(
        &self,
        serving: &Serving,
        store: &ShardStore,
        tenant: &TenantId,
        state: &Replication,
        set: SettingsSet,
    ) -> Result<Differences> {
        let mirrored = Mirror::of(tenant, state, set).read(store)?;
        let theirs = mirrored.into_iter().map(|known| (known.path, (known.hash, known.summary))).collect();
        Ok(differences::describe(&self.export_settings(serving, tenant, set).await?, &theirs, &state.peer))
    }

    /// How this standby's settings differ from the last known ones of its primary.
    pub(crate) async fn differences(
        &self,
        serving: &Serving,
        store: &ShardStore,
        tenant: &TenantId,
        state: &Replication,
    ) -> Result<Differences> {
        if Mirror::of(tenant, state, SettingsSet::Record).read(store)?.is_empty() {
            let note = format!(
                "the settings, API keys and agent configurations in region {} are unknown, and were not copied",
                state.peer
            );
            return Ok(Differences { notes: vec![note], risks: Vec::new() });
        }

        let mut all = self.differences_of(serving, store, tenant, state, SettingsSet::Record).await?;
        // A failover must not depend on the inventory.
        let of_agents = self.differences_of(serving, store, tenant, state, SettingsSet::Agents).await;
        all.notes.extend(of_agents.map_or_else(
            |error| vec![format!("the agents cannot be compared: {error}")],
            |found| found.notes,
        ));
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_of_a_rollout_is_no_choice_of_the_operator() {
        let rollout = |id, state| serde_json::json!({"latest": {"id": id}, "state": state}).to_string();
        let (path, copied) = ("configs/db".to_owned(), rollout("db@1", "Rolling"));
        let hash = document_hash(&path, &copied);
        let mirrored = [Mirrored { summary: differences::summary(&path, &copied), path: path.clone(), hash }];

        let is_unchanged = |own| own_hashes(&[(path.clone(), own)].into(), &mirrored)[&path] == hash;
        assert!(is_unchanged(rollout("db@1", "Stopped")));
        assert!(!is_unchanged(rollout("db@2", "Rolling")));
    }

    #[test]
    fn a_standby_follows_unless_its_operator_has_changed_the_document() {
        let adopts = |path, own: Option<&str>, before: Option<&str>, new| {
            let hash = |content| document_hash(path, content);
            follows(path, new, own.map(hash), before.map(hash))
        };
        assert!(adopts("limits/a", None, None, Some("1")) && adopts("limits/a", Some("1"), Some("1"), None));
        assert!(
            !adopts("limits/a", Some("5"), None, Some("1"))
                && !adopts("limits/a", Some("5"), Some("1"), None)
        );

        assert!(!adopts("keys/a", None, Some("old"), Some("rotated")), "the standby has revoked it");
        assert!(adopts("keys/a", Some("changed"), Some("old"), None), "the primary has revoked it");
    }
}
