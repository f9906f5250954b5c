//! Stores tenants and API keys as entries of Raft group 0, so that a change writes only its own rows.
//!
//! ```text
//! tenants/NAME   a `TenantRecord` of `meta.proto`
//! keys/ID        a `Key`
//! ```

use std::sync::Arc;

use prost::Message;
use saturn_model::TenantId;
use saturn_ring::{ClusterMeta, SettingsRow};
use saturn_storage::GroupLogChange;

use super::{key_codec as keys, meta_codec as meta};
use crate::metadata::raft::format::{Result, invalid};

fn encode(row: SettingsRow) -> GroupLogChange {
    let (name, value) = match row {
        SettingsRow::Tenant(tenant, record) => (
            format!("tenants/{tenant}"),
            record.map(|record| meta::tenant_record_message(&record).encode_to_vec()),
        ),
        SettingsRow::Key(id, key) => {
            (format!("keys/{id}"), key.map(|key| keys::key_message(&key).encode_to_vec()))
        }
    };
    GroupLogChange::StoreEntry(name.into_bytes(), value)
}

/// The changes that update the stored rows from version `stored` of the member list. With `None`, all rows are
/// replaced.
pub(super) fn changes_since(state: &ClusterMeta, stored: Option<u64>) -> Vec<GroupLogChange> {
    let ClusterMeta { version, tenants, keys, settings_log, .. } = state;
    if let Some(rows) = stored.and_then(|stored| settings_log.rows_since(stored, *version, (tenants, keys))) {
        return rows.into_iter().map(|(_, row)| encode(row)).collect();
    }
    let tenants =
        tenants.records.iter().map(|(id, record)| SettingsRow::Tenant(id.clone(), Some(record.clone())));
    let keys = keys.iter().map(|(id, key)| SettingsRow::Key(id.clone(), Some(key.clone())));
    std::iter::once(GroupLogChange::ClearStore).chain(tenants.chain(keys).map(encode)).collect()
}

/// The part of the state that is stored as a whole.
pub(super) fn without_rows(state: &ClusterMeta) -> ClusterMeta {
    ClusterMeta {
        tenants: Arc::new(state.tenants.without_overrides()),
        keys: Arc::default(),
        ..state.clone()
    }
}

/// Adds a stored row to the state.
pub(super) fn load(state: &mut ClusterMeta, name: &[u8], value: &[u8]) -> Result<()> {
    let row = match str::from_utf8(name).map_err(invalid)?.split_once('/') {
        Some(("tenants", tenant)) => {
            let record = meta::tenant_record(Message::decode(value).map_err(invalid)?)?;
            SettingsRow::Tenant(TenantId::new(tenant).map_err(invalid)?, Some(record))
        }
        Some(("keys", id)) => {
            SettingsRow::Key(id.to_owned(), Some(keys::key(Message::decode(value).map_err(invalid)?)?))
        }
        _ => {
            return Err(invalid(
                "unknown entry in the member list; a newer version of saturn may have written it",
            ));
        }
    };
    row.apply(&mut state.tenants, &mut state.keys);
    Ok(())
}
