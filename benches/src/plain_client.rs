//! A minimal HTTP client, for benchmarks in which a full client would take a large share of the machine.

use std::sync::{Mutex, PoisonError};

use anyhow::{Context as _, Result, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// Posts JSON to one route of one server, and keeps the connections open.
#[derive(Debug)]
pub struct PlainClient {
    address: String,
    /// The start of each request.
    head: String,
    idle: Mutex<Vec<BufReader<TcpStream>>>,
}

impl PlainClient {
    /// Creates a client for a tenant. `url` is that of the server.
    pub fn new(url: &str, path: &str, tenant: &str) -> Self {
        let address = url.trim_start_matches("http://").to_owned();
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {address}\r\nX-Scope-OrgID: {tenant}\r\nContent-Type: application/json\r\n"
        );
        Self { address, head, idle: Mutex::default() }
    }

    /// Sends a request, and fails unless the status is 200.
    pub async fn post(&self, body: &str) -> Result<()> {
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let mut connection = match idle {
            // The server closes connections that have been idle for long.
            Some(idle) if idle.get_ref().try_read(&mut [0]).is_err() => idle,
            _ => BufReader::new(TcpStream::connect(&self.address).await?),
        };
        let request = format!("{}Content-Length: {}\r\n\r\n{body}", self.head, body.len());
        connection.write_all(request.as_bytes()).await?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(connection.read_line(&mut head).await? > 0, "the server closed the connection");
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.with_context(|| format!("no length in {head}"))?.parse()?];
        connection.read_exact(&mut body).await?;
        ensure!(head.starts_with("HTTP/1.1 200"), "{head}{}", String::from_utf8_lossy(&body));
        self.idle.lock().unwrap_or_else(PoisonError::into_inner).push(connection);
        Ok(())
    }
}
