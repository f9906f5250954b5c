//! Runs vmalert, which evaluates rules on VictoriaMetrics.

use std::process::Command;

use anyhow::{Context as _, Result};
use saturn_chaos_tests::{Endpoint, Process, free_ports};
use tempfile::TempDir;

use crate::peer::{new_dir, wait_ready, write_rule_file};
use crate::system_under_test::SystemUnderTest;
use crate::usage::process_cpu_seconds;

/// A running vmalert. Dropping it ends the process.
#[derive(Debug)]
pub struct Vmalert {
    process: Process,
    _dir: TempDir,
}

impl Vmalert {
    /// Starts the vmalert in the `PATH` with these rule groups. It reads from a system and writes to it.
    pub async fn start(system: &SystemUnderTest, groups: &[String]) -> Result<Self> {
        let dir = new_dir()?;
        let rules = write_rule_file(dir.path(), groups)?;
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);
        let mut command = Command::new("vmalert");
        command.args([
            format!("-rule={}", rules.display()),
            format!("-httpListenAddr={address}"),
            format!("-datasource.url={}", system.query_endpoints()[0].url()),
            format!("-remoteWrite.url={}", system.endpoints()[0].url()),
            "-notifier.blackhole".to_owned(),
        ]);

        let process = Process::spawn("vmalert", &mut command, &dir.path().join("log"));
        let mut process = process.context("put vmalert into the PATH")?;
        wait_ready(&mut process, &Endpoint::plain(&format!("http://{address}")), "/health").await?;
        Ok(Self { process, _dir: dir })
    }

    /// User and system CPU time so far, in seconds.
    pub fn cpu_seconds(&self) -> Result<f64> {
        process_cpu_seconds(&self.process.pid().to_string())
    }
}
