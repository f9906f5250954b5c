//! Acts on the tenant flags that have changed since a node's last start.
//!
//! The cluster stores the tenant settings, and `saturnctl` may have changed them since the flags were written. So a flag that
//! differs from the cluster is an instruction only if it is new. A longer retention is then applied, because waiting would
//! delete samples. Any other change could do harm unnoticed, so the node refuses to start.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use saturn_model::TenantId;
use saturn_ring::{MemberChange, TenantChanges, TenantConfigs, TenantSetting, is_retention};
use serde::{Deserialize, Serialize};

use crate::handle::ClusterError;
use crate::membership::data_dir::DataDir;
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::tenant_sync::{POLL_FAST, TenantFlag, keep_tiers};
use crate::operator::ignored_flags::IgnoredFlag;
use crate::runtime::files::replace_file;
use crate::runtime::state_files;

/// Pause after the cluster's settings could not be read or changed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The contents of `flags.json`. It has hashes, so that it names no tenant.
#[derive(PartialEq, Serialize, Deserialize)]
struct RememberedFlags {
    hashes: BTreeSet<u32>,
}

fn hash(TenantFlag { tenant, setting, value, .. }: &TenantFlag) -> u32 {
    let tenant = tenant.as_ref().map_or("", TenantId::as_str);
    crc32c::crc32c(format!("{tenant} {} {value}", setting.unwrap_or_default()).as_bytes())
}

/// Applies the changed flags, and remembers all. A directory that remembers none has no changed flags.
///
/// # Errors
/// If a changed flag differs from the cluster's setting, and is not a longer retention.
pub(crate) async fn apply(
    leader_client: &LeaderClient,
    data: &DataDir,
    flags: &[TenantFlag],
) -> anyhow::Result<()> {
    let current = RememberedFlags { hashes: flags.iter().map(hash).collect() };
    let last: Option<RememberedFlags> = state_files::load_optional(&data.flags_path());
    if last.as_ref() == Some(&current) {
        return Ok(());
    }

    let is_changed =
        |flag: &&TenantFlag| last.as_ref().is_some_and(|last| !last.hashes.contains(&hash(flag)));
    let changed = Vec::from_iter(flags.iter().filter(is_changed));
    if !changed.is_empty() {
        while !leader_client.fetch_from_majority().await {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        for (tenant, changes) in longer_retentions(&leader_client.placement.load().tenants, &changed)? {
            while let Err(error) = commit(leader_client, tenant.as_ref(), &changes).await {
                tracing::info!(%error, "cannot apply the retention of this node's flags yet; retrying");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    // A node must start on a full disk too.
    if let Err(error) = replace_file(&data.flags_path(), &state_files::encode(&current)) {
        tracing::warn!(error = format!("{error:#}"), "cannot remember this node's flags");
    }
    Ok(())
}

/// The changes by tenant with which the cluster follows these flags.
fn longer_retentions(
    tenants: &TenantConfigs,
    changed: &[&TenantFlag],
) -> anyhow::Result<BTreeMap<Option<TenantId>, TenantChanges>> {
    let mut longer: BTreeMap<Option<TenantId>, TenantChanges> = BTreeMap::new();
    for flag in changed.iter().filter(|_| tenants.is_initialized()) {
        let Some(ignored) = IgnoredFlag::of_tenant_flag(flag, tenants) else { continue };
        let retention = flag.setting.filter(|name| is_retention(name)).and_then(TenantSetting::by_name);
        match retention.filter(|setting| flag.value > tenants.value(flag.tenant.as_ref(), setting)) {
            Some(setting) => {
                longer
                    .entry(flag.tenant.clone())
                    .or_default()
                    .insert(setting.name.to_owned(), Some(flag.value));
            }
            None => bail!("{} (err-saturn-flag-changed)", ignored.describe_refusal()),
        }
    }
    Ok(longer)
}

async fn commit(
    leader_client: &LeaderClient,
    tenant: Option<&TenantId>,
    changes: &TenantChanges,
) -> Result<(), ClusterError> {
    keep_tiers(leader_client, tenant, changes).await?;
    let version = leader_client.placement.load().version;
    leader_client
        .change_members(MemberChange::SetTenant { tenant: tenant.cloned(), changes: changes.clone() })
        .await?;

    let is_known = |tenants: &TenantConfigs| {
        changes.iter().all(|(name, value)| tenants.own_value(tenant, name) == *value)
    };
    while leader_client.placement.load().version == version
        && !is_known(&leader_client.placement.load().tenants)
    {
        tokio::time::sleep(POLL_FAST).await;
    }
    tracing::info!(
        tenant = tenant.map(TenantId::as_str),
        "applied the longer retention of this node's flags"
    );
    Ok(())
}
