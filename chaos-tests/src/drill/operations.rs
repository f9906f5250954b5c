//! The planned operations of the drill.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use fastrand::Rng;

use super::clients::Clients;
use super::deployment::{Deployment, LIMIT, NODES, Region, saturnctl, saturnctl_patiently};
use crate::scenarios::{Fault, doctor};
use crate::workload::TENANTS;
use crate::{Cluster, SaturnBinaries, eventually};

/// The time between two checks of the standby's status.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
/// How long `doctor` may take to notice a fault.
const FINDING_LIMIT: Duration = Duration::from_secs(90);

/// A defect that a run can contain on purpose, to show that it is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum PlantedDefect {
    /// One acknowledged sample is deleted.
    LostSample,
    /// One alert is silenced.
    MissedNotification,
}

/// Changes the deployment while its clients run.
pub(super) struct Operator {
    pub(super) deployment: Deployment,
    pub(super) clients: Clients,
    pub(super) rng: Rng,
}

impl Operator {
    /// Lets 15 to 40 seconds pass, in which the standby must have what it claims.
    pub(super) async fn hold(&mut self) -> Result<()> {
        let end = Instant::now() + Duration::from_secs(self.rng.u64(15..=40));
        while Instant::now() < end {
            tokio::time::sleep(WATCH_INTERVAL).await;
            self.clients.check_standby(&self.deployment).await?;
        }
        Ok(())
    }

    /// Like [`Self::hold`], until a check of `doctor` fails in the home region.
    pub(super) async fn hold_until_found(&mut self, check: &str, witness: usize) -> Result<()> {
        self.hold().await?;
        let cluster = &self.deployment.home.cluster;
        let finding = async || doctor::expect_finding(cluster, witness, check).await.map(|_| Some(()));
        eventually(&format!("the check {check} of doctor fails"), FINDING_LIMIT, finding).await
    }

    /// Injects a fault into the home region, and ends it.
    pub(super) async fn inject(&mut self, fault: Fault, victim: usize) -> Result<()> {
        self.deployment.home.begin(fault, victim).await?;
        let held = match fault.failed_check() {
            Some(check) => self.hold_until_found(check, (victim + 1) % NODES).await,
            None => self.hold().await,
        };
        self.deployment.home.end(fault, victim).await.and(held)
    }

    pub(super) async fn begin(&mut self, planted: Option<PlantedDefect>) -> Result<()> {
        match planted {
            Some(PlantedDefect::LostSample) => self.clients.delete_one_sample(&self.deployment).await?,
            Some(PlantedDefect::MissedNotification) => {
                self.clients.silence_one_alert(&self.deployment).await?
            }
            None => {}
        }
        self.deployment.wait_until_replicated().await?;
        self.hold().await
    }

    /// Restarts one node after the other, those of the standby first. `change` prepares a stopped node.
    async fn roll(&mut self, change: impl Fn(&mut Cluster, usize)) -> Result<()> {
        for region in [Region::Remote, Region::Home] {
            let cluster = self.deployment.cluster_mut(region);
            for node in 0..cluster.size() {
                let witness = (node + 1) % cluster.size();
                saturnctl_patiently(cluster, witness, &format!("ring can-stop {}", cluster.nodes()[node].id))
                    .await?;
                cluster.terminate(node).await?;
                change(cluster, node);
                cluster.restart(node).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn upgrade(&mut self) -> Result<()> {
        for region in Region::ALL {
            self.deployment.cluster_mut(region).set_saturnctl(SaturnBinaries::locate().saturnctl);
        }
        self.roll(|cluster, node| cluster.set_binary(node, None)).await?;
        self.clients.agents.upgrade_one()?;

        // The clients need their keys in the standby.
        for tenant in TENANTS {
            let replicate = format!("region replicate {tenant} --to=us --copy-settings=true");
            saturnctl_patiently(&self.deployment.home.cluster, 0, &replicate).await?;
        }
        Ok(())
    }

    pub(super) async fn encrypt(&mut self) -> Result<()> {
        let flag = self.deployment.storage_key.flag();
        self.roll(|cluster, node| cluster.add_arg(node, flag.clone())).await?;

        for region in Region::ALL {
            let cluster = self.deployment.cluster(region);
            eventually("all files are encrypted", LIMIT, async || {
                let findings = saturnctl(cluster, 0, "doctor").await?;
                ensure!(findings.matches("no plain file is left").count() == cluster.size(), "{findings}");
                Ok(Some(()))
            })
            .await?;
        }
        Ok(())
    }

    pub(super) async fn import(&mut self, fault: Fault, victim: usize) -> Result<()> {
        let command = self.clients.history.prepare_import(&self.deployment.dir)?;
        let words = Vec::from_iter(command.split(' '));
        let importing = self.deployment.home.cluster.spawn_saturnctl((victim + 1) % NODES, &words);

        self.inject(fault, victim).await?;
        importing.await??;
        self.clients.history.check(&self.deployment.operator(Region::Home, TENANTS[0])?).await
    }

    pub(super) async fn fail_over(&mut self, victim: usize) -> Result<()> {
        self.deployment.home.begin(Fault::Kill, victim).await?;
        let promoted = self.promote("failover").await;
        self.deployment.home.end(Fault::Kill, victim).await?;
        promoted?;
        self.hold().await
    }

    pub(super) async fn fail_back(&mut self) -> Result<()> {
        self.promote("failback").await?;
        self.hold().await
    }

    /// Makes the standby the primary of each tenant, and sends the tenant's clients there.
    async fn promote(&mut self, command: &str) -> Result<()> {
        let standby = self.deployment.primary.other();
        for tenant in TENANTS {
            saturnctl(self.deployment.cluster(standby), 0, &format!("region {command} {tenant} --yes"))
                .await?;
            self.clients.redirect(&self.deployment, tenant, standby)?;
        }
        self.deployment.primary = standby;
        Ok(())
    }
}
