//! Placement updates: a placement with only those tenants and API keys that changed after an earlier version.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{ClusterId, Placement, SettingsRow};

/// A placement in the form in which nodes send and store it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlacementUpdate {
    /// Has no tenant overrides and no keys, unless `since` is `None`.
    placement: Placement,
    /// The oldest version to which `rows` can be applied.
    since: Option<u64>,
    /// The changed rows, each with the version of its last change.
    rows: Vec<(u64, SettingsRow)>,
}

impl Placement {
    /// The update for a node that has version `since`. It has all rows if the changes since then are not known,
    /// or if `since` is 0.
    pub fn update_since(&self, since: u64) -> PlacementUpdate {
        let rows = self.settings_log.rows_since(since, self.version, (&self.tenants, &self.keys));
        let Some(rows) = rows.filter(|_| since > 0) else {
            return PlacementUpdate { placement: self.clone(), since: None, rows: Vec::new() };
        };
        let (tenants, keys) = (Arc::new(self.tenants.without_overrides()), Arc::default());
        PlacementUpdate { placement: Self { tenants, keys, ..self.clone() }, since: Some(since), rows }
    }
}

impl PlacementUpdate {
    /// The sender's cluster.
    pub fn cluster(&self) -> ClusterId {
        self.placement.cluster
    }

    /// Whether the update has all rows.
    pub fn is_complete(&self) -> bool {
        self.since.is_none()
    }

    /// Returns the sender's placement, and takes the unchanged rows from `base`. If `base` has a newer member
    /// list, the result has that one. Returns `None` if `base` is missing, too old, or of another cluster.
    pub fn apply_to(self, base: Option<&Placement>) -> Option<Placement> {
        let Self { mut placement, since, mut rows } = self;
        let Some(since) = since else { return Some(placement) };
        let base = base.filter(|base| base.cluster == placement.cluster)?;
        if base.version >= placement.version {
            placement.shards.extend(base.shards.iter().skip(placement.shards.len()).cloned());
            return Some(Placement { shards: placement.shards, ..base.clone() });
        }
        if base.version < since {
            return None;
        }
        rows.retain(|(version, _)| *version > base.version);
        placement.settings_log = base.settings_log.clone();
        placement.settings_log.record_rows(base.version, &rows);
        Arc::make_mut(&mut placement.tenants).records = base.tenants.records.clone();
        placement.keys = Arc::clone(&base.keys);
        rows.into_iter().for_each(|(_, row)| row.apply(&mut placement.tenants, &mut placement.keys));
        Some(placement)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use saturn_model::TenantId;

    use super::*;
    use crate::testing::placement;
    use crate::{ApiKey, ClusterCommand, ClusterMeta, Grant, KeyChange, MemberChange, SHARDS, TenantControl};

    fn change(kind: u8, subject: u16) -> MemberChange {
        let tenant = TenantId::new(&format!("t{}", subject % 100)).unwrap();
        let set = |tenant, name: &str, value| MemberChange::SetTenant {
            tenant,
            changes: [(name.to_owned(), value)].into(),
        };
        let key = ApiKey {
            name: String::new(),
            grant: Grant { tenants: Some([tenant.clone()].into()), ..Grant::everything() },
            created_ms: 0,
            expires_ms: None,
            digest: [kind; 32],
            former: None,
            settings: [].into(),
        };
        match kind {
            0 | 1 => MemberChange::ChangeKey(subject.to_string(), KeyChange::Create(key)),
            2 => MemberChange::ChangeKey(subject.to_string(), KeyChange::Revoke),
            3 => set(Some(tenant), "series_max", Some(subject.into())),
            4 => set(Some(tenant), "series_max", None),
            5 => set(Some(tenant), SHARDS, subject.is_multiple_of(2).then_some(4)),
            6 => set(None, SHARDS, Some(u64::from(subject % 9))),
            _ => MemberChange::ControlTenant(TenantControl::BeginDeletion(tenant)),
        }
    }

    fn apply(meta: &mut ClusterMeta, change: MemberChange) {
        meta.apply(ClusterCommand { at_ms: 0, change }).unwrap();
    }

    /// A cluster with 300 keys and 100 tenants.
    fn cluster() -> (ClusterMeta, Placement) {
        let (mut meta, placement) = (ClusterMeta::default(), placement(&["a", "b", "c"], 1));
        apply(
            &mut meta,
            MemberChange::Bootstrap { replication_factor: 3, members: placement.members.clone() },
        );
        (0..300)
            .flat_map(|subject| [change(0, subject), change(3, subject)])
            .for_each(|change| apply(&mut meta, change));
        (meta, placement)
    }

    fn placement_of(meta: &ClusterMeta, formed: &Placement) -> Placement {
        let ClusterMeta { version, tenants, keys, settings_log, .. } = meta.clone();
        Placement { version, tenants, keys, settings_log, ..formed.clone() }
    }

    fn send(from: &Placement, since: u64, to: &Placement) -> Option<Placement> {
        let json = serde_json::to_vec(&from.update_since(since)).unwrap();
        serde_json::from_slice::<PlacementUpdate>(&json).unwrap().apply_to(Some(to))
    }

    #[test]
    fn update_has_only_the_changed_rows() {
        let (mut meta, formed) = cluster();
        let old = placement_of(&meta, &formed);
        [change(2, 7), change(3, 1000)].into_iter().for_each(|change| apply(&mut meta, change));
        let new = placement_of(&meta, &formed);
        let update = new.update_since(old.version);
        assert!(
            update.rows.len() == 2
                && update.placement.keys.is_empty()
                && update.placement.tenants.records.is_empty()
        );
        assert_eq!(send(&new, new.version - 1, &old), None, "the receiver lacks a version");
        assert_eq!(send(&old, old.version - 1, &new).as_ref(), Some(&new), "the receiver is ahead");
        assert!(new.update_since(5).is_complete() && new.update_since(0).is_complete());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        /// Nodes skip versions, and pass updates on to each other.
        #[test]
        fn updates_reproduce_the_senders_settings(
            steps in proptest::collection::vec((0_u8..8, 0_u16..310, 0_usize..3, 0_usize..3, 0_u64..3), 1..60),
        ) {
            let (mut meta, formed) = cluster();
            let mut nodes = [(); 3].map(|()| placement_of(&meta, &formed));
            let json = |placement: &Placement| serde_json::to_string(placement).unwrap();
            for (kind, subject, from, to, earlier) in steps {
                apply(&mut meta, change(kind, subject));
                nodes[0] = placement_of(&meta, &formed);
                if nodes[from].version > nodes[to].version {
                    nodes[to] = send(&nodes[from], nodes[to].version - earlier, &nodes[to]).unwrap();
                    prop_assert!(json(&nodes[to]) == json(&nodes[from]));
                }
            }
        }
    }
}
