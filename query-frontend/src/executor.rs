//! Parallel query evaluation: the threads and the result memory that all queries share.
//!
//! Every query has its own thread. For work that can run in parallel it borrows idle threads, without waiting
//! for any. A busy node therefore evaluates each query on one core, and nested parallel work cannot deadlock.

use std::num::NonZero;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use saturn_model::MemoryPool;
use saturn_promql::Executor;

/// Minimum work of a parallel task, in samples and steps. It takes a few hundred microseconds; starting a
/// thread takes a few tens.
const WORK_PER_PART_MIN: usize = 1 << 17;

/// Runs the parallel tasks of queries on additional threads.
#[derive(Debug)]
pub(crate) struct ParallelExecutor {
    threads_max: usize,
    /// Threads that may be started now.
    idle: AtomicUsize,
    memory: MemoryPool,
}

/// Borrowed threads, which are returned on drop.
struct BorrowedThreads<'a> {
    executor: &'a ParallelExecutor,
    threads: usize,
}

impl Drop for BorrowedThreads<'_> {
    fn drop(&mut self) {
        self.executor.idle.fetch_add(self.threads, Ordering::Relaxed);
    }
}

impl ParallelExecutor {
    /// At most `threads_max` threads per query including its own, and `threads_max - 1` additional threads for
    /// all queries together.
    pub(crate) fn new(threads_max: NonZero<usize>, memory: MemoryPool) -> Self {
        Self { threads_max: threads_max.get(), idle: AtomicUsize::new(threads_max.get() - 1), memory }
    }

    fn borrow_threads(&self, wanted: usize) -> BorrowedThreads<'_> {
        let mut threads = 0;
        let take = |idle: usize| {
            threads = wanted.min(idle);
            Some(idle - threads)
        };
        let _ = self.idle.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        BorrowedThreads { executor: self, threads }
    }
}

impl Executor for ParallelExecutor {
    fn memory(&self) -> MemoryPool {
        self.memory.clone()
    }

    fn parts(&self, work: usize) -> usize {
        (work / WORK_PER_PART_MIN).clamp(1, self.threads_max)
    }

    fn run(&self, parts: usize, part: &(dyn Fn(usize) + Sync)) {
        let next = AtomicUsize::new(0);
        let run_remaining = || {
            loop {
                let at = next.fetch_add(1, Ordering::Relaxed);
                if at >= parts {
                    return;
                }
                part(at);
            }
        };
        let borrowed = self.borrow_threads(parts.saturating_sub(1));
        thread::scope(|scope| {
            for _ in 0..borrowed.threads {
                let helper = thread::Builder::new().name("saturn-query".into());
                // If no thread can be started, the current thread does the work.
                if helper.spawn_scoped(scope, run_remaining).is_err() {
                    break;
                }
            }
            run_remaining();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn executor(threads: usize) -> ParallelExecutor {
        ParallelExecutor::new(NonZero::new(threads).expect("not 0"), MemoryPool::unlimited())
    }

    #[test]
    fn every_task_runs_once_and_threads_are_returned() {
        let cores = executor(4);
        for parts in [0, 1, 3, 100] {
            let runs: Vec<AtomicUsize> = (0..parts).map(|_| AtomicUsize::new(0)).collect();
            cores.run(parts, &|at| _ = runs[at].fetch_add(1, Ordering::Relaxed));
            assert!(runs.iter().all(|runs| runs.load(Ordering::Relaxed) == 1));
            assert_eq!(cores.idle.load(Ordering::Relaxed), 3);
        }
    }

    #[test]
    fn nested_tasks_run_even_if_no_thread_is_idle() {
        let cores = executor(2);
        let runs = AtomicUsize::new(0);
        cores.run(3, &|_| cores.run(3, &|_| cores.run(3, &|_| _ = runs.fetch_add(1, Ordering::Relaxed))));
        assert_eq!((runs.into_inner(), cores.idle.load(Ordering::Relaxed)), (27, 1));
    }

    #[test]
    fn small_work_is_not_split() {
        let cores = executor(4);
        assert_eq!([0, WORK_PER_PART_MIN, 3 * WORK_PER_PART_MIN].map(|work| cores.parts(work)), [1, 1, 3]);
        assert_eq!(cores.parts(usize::MAX), 4);
    }
}
