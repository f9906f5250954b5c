//! Two regions of one node each, with different numbers of shards, and a link that can be cut.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::workload::{DAY_MS, MINUTE_MS};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, RegionProxy, eventually, now_ms};
use saturn_proto::region_report::{PromotionReport, RegionsReport, ReplicationReport};

use super::{LIMIT, TENANT, options, write};

pub(crate) struct Region {
    pub(crate) cluster: Cluster,
    pub(crate) name: &'static str,
    pub(crate) tenant: &'static str,
    /// The way to this region.
    pub(crate) proxy: RegionProxy,
}

pub(crate) struct Pair {
    pub(crate) eu: Region,
    pub(crate) us: Region,
}

/// The first millisecond of the day so many days ago.
pub(crate) fn day(ago: i64) -> i64 {
    (now_ms() / DAY_MS - ago) * DAY_MS
}

/// A sample of `name` in each of so many minutes.
pub(crate) fn minutes(name: &str, from_ms: i64, count: i64) -> Series {
    let samples =
        Vec::from_iter((0..count).map(|minute| (from_ms + 7000 + minute * MINUTE_MS, minute as f64)));
    Series::new(&[("__name__", name)], &samples)
}

/// A day of a gauge whose spikes lie between the samples that downsampling keeps. Its average is 4.3.
pub(crate) fn spiky_day(day_ms: i64) -> Series {
    let value = |time: i64| if time / MINUTE_MS % 30 == 11 { 100.0 } else { 1.0 };
    let samples =
        Vec::from_iter((day_ms + 7000..day_ms + DAY_MS).step_by(15_000).map(|time| (time, value(time))));
    Series::new(&[("__name__", "orders")], &samples)
}

/// The count and the sum of a [`spiky_day`].
pub(crate) async fn spiky_totals(endpoint: &Endpoint, day_ms: i64) -> Result<[String; 2]> {
    let total = async |query| {
        anyhow::Ok(endpoint.query(query, day_ms + DAY_MS).await?.complete()?.single()?.to_owned())
    };
    Ok([total("count_over_time(orders[1d])").await?, total("sum_over_time(orders[1d])").await?])
}

pub(crate) const SPIKY_TOTALS: [&str; 2] = ["5760", "24768"];

/// Waits until a [`spiky_day`] has lost its raw samples.
pub(crate) async fn wait_until_downsampled(
    cluster: &Cluster,
    endpoint: &Endpoint,
    day_ms: i64,
) -> Result<()> {
    eventually("the day is downsampled", LIMIT, async || {
        cluster.flush_and_compact().await?;
        let response = endpoint.query("max_over_time(orders[5m])", day_ms + 737 * MINUTE_MS).await?;
        Ok(response.warnings.concat().contains("approximate").then_some(()))
    })
    .await
}

impl Region {
    pub(crate) async fn start(
        name: &'static str,
        mut options: ClusterOptions,
        binary: Option<&Path>,
    ) -> Result<Self> {
        let shards = if name == "eu" { 2 } else { 3 };
        options.extra_args.push(format!("--cluster.region={name}"));
        options.extra_args.push(format!("--cluster.shards={shards}"));
        options.extra_args.push("--web.enable-admin-api".to_owned());
        if binary.is_some() {
            options.intervals.clear();
        }

        let mut cluster = Cluster::new(ClusterOptions { nodes: 1, ..options })?;
        cluster.tolerate(LogTolerance::Warnings);
        cluster.set_binary(0, binary);
        cluster.restart_all().await?;
        let proxy = RegionProxy::start(&cluster.url(0)).await?;
        Ok(Self { cluster, name, tenant: TENANT, proxy })
    }

    pub(crate) fn endpoint(&self) -> Endpoint {
        self.cluster.endpoint(0, self.tenant)
    }

    /// Runs `saturnctl` with these words.
    pub(crate) async fn run(&self, command: &str) -> Result<String> {
        self.cluster.spawn_saturnctl(0, &Vec::from_iter(command.split(' '))).await?
    }

    pub(crate) async fn set(&self, settings: &str) -> Result<()> {
        self.run(&format!("tenant set --yes --tenant {} {settings}", self.tenant)).await.map(drop)
    }

    pub(crate) async fn register(&self, other: &Self) -> Result<()> {
        let add = format!("region add {} --url {}", other.name, other.proxy.url());
        eventually("the region is registered", LIMIT, async || self.run(&add).await.map(|_| Some(()))).await
    }

    pub(crate) async fn write(&self, series: Series) -> Result<()> {
        write(&self.endpoint(), &[series]).await
    }

    pub(crate) async fn write_now(&self, name: &str) -> Result<()> {
        self.write(Series::new(&[("__name__", name)], &[(now_ms(), 1.0)])).await
    }

    pub(crate) async fn delete(&self, selector: &str) -> Result<()> {
        let form = [("match[]", selector.to_owned())];
        self.endpoint().post_form("/api/v1/admin/tsdb/delete_series", &form).await?.check(204, "")
    }

    pub(crate) async fn count(&self, selector: &str) -> Result<usize> {
        let query = format!("sum(count_over_time({selector}[400d])) or vector(0)");
        Ok(self.endpoint().query(&query, now_ms()).await?.single()?.parse()?)
    }

    pub(crate) async fn wait_for_count(&self, selector: &str, expected: usize) -> Result<()> {
        eventually("the region has the expected samples", LIMIT, async || {
            let count = self.count(selector).await?;
            ensure!(count == expected, "{} has {count} samples of {selector}, not {expected}", self.name);
            Ok(Some(()))
        })
        .await
    }

    pub(crate) async fn status(&self) -> Result<ReplicationReport> {
        let data = Endpoint::plain(&self.cluster.url(0)).data("/api/v1/status/regions", &[]).await?;
        let tenants = serde_json::from_value::<RegionsReport>(data)?.tenants;
        tenants
            .into_iter()
            .find(|report| report.tenant == self.tenant)
            .context("the tenant is not replicated")
    }

    /// Waits until this standby reports that it has everything that was acknowledged so far.
    pub(crate) async fn catch_up(&self) -> Result<()> {
        let began_ms = now_ms();
        eventually("the standby is up to date", LIMIT, async || {
            let asked_ms = now_ms();
            let report = self.status().await?;
            let is_complete = report.role == "standby" && !report.is_first_copy && !report.is_returning;
            ensure!(is_complete && report.lag_seconds * 1000.0 < (asked_ms - began_ms) as f64, "{report:?}");
            Ok(Some(()))
        })
        .await
    }

    pub(crate) async fn plan(&self) -> Result<PromotionReport> {
        Ok(serde_json::from_str(
            &self.run(&format!("-o json region failover {} --dry-run", self.tenant)).await?,
        )?)
    }

    /// Returns the number of repairs.
    pub(crate) async fn verify(&self) -> Result<u64> {
        let report: ReplicationReport =
            serde_json::from_str(&self.run(&format!("-o json region verify {}", self.tenant)).await?)?;
        Ok(report.verification.context("no verification")?.repaired_series)
    }
}

impl Pair {
    pub(crate) async fn start() -> Result<Self> {
        let (eu, us) =
            tokio::try_join!(Region::start("eu", options(), None), Region::start("us", options(), None))?;
        Self::connect(eu, us).await
    }

    pub(crate) async fn connect(eu: Region, us: Region) -> Result<Self> {
        tokio::try_join!(eu.register(&us), us.register(&eu))?;
        Ok(Self { eu, us })
    }

    /// Makes `us` the standby, and waits for the first copy.
    pub(crate) async fn replicate(&self) -> Result<()> {
        self.eu.run("region replicate shop --to us").await?;
        self.us.catch_up().await
    }

    pub(crate) fn set_cut(&self, is_cut: bool) {
        [&self.eu, &self.us].iter().for_each(|region| region.proxy.set_cut(is_cut));
    }

    /// Cuts the link, and makes `us` a second primary.
    pub(crate) async fn split(&self) -> Result<()> {
        self.set_cut(true);
        self.us.run("region failover shop --yes --force").await.map(drop)
    }

    pub(crate) fn data_bytes(&self) -> u64 {
        self.eu.proxy.data_bytes() + self.us.proxy.data_bytes()
    }

    pub(crate) async fn finish(self) -> Result<()> {
        tokio::try_join!(self.eu.cluster.finish(), self.us.cluster.finish()).map(drop)
    }
}
