//! The ingest settings of tenants. The cluster stores them as YAML, and each node caches the parsed form.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_model::TenantId;
use saturn_proto::senders::Settings;
use saturn_ring::Tenants;

/// Size limit of one tenant's YAML, because every node holds that of all tenants.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// Parsed settings by their YAML, for one version of the tenant settings.
#[derive(Default)]
pub(crate) struct KnownSettings(Mutex<(Arc<Tenants>, ByText)>);

type ByText = HashMap<String, Arc<Settings>>;

pub(crate) fn parse(text: &str) -> Result<Settings, String> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!(
            "ingest settings of {} bytes are over the limit of {TEXT_BYTES_MAX}",
            text.len()
        ));
    }
    if text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
        return Ok(Settings::default());
    }
    serde_saphyr::from_str(text)
        .map_err(|error| format!("invalid ingest settings: {}", error.without_snippet()))
}

impl KnownSettings {
    /// The settings of a tenant. Fails only if a newer version of Saturn stored them.
    pub(super) fn of(&self, tenants: &Arc<Tenants>, tenant: &TenantId) -> Result<Arc<Settings>, String> {
        let (mut known, text) = (self.0.lock(), tenants.ingest(Some(tenant)));
        if !Arc::ptr_eq(&known.0, tenants) {
            *known = (Arc::clone(tenants), HashMap::new());
        }
        if let Some(settings) = known.1.get(text) {
            return Ok(Arc::clone(settings));
        }
        let settings = Arc::new(parse(text)?);
        known.1.insert(text.to_owned(), Arc::clone(&settings));
        Ok(settings)
    }
}
