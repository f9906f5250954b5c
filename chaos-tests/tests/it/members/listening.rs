//! Tests nodes that listen on all interfaces, and the graceful shutdown that first directs clients elsewhere.

use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::{
    Agent, Cluster, ClusterOptions, Endpoint, LogTolerance, Process, SaturnBinaries, Signal, eventually,
    free_ports,
};
use serde_json::json;

const LIMIT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn nodes_that_listen_on_all_interfaces_find_each_other_by_name() -> Result<()> {
    let extra_args = vec!["--http.allow-anonymous".to_owned()];
    let options = ClusterOptions { nodes: 3, with_secret: true, extra_args, ..ClusterOptions::default() };
    let mut cluster = Cluster::new(options)?;
    // The nodes log a warning that unauthenticated clients are allowed.
    cluster.tolerate(LogTolerance::Warnings);
    let join = cluster.join_list().replace("127.0.0.1", "localhost");
    for (index, gossip) in join.split(',').enumerate() {
        let port =
            |address: &str| address.rsplit_once(':').map(|(_, port)| port.to_owned()).context("no port");
        let (http, grpc) = (port(&cluster.url(index))?, free_ports(1)[0]);
        cluster.add_arg(index, format!("--http.listen=:{http}"));
        cluster.add_arg(index, format!("--grpc.listen=0.0.0.0:{grpc}"));
        cluster.add_arg(index, format!("--gossip.listen=:{}", port(gossip)?));
        cluster.add_arg(index, format!("--cluster.join={join}"));
    }
    cluster.add_arg(2, "--cluster.advertise=127.0.0.7".to_owned());
    for index in 0..3 {
        cluster.spawn(index)?;
    }
    cluster.wait_ready().await?;
    let ring = cluster.saturnctl(0, &["ring", "status"])?;
    let line = |id: &str| ring.lines().find(|line| line.starts_with(id)).context(ring.clone());
    ensure!(line("node-1")?.contains("127.0.0.1:") && line("node-3")?.contains("127.0.0.7:"), "{ring}");
    cluster.finish().await
}

#[tokio::test]
async fn a_port_without_a_host_serves_both_ip_families() -> Result<()> {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        eprintln!("SKIPPED: this host has no IPv6");
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let [http, otlp, statsd, status, gateway, only_ipv4] = free_ports(6)[..] else { bail!("too few ports") };

    let sources = dir.path().join("sources.yml");
    let listener = json!({"protocol": "statsd", "address": format!(":{statsd}"), "tenant": "t"});
    let addresses = [format!(":{otlp}"), format!("0.0.0.0:{only_ipv4}")];
    std::fs::write(&sources, json!({"otlp": addresses, "listeners": [listener]}).to_string())?;
    let mut command = Command::new(&SaturnBinaries::locate().saturn);
    command.arg("--data-dir").arg(dir.path().join("data")).arg("--sources.file").arg(&sources);
    command.arg(format!("--http.listen=:{http}")).arg("--listen.ipv6");
    for (flag, port) in ["grpc", "gossip"].into_iter().zip(free_ports(2)) {
        command.arg(format!("--{flag}.listen=127.0.0.1:{port}"));
    }
    let _node = Process::spawn("saturn", &mut command, &dir.path().join("log"))?;
    let _agent = Agent::start(json!({"agent": {
        "endpoints": ["http://127.0.0.1:1"],
        "listen": format!(":{status}"),
        "gateway": {"listen": format!(":{gateway}")},
    }}))?;

    for port in [http, otlp, statsd, status, gateway] {
        for host in ["127.0.0.1", "::1"] {
            let connect = async || Ok(Some(TcpStream::connect((host, port))?));
            eventually(&format!("{host} accepts connections on port {port}"), LIMIT, connect).await?;
        }
    }
    ensure!(
        TcpStream::connect(("127.0.0.1", only_ipv4)).is_ok()
            && TcpStream::connect(("::1", only_ipv4)).is_err()
    );
    Ok(())
}

/// Receives the node's next notification to its service manager.
fn receive_notification(socket: &UnixDatagram) -> Result<String> {
    let mut text = [0; 1000];
    let length = socket.recv(&mut text)?;
    Ok(String::from_utf8_lossy(&text[..length]).trim().to_owned())
}

#[tokio::test]
async fn single_node_generates_a_secret_and_drains_clients_before_it_stops() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (manager, data) = (dir.path().join("notify"), dir.path().join("data"));
    let socket = UnixDatagram::bind(&manager)?;
    socket.set_read_timeout(Some(LIMIT))?;
    let binaries = SaturnBinaries::locate();
    let ports = free_ports(3);
    let url = format!("http://127.0.0.1:{}", ports[0]);
    let mut command = Command::new(&binaries.saturn);
    command
        .env("NOTIFY_SOCKET", &manager)
        .arg(format!("--data-dir={}", data.display()))
        .arg(format!("--http.listen=:{}", ports[0]))
        .arg(format!("--grpc.listen=:{}", ports[1]))
        .arg(format!("--gossip.listen=:{}", ports[2]))
        .arg("--shutdown.delay=1h");
    let mut node = Process::spawn("saturn", &mut command, &dir.path().join("log"))?;
    ensure!(receive_notification(&socket)? == "READY=1");
    let stranger = Endpoint::plain(&url);
    ensure!(stranger.get("/-/ready", &[]).await?.status == 200);
    ensure!(stranger.get("/api/v1/query", &[("query", "1")]).await?.status == 401);

    let created = Command::new(&binaries.saturnctl)
        .args(["--address", &url, "--secret-file"])
        .arg(data.join("cluster-secret"))
        .args(["key", "create", "a test", "--scope", "read", "--all-tenants"])
        .output()?;
    ensure!(created.status.success(), "{created:?}");
    let key = String::from_utf8(created.stdout)?.trim().to_owned();

    node.signal(Signal::Terminate)?;
    ensure!(receive_notification(&socket)? == "STOPPING=1");
    eventually("load balancers are told", LIMIT, async || {
        let ready = stranger.get("/-/ready", &[]).await?;
        Ok((ready.status == 503 && ready.text.contains("this node is stopping")).then_some(()))
    })
    .await?;
    let query = reqwest::Client::new().get(format!("{url}/api/v1/query?query=1")).bearer_auth(key);
    ensure!(query.send().await?.status() == 200, "it still answers");
    node.signal(Signal::Terminate)?;
    let status = node.wait_end(LIMIT).await?;
    ensure!(status.success(), "{status}: {}", node.log_text());
    Ok(())
}
