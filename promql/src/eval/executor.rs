//! The executor trait, through which the caller provides threads and a memory budget to an evaluation.

use saturn_model::MemoryPool;

/// Runs the parts of an evaluation, in parallel if possible. Results do not depend on the executor.
pub trait Executor: Sync {
    /// The number of parts for work of this size, at least 1. The size is a number of samples or steps, each
    /// of which takes a few nanoseconds; `usize::MAX` means unknown.
    fn parts(&self, work: usize) -> usize;

    /// Calls `part` once for each index below `parts`, in any order and on any threads, and returns when all
    /// calls have finished. A part may call `run` recursively.
    fn run(&self, parts: usize, part: &(dyn Fn(usize) + Sync));

    /// The memory budget for final and intermediate results.
    fn memory(&self) -> MemoryPool {
        MemoryPool::unlimited()
    }
}

/// An executor that runs all parts sequentially on the caller's thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct SequentialExecutor;

/// A sequential executor that uses the memory budget of another executor.
pub(crate) struct SequentialAdapter<'a>(pub(crate) &'a dyn Executor);

impl Executor for SequentialAdapter<'_> {
    fn parts(&self, work: usize) -> usize {
        SequentialExecutor.parts(work)
    }

    fn run(&self, parts: usize, part: &(dyn Fn(usize) + Sync)) {
        SequentialExecutor.run(parts, part);
    }

    fn memory(&self) -> MemoryPool {
        self.0.memory()
    }
}

impl Executor for SequentialExecutor {
    fn parts(&self, _work: usize) -> usize {
        1
    }

    fn run(&self, parts: usize, part: &(dyn Fn(usize) + Sync)) {
        (0..parts).for_each(part);
    }
}
