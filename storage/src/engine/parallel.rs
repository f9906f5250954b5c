//! Divides the shards of a flush, a compaction or a startup among threads.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Splits `items` into consecutive groups. Each but the last weighs at least `weight_min`. There is always at
/// least one group.
pub(crate) fn groups<T>(mut items: &[T], weight_min: u64, weight: impl Fn(&T) -> u64) -> Vec<&[T]> {
    let mut groups = Vec::new();
    loop {
        let mut sum = 0;
        let last = items.iter().position(|item| {
            sum += weight(item);
            sum >= weight_min
        });
        let (group, rest) = items.split_at(last.map_or(items.len(), |last| last + 1));
        groups.push(group);
        if rest.is_empty() {
            return groups;
        }
        items = rest;
    }
}

/// Calls `work` for each item on up to `threads` threads, including the calling one, whose priority the others
/// inherit. Returns the results in the order of the items. After an error, no more items are started.
pub(crate) fn try_map<T: Sync, R: Send, E: Send>(
    items: &[T],
    threads: usize,
    work: impl Fn(&T) -> Result<R, E> + Sync,
) -> Result<Vec<R>, E> {
    let next = AtomicUsize::new(0);
    let run = || {
        let mut results = Vec::new();
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(at) else { return results };
            results.push((at, work(item).inspect_err(|_| next.store(items.len(), Ordering::Relaxed))));
        }
    };
    let mut results = std::thread::scope(|scope| {
        let spawn = |_| std::thread::Builder::new().name("saturn-shards".into()).spawn_scoped(scope, run);
        // If a thread cannot be started, the others do its work.
        let helpers: Vec<_> = (1..threads.min(items.len())).flat_map(spawn).collect();
        let mut results = run();
        for helper in helpers {
            results.extend(helper.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    });
    results.sort_unstable_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn groups_cover_all_items_in_order() {
        assert_eq!(groups(&[1, 2, 9, 0, 1], 3, |item| *item), [&[1, 2][..], &[9], &[0, 1]]);
        assert_eq!(groups(&[0_u64; 0], 3, |item| *item).len(), 1);
    }

    #[test]
    fn items_run_concurrently_and_stop_at_an_error() {
        let barrier = Barrier::new(2);
        let meet = |item: &i32| {
            barrier.wait();
            Ok::<_, ()>(-item)
        };
        assert_eq!(try_map(&[1, 2, 3, 4], 2, meet), Ok(vec![-1, -2, -3, -4]));
        let calls = AtomicUsize::new(0);
        let fail = |_: &i32| Err::<(), _>(calls.fetch_add(1, Ordering::Relaxed));
        assert_eq!((try_map(&[1, 2, 3], 1, fail), calls.load(Ordering::Relaxed)), (Err(0), 1));
    }
}
