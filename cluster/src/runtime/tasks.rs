//! Supervised background tasks, whose panic stops the node.
//!
//! No caller waits for their results, so a panic would go unnoticed, and work that the task had marked as in
//! progress would stay marked. Stopping is as safe as a power cut: acknowledged data is on the disk, the
//! other replicas continue, and the process supervisor restarts the node.

use std::cell::Cell;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use parking_lot::Mutex;
use saturn_model::work::CancelOnDrop;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinError, JoinHandle};

/// For a shorter read, waking more threads costs more than it saves.
const SINGLE_THREAD_TIME: Duration = Duration::from_micros(500);

/// Returns how many threads can run in parallel. The value is cached, because querying it is slow.
pub fn cores() -> usize {
    static CORES: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, std::num::NonZero::get));
    *CORES
}

/// Starts a task with a name, which the log shows if it panics.
pub fn spawn(name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(async move {
        // The process ends before other code sees the half-finished work of the panicked task.
        if AssertUnwindSafe(work).catch_unwind().await.is_err() {
            tracing::error!(task = name, "a background task panicked; stopping this node");
            std::process::abort();
        }
    })
}

/// Runs a read on a blocking thread. Dropping the future cancels it.
///
/// # Errors
///
/// If it panics, or the runtime shuts down.
pub async fn read_blocking<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let cancel = CancelOnDrop::default();
    let token = cancel.token();
    tokio::task::spawn_blocking(move || token.run(read)).await
}

/// Measures how long a thread of [`read_parts`] has been reading.
pub struct Pace {
    started: Instant,
    more_threads: Cell<Option<oneshot::Sender<()>>>,
}

impl Pace {
    /// Starts the other threads if the read has taken long. Call it often.
    pub fn check(&self) {
        if let Some(more_threads) = self.more_threads.take() {
            if self.started.elapsed() < SINGLE_THREAD_TIME {
                self.more_threads.set(Some(more_threads));
            } else {
                let _ = more_threads.send(());
            }
        }
    }
}

/// Runs the parts of a read on blocking threads, and returns their results in order. A short read uses one thread.
/// A long read, or one that `may_wait` for the network, uses one for each part. Dropping the future cancels it.
///
/// # Errors
///
/// If a part panics, or the runtime shuts down.
pub async fn read_parts<T: Send + 'static>(
    parts: Vec<impl FnOnce(&Pace) -> T + Send + 'static>,
    may_wait: bool,
) -> Result<Vec<T>, JoinError> {
    let (count, queue) = (parts.len(), Arc::new(Mutex::new(parts.into_iter().enumerate())));
    let thread = |more_threads| {
        let queue = Arc::clone(&queue);
        read_blocking(move || {
            let pace = Pace { started: Instant::now(), more_threads: Cell::new(more_threads) };
            let parts = std::iter::from_fn(|| queue.lock().next());
            parts.map(|(at, part)| (at, part(&pace))).collect::<Vec<_>>()
        })
    };
    let (more_threads, is_long) = oneshot::channel();
    let others = async {
        if !may_wait && is_long.await.is_err() {
            return Ok(Vec::new());
        }
        futures::future::try_join_all((1..count).map(|_| thread(None))).await
    };
    let (first, others) = tokio::try_join!(thread((count > 1).then_some(more_threads)), others)?;
    let mut results: Vec<(usize, T)> = others.into_iter().flatten().chain(first).collect();
    results.sort_by_key(|(at, _)| *at);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}

/// Waits for a task whose result may have been taken already.
pub async fn until_ended<T>(task: JoinHandle<T>) {
    if !task.is_finished() {
        let _ = task.await;
    }
}

/// Waits until a flag is set.
pub async fn until_true(mut flag: watch::Receiver<bool>) {
    // An error means that the sender is gone, because the node ends.
    let _ = flag.wait_for(|set| *set).await;
}

/// A background task that is aborted when this handle is dropped.
pub struct TaskGuard(JoinHandle<()>);

impl TaskGuard {
    /// See [`spawn`].
    pub fn spawn(name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(spawn(name, work))
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use super::*;

    /// Environment variable that marks the child process, which is expected to abort.
    const CHILD_VAR: &str = "TEST_ENDS";
    const SIGABRT: i32 = 6;

    #[tokio::test]
    async fn a_panic_ends_the_process_and_names_the_task() {
        if std::env::var_os(CHILD_VAR).is_some() {
            tracing_subscriber::fmt().with_ansi(false).init();
            let _ = spawn("sweeper", async { panic!("on purpose") }).await;
            return;
        }
        let test = "runtime::tasks::tests::a_panic_ends_the_process_and_names_the_task";
        let mut command = Command::new(std::env::current_exe().expect("this test"));
        let output =
            command.args(["--exact", test, "--nocapture"]).env(CHILD_VAR, "1").output().expect("runs");
        let text = String::from_utf8_lossy(&output.stderr) + String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.signal(), Some(SIGABRT), "{text}");
        assert!(text.contains("task=\"sweeper\""), "{text}");
    }

    #[tokio::test]
    async fn a_read_uses_more_threads_only_if_it_takes_long() {
        let unchecked = (0..4).map(|_| |_: &Pace| std::thread::current().id()).collect();
        let threads = read_parts(unchecked, false).await.expect("no panic");
        assert_eq!(threads, [threads[0]; 4]);

        // Each part waits until all of them run.
        let running = Arc::new(std::sync::Barrier::new(4));
        let part = |number: usize| {
            let running = Arc::clone(&running);
            move |pace: &Pace| {
                std::thread::sleep(SINGLE_THREAD_TIME);
                pace.check();
                running.wait();
                number
            }
        };
        assert_eq!(read_parts((0..4).map(part).collect(), false).await.expect("no panic"), [0, 1, 2, 3]);
    }

    #[tokio::test]
    async fn work_ends_when_its_task_is_dropped() {
        let (kept, ended) = tokio::sync::oneshot::channel::<()>();
        let task = TaskGuard::spawn("kept", async move {
            let _kept = kept;
            std::future::pending::<()>().await;
        });
        drop(task);
        assert!(ended.await.is_err());
    }
}
