//! Tests that no series, histograms or exemplars within the default limits get a node killed for its memory.

mod system {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::{Duration, Instant};

    use anyhow::{Context as _, Result, ensure};
    use fastrand::Rng;
    use futures::future::try_join_all;
    use saturn_chaos_tests::remote_write::{
        NativeHistogram, compress, encode_labels, put_exemplar, put_histograms, put_series,
    };
    use saturn_chaos_tests::{
        Cluster, ClusterOptions, Endpoint, HttpResponse, LogTolerance, eventually, now_ms,
    };

    use crate::tenants::hostile_input::neighbour;

    const MEMORY_BYTES: u64 = 256 << 20;
    const SENDERS: u64 = 4;
    /// The senders offer more than the node's memory.
    const REQUESTS: u64 = 40;
    const REQUEST_BYTES: usize = 2 << 20;
    const FLOOD_TIME_MAX: Duration = Duration::from_secs(60);

    /// Appends one more series to a request.
    type Filler = fn(&mut Vec<u8>, &mut Rng);

    fn text(rng: &mut Rng, bytes: usize) -> String {
        std::iter::repeat_with(|| rng.alphanumeric()).take(bytes).collect()
    }

    fn labels(rng: &mut Rng, count: usize, name_bytes: usize, value_bytes: usize) -> Vec<u8> {
        let pair = |at: usize| (format!("l{at:02}{}", text(rng, name_bytes - 3)), text(rng, value_bytes));
        let name = ("__name__".to_owned(), "flood".to_owned());
        encode_labels(&Vec::from_iter(std::iter::once(name).chain((0..count).map(pair))))
    }

    fn longest_labels(request: &mut Vec<u8>, rng: &mut Rng) {
        let count = if rng.u8(..8) == 0 { 63 } else { 1 };
        put_series(request, &labels(rng, count, 1024, 8192), &[(now_ms(), 1.0)]);
    }

    fn most_labels(request: &mut Vec<u8>, rng: &mut Rng) {
        put_series(request, &labels(rng, 63, 8, 6), &[(now_ms(), 1.0)]);
    }

    fn largest_histograms(request: &mut Vec<u8>, rng: &mut Rng) {
        // Small counts take one byte in the request, and eight when they are decoded.
        let buckets: Vec<f64> = std::iter::repeat_with(|| rng.u8(1..50).into()).take(8192).collect();
        let histogram = NativeHistogram {
            timestamp_ms: now_ms(),
            schema: 8,
            is_integer: true,
            count: buckets.iter().sum(),
            buckets,
            ..NativeHistogram::default()
        };
        put_histograms(request, &[("__name__", "flood"), ("n", &text(rng, 8))], &[], &[histogram]);
    }

    fn largest_exemplars(request: &mut Vec<u8>, rng: &mut Rng) {
        let labels = labels(rng, 1, 8, 8192);
        put_exemplar(request, &labels, &"\u{1f600}".repeat(120), (now_ms(), 1.0));
    }

    async fn request(fill: Filler, seed: u64) -> Result<Vec<u8>> {
        let building = tokio::task::spawn_blocking(move || {
            let mut rng = Rng::with_seed(seed);
            let mut request = Vec::new();
            while request.len() < REQUEST_BYTES {
                fill(&mut request, &mut rng);
            }
            compress(&request)
        });
        Ok(building.await?)
    }

    fn check_stored_or_full(response: &HttpResponse) -> Result<()> {
        ensure!(
            response.status == 204 || response.text.contains("err-saturn-node-series-limit"),
            "{response:?}"
        );
        Ok(())
    }

    /// Returns whether the node has rejected anything.
    async fn flood(endpoint: &Endpoint, fill: Filler, seed: u64) -> Result<bool> {
        let began = Instant::now();
        let mut is_full = false;
        for number in (0..REQUESTS).take_while(|_| began.elapsed() < FLOOD_TIME_MAX) {
            let response = endpoint.write_body(request(fill, seed * REQUESTS + number).await?).await?;
            if response.status != 503 {
                check_stored_or_full(&response)?;
            }
            is_full |= response.status != 204;
        }
        Ok(is_full)
    }

    async fn survives(fill: Filler) -> Result<()> {
        // Files in a tmpfs would count as the node's memory.
        let disk = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
        let mut cluster = Cluster::start_with(ClusterOptions {
            nodes: 1,
            data_dirs: vec![disk.path().join("data")],
            memory_bytes_max: Some(MEMORY_BYTES),
            extra_args: vec![format!("--memory.max={MEMORY_BYTES}B")],
            ..ClusterOptions::default()
        })
        .await?;
        cluster.tolerate(LogTolerance::Warnings);
        let noisy = cluster.endpoint(0, "noisy");
        let mut existing = Vec::new();
        let known = labels(&mut Rng::with_seed(0), 1, 8, 8);
        put_series(&mut existing, &known, &[(now_ms(), 1.0)]);
        noisy.write_body(compress(&existing)).await?.check(204, "")?;

        for (round, tenant) in (0..).zip(["before-restart", "after-restart"]) {
            // Concurrent requests may all get 503, so one that is alone shows that they can reach the storage.
            let alone = request(fill, u64::MAX - round).await?;
            eventually("a request of the flood is admitted", FLOOD_TIME_MAX, async || {
                check_stored_or_full(&noisy.write_body(alone.clone()).await?).map(Some)
            })
            .await?;

            let is_done = AtomicBool::new(false);
            let flooding = async {
                let senders = (0..SENDERS).map(|sender| flood(&noisy, fill, round * SENDERS + sender));
                let flooded = try_join_all(senders).await;
                is_done.store(true, Ordering::Relaxed);
                flooded
            };
            let quiet = cluster.endpoint(0, tenant);
            let (flooded, rounds) = tokio::join!(flooding, neighbour(&quiet, &is_done));
            cluster.process(0)?.check_running()?;
            ensure!(flooded?.contains(&true), "the flood has not filled the node");
            ensure!(rounds.context("another tenant")? >= 3);

            existing.clear();
            put_series(&mut existing, &known, &[(now_ms(), 2.0)]);
            eventually("an existing series is written", FLOOD_TIME_MAX, async || {
                noisy.write_body(compress(&existing)).await?.check(204, "").map(Some)
            })
            .await?;
            cluster.kill9(0)?;
            cluster.restart(0).await?;
        }
        cluster.finish().await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_longest_labels_fit() -> Result<()> {
        survives(longest_labels).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_most_labels_fit() -> Result<()> {
        survives(most_labels).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_largest_histograms_fit() -> Result<()> {
        survives(largest_histograms).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_largest_exemplars_fit() -> Result<()> {
        survives(largest_exemplars).await
    }
}
