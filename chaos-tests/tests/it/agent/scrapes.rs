//! Tests scraping: cases recorded from Prometheus, target churn, agent groups and credentials.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, Response, Uri};
use axum::routing::{get, post};
use parking_lot::Mutex;
use saturn_chaos_tests::{Agent, Process, SaturnBinaries, Signal, external_binary, now_ms};
use saturn_formats::decoders::{Point, PointValue as Sample};
use saturn_model::Labels;
use saturn_test_support::conformance;
use serde_json::{Value, json};

use super::{Receiver, STALE, free_address, items, pairs, serve, status_has, target, text, until};

/// The headers of all received requests by path. The query string is stored as `:query`.
type Requests = Arc<Mutex<BTreeMap<String, Vec<Value>>>>;

async fn play(response: &Value, now: i64) -> Result<Response<Body>> {
    tokio::time::sleep(Duration::from_millis(response["delay_ms"].as_u64().unwrap_or_default())).await;
    let head = Response::builder().status(response["status"].as_u64().unwrap_or(200) as u16);
    let head = pairs(&response["headers"]).fold(head, |head, (name, value)| head.header(name, value));
    let body = text(&response["body"]).replace("NOW", &now.to_string());
    Ok(if response["close"] == true {
        head.body(Body::from_stream(tokio_stream::once(Err::<String, _>("closed"))))?
    } else if response["gzip"] == true {
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), Default::default());
        packed.write_all(body.as_bytes())?;
        head.header("content-encoding", "gzip").body(packed.finish()?.into())?
    } else {
        head.body(body.into())?
    })
}

/// Serves each case's responses in order under the case's name, and then repeats the last response.
async fn recorded_targets(cases: Arc<Value>, requests: Requests, now: i64) -> Result<String> {
    let respond = async move |uri: Uri, headers: HeaderMap| {
        let mut request: Value =
            headers.iter().map(|(name, value)| (name.as_str(), value.to_str().ok())).collect();
        request[":query"] = uri.query().into();
        let name = &uri.path()[1..];
        requests.lock().entry(name.to_owned()).or_default().push(request);
        let count = requests.lock()[name].len();
        let responses =
            items(&items(&cases).iter().find(|case| case["name"] == name).expect("known")["responses"]);
        play(&responses[count.min(responses.len()) - 1], now).await.expect("valid")
    };
    serve(Router::new().fallback(respond)).await
}

fn job_of(case: &Value, address: &str) -> Result<Value> {
    let labels: Value = pairs(&case["target_labels"]).chain([("instance", "i1")]).collect();
    let mut job = json!({
        "job_name": case["name"], "metrics_path": format!("/{}", text(&case["name"])), "scrape_interval": "1s", "scrape_timeout": "500ms",
        "static_configs": [{"targets": [address], "labels": labels}],
    });
    let more: BTreeMap<String, Value> = serde_saphyr::from_str(case["config"].as_str().unwrap_or("{}"))?;
    more.into_iter().for_each(|(key, value)| job[key] = value);
    Ok(job)
}

/// Converts a sample to the format of the recordings. Histogram buckets are compared by the exposition
/// parser's tests.
fn to_recorded_format((labels, point): &(Labels, Point), now: i64) -> Value {
    let mut sample = json!({"labels": labels.iter().collect::<Value>()});
    match &point.value {
        Some(Sample::Histogram(histogram)) => {
            sample["histogram"] = format!("{{count:{}, sum:{}", histogram.count, histogram.sum).into()
        }
        Some(value) if value.is_stale() => sample["value"] = "stale".into(),
        value => {
            sample["value"] = value
                .as_ref()
                .map(|value| value.sum().to_string().replace("-inf", "-Inf").replace("inf", "+Inf"))
                .into()
        }
    }
    if point.start_ms != 0 {
        sample["start_timestamp_ms"] = point.start_ms.into();
    }
    if point.time_ms == now {
        sample["timestamp_ms"] = "NOW".into();
    }
    sample
}

fn check_scrapes(case: &Value, receiver: &Receiver, log: &str, now: i64) -> Result<()> {
    let mut samples = receiver.samples.lock().clone();
    samples.retain(|(labels, _)| labels.get("job") == case["name"].as_str());
    let times: Vec<_> = samples
        .iter()
        .filter(|(labels, _)| labels.metric_name() == "up")
        .map(|(_, point)| point.time_ms)
        .collect();
    ensure!(times.len() >= items(&case["scrapes"]).len(), "too few scrapes");
    for (scrape, time_ms) in items(&case["scrapes"]).iter().zip(&times) {
        let of_scrape = samples
            .iter()
            .filter(|(_, point)| point.time_ms == *time_ms || point.time_ms == now && *time_ms == times[0]);
        let mut ours: BTreeMap<_, _> =
            of_scrape.map(|sample| (sample.0.clone(), to_recorded_format(sample, now))).collect();
        let report = ours.extract_if(.., |labels, _| {
            labels.metric_name() == "up" || labels.metric_name().starts_with("scrape_")
        });
        let report: Value = report
            .map(|(labels, sample)| (labels.metric_name().to_owned(), sample["value"].clone()))
            .collect();
        let counts = [
            ("up", "up"),
            ("scrape_samples_scraped", "scraped"),
            ("scrape_samples_post_metric_relabeling", "post_relabel"),
            ("scrape_series_added", "added"),
        ];
        ensure!(
            counts.iter().all(|(name, key)| text(&report[name]).parse().ok() == scrape[key].as_u64()),
            "{report} instead of {scrape}"
        );
        ensure!(pairs(&scrape["extra"]).all(|(name, value)| report[name] == value), "{report}");
        let mut expected = BTreeMap::new();
        for mut sample in items(&scrape["samples"]).to_vec() {
            if let Some(histogram) = sample.get_mut("histogram") {
                *histogram = text(histogram).split(", ").take(2).collect::<Vec<_>>().join(", ").into();
            }
            // Prometheus relies on its storage to reject a duplicate sample. The agent has no storage, so it
            // drops the duplicate itself.
            expected.entry(Labels::from_pairs(pairs(&sample["labels"]))?).or_insert(sample);
        }
        ensure!(ours == expected, "{ours:?} instead of {expected:?}");
        let error = text(&scrape["error"]);
        let is_of_go = error.starts_with("Get ") || error.contains("while parsing");
        ensure!(is_of_go || log.replace('\\', "").contains(error), "the log does not say: {error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conformance_scraped_samples_match_prometheus() -> Result<()> {
    let (cases, requests, now) =
        (Arc::new(conformance::json("agent/scrape_cases.json")), Requests::default(), now_ms() - 5000);
    let (address, receiver) =
        (recorded_targets(Arc::clone(&cases), Arc::clone(&requests), now).await?, Receiver::start().await?);
    conformance::assert_compared(items(&cases).len(), 44);
    let (invalid, valid): (Vec<_>, Vec<_>) =
        items(&cases).iter().partition(|case| case["config_error"].is_string());
    for case in invalid {
        let said = Agent::new(receiver.config(json!([job_of(case, &address)?])))?.output(&["check"]).await;
        ensure!(said.is_err_and(|error| error.to_string().contains("invalid configuration")), "{case}");
    }
    let mut agent = Agent::start(
        receiver.config(valid.iter().map(|case| job_of(case, &address)).collect::<Result<_>>()?),
    )?;
    for case in valid {
        let name = text(&case["name"]);
        until(name, async || check_scrapes(case, &receiver, &agent.process()?.log_text(), now)).await?;
        for (header, value) in pairs(&case["request_headers"]) {
            let request = &requests.lock()[name][0];
            ensure!(request[header.to_lowercase()] == value, "{name}: {request}");
        }
    }
    ensure!(requests.lock()["path-and-parameter-by-label"][0][":query"] == "target=example");
    Ok(())
}

#[tokio::test]
async fn series_go_stale_when_their_target_is_removed_even_while_the_agent_is_down() -> Result<()> {
    let (receiver, address) = (Receiver::start().await?, target().await?);
    let config = receiver.config(
        json!([{"job_name": "j", "file_sd_configs": [{"files": ["*.json"], "refresh_interval": "100ms"}]}]),
    );
    let mut agent = Agent::start(config.clone())?;
    let file = agent.dir().join("targets.json");
    let list = |names: &[&str]| {
        std::fs::write(
            &file,
            names
                .iter()
                .map(|name| json!({"targets": [address], "labels": {"instance": name}}))
                .collect::<Value>()
                .to_string(),
        )
    };
    list(&["a", "b", "c"])?;
    status_has(&agent, "3 up").await?;
    list(&["a", "b"])?;
    receiver.ends_with(r#"up{instance="c""#, STALE).await?;

    // Neither an invalid target list nor an invalid configuration marks any series stale.
    std::fs::write(&file, "[{")?;
    agent.configure(json!({"nonsense": 1}))?;
    agent.process()?.signal(Signal::Hangup)?;
    until("both are logged", async || {
        let log = agent.process()?.log_text();
        ensure!(log.contains("nonsense") && log.contains("targets.json"), "{log}");
        Ok(())
    })
    .await?;
    agent.configure(config.clone())?;
    status_has(&agent, "2 up").await?;

    agent.process()?.kill9()?;
    list(&["a"])?;
    agent.restart()?;
    receiver.ends_with(r#"up{instance="b""#, STALE).await?;
    ensure!(receiver.samples_of(r#"up{instance="a""#).iter().all(|(_, value)| !value.is_nan()));

    let mut config = config;
    config["global"] = json!({"external_labels": {"env": "new", "job": "loses"}});
    config["remote_write"][0]["write_relabel_configs"] =
        json!([{"source_labels": ["__name__"], "regex": "m", "action": "drop"}]);
    agent.configure(config)?;
    agent.process()?.signal(Signal::Hangup)?;
    receiver.ends_with(r#"up{env="new", instance="a", job="j"}"#, 1.0).await?;
    receiver.ends_with("m{", STALE).await
}

#[tokio::test]
async fn a_group_shares_its_targets_and_takes_over_within_two_intervals() -> Result<()> {
    const TARGETS: usize = 12;
    let (receiver, address, peers) =
        (Receiver::start().await?, target().await?, [(); 3].map(|()| free_address()));
    let groups: Vec<_> = (0..TARGETS)
        .map(|number| json!({"targets": [address], "labels": {"instance": number.to_string()}}))
        .collect();
    let mut agents = Vec::new();
    for (number, listen) in peers.iter().enumerate() {
        let mut config =
            receiver.config(json!([{"job_name": "j", "scrape_interval": "2s", "static_configs": groups}]));
        config["agent"] = json!({"instance": format!("a{number}"), "listen": listen, "group": {"name": "g", "peers": peers}, "host": {"profile": "off"}});
        agents.push(Agent::start(config)?);
    }
    until("each target has one agent", async || {
        let mut counts = Vec::new();
        for agent in &agents {
            counts.push(
                agent
                    .output(&["status"])
                    .await?
                    .split_once("targets: ")
                    .and_then(|(_, rest)| rest.split(' ').next()?.parse().ok())
                    .context("no count")?,
            );
        }
        ensure!(counts.iter().sum::<usize>() == TARGETS && !counts.contains(&0), "{counts:?}");
        Ok(())
    })
    .await?;
    agents[0].process()?.kill9()?;
    let killed_ms = now_ms();
    for number in 0..TARGETS {
        until("it is taken over", async || {
            let samples = receiver.samples_of(&format!("up{{instance=\"{number}\""));
            ensure!(samples.iter().all(|(_, value)| !value.is_nan()), "a series was ended: {samples:?}");
            ensure!(
                samples.iter().any(|(time_ms, _)| (killed_ms..=killed_ms + 4000).contains(time_ms)),
                "killed at {killed_ms}: {samples:?}"
            );
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test]
async fn an_agent_joins_its_group_once_it_has_discovered_its_targets() -> Result<()> {
    let (receiver, address) = (Receiver::start().await?, target().await?);
    let groups: Value = (0..12)
        .map(|number| json!({"targets": [address], "labels": {"instance": number.to_string()}}))
        .collect();
    let list = async move || ([("content-type", "application/json")], groups.to_string());
    let discovery = serve(Router::new().route("/working", get(list))).await?;

    let peers = [(); 2].map(|()| free_address());
    let config = |number: usize, path: &str| {
        let source = json!({"url": format!("http://{discovery}/{path}")});
        let mut config =
            receiver.config(json!([{"job_name": "j", "scrape_interval": "1s", "http_sd_configs": [source]}]));
        config["agent"]["instance"] = json!(format!("a{number}"));
        config["agent"]["listen"] = json!(peers[number]);
        config["agent"]["group"] = json!({"name": "g", "peers": peers});
        config
    };
    let mut blind = Agent::start(config(0, "failing"))?;
    status_has(&blind, "404").await?;
    let agent = Agent::start(config(1, "working"))?;
    status_has(&agent, "targets: 12 ").await?;

    blind.configure(config(0, "working"))?;
    blind.process()?.signal(Signal::Hangup)?;
    until("the targets are shared", async || {
        let status = agent.output(&["status"]).await?;
        ensure!(!status.contains("targets: 12 "), "{status}");
        Ok(())
    })
    .await
}

mod system {
    use super::*;

    #[tokio::test]
    async fn targets_are_verified_and_get_current_credentials() -> Result<()> {
        let (receiver, secure, seen) =
            (Receiver::start().await?, free_address(), Arc::<Mutex<BTreeSet<String>>>::default());
        let noted = Arc::clone(&seen);
        let page = async move |headers: HeaderMap| {
            noted.lock().extend(headers["authorization"].to_str().map(str::to_owned))
        };
        let plain = serve(Router::new().route("/metrics", get(page)).route(
            "/token",
            post(async |form: String| {
                // This provider ignores credentials in the header.
                form.contains("client_id=me")
                    .then_some(r#"{"access_token": "granted"}"#)
                    .ok_or(axum::http::StatusCode::UNAUTHORIZED)
            }),
        ))
        .await?;
        let job = |name: &str, key: &str, value: Value| {
            let (scheme, address) = if key == "tls_config" { ("https", &secure) } else { ("http", &plain) };
            json!({"job_name": name, "scheme": scheme, key: value, "static_configs": [{"targets": [address], "labels": {"instance": name}}]})
        };
        let tls = |name: &str, authority: Option<&str>| json!({"server_name": name, "ca_file": authority, "cert_file": "tls/tls.crt", "key_file": "tls/tls.key"});
        let mut agent = Agent::new(receiver.config(json!([
            job("trusted", "tls_config", tls("saturn-node", Some("tls/ca.crt"))),
            job("misnamed", "tls_config", tls("another", Some("tls/ca.crt"))),
            job("unknown", "tls_config", tls("saturn-node", None)),
            job("file", "authorization", json!({"credentials_file": "token"})),
            job("basic", "basic_auth", json!({"username": 7, "password": "${SECRET}"})),
            job("oauth", "oauth2", json!({"client_id": "me", "token_url": format!("http://{plain}/token")})),
        ])))?;
        let folder = agent.dir().to_owned();
        std::process::Command::new(SaturnBinaries::locate().saturnctl)
            .args(["certificate", "create", "tls"])
            .current_dir(&folder)
            .output()?;
        let web = json!({"cert_file": "tls/tls.crt", "key_file": "tls/tls.key", "client_ca_file": "tls/ca.crt", "client_auth_type": "RequireAndVerifyClientCert"});
        std::fs::write(folder.join("web.yml"), json!({"tls_server_config": web}).to_string())?;
        let mut command = std::process::Command::new(external_binary(
            "prometheus-node-exporter",
            "prometheus-node-exporter",
        )?);
        command
            .args([
                "--web.config.file=web.yml",
                "--collector.disable-defaults",
                "--web.listen-address",
                &secure,
            ])
            .current_dir(&folder);
        let _exporter = Process::spawn("node_exporter", &mut command, &folder.join("exporter.log"))?;
        agent.restart_as(agent.command().env("SECRET", "x"))?;
        receiver.ends_with(r#"up{instance="trusted""#, 1.0).await?;
        for words in ["not valid for name", "UnknownIssuer", "cannot read token"] {
            status_has(&agent, words).await?;
        }
        for token in ["first", "second"] {
            std::fs::write(folder.join("token"), token)?;
            until(token, async || {
                ensure!(
                    [&format!("Bearer {token}"), "Basic Nzp4", "Bearer granted"]
                        .iter()
                        .all(|one| seen.lock().contains(*one)),
                    "{seen:?}"
                );
                Ok(())
            })
            .await?;
        }
        std::fs::set_permissions(folder.join("token"), std::os::unix::fs::PermissionsExt::from_mode(0o644))?;
        ensure!(String::from_utf8(agent.command().arg("check").output()?.stderr)?.contains("file=token"));
        Ok(())
    }
}
