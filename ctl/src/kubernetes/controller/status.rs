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

/// The task that must have succeeded for the controller to be ready.
pub(super) const APPLY: &str = "apply";

#[derive(Default)]
pub(super) struct Status {
    /// The last outcome of each task that has run.
    outcomes: RefCell<BTreeMap<&'static str, Result<(), String>>>,
    pub(super) rollout: RefCell<Rollout>,
}

#[derive(Default)]
pub(super) struct Rollout {
    /// Whether pods may still need a restart, or have not become available after one.
    pub(super) is_pending: bool,
    pub(super) outdated_pods: usize,
    pub(super) blocked_pods: usize,
}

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
            if self.outcomes.borrow_mut().insert(task, outcome.clone()).as_ref() != Some(&outcome) {
                print_stderr(&format!("{task}: {}\n", outcome.err().as_deref().unwrap_or("up to date")));
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Serves `/metrics`, and on all other paths whether the release is complete. Returns only an error.
    pub(super) async fn serve(&self) -> anyhow::Error {
        // The first address is that of both families, where the pod has IPv6.
        let addresses = [std::net::Ipv6Addr::UNSPECIFIED.into(), std::net::Ipv4Addr::UNSPECIFIED.into()];
        let addresses = addresses.map(|address| std::net::SocketAddr::new(address, PORT));
        let listener = match TcpListener::bind(&addresses[..]).await.context("cannot listen for probes") {
            Ok(listener) => listener,
            Err(error) => return error,
        };
        loop {
            match listener.accept().await {
                Ok((stream, _)) => _ = tokio::time::timeout(REQUEST_TIMEOUT, self.respond(stream)).await,
                Err(_) => tokio::time::sleep(REQUEST_TIMEOUT).await,
            }
        }
    }

    async fn respond(&self, mut stream: TcpStream) -> std::io::Result<()> {
        let mut request = Vec::with_capacity(8 << 10);
        while !request.ends_with(b"\r\n\r\n")
            && request.len() < request.capacity()
            && stream.read_buf(&mut request).await? > 0
        {}
        let (status, body) = match self.outcomes.borrow().get(APPLY) {
            _ if request.starts_with(b"GET /metrics") => ("200 OK", self.metrics()),
            _ if self.rollout.borrow().is_pending => {
                ("503 Service Unavailable", "The pods are not up to date: see the log.\n".to_owned())
            }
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
        let mut text = gauge_header("task_failing", "1 if the last run of the task failed.");
        for (task, outcome) in self.outcomes.borrow().iter() {
            text += &format!(
                "saturn_controller_task_failing{{task=\"{task}\"}} {}\n",
                u8::from(outcome.is_err())
            );
        }

        let rollout = self.rollout.borrow();
        for (name, help, value) in [
            ("outdated_pods", "Pods that wait for a restart.", rollout.outdated_pods),
            ("blocked_pods", "Pods that must not be evicted at the moment.", rollout.blocked_pods),
        ] {
            text += &gauge_header(name, help);
            text += &format!("saturn_controller_{name} {value}\n");
        }
        text
    }
}

fn gauge_header(name: &str, help: &str) -> String {
    format!("# HELP saturn_controller_{name} {help}\n# TYPE saturn_controller_{name} gauge\n")
}
