//! Adapter that gives the archive crate access to a shard's Raft group and replicas, on the leader.

use std::collections::BTreeSet;

use anyhow::Result;
use saturn_archive::{Deletions, LeaderState, Pending, Round, ShardGroup, Span, StateRow};
use saturn_cluster::{Cluster, ClusterSettings, Lead, Refusal, Row};
use saturn_model::{ShardId, TenantId, TimestampMs};
use saturn_ring::{ArchivedObject, OPEN_TABLE, TenantSetting};
use saturn_storage::KeyValue;

use super::Archiving;
use crate::life::Serving;

pub(super) struct Group<'a> {
    pub(super) archiving: &'a Archiving,
    pub(super) serving: &'a Serving,
    pub(super) lead: Lead,
}

pub(super) fn deletions(cluster: &Cluster, shard: ShardId) -> Result<Deletions, Refusal> {
    cluster.deletions(shard).map(|(through, unsettled)| Deletions { through, unsettled })
}

pub(super) fn row(StateRow { key, value }: StateRow) -> Row {
    Row { key, value }
}

impl Group<'_> {
    /// Runs one round of archiving for the shard.
    pub(super) async fn archive(&self, state: &mut LeaderState, accepts_loss: bool) -> Result<Vec<Pending>> {
        let Self { archiving, serving, lead } = *self;
        serving.cluster.confirm(lead).await?;
        let settings = serving.cluster.settings()?;
        // A round considers only the days on this node, so the node must first fetch any that it missed.
        let mut gathered = Ok(());
        if state.is_listing_due() || serving.cluster.is_behind() {
            gathered = serving.cluster.gather_missed(lead.shard, TimestampMs(archiving.clock.now_ms())).await;
        }
        let round = Round {
            view: &archiving.view,
            engine: &serving.engine,
            shard: lead.shard,
            writer: (settings.cluster, lead.term()),
            now_ms: archiving.clock.now_ms(),
            retention_ms: archiving.clock.retention_ms(),
            table_tenants: self.table_tenants(&settings),
            settings: (lead.shard == ShardId(0)).then(|| serde_json::to_vec(&settings)).transpose()?,
            accepts_loss,
        };
        let mut pending = round.run(self, state).await?;
        if let Err(error) = gathered {
            pending.push(Pending {
                key: "missed writes".into(),
                reason: format!("{error:#}"),
                is_loss: false,
            });
            state.list_again();
        }
        Ok(pending)
    }

    /// The tenants that have the Parquet export enabled.
    fn table_tenants(&self, ClusterSettings { tenants, .. }: &ClusterSettings) -> BTreeSet<TenantId> {
        let setting = TenantSetting::named(OPEN_TABLE).expect("it is in the table");
        let here =
            self.serving.engine.series_by_tenant(self.lead.shard).into_iter().map(|(tenant, _)| tenant);
        here.chain(tenants.records.keys().cloned())
            .filter(|tenant| tenants.value(Some(tenant), setting) == 1)
            .collect()
    }
}

impl ShardGroup for Group<'_> {
    fn rows(&self, prefix: &str) -> Result<Vec<KeyValue>> {
        Ok(self.serving.cluster.rows(self.lead.shard, prefix)?)
    }

    fn deletions(&self) -> Result<Deletions> {
        Ok(deletions(&self.serving.cluster, self.lead.shard)?)
    }

    async fn write_rows(&self, rows: Vec<StateRow>) -> Result<()> {
        Ok(self.serving.cluster.write_rows(self.lead, rows.into_iter().map(row).collect()).await?)
    }

    async fn gather(&self, span: Span) -> Result<()> {
        self.serving.cluster.gather(self.lead.shard, (span.start, span.end)).await
    }

    fn reach(&self, step: &str) {
        saturn_cluster::steps::reach(step);
    }

    fn note_waiting(&self, objects: usize) {
        self.archiving.progress.lock().waiting.insert(self.lead.shard, objects);
    }

    fn note_uploaded(&self, object: &ArchivedObject) {
        self.archiving.metrics.uploaded(object);
    }
}
