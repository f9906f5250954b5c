//! The outcomes of the controller's tasks, for the log, the readiness probe and `/metrics`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::terminal::output::print_stderr;

const PORT: u16 = 9091;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The last outcome of each task that has run.
#[derive(Default)]
pub(super) struct Status(RefCell<BTreeMap<&'static str, Result<(), String>>>);

impl Status {
    /// Runs a task forever, and logs its errors when they change.
    pub(super) async fn repeat(
        &self,
        task: &'static str,
        pause: Duration,
        mut run: impl AsyncFnMut() -> anyhow::Result<()>,
    ) {
        loop {
            let outcome = run().await.map_err(|error| format!("{error:#}"));
            if self.0.borrow_mut().insert(task, outcome.clone()).as_ref() != Some(&outcome) {
                print_stderr(&format!("{task}: {}\n", outcome.err().as_deref().unwrap_or("up to date")));
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Serves `/metrics`, and on all other paths whether `task` has succeeded. Returns only an error.
    pub(super) async fn serve(&self, task: &str) -> anyhow::Error {
        // The first address is that of both families, where the pod has IPv6.
        let addresses = [std::net::Ipv6Addr::UNSPECIFIED.into(), std::net::Ipv4Addr::UNSPECIFIED.into()];
        let addresses = addresses.map(|address| std::net::SocketAddr::new(address, PORT));
        let listener = match TcpListener::bind(&addresses[..]).await.context("cannot listen for probes") {
            Ok(listener) => listener,
            Err(error) => return error,
        };
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    _ = tokio::time::timeout(REQUEST_TIMEOUT, self.respond(stream, task)).await
                }
                Err(_) => tokio::time::sleep(REQUEST_TIMEOUT).await,
            }
        }
    }

    async fn respond(&self, mut stream: TcpStream, task: &str) -> std::io::Result<()> {
        let mut request = Vec::with_capacity(8 << 10);
        while !request.ends_with(b"\r\n\r\n")
            && request.len() < request.capacity()
            && stream.read_buf(&mut request).await? > 0
        {}
        let (status, body) = match self.0.borrow().get(task) {
            _ if request.starts_with(b"GET /metrics") => ("200 OK", self.metrics()),
            Some(Ok(())) => ("200 OK", "The declarations are applied.\n".to_owned()),
            _ => ("503 Service Unavailable", "The declarations are not applied: see the log.\n".to_owned()),
        };
        let head = "Content-Type: text/plain; version=0.0.4\r\nConnection: close";
        stream
            .write_all(
                format!("HTTP/1.1 {status}\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                    .as_bytes(),
            )
            .await
    }

    fn metrics(&self) -> String {
        let name = "saturn_controller_task_failing";
        let head = format!("# HELP {name} 1 if the last run of the task failed.\n# TYPE {name} gauge\n");
        let line = |(task, outcome): (&&str, &Result<(), String>)| {
            format!("{name}{{task=\"{task}\"}} {}\n", u8::from(outcome.is_err()))
        };
        head + &self.0.borrow().iter().map(line).collect::<String>()
    }
}
