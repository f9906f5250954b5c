//! Finds the flags of this node that have no effect, because the cluster has stored another value.

use std::fmt;

use saturn_model::TenantId;
use saturn_ring::{Placement, TenantSetting};

use crate::joining::stage::ClusterOptions;
use crate::metadata::tenant_sync::TenantFlag;

/// A flag that applies only to a new cluster, and differs from the cluster's value.
pub(crate) struct IgnoredFlag {
    flag: &'static str,
    /// Empty unless the value is that of one tenant.
    tenant: String,
    here: String,
    cluster: String,
    /// The `saturnctl` command that changes the cluster's value.
    command: &'static str,
}

impl IgnoredFlag {
    pub(crate) fn log(&self) {
        let Self { flag, tenant, here, cluster, command } = self;
        tracing::warn!(
            flag,
            tenant,
            here,
            cluster,
            "ignoring a flag that differs from the cluster's setting: remove the flag, or change the setting \
             with `saturnctl {command}` (err-saturn-flag-ignored)"
        );
    }
}

impl fmt::Display for IgnoredFlag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { flag, tenant, here, cluster, command } = self;
        let of_tenant = if tenant.is_empty() { String::new() } else { format!(" for tenant {tenant}") };
        write!(
            f,
            "--{flag} is {here}{of_tenant}, but the cluster uses {cluster}. Change the flag, or run \
             `saturnctl {command}`"
        )
    }
}

pub(crate) fn ignored_flags(options: &ClusterOptions, placement: &Placement) -> Vec<IgnoredFlag> {
    let tenants = &placement.tenants;
    let name = |tenant: &Option<TenantId>| tenant.as_ref().map_or("", TenantId::as_str).to_owned();
    let of_tenants = options.tenant_flags.iter().filter(|_| tenants.is_initialized());
    let of_tenants = of_tenants.map(|TenantFlag { flag, tenant, setting, value }| {
        let (here, cluster) = match setting.and_then(TenantSetting::by_name) {
            Some(setting) => {
                (setting.format_value(*value), setting.format_value(tenants.value(tenant.as_ref(), setting)))
            }
            None => (name(tenant), name(&tenants.default_tenant)),
        };
        IgnoredFlag { flag, tenant: name(tenant), here, cluster, command: "tenant set" }
    });
    let factor = options.has_replication_factor.then(|| IgnoredFlag {
        flag: "cluster.replication-factor",
        tenant: String::new(),
        here: options.replication_factor.to_string(),
        cluster: placement.replication_factor.to_string(),
        command: "ring replication",
    });
    of_tenants.chain(factor).filter(|flag| flag.here != flag.cluster).collect()
}
