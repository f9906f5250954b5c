//! Tests service discovery against recorded API responses, and against real etcd and ZooKeeper servers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, Result, ensure};
use axum::extract::Query;
use axum::http::Uri;
use axum::{Json, Router};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use saturn_chaos_tests::{Agent, Process, external_binary, free_ports};
use saturn_test_support::conformance;
use serde_json::{Value, json};

use super::{Receiver, STALE, free_address, items, pairs, serve, status_has, target, text, until};

fn dns_name(name: &str) -> Vec<u8> {
    name.split('.').flat_map(|part| [&[part.len() as u8], part.as_bytes()].concat()).collect()
}

fn dns_response(query: &[u8], records: &Value) -> Option<Vec<u8>> {
    let end = 12 + query[12..].iter().position(|byte| *byte == 0)? + 1;
    let kind =
        [(1, "A"), (28, "AAAA"), (33, "SRV")].into_iter().find(|(number, _)| *number == query[end + 1])?.1;
    let is_asked = |key: &str| {
        key.split_once(' ').is_some_and(|(name, of)| of == kind && dns_name(name) == query[12..end])
    };
    let records =
        records.as_object()?.iter().find(|(key, _)| is_asked(key)).map_or(&[][..], |(_, list)| items(list));
    let mut answer =
        [&query[..2], &[0x81, 0x80, 0, 1, 0, records.len() as u8, 0, 0, 0, 0], &query[12..end + 4]].concat();
    for record in records {
        let words: Vec<_> = text(record).split(' ').collect();
        let data = match words[4].parse() {
            Ok(IpAddr::V4(address)) => address.octets().to_vec(),
            Ok(IpAddr::V6(address)) => address.octets().to_vec(),
            Err(_) => {
                [&[0; 4][..], &words[6].parse::<u16>().ok()?.to_be_bytes(), &dns_name(words[7])].concat()
            }
        };
        answer
            .extend([&[0xc0, 12], &query[end..end + 4], &[0, 0, 0, 30, 0, data.len() as u8], &data].concat());
    }
    Some(answer)
}

async fn name_server(records: Value) -> Result<String> {
    let (socket, mut query) = (tokio::net::UdpSocket::bind("127.0.0.1:0").await?, [0; 512]);
    let address = socket.local_addr()?.to_string();
    tokio::spawn(async move {
        while let Ok((len, from)) = socket.recv_from(&mut query).await {
            let _ = socket.send_to(&dns_response(&query[..len], &records).unwrap_or_default(), from).await;
        }
    });
    Ok(address)
}

fn java(class: &str) -> Result<Command> {
    const JAR: &str = "/usr/share/java/zookeeper.jar";
    ensure!(Path::new(JAR).exists(), "{JAR} is missing: run `make system-deps`");
    let mut command = Command::new("java");
    command.args(["-cp", JAR, &format!("org.apache.zookeeper.{class}")]);
    Ok(command)
}

async fn start_zookeeper(dir: &Path) -> Result<(Process, String)> {
    let port = free_ports(1)[0];
    let config = format!(
        "dataDir=zookeeper\nclientPortAddress=127.0.0.1\nclientPort={port}\nadmin.enableServer=false\npreAllocSize=64"
    );
    std::fs::write(dir.join("zoo.cfg"), config)?;
    let process = Process::spawn(
        "zookeeper",
        java("server.ZooKeeperServerMain")?.arg("zoo.cfg").current_dir(dir),
        &dir.join("zoo.log"),
    )?;
    let address = format!("127.0.0.1:{port}");
    until("ZooKeeper serves", async || {
        let mut stream = std::net::TcpStream::connect(&address)?;
        stream.set_read_timeout(Some(std::time::Duration::from_secs(2)))?;
        std::io::Write::write_all(&mut stream, b"srvr")?;
        ensure!(std::io::read_to_string(stream)?.contains("standalone"));
        Ok(())
    })
    .await?;
    Ok((process, address))
}

fn create_nodes(server: &str, nodes: &Value) -> Result<()> {
    let (script, mut all) = (tempfile::NamedTempFile::new()?, BTreeMap::new());
    for (path, member) in nodes.as_object().context("nodes")? {
        all.extend(
            path.match_indices('/')
                .skip(1)
                .map(|(at, _)| (&path[..at], String::new()))
                .chain([(&path[..], format!("'{member}'"))]),
        );
    }
    std::fs::write(
        &script,
        all.iter().map(|(path, data)| format!("create {path} {data}\n")).collect::<String>(),
    )?;
    let output = java("ZooKeeperMain")?.args(["-server", server]).stdin(script.reopen()?).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Compares two targets. Some cases were recorded from vmagent, which has fewer discovery labels than
/// Prometheus and adds a default port.
fn is_same(ours: &Value, theirs: &Value) -> bool {
    let has_no_port = !text(&theirs["discovered"]["__address__"]).contains(':');
    let labels = pairs(&theirs["labels"])
        .map(|(name, value)| (name, value.strip_suffix(":80").filter(|_| has_no_port).unwrap_or(value)));
    ours["labels"] == labels.chain([("job", "j")]).collect::<Value>()
        && pairs(&theirs["discovered"]).all(|(name, value)| text(&ours["discovered"][name]) == value)
}

/// The first list returns pod a. Its watch adds b, and then ends with "gone". The second list returns b and
/// c.
#[tokio::test]
async fn annotated_pods_of_the_own_node_are_followed_through_watches_that_expire() -> Result<()> {
    let (receiver, address, phase) =
        (Receiver::start().await?, target().await?, Arc::new(AtomicUsize::new(0)));
    let (now, port) = (Arc::clone(&phase), address.rsplit(':').next().map(str::to_owned));
    let pods = async move |Query(query): Query<Value>| {
        assert_eq!(query["fieldSelector"], "spec.nodeName=n1");
        let pod = |name: &str| {
            let annotations =
                json!({"prometheus.io/scrape": (name != "quiet").to_string(), "prometheus.io/port": port});
            let metadata = json!({"name": name, "resourceVersion": "2", "annotations": annotations});
            json!({"metadata": metadata, "spec": {"containers": [{}, {}]}, "status": {"phase": "Running", "podIP": "127.0.0.1"}})
        };
        let answer =
            match (query.get("watch").map(|_| text(&query["resourceVersion"])), now.load(Ordering::SeqCst)) {
                (None, 0) => json!({"metadata": {"resourceVersion": "1"}, "items": [pod("a"), pod("quiet")]}),
                (None, _) => json!({"metadata": {"resourceVersion": "3"}, "items": [pod("b"), pod("c")]}),
                (Some("1"), _) => json!({"type": "ADDED", "object": pod("b")}),
                (Some("2"), 1) => json!({"type": "ERROR", "object": {"code": 410}}),
                _ => return String::new(),
            };
        format!("{answer}\n")
    };
    let mut job: Value = serde_saphyr::from_str(&std::fs::read_to_string("../agent/src/config/pods.yml")?)?;
    job["kubernetes_sd_configs"][0]["api_server"] =
        format!("http://{}", serve(Router::new().route("/api/v1/pods", axum::routing::get(pods))).await?)
            .into();
    let mut config = receiver.config(json!([job]));
    config["agent"]["instance"] = "h".into();
    let mut agent = Agent::new(config)?;
    agent.restart_as(agent.command().env("NODE_NAME", "n1"))?;
    let instance = address.to_string().replace("127.0.0.1", "h");
    let up = |pod: &str| format!(r#"up{{instance="{instance}", job="kubernetes-pods", pod="{pod}"}}"#);
    receiver.ends_with(&up("a"), 1.0).await.and(receiver.ends_with(&up("b"), 1.0).await)?;
    phase.store(1, Ordering::SeqCst);
    receiver.ends_with(&up("a"), STALE).await.and(receiver.ends_with(&up("c"), 1.0).await)?;
    ensure!(receiver.samples_of(&up("quiet")).is_empty());
    Ok(())
}

mod system {
    use super::*;

    #[tokio::test]
    async fn conformance_discovered_targets_match_prometheus_and_vmagent() -> Result<()> {
        let (all, agent) = (conformance::json("agent/discovery_cases.json"), Agent::new(json!({}))?);
        let ((_zookeeper, zookeeper), dns) =
            (start_zookeeper(agent.dir()).await?, name_server(all["answers"]["dns"].clone()).await?);
        create_nodes(&zookeeper, &all["zookeeper"])?;
        pairs(&all["files"])
            .try_for_each(|(name, content)| std::fs::write(agent.dir().join(name), content))?;
        let mut cases = all["cases"]
            .to_string()
            .replace("ZOOKEEPER", &zookeeper)
            .replace("[{names:", &format!("[{{nameservers: ['{dns}'], names:"));
        for port in [8001, 8080, 8500] {
            let answers = all["answers"].clone();
            let answer = async move |uri: Uri| Json(answers[format!("{port}{}", uri.path())].clone());
            cases =
                cases.replace(&format!("127.0.0.1:{port}"), &serve(Router::new().fallback(answer)).await?);
        }
        conformance::assert_compared(items(&all["cases"]).len(), 15);
        for case in serde_json::from_str::<Vec<Value>>(&cases)? {
            agent.configure(json!({"scrape_configs": [serde_saphyr::from_str::<Value>(&format!("job_name: j\n{}", text(&case["config"])))?]}))?;
            let (ours, theirs): (Value, _) =
                (serde_json::from_str(&agent.output(&["targets"]).await?)?, items(&case["targets"]));
            let missing = theirs.iter().find(|theirs| !items(&ours).iter().any(|ours| is_same(ours, theirs)));
            ensure!(
                missing.is_none() && items(&ours).len() == theirs.len(),
                "{}: {missing:#?} is not in {ours:#}",
                case["name"]
            );
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn etcd_and_zookeeper_changes_are_followed_and_outages_keep_targets() -> Result<()> {
        let (receiver, address, dir) = (Receiver::start().await?, target().await?, tempfile::tempdir()?);
        let ([url, peers], (mut zookeeper, server)) =
            ([(); 2].map(|()| format!("http://{}", free_address())), start_zookeeper(dir.path()).await?);
        let mut command = Command::new(external_binary("etcd", "etcd-server")?);
        command
            .args([
                "--listen-client-urls",
                &url,
                "--advertise-client-urls",
                &url,
                "--listen-peer-urls",
                &peers,
            ])
            .current_dir(&dir);
        let mut etcd = Process::spawn("etcd", &mut command, &dir.path().join("etcd.log"))?;
        let put = async |key: &str| {
            let group = json!({"targets": [address], "labels": {"instance": key}}).to_string();
            let pair = json!({"key": BASE64_STANDARD.encode(key), "value": BASE64_STANDARD.encode(group)});
            anyhow::Ok(
                _ = reqwest::Client::new()
                    .post(format!("{url}/v3/kv/put"))
                    .json(&pair)
                    .send()
                    .await?
                    .error_for_status()?,
            )
        };
        until("etcd serves", async || put("/other/a").await.and(put("/web/a").await)).await?;
        let job = json!({"job_name": "j", "etcd_sd_configs": [{"endpoints": [url], "prefix": "/web/"}], "nerve_sd_configs": [{"servers": [server], "paths": ["/web"]}]});
        let agent = Agent::start(receiver.config(json!([job])))?;
        status_has(&agent, "1 up").await?;
        put("/web/b").await?;
        create_nodes(&server, &json!({"/web/a": {"host": "127.0.0.1", "port": address.rsplit(':').next()}}))?;
        status_has(&agent, "3 up").await?;
        etcd.kill9().and(zookeeper.kill9())?;
        for words in ["etcd_sd_configs[0] of job j", "nerve_sd_configs[0] of job j", "3 up"] {
            status_has(&agent, words).await?;
        }
        Ok(())
    }

    /// The `discover` command probes every port, so the test runs it in a private network.
    #[tokio::test]
    async fn discover_makes_jobs_of_local_ports_and_relabel_explains_them() -> Result<()> {
        let agent = Agent::new(json!({"agent": {"instance": "h"}}))?;
        let script = r#"ip link set lo up
        prometheus-node-exporter --web.listen-address=:9100 2>/dev/null &
        python3 -m http.server --bind 127.0.0.1 9101 >/dev/null 2>&1 &
        until curl -sf --noproxy '*' 127.0.0.1:9100 && curl -sf --noproxy '*' 127.0.0.1:9101; do sleep 0.1; done >/dev/null
        "$0" "$@" discover"#;
        let (inner, mut command) = (agent.command(), Command::new("timeout"));
        command.args([
            "-sKILL",
            "60",
            "unshare",
            "--net",
            "--pid",
            "--kill-child",
            "--mount-proc",
            "sh",
            "-ec",
            script,
        ]);
        let output = command.arg(inner.get_program()).args(inner.get_args()).output()?;
        let mut config: Value = serde_saphyr::from_str(str::from_utf8(&output.stdout)?)?;
        let job = json!({"job_name": "prometheus-node", "static_configs": [{"targets": ["127.0.0.1:9100"], "labels": {"instance": "h:9100"}}]});
        ensure!(config == json!({"scrape_configs": [job]}), "{output:?}");
        config["scrape_configs"][0]["relabel_configs"] = json!([{"source_labels": ["instance"], "regex": "(.*):.*", "target_label": "host"}, {"action": "drop"}]);
        agent.configure(config)?;
        let said = agent.output(&["relabel", "--explain"]).await?;
        ensure!(said.ends_with("  rule 1: sets host=\"h\"\n  rule 2: drops it\n"), "{said}");
        Ok(())
    }
}
