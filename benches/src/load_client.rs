//! Load client: sends a load as fast as the server accepts it, using a fixed number of clients with one
//! request in flight each.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use saturn_chaos_tests::Endpoint;

use crate::Load;

/// Maximum number of attempts for a request that is answered with 503.
const TRIES_MAX: usize = 50;

/// Delay between attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Client-side statistics of sending a load.
#[derive(Debug, Clone, PartialEq)]
pub struct SendStats {
    /// Time from the first request to the last response.
    pub elapsed: Duration,
    /// Request latencies, sorted.
    pub latencies: Vec<Duration>,
    /// Number of retries after a 503 response.
    pub retries: usize,
}

impl SendStats {
    /// Returns the given percentile of the latencies.
    pub fn latency_percentile(&self, percent: usize) -> Duration {
        let index = (self.latencies.len() * percent).div_ceil(100).saturating_sub(1);
        self.latencies.get(index).copied().unwrap_or_default()
    }
}

/// Sends every request of `load`, spreading the clients over the endpoints. Fails if a request is rejected.
pub async fn send_all(load: &Arc<Load>, endpoints: &[Endpoint], clients: usize) -> Result<SendStats> {
    let next = Arc::new(AtomicUsize::new(0));
    let started = Instant::now();
    let tasks: Vec<_> = (0..clients)
        .map(|client| {
            let endpoint = endpoints[client % endpoints.len()].clone();
            tokio::spawn(run_client(Arc::clone(load), endpoint, Arc::clone(&next)))
        })
        .collect();
    let mut stats = SendStats { elapsed: Duration::ZERO, latencies: Vec::new(), retries: 0 };
    for task in tasks {
        let (latencies, retries) = task.await.context("a sender panicked")??;
        stats.latencies.extend(latencies);
        stats.retries += retries;
    }
    stats.elapsed = started.elapsed();
    stats.latencies.sort_unstable();
    Ok(stats)
}

async fn run_client(
    load: Arc<Load>,
    endpoint: Endpoint,
    next: Arc<AtomicUsize>,
) -> Result<(Vec<Duration>, usize)> {
    let (mut latencies, mut retries) = (Vec::new(), 0);
    while let Some(body) = load.requests.get(next.fetch_add(1, Ordering::Relaxed)) {
        let started = Instant::now();
        let mut tries = 0;
        loop {
            let response = endpoint.write_body(body.clone()).await?;
            tries += 1;
            match response.status {
                200..=299 => break,
                // A retry would make the benchmark measure a rate limit.
                503 if tries < TRIES_MAX && !response.text.contains("err-saturn-rate-limit") => {
                    retries += 1;
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                status => bail!("a write was refused with {status}: {}", response.text),
            }
        }
        latencies.push(started.elapsed());
    }
    Ok((latencies, retries))
}

/// Starts `count` calls at a constant rate, however slowly they complete. A call's latency counts from the time
/// at which it was due.
pub async fn call_at_rate<F>(count: usize, per_second: f64, call: impl Fn(usize) -> F) -> Result<SendStats>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let (started, mut calls) = (tokio::time::Instant::now(), tokio::task::JoinSet::new());
    let mut latencies = Vec::with_capacity(count);
    for number in 0..count {
        let due = started + Duration::from_secs_f64(number as f64 / per_second);
        tokio::time::sleep_until(due).await;
        let call = call(number);
        calls.spawn(async move { call.await.map(|()| due.elapsed()) });
        while let Some(done) = calls.try_join_next() {
            latencies.push(done??);
        }
    }
    while let Some(done) = calls.join_next().await {
        latencies.push(done??);
    }
    latencies.sort_unstable();
    Ok(SendStats { elapsed: started.elapsed(), latencies, retries: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_come_from_sorted_latencies() {
        let latencies = (1..=100).map(Duration::from_millis).collect();
        let stats = SendStats { elapsed: Duration::ZERO, latencies, retries: 0 };
        assert_eq!(stats.latency_percentile(50), Duration::from_millis(50));
        assert_eq!(stats.latency_percentile(99), Duration::from_millis(99));
        assert_eq!(stats.latency_percentile(100), Duration::from_millis(100));
    }
}
