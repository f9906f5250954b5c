//! The `agent` section of the configuration, with all settings that Prometheus has no key for.
//! `docs/agent/configuration.md` documents them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use saturn_formats::listen::ListenAddress;
use serde::Deserialize;
use smart_default::SmartDefault;

use super::http::HttpConfig;
use super::inline_http::inline_http;
use super::units::{ByteSize, ConfigDuration, HttpUrl, Selector};

inline_http!(Settings);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(remote = "Self")]
pub(crate) struct Settings {
    pub(crate) endpoints: Vec<EndpointConfig>,
    pub(crate) endpoints_per_tenant: Option<std::num::NonZeroUsize>,
    pub(crate) tenant: Option<String>,
    pub(crate) protocol: WriteProtocol,
    pub(crate) send_every: Option<ConfigDuration>,
    /// Defaults to the host name if empty.
    pub(crate) instance: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) interval: Option<ConfigDuration>,
    pub(crate) host: HostConfig,
    pub(crate) burst: Option<Burst>,
    pub(crate) processes: Option<ProcessesConfig>,
    pub(crate) containers: AutoMode,
    pub(crate) pods: AutoMode,
    /// The pod labels that the series of annotated pods get.
    pub(crate) pod_labels: Vec<String>,
    pub(crate) monitors: Option<MonitorsConfig>,
    pub(crate) textfile: Option<Textfile>,
    pub(crate) exec: Vec<Script>,
    pub(crate) aggregate: Vec<Aggregation>,
    pub(crate) series_limit: Option<usize>,
    pub(crate) spool: SpoolConfig,
    pub(crate) listen: Option<ListenAddress>,
    pub(crate) group: Option<GroupConfig>,
    pub(crate) statsd: Option<StatsdConfig>,
    #[serde(alias = "otlp")]
    pub(crate) gateway: Option<GatewayConfig>,
    pub(crate) heartbeat_interval: Option<ConfigDuration>,
    pub(crate) remote: RemoteSettings,
    #[serde(skip)]
    pub(crate) http: HttpConfig,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "invalid endpoint: expected http://HOST:PORT, https://HOST:PORT or {url: URL, priority: N}"
)]
pub(crate) enum EndpointConfig {
    Plain(HttpUrl),
    Ranked { url: HttpUrl, priority: u8 },
}

/// The protocols for sending samples, from most to least preferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(rename = "Wire")]
pub(crate) enum WriteProtocol {
    #[serde(rename = "rows")]
    Compact,
    #[default]
    #[serde(rename = "remote-write-2", alias = "io.prometheus.write.v2.Request")]
    RemoteWrite2,
    #[serde(rename = "remote-write-1", alias = "prometheus.WriteRequest")]
    RemoteWrite1,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Host")]
pub(crate) struct HostConfig {
    pub(crate) profile: Profile,
    pub(crate) job: Option<String>,
    /// Directories whose mount points are not reported.
    pub(crate) exclude_mounts: Vec<String>,
}

/// The settings for the objects of the Prometheus Operator.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct MonitorsConfig {
    /// A label selector for the objects.
    pub(crate) selector: String,
    /// Whether the objects may refer to Secrets and ConfigMaps in their namespace.
    pub(crate) read_secrets: bool,
    /// Whether the objects may refer to the agent's files, including its service account token.
    pub(crate) read_files: bool,
    /// The namespaces whose objects may refer to these files in any case, and may set `namespace_label`.
    pub(crate) trusted_namespaces: Vec<String>,
    /// The label that all series of an object get, with the name of its namespace.
    pub(crate) namespace_label: Option<String>,
    /// Whether Probe objects are scraped.
    pub(crate) probes: bool,
    /// Whether ScrapeConfig objects are scraped.
    pub(crate) scrape_configs: bool,
    /// Whether the objects that are not scraped get an Event.
    pub(crate) events: bool,
    pub(crate) api_server: Option<String>,
    pub(crate) kubeconfig_file: Option<String>,
}

impl MonitorsConfig {
    pub(crate) fn trusts(&self, namespace: &str) -> bool {
        self.trusted_namespaces.iter().any(|trusted| trusted == namespace)
    }

    pub(crate) fn allows_files(&self, namespace: &str) -> bool {
        self.read_files || self.trusts(namespace)
    }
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
    pub(crate) interval: ConfigDuration,
    pub(crate) r#for: ConfigDuration,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Trigger {
    Pressure,
}

#[derive(Deserialize, SmartDefault)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Processes")]
pub(crate) struct ProcessesConfig {
    #[default(20)]
    pub(crate) top: usize,
    #[default(vec![Resource::Cpu, Resource::Memory, Resource::Io])]
    pub(crate) by: Vec<Resource>,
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
#[serde(rename = "Automatic")]
pub(crate) enum AutoMode {
    #[default]
    Auto,
    On,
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
    pub(crate) interval: Option<ConfigDuration>,
    pub(crate) timeout: Option<ConfigDuration>,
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
    pub(crate) interval: ConfigDuration,
    #[serde(default)]
    pub(crate) by: Vec<String>,
    #[serde(default)]
    pub(crate) without: Vec<String>,
    pub(crate) outputs: Vec<AggregationOutput>,
    #[serde(default)]
    pub(crate) keep_input: bool,
}

/// An output of an aggregation rule, named as in vmagent.
#[derive(Deserialize)]
#[serde(try_from = "String")]
#[serde(rename = "Output")]
pub(crate) struct AggregationOutput {
    pub(crate) name: String,
    pub(crate) function: AggregationFunction,
    pub(crate) quantiles: Vec<f64>,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "Function")]
pub(crate) enum AggregationFunction {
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

impl TryFrom<String> for AggregationOutput {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<Self> {
        let (name, list) =
            text.strip_suffix(')').and_then(|text| text.split_once('(')).unwrap_or((&text, ""));
        let function = serde_json::from_value(name.into())?;
        let quantiles: Vec<f64> =
            list.split_terminator(',').map(|number| number.trim().parse().unwrap_or(f64::NAN)).collect();
        anyhow::ensure!(
            quantiles.is_empty() != (function == AggregationFunction::Quantiles)
                && quantiles.iter().all(|one| (0.0..=1.0).contains(one)),
            "invalid output {text:?}: only quantiles takes arguments, and requires values from 0 to 1, such \
             as \"quantiles(0.5, 0.99)\""
        );
        Ok(Self { name: name.to_owned(), function, quantiles })
    }
}

#[derive(Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Spool")]
pub(crate) struct SpoolConfig {
    pub(crate) path: PathBuf,
    pub(crate) max_bytes: ByteSize,
    pub(crate) max_age: ConfigDuration,
    pub(crate) encryption_key_file: Option<PathBuf>,
}

impl Default for SpoolConfig {
    fn default() -> Self {
        Self {
            path: crate::platform::files::default_spool(),
            max_bytes: ByteSize(256 << 20),
            max_age: ConfigDuration::seconds(86_400),
            encryption_key_file: None,
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(rename = "Group")]
pub(crate) struct GroupConfig {
    pub(crate) name: String,
    /// The peers as `HOST:PORT`. A host may resolve to several addresses.
    pub(crate) peers: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(rename = "Statsd")]
pub(crate) struct StatsdConfig {
    pub(crate) listen: Option<ListenAddress>,
    pub(crate) socket: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(rename = "Gateway")]
pub(crate) struct GatewayConfig {
    pub(crate) listen: ListenAddress,
    pub(crate) bearer_token_file: Option<PathBuf>,
}

#[derive(Deserialize, SmartDefault)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "Remote")]
pub(crate) struct RemoteSettings {
    #[default(true)]
    pub(crate) enabled: bool,
    pub(crate) allow: Vec<RemotePermission>,
    #[default(ConfigDuration::seconds(150))]
    pub(crate) probation: ConfigDuration,
}

/// Settings that a remote configuration may use only if they are explicitly allowed.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[serde(rename = "Allowed")]
pub(crate) enum RemotePermission {
    Endpoints,
    Credentials,
    Paths,
}
