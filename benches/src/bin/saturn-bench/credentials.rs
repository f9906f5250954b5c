//! `credentials` benchmark: CPU time that a node spends on authenticating a write, compared with the write
//! itself.
//!
//! Run it with `make bench NAME=credentials`. The authenticated writes are empty, so that only authentication
//! differs. The credential types are measured in alternation, so that background load affects all of them
//! equally.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use clap::Args;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use reqwest::Client;
use reqwest::header::AUTHORIZATION;
use saturn_benches::{
    Load, LoadOptions, SystemUnderTest, describe_machine, median, process_cpu_seconds, send_all,
};
use saturn_chaos_tests::remote_write::compress;
use saturn_chaos_tests::{Cluster, ClusterOptions, now_ms};
use serde_json::json;

const SETTINGS: &str = "\
roles: [{role: writer, all_tenants: true, subjects: [ann]}]
token_issuers: [{issuer: 'https://login.example.com', audience: saturn, keys_file: issuer.pem}]
";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Requests per credential and round.
    #[arg(long, default_value_t = 10_000)]
    requests: u32,
    /// Number of rounds.
    #[arg(long, default_value_t = 9)]
    turns: usize,
    /// Samples in the write that the figures are compared with.
    #[arg(long, default_value_t = 500)]
    samples: usize,
}

/// A node and the credential that is presented to it.
struct Caller<'a> {
    name: &'static str,
    node: &'a Cluster,
    authorization: Option<String>,
    /// CPU time per request in each round, in microseconds.
    costs: Vec<f64>,
}

impl Caller<'_> {
    async fn measure_round(&mut self, requests: u32) -> Result<()> {
        let (client, pid) = (Client::new(), self.node.pid(0)?.to_string());
        let (url, body) = (format!("{}/api/v1/write", self.node.url(0)), compress(&[]));
        let before = process_cpu_seconds(&pid)?;
        for _ in 0..requests {
            let mut request = client.post(&url).body(body.clone());
            if let Some(authorization) = &self.authorization {
                request = request.header(AUTHORIZATION, authorization);
            }
            let response = request.send().await?;
            ensure!(response.status().is_success(), "{}: {}", self.name, response.text().await?);
        }
        self.costs.push((process_cpu_seconds(&pid)? - before) * 1e6 / f64::from(requests));
        Ok(())
    }
}

/// Returns a token that is valid for an hour, and the public key that verifies it.
fn token() -> Result<(String, String)> {
    let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let until = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)? + Duration::from_secs(3600);
    let claims = json!({
        "iss": "https://login.example.com", "aud": "saturn", "sub": "ann", "exp": until.as_secs(),
    });
    let key = EncodingKey::from_ec_pem(pair.serialize_pem().as_bytes())?;
    Ok((jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, &key)?, pair.public_key_pem()))
}

/// Returns the CPU time of a write with `samples` samples, in microseconds.
async fn write_cost(samples: usize) -> Result<f64> {
    let system = SystemUnderTest::saturn(1).await?;
    let options = LoadOptions { series: 50_000, rounds: 40, series_per_request: samples, end_ms: now_ms() };
    let load = Arc::new(Load::encode(&options));
    let before = system.cpu_seconds()?;
    send_all(&load, &system.endpoints(), 4).await?;
    let cost = (system.cpu_seconds()? - before) * 1e6 / load.requests.len() as f64;
    system.stop().await?;
    Ok(cost)
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn execute(options: Options) -> Result<()> {
    let write = write_cost(options.samples).await?;

    let dir = tempfile::tempdir()?;
    let (token, public) = token()?;
    fs::write(dir.path().join("web.yml"), SETTINGS)?;
    fs::write(dir.path().join("issuer.pem"), public)?;
    let start = |arg: String| {
        let options = ClusterOptions {
            nodes: 1,
            with_secret: true,
            extra_args: vec![arg],
            with_default_shards: true,
            ..ClusterOptions::default()
        };
        Cluster::start_with(options)
    };
    let open = start("--http.allow-anonymous".to_owned()).await?;
    let closed = start(format!("--web.config.file={}", dir.path().join("web.yml").display())).await?;
    let key = open.saturnctl(0, &["key", "create", "benchmark", "--scope", "write", "--all-tenants"])?;
    let caller = |name, node, authorization| Caller { name, node, authorization, costs: Vec::new() };
    let mut callers = [
        caller("nothing", &open, None),
        caller("an API key", &open, Some(format!("Bearer {}", key.trim()))),
        caller("a token (ES256)", &closed, Some(format!("Bearer {token}"))),
    ];
    for _ in 0..options.turns {
        for caller in &mut callers {
            caller.measure_round(options.requests).await?;
        }
    }

    println!("{}.", describe_machine());
    println!("A write of {} samples takes {write:.0} µs.\n", options.samples);
    println!("| credential | empty write | more than without | share of a write |\n|---|---|---|---|");
    let baseline = median(callers[0].costs.clone());
    for Caller { name, costs, .. } in callers {
        let cost = median(costs);
        let more = cost - baseline;
        println!("| {name} | {cost:.1} µs | {more:.1} µs | {:.2} % |", 100.0 * more / write);
    }
    open.finish().await?;
    closed.finish().await
}
