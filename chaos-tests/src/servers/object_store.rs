//! An S3-compatible object store for archive tests.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::json;

use crate::hosts::ports::free_ports;
use crate::servers::process::{Process, Signal};
use crate::servers::reference::{external_binary, wait_ready};

/// The access key, and its secret.
const KEY: &str = "tests";

/// A server with one bucket, whose contents end with the server.
#[derive(Debug)]
pub struct ObjectStore {
    process: Process,
    address: String,
}

impl ObjectStore {
    /// The name of the bucket.
    pub const BUCKET: &str = "saturn-tests";

    /// Whether `SATURN_TEST_SEAWEEDFS` selects SeaweedFS instead of the mock.
    pub fn wants_seaweedfs() -> bool {
        std::env::var_os("SATURN_TEST_SEAWEEDFS").is_some()
    }

    /// Starts the server and creates the bucket. Its log goes to `dir`.
    pub async fn start(dir: &Path) -> Result<Self> {
        if Self::wants_seaweedfs() {
            return Self::start_seaweedfs(dir).await;
        }
        let binary = external_binary("moto_server", "moto[server], from PyPI")?;
        let port = free_ports(1)[0];
        let address = format!("127.0.0.1:{port}");
        let mut command = Command::new(binary);
        command.args(["--host", "127.0.0.1", "--port", &port.to_string()]);
        Self::with_bucket(Process::spawn("moto", &mut command, &dir.join("moto.log"))?, address).await
    }

    /// Starts SeaweedFS, which is fast enough for measurements. Its objects and its log go to `dir`.
    pub async fn start_seaweedfs(dir: &Path) -> Result<Self> {
        let mut command = Command::new(external_binary("weed", "seaweedfs, from conda-forge")?);
        command.args(["server", "-s3", "-ip=127.0.0.1", "-s3.port.iceberg=0", "-master.telemetry=false"]);
        command.args(["-master.volumeSizeLimitMB=256", "-volume.max=32", "-dir"]).arg(dir);
        let (actions, key) =
            (["Admin", "Read", "Write", "List"], json!({"accessKey": KEY, "secretKey": KEY}));
        let users = json!({"identities": [
            {"name": "anonymous", "actions": actions},
            {"name": "saturn", "actions": actions, "credentials": [key]},
        ]});
        std::fs::write(dir.join("users.json"), users.to_string())?;
        command.arg("-s3.config=users.json");
        let ports = free_ports(8);
        for (part, ports) in ["s3", "master", "volume", "filer"].into_iter().zip(ports.chunks(2)) {
            command.args([format!("-{part}.port={}", ports[0]), format!("-{part}.port.grpc={}", ports[1])]);
        }
        let process = Process::spawn("weed", command.current_dir(dir), &dir.join("weed.log"))?;
        Self::with_bucket(process, format!("127.0.0.1:{}", ports[0])).await
    }

    async fn with_bucket(mut process: Process, address: String) -> Result<Self> {
        wait_ready(&mut process, &address, "/").await?;
        let made = reqwest::Client::new().put(format!("http://{address}/{}", Self::BUCKET)).send().await?;
        ensure!(made.status().is_success(), "cannot make a bucket: {}", made.status());
        Ok(Self { process, address })
    }

    /// Returns its address as `HOST:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the environment variables that clients need to use it.
    pub fn environment(&self) -> Vec<(String, String)> {
        let endpoint = format!("http://{}", self.address);
        let all = [
            ("AWS_ENDPOINT", endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ACCESS_KEY_ID", KEY),
            ("AWS_SECRET_ACCESS_KEY", KEY),
        ];
        all.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec()
    }

    /// Suspends the server, so that requests hang until [`ObjectStore::resume`].
    pub fn pause(&mut self) -> Result<()> {
        self.process.signal(Signal::Stop)
    }

    /// Resumes the server.
    pub fn resume(&mut self) -> Result<()> {
        self.process.signal(Signal::Continue)
    }
}
