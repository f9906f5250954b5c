//! `senders` benchmark: a node's CPU time per sample for each ingestion protocol, compared with remote-write
//! 1.0.
//!
//! Run it with `make bench NAME=senders`. It starts the binaries in `SATURN_BIN_DIR`, which should be release
//! builds. The protocols are measured in alternation, and the median of each protocol's turns is reported.

use anyhow::{Result, ensure};
use saturn_benches::{SystemUnderTest, describe_machine, median};
use saturn_chaos_tests::remote_write::{Series, compress, encode};
use saturn_chaos_tests::{Endpoint, now_ms};
use saturn_model::varint::put_varint;
use serde_json::{Map, Value, json};

/// Number of hosts. A request holds all series of one host: `METRICS` metrics with `SERIES` series each.
const HOSTS: usize = 10;
const METRICS: usize = 40;
const SERIES: usize = 50;
/// Requests per host in one turn.
const ROUNDS: i64 = 20;
/// Turns per protocol. The first turn creates the series and is excluded from the result.
const TURNS: i64 = 6;

const PROTOBUF: &str = "application/x-protobuf";
const JSON: &str = "application/json";

/// One scrape of one host.
struct Scrape {
    host: String,
    seconds: i64,
}

/// Name, path, content type and body encoder of a protocol.
type Protocol = (&'static str, &'static str, &'static str, fn(&Scrape) -> Vec<u8>);

const PROTOCOLS: [Protocol; 9] = [
    ("remote-write 1.0", "/api/v1/write", PROTOBUF, |scrape| scrape.remote_write(&[])),
    ("remote-write 1.0 of an HA pair", "/api/v1/write", PROTOBUF, |scrape| {
        scrape.remote_write(&[("__replica__", "a"), ("cluster", "eu")])
    }),
    ("OTLP, protobuf", "/v1/metrics", PROTOBUF, |scrape| scrape.otlp(2)),
    ("OTLP, protobuf, deltas", "/v1/metrics", PROTOBUF, |scrape| scrape.otlp(1)),
    ("OTLP, JSON", "/v1/metrics", JSON, Scrape::otlp_json),
    ("Influx", "/write", "text/plain", Scrape::influx),
    ("Prometheus text", "/api/v1/import/prometheus", "text/plain", Scrape::text),
    ("Datadog", "/datadog/api/v1/series", JSON, Scrape::datadog),
    ("plain JSON", "/api/v1/metrics", JSON, Scrape::json),
];

fn name(metric: usize) -> String {
    format!("http.server.part{metric}.requests")
}

fn attributes(series: usize) -> [(&'static str, String); 5] {
    [
        ("http.request.method", "GET".into()),
        ("http.response.status_code", (200 + series % 5).to_string()),
        ("http.route", format!("/api/v1/items/{}", series / 5)),
        ("network.protocol.version", "1.1".into()),
        ("url.scheme", "https".into()),
    ]
}

/// Encodes a length-delimited protobuf field.
fn field(number: u8, bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let mut out = vec![number << 3 | 2];
    put_varint(&mut out, bytes.as_ref().len() as u64);
    [&out, bytes.as_ref()].concat()
}

impl Scrape {
    fn value(&self) -> f64 {
        (self.seconds % 100_000) as f64
    }

    fn resource(&self) -> [(&'static str, String); 2] {
        [("service.name", "shop".into()), ("service.instance.id", self.host.clone())]
    }

    /// Maps `make` over all series, passing the name and labels that the OTLP translation would produce.
    fn map_series<T>(&self, make: impl Fn(&str, &[(String, String)]) -> T) -> Vec<T> {
        let all = (0..METRICS * SERIES).map(|at| {
            let pairs = attributes(at % SERIES)
                .into_iter()
                .chain([("job", "shop".into()), ("instance", self.host.clone())]);
            make(
                &(name(at / SERIES).replace('.', "_") + "_total"),
                &pairs.map(|(key, value)| (key.replace('.', "_"), value)).collect::<Vec<_>>(),
            )
        });
        all.collect()
    }

    fn remote_write(&self, more: &[(&str, &str)]) -> Vec<u8> {
        compress(&encode(&self.map_series(|name, labels| {
            let mut labels: Vec<_> = labels
                .iter()
                .map(|(key, value)| (&**key, &**value))
                .chain([("__name__", name)])
                .chain(more.iter().copied())
                .collect();
            labels.sort_unstable();
            Series::new(&labels, &[(self.seconds * 1000, self.value())])
        })))
    }

    fn otlp(&self, temporality: u8) -> Vec<u8> {
        let pairs = |number, pairs: &[(&str, String)]| -> Vec<u8> {
            pairs
                .iter()
                .flat_map(|(key, value)| field(number, [field(1, key), field(2, field(1, value))].concat()))
                .collect()
        };
        let sample = [
            &[3 << 3 | 1][..],
            &(self.seconds * 1_000_000_000).to_le_bytes(),
            &[4 << 3 | 1],
            &self.value().to_le_bytes(),
        ]
        .concat();
        let points =
            (0..SERIES).flat_map(|series| field(1, [sample.clone(), pairs(7, &attributes(series))].concat()));
        let sum: Vec<u8> = points.chain([2 << 3, temporality, 3 << 3, 1]).collect();
        let metrics: Vec<u8> = (0..METRICS)
            .flat_map(|metric| field(2, [field(1, name(metric)), field(7, &sum)].concat()))
            .collect();
        field(1, [field(1, pairs(1, &self.resource())), field(2, metrics)].concat())
    }

    fn otlp_json(&self) -> Vec<u8> {
        let pair = |(key, value): (&str, String)| json!({"key": key, "value": {"stringValue": value}});
        let time = format!("{}000000000", self.seconds);
        let points: Value = (0..SERIES).map(|series| json!({"attributes": attributes(series).map(pair), "timeUnixNano": time, "asDouble": self.value()})).collect();
        let sum = json!({"dataPoints": points, "aggregationTemporality": 2, "isMonotonic": true});
        let metrics: Value = (0..METRICS).map(|metric| json!({"name": name(metric), "sum": sum})).collect();
        let resource = json!({"attributes": self.resource().map(pair)});
        json!({"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"metrics": metrics}]}]})
            .to_string()
            .into()
    }

    fn influx(&self) -> Vec<u8> {
        let lines = self.map_series(|name, labels| {
            let tags: String = labels.iter().map(|(key, value)| format!(",{key}={value}")).collect();
            format!("{name}{tags} value={} {}\n", self.value(), self.seconds)
        });
        lines.concat().into()
    }

    fn text(&self) -> Vec<u8> {
        let lines = self.map_series(|name, labels| {
            let labels: String = labels.iter().map(|(key, value)| format!("{key}={value:?},")).collect();
            format!("{name}{{{labels}}} {} {}000\n", self.value(), self.seconds)
        });
        lines.concat().into()
    }

    fn datadog(&self) -> Vec<u8> {
        let series = self.map_series(|name, labels| {
            let tags: Value = labels.iter().map(|(key, value)| format!("{key}:{value}")).collect();
            json!({"metric": name, "tags": tags, "points": [[self.seconds, self.value()]]})
        });
        json!({"series": series}).to_string().into()
    }

    fn json(&self) -> Vec<u8> {
        let metrics = self.map_series(|name, labels| {
            let tags: Map<_, _> = labels.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
            json!({"name": name, "tags": tags, "timestamp": self.seconds, "value": self.value()})
        });
        json!({"metrics": metrics}).to_string().into()
    }
}

#[tokio::main]
pub(crate) async fn execute() -> Result<()> {
    let (system, start) = (SystemUnderTest::saturn(1).await?, now_ms() / 1000 - TURNS * ROUNDS * 15);
    let tenant = |at: usize| Endpoint::for_tenant(system.endpoints()[0].url(), &format!("protocol-{at}"));
    let (mut costs, samples) =
        (vec![Vec::new(); PROTOCOLS.len()], (HOSTS * METRICS * SERIES) as i64 * ROUNDS);
    for turn in 0..TURNS {
        for (at, (name, path, content_type, body)) in PROTOCOLS.into_iter().enumerate() {
            let (endpoint, before) = (tenant(at), system.cpu_seconds()?);
            for round in turn * ROUNDS..(turn + 1) * ROUNDS {
                let bodies: Vec<_> = (0..HOSTS)
                    .map(|host| body(&Scrape { host: format!("host-{host}"), seconds: start + round * 15 }))
                    .collect();
                for body in bodies {
                    let response = endpoint
                        .send(endpoint.request("POST", path)?.header("content-type", content_type).body(body))
                        .await?;
                    ensure!(response.status < 300, "{name}: {response:?}");
                }
            }
            costs[at].push((system.cpu_seconds()? - before) * 1e9 / samples as f64);
        }
    }
    println!(
        "{}.\n\n| protocol | CPU of the node, ns a sample | of remote-write 1.0 |\n|---|---|---|",
        describe_machine()
    );
    let costs: Vec<f64> = costs.into_iter().map(|mut turns| median(turns.split_off(1))).collect();
    for (at, (name, ..)) in PROTOCOLS.into_iter().enumerate() {
        let stored =
            tenant(at).query("sum(count_over_time(http_server_part7_requests_total[1d]))", now_ms()).await?;
        // A total begins with a zero sample.
        let per_series = ROUNDS * TURNS + i64::from(name.ends_with("deltas"));
        ensure!(stored.single()? == (per_series * (HOSTS * SERIES) as i64).to_string(), "{name}: {stored:?}");
        println!("| {name} | {:.0} | {:.1} x |", costs[at], costs[at] / costs[0]);
    }
    system.stop().await.map(drop)
}
