//! Supervised background tasks, whose panic stops the node.
//!
//! No caller waits for their results, so a panic would go unnoticed, and work that the task had marked as in
//! progress would stay marked. Stopping is as safe as a power cut: acknowledged data is on the disk, the
//! other replicas continue, and the process supervisor restarts the node.

use std::panic::AssertUnwindSafe;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt as _;
use saturn_model::work::CancelOnDrop;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle};

static IS_SHUTTING_DOWN: AtomicBool = AtomicBool::new(false);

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
        if AssertUnwindSafe(work).catch_unwind().await.is_err() && !IS_SHUTTING_DOWN.load(Ordering::Acquire) {
            tracing::error!(task = name, "a background task panicked; stopping this node");
            std::process::abort();
        }
    })
}

/// Ends the runtimes of a node that has stopped, and with them its remaining tasks.
///
/// A task that blocks at that moment resumes without timers and blocking threads, and panics when it uses one. That only
/// cancels it, so it no longer aborts the process.
pub fn shut_down(runtimes: Vec<Runtime>) {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.payload_as_str().is_some_and(|message| message.contains("it is being shutdown")) {
            report(panic);
        }
    }));

    IS_SHUTTING_DOWN.store(true, Ordering::Release);
    drop(runtimes);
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

/// Starts bulk work on a thread that yields the CPU to requests.
pub fn spawn_low_priority<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    /// That of compactions. With less CPU time, the thread would hold its locks for too long.
    const NICENESS: i32 = 10;

    let runtime = Handle::current();
    let lowered = move || {
        let _ = rustix::process::setpriority_process(None, NICENESS);
        let _entered = runtime.enter();
        work()
    };

    // A thread cannot raise its priority again, so the one from the pool only waits.
    tokio::task::spawn_blocking(move || {
        let thread = std::thread::Builder::new().name("saturn-bulk".into()).spawn(lowered);
        let outcome = thread.expect("the system provides a thread").join();
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Like [`read_blocking`], on a thread of [`spawn_low_priority`].
///
/// # Errors
///
/// If it panics, or the runtime shuts down.
pub async fn run_low_priority<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let cancel = CancelOnDrop::default();
    let token = cancel.token();
    spawn_low_priority(move || token.run(work)).await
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

    pub(crate) fn is_finished(&self) -> bool {
        self.0.is_finished()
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
    use std::process::{Command, Output};
    use std::time::Duration;

    use tokio::runtime::Builder;

    use super::*;

    /// Environment variable that marks the child process, which may abort.
    const CHILD_VAR: &str = "TEST_ENDS";
    const SIGABRT: i32 = 6;

    fn run_as_child(test: &str) -> Output {
        let mut command = Command::new(std::env::current_exe().expect("this test"));
        command.args(["--exact", &format!("runtime::tasks::tests::{test}"), "--nocapture"]);
        command.env(CHILD_VAR, "1").output().expect("runs")
    }

    #[test]
    fn a_task_that_blocks_during_the_shutdown_ends_quietly() {
        if std::env::var_os(CHILD_VAR).is_none() {
            let output = run_as_child("a_task_that_blocks_during_the_shutdown_ends_quietly");
            assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
            assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
            return;
        }

        let runtime = Builder::new_multi_thread().worker_threads(1).enable_time().build().expect("a runtime");
        let (started, has_started) = std::sync::mpsc::channel();
        let _task = runtime.block_on(async {
            // It never yields, so only the panic of the timer can end it.
            TaskGuard::spawn("reader", async move {
                started.send(()).expect("the test waits");
                loop {
                    tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(20)));
                    tokio::time::sleep(Duration::from_secs(1)).now_or_never();
                }
            })
        });

        has_started.recv().expect("the task starts");

        // The timers end only if another thread has taken over the only worker. Running a second task proves that.
        runtime.block_on(runtime.spawn(async {})).expect("the task runs");
        shut_down(vec![runtime]);
    }

    #[tokio::test]
    async fn a_panic_ends_the_process_and_names_the_task() {
        if std::env::var_os(CHILD_VAR).is_some() {
            tracing_subscriber::fmt().with_ansi(false).init();
            let _ = spawn("sweeper", async { panic!("on purpose") }).await;
            return;
        }
        let output = run_as_child("a_panic_ends_the_process_and_names_the_task");
        let text = String::from_utf8_lossy(&output.stderr) + String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.signal(), Some(SIGABRT), "{text}");
        assert!(text.contains("task=\"sweeper\""), "{text}");
    }

    #[tokio::test]
    async fn bulk_work_leaves_the_priority_of_the_pool_unchanged() {
        let niceness = || rustix::process::getpriority_process(None).expect("it is this thread");
        let own = niceness();

        assert!(spawn_low_priority(niceness).await.expect("it ends") >= 10);
        assert_eq!(read_blocking(niceness).await.expect("it ends"), own);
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
