//! Tests that a regular expression which takes minutes to match blocks no writes, and ends with its request.

mod exclusive {
    use std::time::Duration;

    use anyhow::{Context as _, Result, ensure};
    use saturn_chaos_tests::remote_write::Series;
    use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually, now_ms};

    const LIMIT: Duration = Duration::from_secs(10);

    /// The number of cores that all nodes together use at the moment.
    async fn busy_cores(cluster: &Cluster) -> Result<f64> {
        const PERIOD: Duration = Duration::from_millis(300);
        let seconds = || -> Result<f64> {
            let mut ticks = 0.0;
            for index in 0..cluster.size() {
                let stat = std::fs::read_to_string(format!("/proc/{}/stat", cluster.pid(index)?))?;
                let user = stat.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(11));
                ticks += user.context("the user time")?.parse::<f64>()?;
            }
            Ok(ticks / 100.0)
        };
        let before = seconds()?;
        tokio::time::sleep(PERIOD).await;
        Ok((seconds()? - before) / PERIOD.as_secs_f64())
    }

    #[tokio::test]
    async fn slow_regex_blocks_no_writes_and_ends_with_its_request() -> Result<()> {
        let extra_args = vec!["--cluster.shards=1".to_owned()];
        let mut cluster =
            Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..ClusterOptions::default() }).await?;
        cluster.tolerate(LogTolerance::Warnings);
        let (noisy, quiet) = (cluster.endpoint(0, "noisy"), cluster.endpoint(0, "quiet"));
        let mut random = fastrand::Rng::with_seed(1);
        let mut new_series = || {
            let value: String = (0..2000).map(|_| random.char('a'..='b')).collect();
            Series::new(&[("__name__", "m"), ("v", &value)], &[(now_ms(), 1.0)])
        };
        noisy.write(&(0..2000).map(|_| new_series()).collect::<Vec<_>>()).await?.check(204, "")?;
        // No deterministic automaton of a usable size can match this.
        let branches: Vec<String> =
            (990..1000).map(|count| format!("[ab]*a[ab]{{{count}}}a[ab]{{{count}}}")).collect();
        let selector = format!("m{{v=~'{}'}}", branches.join("|"));
        let aggregation = format!("sum({selector})");
        for (path, parameter) in [
            ("/api/v1/query", [("query", selector.as_str())]),
            ("/api/v1/query", [("query", &aggregation)]),
            ("/api/v1/series", [("match[]", &selector)]),
            ("/api/v1/cardinality/label_names", [("selector", &selector)]),
        ] {
            let writes = async {
                eventually("the match runs", LIMIT, async || {
                    Ok((busy_cores(&cluster).await? > 0.5).then_some(()))
                })
                .await?;
                for endpoint in [&noisy, &quiet] {
                    endpoint.write(&[new_series()]).await?.check(204, "")?;
                }
                anyhow::Ok(())
            };
            tokio::select! {
                written = writes => written.context(path)?,
                response = noisy.get(path, &parameter) => anyhow::bail!("{path} was not slow: {:.300}", response?.text),
            }
            eventually("the match ends on all nodes", LIMIT, async || {
                let busy = busy_cores(&cluster).await?;
                ensure!(busy < 0.25, "{path}: {busy} cores are busy");
                Ok(Some(()))
            })
            .await?;
        }
        cluster.finish().await
    }
}
