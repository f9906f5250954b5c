//! The `agent` section of the configuration, with all settings that Prometheus has no key for.
//! `docs/agent/configuration.md` documents them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde::Deserialize;

use super::http::Http;
use super::units::{Address, Selector, Size, Time};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) endpoints_per_tenant: Option<std::num::NonZeroUsize>,
    pub(crate) tenant: Option<String>,
    pub(crate) protocol: Wire,
    pub(crate) send_every: Option<Time>,
    /// Defaults to the host name if empty.
    pub(crate) instance: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) interval: Option<Time>,
    pub(crate) host: Host,
    pub(crate) burst: Option<Burst>,
    pub(crate) processes: Option<Processes>,
    pub(crate) containers: Automatic,
    pub(crate) pods: Automatic,
    pub(crate) textfile: Option<Textfile>,
    pub(crate) exec: Vec<Script>,
    pub(crate) aggregate: Vec<Aggregation>,
    pub(crate) series_limit: Option<usize>,
    pub(crate) spool: Spool,
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) group: Option<Group>,
    pub(crate) statsd: Option<Statsd>,
    #[serde(alias = "otlp")]
    pub(crate) gateway: Option<Gateway>,
    pub(crate) heartbeat_interval: Option<Time>,
    pub(crate) remote: Remote,
    #[serde(flatten)]
    pub(crate) http: Http,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "an endpoint is http://HOST:PORT, https://HOST:PORT or {url: ADDRESS, priority: NUMBER}"
)]
pub(crate) enum Endpoint {
    Plain(Address),
    Ranked { url: Address, priority: u8 },
}

/// The protocols for sending samples, from most to least preferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
pub(crate) enum Wire {
    #[serde(rename = "rows")]
    Rows,
    #[default]
    #[serde(rename = "remote-write-2", alias = "io.prometheus.write.v2.Request")]
    RemoteWrite2,
    #[serde(rename = "remote-write-1", alias = "prometheus.WriteRequest")]
    RemoteWrite1,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Host {
    pub(crate) profile: Profile,
    pub(crate) job: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Profile {
    Off,
    Small,
    #[default]
    Standard,
    Full,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Burst {
    pub(crate) when: Trigger,
    pub(crate) interval: Time,
    pub(crate) r#for: Time,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Trigger {
    Pressure,
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Processes {
    pub(crate) top: usize,
    pub(crate) by: Vec<Resource>,
}

impl Default for Processes {
    fn default() -> Self {
        Self { top: 20, by: vec![Resource::Cpu, Resource::Memory, Resource::Io] }
    }
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Resource {
    Cpu,
    Memory,
    Io,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Automatic {
    #[default]
    Auto,
    Off,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Textfile {
    pub(crate) directory: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Script {
    pub(crate) name: String,
    pub(crate) command: Vec<String>,
    pub(crate) interval: Option<Time>,
    pub(crate) timeout: Option<Time>,
    pub(crate) user: Option<String>,
    #[serde(default)]
    pub(crate) format: ScriptFormat,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ScriptFormat {
    #[default]
    Prometheus,
    Nagios,
    Influx,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Aggregation {
    pub(crate) r#match: Selector,
    pub(crate) interval: Time,
    #[serde(default)]
    pub(crate) by: Vec<String>,
    #[serde(default)]
    pub(crate) without: Vec<String>,
    pub(crate) outputs: Vec<Output>,
    #[serde(default)]
    pub(crate) keep_input: bool,
}

/// An output of an aggregation rule, named as in vmagent.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Output {
    pub(crate) name: String,
    pub(crate) function: Function,
    pub(crate) quantiles: Vec<f64>,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Function {
    Total,
    Increase,
    RateSum,
    RateAvg,
    SumSamples,
    CountSamples,
    CountSeries,
    Last,
    Min,
    Max,
    Avg,
    Stddev,
    Quantiles,
    HistogramBucket,
    UniqueSamples,
}

impl TryFrom<String> for Output {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<Self> {
        let (name, list) =
            text.strip_suffix(')').and_then(|text| text.split_once('(')).unwrap_or((&text, ""));
        let function = serde_json::from_value(name.into())?;
        let quantiles: Vec<f64> =
            list.split_terminator(',').map(|number| number.trim().parse().unwrap_or(f64::NAN)).collect();
        anyhow::ensure!(
            quantiles.is_empty() != (function == Function::Quantiles)
                && quantiles.iter().all(|one| (0.0..=1.0).contains(one)),
            "invalid output {text:?}: only quantiles has numbers, as in \"quantiles(0.5, 0.99)\""
        );
        Ok(Self { name: name.to_owned(), function, quantiles })
    }
}

#[derive(Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Spool {
    pub(crate) path: PathBuf,
    pub(crate) max_bytes: Size,
    pub(crate) max_age: Time,
}

impl Default for Spool {
    fn default() -> Self {
        let usual = PathBuf::from("/var/lib/saturn-agent");
        let home = std::env::home_dir().filter(|_| !usual.exists() && !rustix::process::geteuid().is_root());
        Self {
            path: home.map_or(usual, |home| home.join(".local/state/saturn-agent")),
            max_bytes: Size(256 << 20),
            max_age: Time::seconds(86_400),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Group {
    pub(crate) name: String,
    /// The peers as `HOST:PORT`. A host may resolve to several addresses.
    pub(crate) peers: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Statsd {
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) socket: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Gateway {
    pub(crate) listen: SocketAddr,
    pub(crate) bearer_token_file: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Remote {
    pub(crate) enabled: bool,
    pub(crate) allow: Vec<Allowed>,
    pub(crate) probation: Time,
}

impl Default for Remote {
    fn default() -> Self {
        Self { enabled: true, allow: Vec::new(), probation: Time::seconds(150) }
    }
}

/// Settings that a remote configuration may use only if they are explicitly allowed.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Allowed {
    Endpoints,
    Credentials,
    Paths,
}
