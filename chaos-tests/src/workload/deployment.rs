//! A cluster that is set up as in production.

use std::collections::BTreeMap;

use anyhow::Result;

use crate::{Cluster, ClusterOptions, Endpoint};

/// The tenants of a [`ReferenceDeployment`].
pub const TENANTS: [&str; 2] = ["platform", "payments"];

/// A cluster in three zones, with TLS between its nodes, default limits, and an API key for each tenant.
#[derive(Debug)]
pub struct ReferenceDeployment {
    /// The nodes.
    pub cluster: Cluster,
    keys: BTreeMap<&'static str, String>,
}

impl ReferenceDeployment {
    /// Starts the cluster, and creates the keys.
    pub async fn start(mut options: ClusterOptions) -> Result<Self> {
        options
            .extra_args
            .extend(["--http.allow-anonymous=false", "--web.enable-admin-api"].map(String::from));
        let mut cluster = Cluster::new(ClusterOptions { zones: 3, with_secret: true, ..options })?;

        let certificates = cluster.dir().join("certificates").display().to_string();
        cluster.saturnctl(0, &["certificate", "create", &certificates])?;
        for index in 0..cluster.size() {
            cluster.add_arg(index, format!("--cluster.tls-dir={certificates}"));
        }
        cluster.restart_all().await?;

        let mut keys = BTreeMap::new();
        for tenant in TENANTS {
            let args = ["key", "create", tenant, "--scope=read", "--scope=write", "--tenant", tenant];
            keys.insert(tenant, cluster.saturnctl(0, &args)?.trim().to_owned());
        }
        Ok(Self { cluster, keys })
    }

    /// Returns a client for each node, with the key of one of the [`TENANTS`].
    pub fn endpoints(&self, tenant: &str) -> Vec<Endpoint> {
        let of_node = |index| self.cluster.endpoint(index, tenant).with_key(&self.keys[tenant]);
        (0..self.cluster.size()).map(of_node).collect()
    }
}
