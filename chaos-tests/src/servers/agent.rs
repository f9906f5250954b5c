//! A `saturn-agent` process for tests, with its configuration file and its spool in a temporary directory.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::servers::binaries::SaturnBinaries;
use crate::servers::process::Process;

/// An agent under test, running or not.
#[derive(Debug)]
pub struct Agent {
    process: Option<Process>,
    dir: TempDir,
}

impl Agent {
    /// Creates an agent without starting it.
    pub fn new(config: Value) -> Result<Self> {
        let agent = Self { process: None, dir: tempfile::tempdir()? };
        agent.configure(config).map(|()| agent)
    }

    /// Creates and starts an agent.
    pub fn start(config: Value) -> Result<Self> {
        let mut agent = Self::new(config)?;
        agent.restart().map(|()| agent)
    }

    /// Rewrites the agent's configuration file.
    pub fn configure(&self, mut config: Value) -> Result<()> {
        config["agent"]["spool"]["path"] = "spool".into();
        std::fs::write(self.file(), config.to_string())?;
        Ok(std::fs::set_permissions(self.file(), std::os::unix::fs::PermissionsExt::from_mode(0o600))?)
    }

    /// Returns the agent's directory, which is the base of relative paths in its configuration.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn file(&self) -> PathBuf {
        self.dir().join("agent.yml")
    }

    /// Returns the command that runs the agent with its configuration file.
    pub fn command(&self) -> Command {
        let mut command = Command::new(SaturnBinaries::locate().agent());
        command.arg("--config.file").arg(self.file()).env_remove("NODE_NAME");
        command
    }

    /// Kills the agent if it runs, and starts it.
    pub fn restart(&mut self) -> Result<()> {
        self.restart_as(&mut self.command())
    }

    /// Restarts the agent with a custom command, such as one with more flags or variables.
    pub fn restart_as(&mut self, command: &mut Command) -> Result<()> {
        self.process = None;
        self.process = Some(Process::spawn("saturn-agent", command, &self.dir().join("log"))?);
        Ok(())
    }

    /// Returns the agent's process, once it was started.
    pub fn process(&mut self) -> Result<&mut Process> {
        self.process.as_mut().context("the agent was not started")
    }

    /// Runs one of the agent's subcommands and returns its output. Fails if the output is empty.
    pub async fn output(&self, args: &[&str]) -> Result<String> {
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
