//! A child process with a log file, and helpers that measure and limit its memory.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::wait::eventually;

/// How long a process may take to exit after SIGTERM.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Lines of a log that an error shows.
const LOG_TAIL_LINES: usize = 30;

/// A signal that a test can send to a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT, as from Ctrl-C.
    Interrupt,
    /// SIGTERM: shut down.
    Terminate,
    /// SIGHUP: reload.
    Hangup,
    /// SIGSTOP: suspend.
    Stop,
    /// SIGCONT: resume.
    Continue,
}

/// A child process whose output goes to a file. It is killed when this is dropped.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts `command`; standard output and standard error go to the file `log`.
    pub fn spawn(name: &str, command: &mut Command, log: &Path) -> Result<Self> {
        let file = File::create(log).with_context(|| log.display().to_string())?;
        let child = command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .with_context(|| format!("start {command:?}"))?;
        Ok(Self { name: name.to_owned(), child, log: log.to_owned() })
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the process's log output.
    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Returns whether the end of the log says that the process died at this failpoint.
    pub(crate) fn died_at(&self, step: &str) -> bool {
        self.log_tail().contains(&format!("dies at {step:?}"))
    }

    /// The exit status, if the process has ended.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// Fails if the process has ended, with the end of its log.
    pub fn check_running(&mut self) -> Result<()> {
        match self.ended()? {
            None => Ok(()),
            Some(status) => bail!("{} ended with {status}:\n{}", self.name, self.log_tail()),
        }
    }

    /// Ends the process at once, and waits until it is gone.
    pub fn kill9(&mut self) -> Result<()> {
        self.child.kill().with_context(|| format!("kill {}", self.name))?;
        self.child.wait().with_context(|| format!("wait for {}", self.name))?;
        Ok(())
    }

    /// Sends SIGKILL without waiting.
    pub fn signal_kill(&mut self) -> Result<()> {
        self.child.kill().with_context(|| format!("kill {}", self.name))
    }

    /// Sends a signal to a process that runs.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        self.check_running()?;
        let number = match signal {
            Signal::Interrupt => libc::SIGINT,
            Signal::Terminate => libc::SIGTERM,
            Signal::Hangup => libc::SIGHUP,
            Signal::Stop => libc::SIGSTOP,
            Signal::Continue => libc::SIGCONT,
        };
        let pid = libc::pid_t::try_from(self.pid()).context("a process id is positive")?;
        #[expect(unsafe_code, reason = "the standard library only sends SIGKILL")]
        // SAFETY: kill(2) touches no memory. The child was not waited for yet, so the id is still its own.
        let result = unsafe { libc::kill(pid, number) };
        ensure!(result == 0, "send {signal:?} to {}: {}", self.name, io::Error::last_os_error());
        Ok(())
    }

    /// Waits for the end of the process.
    pub async fn wait_end(&mut self, limit: Duration) -> Result<ExitStatus> {
        let what = format!("end of {}", self.name);
        eventually(&what, limit, async || self.ended()).await
    }

    /// Asks the process to end; fails if it does not do so in time, or with an error.
    pub async fn terminate(&mut self) -> Result<()> {
        self.signal(Signal::Terminate)?;
        self.wait_clean_end().await
    }

    /// Waits for the end of a process that was asked to end; fails if it ends with an error.
    pub async fn wait_clean_end(&mut self) -> Result<()> {
        let status = self.wait_end(EXIT_TIMEOUT).await?;
        ensure!(
            status.success(),
            "{} ended with {status} after it was asked to end:\n{}",
            self.name,
            self.log_tail()
        );
        Ok(())
    }

    /// The last lines of the log.
    pub fn log_tail(&self) -> String {
        let text = self.log_text();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only when the process is gone already, which is what is wanted.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The user and system CPU time of a process so far. Unlike wall time, it does not grow while others have the cores.
pub fn cpu_time(pid: u32) -> Result<Duration> {
    const TICK: Duration = Duration::from_millis(10);
    let path = format!("/proc/{pid}/stat");
    let stat = std::fs::read_to_string(&path).context(path)?;
    let (_, fields) = stat.rsplit_once(") ").context("the process has no name")?;
    let ticks: Result<u32, _> = fields.split(' ').skip(11).take(2).map(str::parse::<u32>).sum();
    Ok(TICK * ticks?)
}

/// The memory that a process has in RAM, in bytes.
pub fn resident_bytes(pid: u32) -> Result<u64> {
    memory_of(pid, "VmRSS:")
}

/// Returns the process's peak memory since it started or `reset_peak` was called, in bytes.
pub fn peak_bytes(pid: u32) -> Result<u64> {
    memory_of(pid, "VmHWM:")
}

/// Resets the kernel's measurement of the peak memory.
pub fn reset_peak(pid: u32) -> Result<()> {
    let path = format!("/proc/{pid}/clear_refs");
    std::fs::write(&path, "5").context(path)
}

fn memory_of(pid: u32, field: &'static str) -> Result<u64> {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path).context(path)?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)).context(field)?;
    let kib: u64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kib << 10)
}

/// A control group that kills processes that exceed its memory limit.
#[derive(Debug)]
pub(crate) struct MemoryLimit(PathBuf);

impl MemoryLimit {
    /// Creates a group whose processes may use `bytes_max` together. Needs root.
    pub(crate) fn create(bytes_max: u64) -> Result<Self> {
        let name = format!("saturn-test-{}-{}", std::process::id(), fastrand::u32(..));
        let (one, two) = (Path::new("/sys/fs/cgroup/memory"), Path::new("/sys/fs/cgroup"));
        let (group, file) = if one.join("memory.limit_in_bytes").exists() {
            (one.join(name), "memory.limit_in_bytes")
        } else {
            std::fs::write(two.join("cgroup.subtree_control"), "+memory")
                .context("tests of memory need root")?;
            (two.join(name), "memory.max")
        };
        std::fs::create_dir_all(&group).context("tests of memory need root")?;
        std::fs::write(group.join(file), bytes_max.to_string())?;
        Ok(Self(group))
    }

    /// Wraps a command so that it runs in the group.
    pub(crate) fn apply(&self, command: &Command) -> Command {
        let mut limited = Command::new("/bin/sh");
        limited.arg("-c").arg("echo $$ > \"$0\" && exec \"$@\"").arg(self.0.join("cgroup.procs"));
        limited.arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => limited.env(name, value),
                None => limited.env_remove(name),
            };
        }
        limited
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        // It can only be removed once its processes are gone; an empty group that stays costs nothing.
        let _ = std::fs::remove_dir(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_ends_when_asked_and_its_log_is_kept() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let script = "trap 'echo bye; exit 0' TERM; echo up; while true; do sleep 0.01; done";
        let mut command = Command::new("bash");
        let mut process = Process::spawn("script", command.args(["-c", script]), &dir.path().join("log"))?;
        eventually("up", EXIT_TIMEOUT, async || Ok(process.log_text().contains("up").then_some(()))).await?;
        process.terminate().await?;
        assert_eq!(process.log_text(), "up\nbye\n");
        assert!(process.check_running().is_err());
        Ok(())
    }

    #[test]
    fn a_dropped_process_is_gone() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let process = Process::spawn("sleep", Command::new("sleep").arg("600"), &dir.path().join("log"))?;
        let pid = process.pid();
        assert!(resident_bytes(pid)? > 0);
        drop(process);
        assert!(!Path::new(&format!("/proc/{pid}")).exists());
        Ok(())
    }
}
