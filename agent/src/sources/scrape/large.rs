//! Processes very large responses on another thread. kube-state-metrics has new series in almost every scrape,
//! and relabeling all of them takes long enough for the scrapes of other targets to time out.

use std::sync::Arc;

use saturn_formats::collection::Collection;
use saturn_formats::decoders::ExpositionFormat;
use saturn_model::{MemoryPool, MemoryReservation};
use tokio::sync::Mutex;

use super::scraper::Scraper;
use super::target::Target;
use super::updates::JobSource;
use crate::config::Config;
use crate::exposition::layout::DictionaryPool;

const LARGE_BYTES_MIN: usize = 16 << 20;

/// Processing takes several times the memory of the response.
static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

type Fetched = anyhow::Result<(Vec<u8>, ExpositionFormat)>;

/// Reserves the memory in which a large response waits for its turn. Returns `None` if the response must be
/// processed at once, because it is small or memory is short.
pub(super) fn reserve(fetched: &Fetched, memory: &MemoryPool) -> Option<MemoryReservation> {
    let (body, _) = fetched.as_ref().ok()?;
    if body.len() < LARGE_BYTES_MIN {
        return None;
    }
    memory.reserve(body.len()).ok()
}

/// A response, with shared ownership of what its [`Scraper`] only borrows.
pub(super) struct LargeScrape {
    pub(super) config: Arc<Config>,
    pub(super) job: JobSource,
    pub(super) target: Arc<Target>,
    pub(super) fetched: Fetched,
    pub(super) time_ms: i64,
    pub(super) seconds: f64,
}

impl LargeScrape {
    /// Like [`Scraper::collection`], except that the series are not shared with those of other targets.
    pub(super) async fn process(self, scraper: &mut Scraper<'_>) -> (Collection, anyhow::Result<()>) {
        let turn = ONE_AT_A_TIME.lock().await;
        let Scraper { source, series_max, .. } = *scraper;
        let cached = scraper.cached.take();

        let processing = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let job = self.job.job(&self.config);
            let pool = DictionaryPool::default();
            let mut scraper = Scraper { job, target: &self.target, source, pool: &pool, series_max, cached };
            let result = scraper.collection(self.fetched, self.time_ms, self.seconds);
            (result, scraper.cached)
        });

        let (result, cached) = processing.await.expect("a panic aborts the agent");
        scraper.cached = cached;
        result
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::Labels;

    use super::*;
    use crate::config::job::Job;

    #[test]
    fn only_large_responses_wait_and_only_within_the_budget() {
        let memory = MemoryPool::new(3 * LARGE_BYTES_MIN);
        let waits = |bytes| reserve(&Ok((vec![0; bytes], ExpositionFormat::Classic)), &memory).is_some();

        assert_eq!([1, LARGE_BYTES_MIN, 4 * LARGE_BYTES_MIN].map(waits), [false, true, false]);
    }

    #[tokio::test]
    async fn the_cached_layout_moves_between_the_threads() {
        let job = Arc::new(Job::default());
        let discovered = Labels::from_pairs([("__address__", "a:1")]).unwrap();
        let target = Arc::new(Target::new(&job, &discovered).unwrap().unwrap());
        let pool = DictionaryPool::default();
        let mut scraper =
            Scraper { job: &job, target: &target, source: 1, pool: &pool, series_max: 9, cached: None };
        let fetch = || Ok((b"m 7\n".to_vec(), ExpositionFormat::Classic));
        let (first, _) = scraper.collection(fetch(), 0, 0.0);

        let scrape = LargeScrape {
            config: Arc::default(),
            job: JobSource::Monitor(Arc::clone(&job)),
            target: Arc::clone(&target),
            fetched: fetch(),
            time_ms: 1,
            seconds: 0.0,
        };
        let (second, _) = scrape.process(&mut scraper).await;

        assert_eq!(second.values[0], 7.0);
        assert!(Arc::ptr_eq(&first.dictionary, &second.dictionary));
        assert!(scraper.cached.is_some());
    }
}
