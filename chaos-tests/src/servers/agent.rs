//! `saturn-agent`, with its file and its spool in a folder of its own.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::servers::binaries::SaturnBinaries;
use crate::servers::process::Process;

/// See the module's description.
#[derive(Debug)]
pub struct Agent {
    process: Option<Process>,
    folder: TempDir,
}

impl Agent {
    /// One that does not run yet.
    pub fn new(config: Value) -> Result<Self> {
        let agent = Self { process: None, folder: tempfile::tempdir()? };
        agent.configure(config).map(|()| agent)
    }

    /// One that runs.
    pub fn start(config: Value) -> Result<Self> {
        let mut agent = Self::new(config)?;
        agent.restart().map(|()| agent)
    }

    /// Writes its file anew.
    pub fn configure(&self, mut config: Value) -> Result<()> {
        config["agent"]["spool"]["path"] = "spool".into();
        std::fs::write(self.file(), config.to_string())?;
        Ok(std::fs::set_permissions(self.file(), std::os::unix::fs::PermissionsExt::from_mode(0o600))?)
    }

    /// Where relative paths of its file begin.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn file(&self) -> PathBuf {
        self.folder().join("agent.yml")
    }

    /// The program with its file.
    pub fn command(&self) -> Command {
        let mut command = Command::new(SaturnBinaries::locate().agent());
        command.arg("--config.file").arg(self.file()).env_remove("NODE_NAME");
        command
    }

    /// Kills it if it runs, and starts it.
    pub fn restart(&mut self) -> Result<()> {
        self.restart_as(&mut self.command())
    }

    /// The same, with more flags or variables.
    pub fn restart_as(&mut self, command: &mut Command) -> Result<()> {
        self.process = None;
        self.process = Some(Process::spawn("saturn-agent", command, &self.folder().join("log"))?);
        Ok(())
    }

    /// Once it was started.
    pub fn process(&mut self) -> Result<&mut Process> {
        self.process.as_mut().context("the agent was not started")
    }

    /// What one of its commands prints. Fails if that is nothing.
    pub async fn says(&self, args: &[&str]) -> Result<String> {
        let output =
            tokio::process::Command::from(self.command()).args(args).kill_on_drop(true).output().await?;
        ensure!(
            !output.stdout.is_empty(),
            "saturn-agent {args:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
    }
}
