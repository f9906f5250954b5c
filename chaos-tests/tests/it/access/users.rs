//! Tests basic authentication and client certificates on the HTTP API.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use reqwest::{Certificate, Client, ClientBuilder, Identity, RequestBuilder, StatusCode};
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, Prometheus, PrometheusOptions, eventually};

pub(super) const LIMIT: Duration = Duration::from_secs(30);
/// Minimum bcrypt cost, which keeps the tests fast.
const COST: u32 = 4;

pub(crate) type Authority = CertifiedIssuer<'static, KeyPair>;

pub(crate) fn authority() -> Result<Authority> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ok(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?)
}

/// Returns a certificate for a name, and its private key.
pub(crate) fn certificate(name: &str, authority: &Authority) -> Result<[String; 2]> {
    let key = KeyPair::generate()?;
    let certificate = CertificateParams::new([name.to_owned()])?.signed_by(&key, authority)?;
    Ok([certificate.pem(), key.serialize_pem()])
}

/// A node with TLS, and the authority that signed its certificate.
pub(super) struct Node {
    pub(super) cluster: Cluster,
    pub(super) dir: PathBuf,
    pub(super) authority: Authority,
}

impl Node {
    /// Starts a node. `settings` is appended to the web configuration file, after the server certificate.
    pub(super) async fn start(settings: &str) -> Result<Self> {
        Self::start_with(settings, ClusterOptions::default()).await
    }

    pub(super) async fn start_with(settings: &str, mut options: ClusterOptions) -> Result<Self> {
        let dir = tempfile::tempdir()?.keep();
        let authority = authority()?;
        std::fs::write(dir.join("ca.pem"), authority.pem())?;
        let file = format!("--web.config.file={}", dir.join("web.yml").display());
        options.extra_args.push(file);
        options.nodes = 1;
        let mut node = Self { cluster: Cluster::new(options)?, dir, authority };
        let [certificate, key] = certificate("127.0.0.1", &node.authority)?;
        std::fs::write(node.dir.join("server.pem"), certificate)?;
        std::fs::write(node.dir.join("server.key"), key)?;
        node.configure(settings)?;
        node.cluster.spawn(0)?;
        Ok(node)
    }

    pub(super) fn configure(&self, settings: &str) -> Result<()> {
        let text = format!("tls_server_config:\n  cert_file: server.pem\n  key_file: server.key\n{settings}");
        Ok(std::fs::write(self.dir.join("web.yml"), text)?)
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.cluster.http_address(0))
    }

    /// Returns a builder for a client that trusts the node's certificate.
    pub(super) fn builder(&self) -> Result<ClientBuilder> {
        let authority = Certificate::from_pem(self.authority.pem().as_bytes())?;
        Ok(Client::builder().no_proxy().tls_certs_only([authority]))
    }

    pub(super) fn client(&self, certificate: Option<[String; 2]>) -> Result<Client> {
        let builder = self.builder()?;
        Ok(match certificate {
            Some(certificate) => {
                builder.identity(Identity::from_pem(certificate.concat().as_bytes())?).build()?
            }
            None => builder.build()?,
        })
    }

    pub(super) async fn finish(self) -> Result<()> {
        self.cluster.finish().await?;
        Ok(std::fs::remove_dir_all(self.dir)?)
    }
}

pub(super) async fn status(request: RequestBuilder) -> Result<StatusCode> {
    Ok(request.send().await?.status())
}

fn user(password: &str) -> Result<String> {
    Ok(format!("basic_auth_users:\n  ann: {}\n", bcrypt::hash(password, COST)?))
}

async fn check_only_web_ui_is_public(node: &Node, client: &Client) -> Result<()> {
    // The web UI holds no data, and prompts for the password itself.
    ensure!(status(client.get(node.url("/"))).await? == 200);
    for path in [
        "/metrics",
        "/api/v1/query?query=up",
        "/t/demo/api/v1/labels",
        "/api/v1/status/config",
        "/api/v1/dashboards",
    ] {
        let request = || client.get(node.url(path));
        ensure!(status(request()).await? == 401, "{path} is open");
        ensure!(status(request().basic_auth("ann", Some("wrong"))).await? == 401, "{path} is open");
        ensure!(status(request().basic_auth("ann", Some("correct horse"))).await? == 200, "{path} is closed");
    }
    Ok(())
}

#[tokio::test]
async fn client_certificate_is_required_if_configured() -> Result<()> {
    let settings = "  client_auth_type: RequireAndVerifyClientCert\n  client_ca_file: ca.pem\n  \
                    client_allowed_sans: [sender.example]\n";
    let node = Node::start(settings).await?;
    let sender = node.client(Some(certificate("sender.example", &node.authority)?))?;
    eventually("the node is ready", LIMIT, async || {
        Ok((status(sender.get(node.url("/-/ready"))).await? == 200).then_some(()))
    })
    .await?;
    for (who, client) in [
        ("without a certificate", node.client(None)?),
        ("with another name", node.client(Some(certificate("other.example", &node.authority)?))?),
        ("of another authority", node.client(Some(certificate("sender.example", &authority()?)?))?),
    ] {
        ensure!(status(client.get(node.url("/-/healthy"))).await.is_err(), "a client {who} comes in");
    }
    node.finish().await
}

pub(super) fn saturnctl(node: &Node, args: &[&str]) -> Result<String> {
    let file = |name: &str| node.dir.join(name);
    let [password, authority]: [PathBuf; 2] = [file("password"), file("ca.pem")];
    let mut command = Command::new(&node.cluster.binaries().saturnctl);
    command.args(["--address", &node.url(""), "--user", "ann"]);
    command
        .arg("--password-file")
        .arg::<&Path>(&password)
        .arg("--ca-file")
        .arg::<&Path>(&authority)
        .args(args);
    let output = command.output().context("saturnctl")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

#[tokio::test]
async fn other_servers_take_their_own_ca() -> Result<()> {
    let node = Node::start("").await?;
    let client = node.client(None)?;
    eventually("the node is ready", LIMIT, async || {
        Ok((status(client.get(node.url("/-/ready"))).await? == 200).then_some(()))
    })
    .await?;

    let url = node.url("");
    let authority = node.dir.join("ca.pem").display().to_string();
    let queries = node.dir.join("queries.json");
    std::fs::write(&queries, r#"[{"expr": "vector(1)"}]"#)?;
    let run = |args: &[&str]| {
        let mut command = Command::new(&node.cluster.binaries().saturnctl);
        command.args(["--address", &url, "--ca-file", &authority]).args(args).output()
    };
    for (command, flag) in [
        (&["import", "prometheus", &url, "--last=1m"][..], "--source-ca-file"),
        (
            &["promql", "diff", "--reference", &url, "--queries", &queries.display().to_string()],
            "--reference-ca-file",
        ),
    ] {
        let output = run(command)?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(!output.status.success() && text.contains(flag), "{text}");

        let output = run(&[command, &[flag, &authority]].concat())?;
        ensure!(output.status.success(), "{output:?}");
    }
    node.finish().await
}

#[tokio::test]
async fn saturnctl_waits_for_a_slow_tls_handshake() -> Result<()> {
    let node = Node::start("").await?;
    let client = node.client(None)?;
    eventually("the node is ready", LIMIT, async || {
        Ok((status(client.get(node.url("/-/ready"))).await? == 200).then_some(()))
    })
    .await?;

    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let (address, target) = (proxy.local_addr()?, node.cluster.http_address(0).to_string());
    tokio::spawn(async move {
        let (mut client, _) = proxy.accept().await?;
        tokio::time::sleep(Duration::from_millis(3200)).await;
        let mut server = tokio::net::TcpStream::connect(target).await?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await
    });
    let mut command = tokio::process::Command::new(&node.cluster.binaries().saturnctl);
    command.args(["--address", &format!("https://{address}"), "--ca-file"]).arg(node.dir.join("ca.pem"));
    let output = command.args(["query", "instant", "1"]).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    node.finish().await
}

mod system {
    use super::*;

    #[tokio::test]
    async fn prometheus_writes_over_tls_and_reads_need_a_password() -> Result<()> {
        let mut node = Node::start(&user("correct horse")?).await?;
        let client = node.client(None)?;
        // Load balancers have no password.
        eventually("the node is ready", LIMIT, async || {
            Ok((status(client.get(node.url("/-/ready"))).await? == 200).then_some(()))
        })
        .await?;

        check_only_web_ui_is_public(&node, &client).await?;
        ensure!(status(client.post(node.url("/api/v1/write"))).await? == 401);
        let metrics = client
            .get(node.url("/metrics"))
            .basic_auth("ann", Some("correct horse"))
            .send()
            .await?
            .text()
            .await?;
        let expiry = metrics
            .lines()
            .find_map(|line| line.strip_prefix("saturn_web_certificate_expiry_timestamp_seconds "));
        ensure!(expiry.context("no expiry")?.parse::<f64>()? > 1.8e9, "{expiry:?}");
        let reply = client
            .post(node.url("/api/v1/admin/repair"))
            .basic_auth("ann", Some("correct horse"))
            .send()
            .await?;
        ensure!(
            reply.status() == 200,
            "without a secret, the users operate the cluster: {}",
            reply.text().await?
        );
        let plain = reqwest::get(format!("http://{}/metrics", node.cluster.http_address(0))).await?;
        ensure!(plain.status() == 400 && plain.text().await?.contains("HTTP request to an HTTPS server"));
        let write =
            reqwest::Client::new().post(format!("http://{}/api/v1/write", node.cluster.http_address(0)));
        ensure!(write.send().await?.status() == 503, "a sender must retry");

        let settings = format!(
            "basic_auth: {{username: ann, password: correct horse}}\ntls_config: {{ca_file: {}}}",
            node.dir.join("ca.pem").display()
        );
        let options = PrometheusOptions {
            remote_write: vec![node.url("/t/demo/api/v1/write")],
            remote_write_settings: settings,
            ..PrometheusOptions::default()
        };
        let prometheus = Prometheus::start(node.cluster.dir(), &options).await?;
        std::fs::write(node.dir.join("password"), "correct horse\n")?;
        eventually("its samples are there", LIMIT, async || {
            let text = saturnctl(&node, &["query", "instant", "--tenant", "demo", "prometheus_build_info"])?;
            Ok(text.contains("prometheus_build_info{").then_some(()))
        })
        .await?;
        drop(prometheus);

        // The old password stops working without a restart. An invalid file changes nothing.
        node.configure(&user("battery staple")?)?;
        let page = node.url("/metrics");
        let is_good = async |password| {
            anyhow::Ok(status(client.get(&page).basic_auth("ann", Some(password))).await? == 200)
        };
        eventually("the new password counts", LIMIT, async || {
            Ok((is_good("battery staple").await?).then_some(()))
        })
        .await?;
        ensure!(!is_good("correct horse").await?, "the old password still counts");
        let refused =
            saturnctl(&node, &["ring", "status"]).expect_err("the file has the old password").to_string();
        ensure!(refused.contains("--user and --password-file"), "{refused}");
        node.cluster.tolerate(LogTolerance::Errors);
        let says = async |expected: &str| {
            eventually(expected, LIMIT, async || {
                let metrics = client.get(node.url("/metrics")).basic_auth("ann", Some("battery staple"));
                Ok(metrics.send().await?.text().await?.contains(expected).then_some(()))
            })
            .await
        };
        for broken in ["basic_auth_users: {ann: plain}\n", ""] {
            node.configure(broken)?;
            says("saturn_web_config_valid 0").await?;
            ensure!(
                !is_good("correct horse").await? && status(client.get(node.url("/metrics"))).await? == 401
            );
            node.configure(&user("battery staple")?)?;
            says("saturn_web_config_valid 1").await?;
        }
        node.finish().await
    }
}
