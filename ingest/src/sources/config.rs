//! The sources file (`--sources.file`), which configures socket listeners and Kafka topics.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

use saturn_formats::decoders::duration;
use saturn_formats::listen::{ListenAddress, with_host};
use saturn_model::{TenantId, TenantSelector};
use serde::Deserialize;

/// The sources of samples besides the HTTP listener.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SourcesConfig {
    /// Additional addresses that serve only OTLP, over gRPC and HTTP.
    pub(crate) otlp: Vec<ListenAddress>,
    pub(crate) listeners: Vec<ListenerConfig>,
    pub(crate) kafka: Vec<TopicConfig>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListenerConfig {
    pub(crate) protocol: LineProtocol,
    /// `HOST:PORT` or `:PORT` for TCP and UDP, or the path of a Unix socket for datagrams.
    pub(crate) address: String,
    pub(crate) tenant: TenantId,
    /// Time between two samples of a StatsD series.
    #[serde(default = "seconds::<10>", deserialize_with = "duration")]
    pub(crate) interval: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LineProtocol {
    Statsd,
    Dogstatsd,
    Graphite,
    Influx,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicConfig {
    pub(crate) brokers: Vec<String>,
    pub(crate) topic: String,
    pub(crate) format: RecordFormat,
    /// The tenant of records that do not name one.
    pub(crate) tenant: TenantId,
    /// The other tenants that records may name. Records of any further tenant are skipped.
    #[serde(default)]
    pub(crate) tenants: Vec<TenantSelector>,
    /// The consumer group. Defaults to `saturn-` followed by the topic.
    pub(crate) group: Option<String>,
    #[serde(default = "seconds::<45>", deserialize_with = "duration")]
    pub(crate) session_timeout: Duration,
    /// Whether a record in an unsupported version of the format is skipped, instead of stopping its partition.
    #[serde(default)]
    pub(crate) skip_unsupported_versions: bool,
    pub(crate) tls: Option<KafkaTls>,
    pub(crate) sasl: Option<KafkaSasl>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RecordFormat {
    OtlpProto,
    OtlpJson,
    RemoteWrite,
    Mimir,
    Influx,
    Graphite,
    Text,
    Json,
    PrometheusKafkaAdapter,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KafkaTls {
    pub(crate) ca_file: Option<String>,
    pub(crate) cert_file: Option<String>,
    /// Defaults to the certificate file.
    pub(crate) key_file: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KafkaSasl {
    pub(crate) mechanism: SaslMechanism,
    pub(crate) username: String,
    pub(crate) password_file: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(crate) enum SaslMechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
}

fn seconds<const N: u64>() -> Duration {
    Duration::from_secs(N)
}

impl SourcesConfig {
    /// The addresses on which the sources listen for TCP connections.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let listeners =
            self.listeners.iter().filter_map(|listener| with_host(&listener.address).to_socket_addrs().ok());
        self.otlp.iter().map(|address| address.0).chain(listeners.flatten())
    }
}
