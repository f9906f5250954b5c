//! Shares the shards of a read among threads. A read starts on one thread, and gets more in proportion to the work
//! that remains, so the cost of a small read does not depend on the number of cores.

use std::cell::Cell;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use saturn_model::work::{CancelOnDrop, CancelToken};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinHandle};

use crate::runtime::tasks::cores;
use crate::runtime::time_slices::{CRITICAL, ORDINARY, SharedSchedule, TimeSlice};

/// With less work for a thread, waking it costs more than it saves.
const TIME_PER_THREAD: Duration = Duration::from_micros(300);

static LOW_PRIORITY_RUNTIME: OnceLock<Handle> = OnceLock::new();
/// Each thread of a [`Threads::Yielding`] read holds a clone.
static YIELDING_THREADS: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

/// Names the runtime whose blocking threads have a low priority, for [`Threads::Yielding`]. Only the first call counts.
pub fn set_low_priority_runtime(runtime: &Handle) {
    LOW_PRIORITY_RUNTIME.get_or_init(|| runtime.clone());
}

/// The number of threads of a read.
#[derive(Clone, Copy, Debug)]
pub enum Threads {
    /// As many as pay off, up to this number.
    UpTo(usize),
    /// Like [`Threads::UpTo`], but those that start while such reads occupy all cores have a low priority.
    Yielding(usize),
    /// Like [`Threads::UpTo`], but they take turns only with those of other critical reads.
    Critical(usize),
    /// This many from the start, because they mostly wait.
    Exactly(usize),
}

/// One thread's access to the items of a read.
pub struct WorkQueue<T> {
    items: Arc<Mutex<std::vec::IntoIter<T>>>,
    /// Only the first thread starts others.
    pace: Option<Pace>,
    /// `None` for threads that mostly wait.
    slice: Option<TimeSlice>,
}

struct Pace {
    started: Instant,
    /// The number of items that the first thread has taken.
    taken: Cell<usize>,
    threads: Cell<usize>,
    threads_max: usize,
    start_thread: Box<dyn Fn()>,
}

impl<T> WorkQueue<T> {
    /// Takes the next item that no thread has taken.
    pub fn take(&self) -> Option<T> {
        self.check_pace();
        if let Some(pace) = &self.pace {
            pace.taken.set(pace.taken.get() + 1);
        }
        self.items.lock().next()
    }

    /// Starts more threads if the read turns out to be long, and takes turns with other long reads. Call it often within
    /// an item that may take long, and without holding a lock.
    pub fn check_pace(&self) {
        if let Some(slice) = &self.slice {
            slice.renew();
        }

        let Some(pace) = self.pace.as_ref().filter(|pace| pace.threads.get() < pace.threads_max) else {
            return;
        };
        let wanted = useful_threads(pace.started.elapsed(), pace.taken.get(), self.items.lock().len());

        for threads in pace.threads.get()..wanted.min(pace.threads_max) {
            pace.threads.set(threads + 1);
            (pace.start_thread)();
        }
    }
}

/// The number of threads for the `left` items, after one thread has spent `elapsed` on `taken` of them.
fn useful_threads(elapsed: Duration, taken: usize, left: usize) -> usize {
    let spent = elapsed.div_duration_f64(TIME_PER_THREAD);
    let remaining = spent * left as f64 / taken.max(1) as f64;
    // The first items are slower than the rest, so an early estimate is too high.
    (remaining.min(spent + 1.0) as usize).min(left + 1)
}

/// Runs `read` on blocking threads that share `items`, and returns the result of each thread. The first error, or
/// dropping the future, cancels the others.
///
/// # Errors
///
/// The outer error if a thread panics, or the runtime shuts down.
pub async fn read_shared<T: Send + 'static, R: Send + 'static, E: Send + 'static>(
    items: Vec<T>,
    threads: Threads,
    read: impl Fn(&WorkQueue<T>) -> Result<R, E> + Send + Sync + 'static,
) -> Result<Result<Vec<R>, E>, JoinError> {
    let (at_once, threads_max, schedule) = match threads {
        Threads::UpTo(most) | Threads::Yielding(most) => (1, most, Some(&ORDINARY)),
        Threads::Critical(most) => (1, most, Some(&CRITICAL)),
        Threads::Exactly(count) => (count.min(items.len()), 0, None),
    };
    let cancel = CancelOnDrop::default();
    let (sender, mut outcomes) = mpsc::unbounded_channel();
    let started = Arc::default();
    let shared = Arc::new(SharedRead {
        items: Arc::new(Mutex::new(items.into_iter())),
        read: Box::new(read),
        schedule,
        yields: matches!(threads, Threads::Yielding(_)),
        token: cancel.token(),
        outcomes: sender,
        started: Arc::clone(&started),
    });
    (1..at_once).for_each(|_| shared.start_thread(0));
    shared.start_thread(threads_max);
    drop(shared);

    let mut results = Vec::new();
    while let Some(outcome) = outcomes.recv().await {
        match outcome {
            Ok(result) => results.push(result),
            Err(error) => return Ok(Err(error)),
        }
    }

    // A thread without an outcome has panicked, or has never run.
    let started = std::mem::take(&mut *started.lock());
    if results.len() < started.len() {
        futures::future::try_join_all(started).await?;
    }
    Ok(Ok(results))
}

type ReadFn<T, R, E> = dyn Fn(&WorkQueue<T>) -> Result<R, E> + Send + Sync;

/// The state of a read that its threads share. The channel closes when the last of them has ended.
struct SharedRead<T, R, E> {
    items: Arc<Mutex<std::vec::IntoIter<T>>>,
    read: Box<ReadFn<T, R, E>>,
    schedule: Option<&'static SharedSchedule>,
    yields: bool,
    token: CancelToken,
    outcomes: mpsc::UnboundedSender<Result<R, E>>,
    started: Arc<Mutex<Vec<JoinHandle<()>>>>,
}

impl<T: Send + 'static, R: Send + 'static, E: Send + 'static> SharedRead<T, R, E> {
    /// Starts a thread, which starts others until there are `threads_max`. It does so itself, because an async task
    /// that it woke could be queued behind it on the same core for the whole read.
    fn start_thread(self: &Arc<Self>, threads_max: usize) {
        let shared = Arc::clone(self);
        let runtime = Handle::current();
        let running = self.yields.then(|| Arc::clone(&YIELDING_THREADS));
        // The static and this thread hold two of the clones.
        let is_saturated = running.as_ref().is_some_and(|running| Arc::strong_count(running) - 2 >= cores());
        let pool = LOW_PRIORITY_RUNTIME.get().filter(|_| is_saturated).unwrap_or(&runtime).clone();
        let thread = pool.spawn_blocking(move || {
            let _held = (running, runtime.enter());
            shared.run(threads_max);
        });
        self.started.lock().push(thread);
    }

    fn run(self: Arc<Self>, threads_max: usize) {
        let pace = (threads_max > 1).then(|| {
            let shared = Arc::clone(&self);
            Pace {
                started: Instant::now(),
                taken: Cell::new(0),
                threads: Cell::new(1),
                threads_max,
                start_thread: Box::new(move || shared.start_thread(0)),
            }
        });
        let slice = self.schedule.map(TimeSlice::begin);
        let queue = WorkQueue { items: Arc::clone(&self.items), pace, slice };

        let outcome = self.token.clone().run(|| (self.read)(&queue));
        // The receiver is gone if the read was cancelled.
        let _ = self.outcomes.send(outcome);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn threads_are_in_proportion_to_the_remaining_work() {
        let threads = |micros, taken| useful_threads(Duration::from_micros(micros), taken, 64 - taken).max(1);
        assert_eq!([threads(100, 1), threads(400, 40), threads(5000, 63)], [1, 1, 1]);
        assert_eq!([threads(400, 10), threads(3100, 32), threads(100_000, 1)], [2, 10, 64]);
    }

    #[tokio::test]
    async fn a_long_read_uses_all_its_threads_and_takes_each_item_once() {
        let running = Barrier::new(4);
        let read = move |queue: &WorkQueue<usize>| {
            let first = queue.take();
            std::thread::sleep(4 * TIME_PER_THREAD);
            queue.check_pace();
            running.wait();
            Ok::<_, ()>(Vec::from_iter(std::iter::successors(first, |_| queue.take())))
        };

        let parts = read_shared((0..20).collect(), Threads::UpTo(4), read).await.unwrap().unwrap();
        let mut items = parts.concat();
        items.sort_unstable();
        assert_eq!((parts.len(), items), (4, (0..20).collect()));
    }

    /// The runtime has one thread, which the test keeps busy.
    #[tokio::test]
    async fn a_read_gets_more_threads_while_its_task_cannot_run() {
        let (running, both_run) = std::sync::mpsc::channel();
        let read = move |queue: &WorkQueue<usize>| {
            queue.take();
            std::thread::sleep(4 * TIME_PER_THREAD);
            queue.check_pace();
            running.send(())
        };

        let mut reading = std::pin::pin!(read_shared((0..20).collect(), Threads::UpTo(2), read));
        assert!(futures::poll!(&mut reading).is_pending());
        (0..2).for_each(|_| both_run.recv_timeout(Duration::from_secs(30)).expect("a thread runs"));
        assert_eq!(reading.await.unwrap().unwrap().len(), 2);
    }

    #[tokio::test]
    async fn the_panic_of_any_thread_fails_the_read() {
        let read = |queue: &WorkQueue<usize>| {
            assert_ne!(queue.take(), Some(2));
            Ok::<_, ()>(())
        };
        assert!(read_shared((0..3).collect(), Threads::Exactly(3), read).await.unwrap_err().is_panic());
    }
}
