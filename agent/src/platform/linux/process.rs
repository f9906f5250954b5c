//! The agent's own process, and the process groups of its scripts.

use std::io;
use std::path::Path;

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Resource, Rlimit, Signal};
use tokio::process::{Child, Command};

use crate::platform::SCRIPT_BYTES_MAX;

pub(crate) const SCRIPTS_CAN_CHANGE_USER: bool = true;
const SCRIPT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const SCRIPT_NICE: i32 = 10;

pub(crate) fn prepare(ends_with_parent: bool) -> io::Result<()> {
    if ends_with_parent {
        rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?;
    }
    // Raise the limit on open files, because each target keeps a connection open.
    let files = rustix::process::getrlimit(Resource::Nofile);
    let _ = rustix::process::setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files });
    Ok(())
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

pub(crate) fn resident_bytes() -> f64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = statm.split(' ').nth(1).and_then(|pages| pages.parse::<usize>().ok());
    (pages.unwrap_or_default() * rustix::param::page_size()) as f64
}

pub(crate) fn cpu_seconds() -> f64 {
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    (cpu.tv_sec * 1000 + cpu.tv_nsec / 1_000_000) as f64 / 1000.0
}

/// The parts of a command that name the code that it runs.
pub(crate) fn programs(command: &[String]) -> impl Iterator<Item = &Path> {
    command.iter().take(1).map(Path::new)
}

/// A script and all that it has started. They are killed when this is dropped.
pub(crate) struct ProcessGroup(Pid);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let _ = rustix::process::kill_process_group(self.0, Signal::KILL);
    }
}

/// Starts a script with a low priority, limited memory and a minimal environment.
pub(crate) fn spawn_script(
    command: &mut Command,
    user: Option<&str>,
) -> anyhow::Result<(Child, ProcessGroup)> {
    if let Some(user) = user {
        let users = std::fs::read_to_string("/etc/passwd")?;
        let entry =
            users.lines().map(|line| line.split(':').collect::<Vec<_>>()).find(|entry| entry[0] == user);
        let Some([_, _, uid, gid, ..]) = entry.as_deref() else {
            bail!("user {user} not found in /etc/passwd")
        };
        command.uid(uid.parse()?).gid(gid.parse()?);
    }

    let child = command
        .env_clear()
        .env("PATH", SCRIPT_PATH)
        .process_group(0)
        .spawn()
        .context("cannot start the command")?;
    let group = ProcessGroup(
        child.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("process has no PID")?,
    );
    // Errors are ignored, because the process may have exited already.
    let _ = rustix::process::setpriority_pgrp(Some(group.0), SCRIPT_NICE);
    let memory = Rlimit { current: Some(SCRIPT_BYTES_MAX), maximum: Some(SCRIPT_BYTES_MAX) };
    let _ = rustix::process::prlimit(Some(group.0), Resource::Data, memory);
    Ok((child, group))
}
