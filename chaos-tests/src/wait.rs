//! Polling with a timeout, for tests that wait for a condition.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail};

/// The shortest and the longest pause between two probes.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Calls `probe` until it returns a value. An error of the probe counts as "not yet", and the last one is
/// reported on timeout.
pub async fn eventually<T>(
    what: &str,
    limit: Duration,
    mut probe: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let started = Instant::now();
    loop {
        let last = match probe().await {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => "not yet".to_owned(),
            Err(error) => format!("{error:#}"),
        };
        if started.elapsed() >= limit {
            bail!("{what}: not within {limit:?}; at last: {last}");
        }
        // Probes take CPU time from the tests that run beside this one.
        tokio::time::sleep((started.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Milliseconds since the epoch.
pub fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is past 1970");
    i64::try_from(now.as_millis()).expect("the clock is before the year 292 million")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn timeout_reports_the_last_error() {
        let error = eventually("a miracle", Duration::from_millis(10), async || -> Result<Option<()>> {
            bail!("the sea is calm")
        });
        let text = error.await.expect_err("it does not happen").to_string();
        assert!(text.contains("a miracle") && text.contains("the sea is calm"), "{text}");
        let mut left = 3;
        let value = eventually("a countdown", Duration::from_secs(5), async || {
            left -= 1;
            Ok((left == 0).then_some("done"))
        });
        assert_eq!(value.await.expect("soon"), "done");
    }
}
