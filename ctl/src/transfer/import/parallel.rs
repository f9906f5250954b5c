//! Runs blocking work on several threads.

use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::anyhow;
use tokio::runtime::Handle;

/// Calls `work` with each item and its index, and returns the results in order. No item is begun after an error.
pub(super) fn map<T: Sync, R: Send>(
    items: &[T],
    threads: u16,
    work: impl Fn(usize, &T) -> anyhow::Result<R> + Sync,
) -> anyhow::Result<Vec<R>> {
    let next = AtomicUsize::new(0);
    let runtime = Handle::current();
    let worker = || {
        let _entered = runtime.enter();
        let mut results = Vec::new();
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(at) else { return anyhow::Ok(results) };
            results.push((at, work(at, item).inspect_err(|_| next.store(items.len(), Ordering::Relaxed))?));
        }
    };

    let mut results = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..items.len().min(threads.into())).map(|_| scope.spawn(worker)).collect();
        let mut all = Vec::new();
        for worker in workers {
            all.extend(worker.join().map_err(|_| anyhow!("a thread panicked"))??);
        }
        anyhow::Ok(all)
    })?;
    results.sort_by_key(|(at, _)| *at);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}
