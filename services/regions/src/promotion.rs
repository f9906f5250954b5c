//! Failover and failback: both promote the standby of a tenant, in the region that receives the command.

use std::time::Duration;

use saturn_api::RegionLink;
use saturn_cluster::Serving;
use saturn_model::TenantId;
use saturn_proto::region::node_request::Request;
use saturn_proto::region::{Empty, Refresh, State};
use saturn_proto::region_report::{LAG_SECONDS_MAX, PromotionReport};
use saturn_ring::{Replication, ReplicationRole};
use tokio::time::Instant;

use crate::error::{ReplicationError, Result};
use crate::pairing::{fetch_state, update};
use crate::report::describe;
use crate::state::{Replicator, call_tenant_leader, replication_of};

/// How long the plan waits for the primary.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a promotion waits for the primary to step down.
const HANDOVER_TIME_MAX: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How a promotion is requested.
#[derive(Clone, Copy)]
pub(crate) struct PromotionOptions {
    /// Whether this region must be the tenant's home.
    pub(crate) is_failback: bool,
    pub(crate) is_dry_run: bool,
    pub(crate) is_forced: bool,
}

impl Replicator {
    /// Makes this region the primary of a tenant. If the primary responds, it steps down first.
    pub(crate) async fn fail_over(
        &self,
        tenant: &TenantId,
        options: PromotionOptions,
    ) -> Result<PromotionReport> {
        let (serving, name) = (self.node.state.serving()?, self.name()?);
        let own = replication_of(&serving, tenant)?;
        if own.is_primary() || options.is_failback && own.home != name {
            let role = if own.is_primary() { "already the primary" } else { "not the home region" };
            return Err(ReplicationError::Conflict(format!(
                "region {name} is {role} of tenant {tenant}: send the command to the region that is to become the primary"
            )));
        }
        let primary = async {
            let link = self.regions.link(&own.peer)?;
            let late = |_| ReplicationError::Unavailable(format!("region {} does not respond", own.peer));
            let state =
                tokio::time::timeout(PRIMARY_TIMEOUT, fetch_state(&link, tenant)).await.map_err(late)??;
            match state.replication.filter(|peer| peer.pair_id == own.pair_id) {
                Some(_) => Ok(link),
                None => Err(ReplicationError::Conflict(format!(
                    "region {} no longer replicates the tenant",
                    own.peer
                ))),
            }
        };
        let primary = primary.await;
        let State { received_ms, problem, .. } =
            call_tenant_leader(&serving, tenant, Request::State(Empty {})).await?;
        let replication = describe(tenant, &own, (received_ms, self.node.clock.now_ms()), &problem);
        let mut risks = Vec::new();
        if let Err(error) = &primary {
            risks.push(format!(
                "the primary cannot step down ({error}). What it acknowledged in the last {:.0}s may be missing here, and if it \
                 still runs, it notifies too until it reaches this region again",
                replication.lag_seconds.ceil()
            ));
        }
        if replication.is_first_copy {
            risks
                .push("the first copy is not complete, so samples of any age may be missing here".to_owned());
        } else if primary.is_ok() && replication.lag_seconds > LAG_SECONDS_MAX {
            risks.push(format!(
                "queries lack the last {:.0}s until the former primary has sent them",
                replication.lag_seconds
            ));
        }
        let report = PromotionReport { region: name.to_owned(), replication, risks };
        if options.is_dry_run {
            return Ok(report);
        }
        if !report.risks.is_empty() && !options.is_forced {
            return Err(ReplicationError::Conflict(format!(
                "{}; use --force to promote this region anyway",
                report.risks.join("; ")
            )));
        }
        let Ok(link) = primary else {
            self.promote(&serving, (tenant, &own), received_ms).await?;
            return Ok(report);
        };
        self.hand_over(&serving, (tenant, &own), &link, options.is_forced.then_some(received_ms)).await?;
        Ok(report)
    }

    /// Lets the primary step down, and then promotes this region. If that takes too long, `forced_at` promotes it
    /// anyway, with a copy that is complete up to that time.
    async fn hand_over(
        &self,
        serving: &Serving,
        (tenant, own): (&TenantId, &Replication),
        link: &RegionLink,
        forced_at: Option<i64>,
    ) -> Result<()> {
        let promoting = |state: &Replication| Replication {
            role: if state.is_primary() { state.role } else { ReplicationRole::Promoting },
            ..state.clone()
        };
        update(serving, (tenant, own), promoting).await?;
        let began = Instant::now();
        while !replication_of(serving, tenant)?.is_primary() {
            let refresh = Request::Refresh(Refresh { from: own.peer.clone() });
            let step = async {
                self.refresh_peer(link, tenant).await?;
                call_tenant_leader::<Empty>(serving, tenant, refresh).await
            };
            let outcome = step.await;
            if began.elapsed() < HANDOVER_TIME_MAX {
                tokio::time::sleep(RETRY_INTERVAL).await;
            } else if let Some(received_ms) = forced_at {
                self.promote(serving, (tenant, own), received_ms).await?;
            } else {
                let cause = outcome.err().map(|error| format!(" ({error})")).unwrap_or_default();
                return Err(ReplicationError::Unavailable(format!(
                    "the handover has begun but is not complete{cause}. It continues in the background, and until then the tenant \
                     may have no primary: repeat the command with --force to promote this region now"
                )));
            }
        }
        // The former primary can return its last samples once it knows the new term.
        let _ = self.refresh_peer(link, tenant).await;
        Ok(())
    }
}
