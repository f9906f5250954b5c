//! Alertmanager and Saturn deliver to the same SMTP servers, and authenticate in the same way.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use saturn_chaos_tests::{Alertmanager, Cluster, Endpoint, LogTolerance, eventually};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufStream};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::alerting::configure;
use crate::alerting::mock_services::{listen, self_signed};

struct MailServer {
    extension: &'static str,
    tls: TlsAcceptor,
    connections: AtomicUsize,
    /// For each email: whether it came over TLS, and the lines with its credentials and its subject.
    received: Mutex<Vec<(bool, String)>>,
}

impl MailServer {
    async fn serve(self: Arc<Self>, mut stream: TcpStream) -> Result<()> {
        let is_early = self.connections.fetch_add(1, Ordering::Relaxed) < 2;
        match self.extension {
            "X-BUSY" if is_early => return Ok(stream.write_all(b"421 too many connections\r\n").await?),
            "X-SLOW" => tokio::time::sleep(Duration::from_secs(3)).await,
            _ => {}
        }
        stream.write_all(b"220 ready\r\n").await?;
        self.converse(BufStream::new(&mut stream), false).await?;
        self.converse(BufStream::new(self.tls.accept(stream).await?), true).await
    }

    /// Returns when the client starts TLS, and fails when it leaves.
    async fn converse(
        &self,
        mut stream: BufStream<impl AsyncRead + AsyncWrite + Unpin>,
        is_encrypted: bool,
    ) -> Result<()> {
        let (mut kept, mut replies, mut is_in_message) = (String::new(), Vec::new(), false);
        let greeting = format!("250-hello\r\n250 {}", self.extension);
        loop {
            let mut line = String::new();
            ensure!(stream.read_line(&mut line).await? > 0, "closed");
            match line.trim() {
                "AUTH LOGIN" => replies = vec!["235 ok", "334 UGFzc3dvcmQ6", "334 VXNlcm5hbWU6"],
                "AUTH CRAM-MD5" => replies = vec!["235 ok", "334 Y2hhbGxlbmdl"],
                command if command.starts_with("AUTH") => replies = vec!["235 ok"],
                "." => self.received.lock().push((is_encrypted, kept.clone())),
                _ => {}
            }
            if !replies.is_empty() || line.starts_with("Subject") {
                kept += line.trim();
            }
            let reply = match line.trim() {
                "." => "250 queued",
                _ if is_in_message => continue,
                "DATA" => "354 continue",
                "STARTTLS" => "220 continue",
                "QUIT" => "221 bye",
                command if command.starts_with("EHLO") => &greeting,
                _ => replies.pop().unwrap_or("250 ok"),
            };
            is_in_message = reply.starts_with("354");
            stream.write_all(format!("{reply}\r\n").as_bytes()).await?;
            stream.flush().await?;
            if reply.starts_with("220") {
                return Ok(());
            }
        }
    }
}

#[tokio::test]
async fn alertmanager_and_saturn_deliver_the_same_emails() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let (mut servers, mut emails) = (Vec::new(), Vec::new());
    let plain = ["8BITMIME", "STARTTLS", "AUTH PLAIN", "AUTH LOGIN", "AUTH CRAM-MD5", "X-BUSY", "X-SLOW"];
    for (extension, needs_tls) in
        plain.map(|extension| (extension, false)).into_iter().chain([("STARTTLS", true)])
    {
        let server = Arc::new(MailServer {
            extension,
            tls: self_signed()?.0,
            connections: 0.into(),
            received: Mutex::default(),
        });
        servers.push(Arc::clone(&server));
        emails.push(json!({
            "smarthost": listen(move |stream| Arc::clone(&server).serve(stream)).await?,
            "from": "alerts@example.com", "to": "ops@example.com",
            "require_tls": needs_tls, "tls_config": {"insecure_skip_verify": needs_tls},
            "auth_username": "user", "auth_password": "password", "auth_secret": "secret", "auth_identity": "role",
        }));
    }
    let config = json!({"route": {"receiver": "r", "group_wait": "0s"}, "receivers": [{"name": "r", "email_configs": emails}]}).to_string();
    let alertmanager = Alertmanager::start(cluster.dir(), &config).await?;
    configure(&cluster.endpoint(0, "team"), &config).await?;
    for sender in
        [cluster.endpoint(0, "team"), Endpoint::plain(&format!("http://{}", alertmanager.address()))]
    {
        sender
            .post_json("/api/v2/alerts", &json!([{"labels": {"alertname": "Down"}}]))
            .await?
            .check(200, "")?;
    }
    for server in servers {
        eventually(server.extension, Duration::from_secs(30), async || {
            let received = server.received.lock();
            ensure!(
                matches!(&received[..], [one, other] if one == other && one.1.contains("Down")),
                "{received:?}"
            );
            Ok(Some(()))
        })
        .await?;
    }
    cluster.finish().await
}
