//! The `global` and `scrape_configs` sections of the Prometheus configuration.

use std::collections::BTreeMap;

use anyhow::ensure;
use saturn_formats::prometheus::relabel::RelabelRule;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::discovery::{
    ConsulSdConfig, DnsRecordType, DnsSdConfig, DockerSdConfig, Ec2SdConfig, EtcdSdConfig, FileSdConfig,
    HttpSdConfig, KubernetesSdConfig, TargetGroup, ZooKeeperSdConfig,
};
use super::http::HttpConfig;
use super::inline_http::inline_http;
use super::units::{ByteSize, ConfigDuration};

inline_http!(Job);

const DEFAULT_INTERVAL: ConfigDuration = ConfigDuration::seconds(60);
const DEFAULT_TIMEOUT: ConfigDuration = ConfigDuration::seconds(10);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Global {
    pub(crate) external_labels: BTreeMap<String, String>,
    pub(crate) scrape_interval: Option<ConfigDuration>,
    pub(super) scrape_timeout: Option<ConfigDuration>,
    pub(super) scrape_protocols: Option<Vec<ScrapeProtocol>>,
    pub(crate) body_size_limit: Option<ByteSize>,
    pub(super) sample_limit: Option<usize>,
    pub(super) label_limit: Option<usize>,
    pub(super) label_name_length_limit: Option<usize>,
    pub(super) label_value_length_limit: Option<usize>,
    pub(super) target_limit: Option<usize>,
    pub(super) keep_dropped_targets: Option<usize>,
    pub(super) metric_name_validation_scheme: Option<NameValidation>,
    pub(super) metric_name_escaping_scheme: Option<String>,
    pub(super) scrape_native_histograms: Option<bool>,
    pub(super) always_scrape_classic_histograms: Option<bool>,
    pub(super) convert_classic_histograms_to_nhcb: Option<bool>,
    pub(super) extra_scrape_metrics: Option<bool>,
    pub(super) normalize_le_and_quantile: Option<bool>,
    pub(super) evaluation_interval: Option<IgnoredAny>,
    pub(super) rule_query_offset: Option<IgnoredAny>,
    pub(super) query_log_file: Option<IgnoredAny>,
    pub(super) scrape_failure_log_file: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(remote = "Self")]
pub(crate) struct Job {
    pub(crate) job_name: String,
    pub(crate) scrape_interval: Option<ConfigDuration>,
    pub(crate) scrape_timeout: Option<ConfigDuration>,
    pub(crate) scrape_protocols: Option<Vec<ScrapeProtocol>>,
    pub(crate) body_size_limit: Option<ByteSize>,
    pub(crate) sample_limit: Option<usize>,
    pub(crate) label_limit: Option<usize>,
    pub(crate) label_name_length_limit: Option<usize>,
    pub(crate) label_value_length_limit: Option<usize>,
    pub(crate) target_limit: Option<usize>,
    pub(crate) keep_dropped_targets: Option<usize>,
    pub(crate) metric_name_validation_scheme: Option<NameValidation>,
    pub(crate) metric_name_escaping_scheme: Option<String>,
    pub(crate) scrape_native_histograms: Option<bool>,
    #[serde(alias = "scrape_classic_histograms")]
    pub(crate) always_scrape_classic_histograms: Option<bool>,
    pub(crate) convert_classic_histograms_to_nhcb: Option<bool>,
    pub(crate) extra_scrape_metrics: Option<bool>,
    /// Whether `le="1"` becomes `le="1.0"`, as in Prometheus 3, which has no such key. Defaults to true.
    pub(crate) normalize_le_and_quantile: Option<bool>,
    pub(crate) fallback_scrape_protocol: Option<ScrapeProtocol>,
    pub(crate) native_histogram_bucket_limit: usize,
    pub(crate) native_histogram_min_bucket_factor: f64,
    pub(crate) metrics_path: Option<String>,
    pub(crate) scheme: Option<String>,
    pub(crate) params: BTreeMap<String, Vec<String>>,
    pub(crate) honor_labels: bool,
    pub(crate) honor_timestamps: Option<bool>,
    pub(crate) track_timestamps_staleness: bool,
    pub(crate) enable_compression: Option<bool>,
    pub(crate) relabel_configs: Vec<RelabelRule>,
    pub(crate) metric_relabel_configs: Vec<RelabelRule>,
    pub(crate) static_configs: Vec<TargetGroup>,
    pub(crate) file_sd_configs: Vec<FileSdConfig>,
    pub(crate) http_sd_configs: Vec<HttpSdConfig>,
    pub(crate) dns_sd_configs: Vec<DnsSdConfig>,
    pub(crate) consul_sd_configs: Vec<ConsulSdConfig>,
    pub(crate) kubernetes_sd_configs: Vec<KubernetesSdConfig>,
    pub(crate) serverset_sd_configs: Vec<ZooKeeperSdConfig>,
    pub(crate) nerve_sd_configs: Vec<ZooKeeperSdConfig>,
    pub(crate) etcd_sd_configs: Vec<EtcdSdConfig>,
    pub(crate) docker_sd_configs: Vec<DockerSdConfig>,
    pub(crate) ec2_sd_configs: Vec<Ec2SdConfig>,
    pub(crate) scrape_failure_log_file: Option<IgnoredAny>,
    #[serde(skip)]
    pub(crate) http: HttpConfig,
    #[serde(skip)]
    pub(crate) remote: Option<RemoteJob>,
    /// The host name that replaces a loopback address in the `instance` label, which would otherwise be the
    /// same on all hosts.
    #[serde(skip)]
    pub(crate) host: Option<String>,
}

/// Extra settings of a job that comes from a remote configuration.
pub(crate) struct RemoteJob {
    pub(crate) may_open_sockets: bool,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename = "Protocol")]
pub(crate) enum ScrapeProtocol {
    #[serde(rename = "PrometheusProto")]
    Protobuf,
    #[serde(rename = "OpenMetricsText1.0.0")]
    OpenMetrics1,
    #[serde(rename = "OpenMetricsText0.0.1")]
    OpenMetrics0,
    #[serde(rename = "PrometheusText1.0.0")]
    Text1,
    #[serde(rename = "PrometheusText0.0.4")]
    Text0,
}

/// The validation scheme for metric and label names.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[serde(rename = "Names")]
pub(crate) enum NameValidation {
    Utf8,
    Legacy,
}

impl Job {
    pub(crate) fn interval(&self) -> ConfigDuration {
        self.scrape_interval.unwrap_or(DEFAULT_INTERVAL)
    }

    pub(crate) fn timeout(&self) -> ConfigDuration {
        self.scrape_timeout.unwrap_or(DEFAULT_TIMEOUT)
    }

    /// The HTTP settings for the job's targets and for each of its service discoveries.
    pub(super) fn http_configs(&self) -> impl Iterator<Item = &HttpConfig> {
        std::iter::once(&self.http)
            .chain(self.http_sd_configs.iter().map(|one| &one.http))
            .chain(self.consul_sd_configs.iter().map(|one| &one.http))
            .chain(self.kubernetes_sd_configs.iter().map(|one| &one.http))
            .chain(self.etcd_sd_configs.iter().map(|one| &one.http))
            .chain(self.docker_sd_configs.iter().map(|one| &one.http))
            .chain(self.ec2_sd_configs.iter().map(|one| &one.http))
    }

    /// Fills in unset values from `global`, and validates the job.
    pub(crate) fn apply_defaults(&mut self, global: &Global) -> anyhow::Result<()> {
        fn inherit<T: Clone>(own: &mut Option<T>, global: &Option<T>) {
            *own = own.take().or_else(|| global.clone());
        }
        inherit(&mut self.scrape_interval, &global.scrape_interval);
        let interval = self.interval();
        self.scrape_timeout.get_or_insert(global.scrape_timeout.unwrap_or(DEFAULT_TIMEOUT).min(interval));
        inherit(&mut self.scrape_protocols, &global.scrape_protocols);
        inherit(&mut self.body_size_limit, &global.body_size_limit);
        inherit(&mut self.sample_limit, &global.sample_limit);
        inherit(&mut self.label_limit, &global.label_limit);
        inherit(&mut self.label_name_length_limit, &global.label_name_length_limit);
        inherit(&mut self.label_value_length_limit, &global.label_value_length_limit);
        inherit(&mut self.target_limit, &global.target_limit);
        inherit(&mut self.keep_dropped_targets, &global.keep_dropped_targets);
        inherit(&mut self.metric_name_validation_scheme, &global.metric_name_validation_scheme);
        inherit(&mut self.metric_name_escaping_scheme, &global.metric_name_escaping_scheme);
        inherit(&mut self.scrape_native_histograms, &global.scrape_native_histograms);
        inherit(&mut self.always_scrape_classic_histograms, &global.always_scrape_classic_histograms);
        inherit(&mut self.convert_classic_histograms_to_nhcb, &global.convert_classic_histograms_to_nhcb);
        inherit(&mut self.extra_scrape_metrics, &global.extra_scrape_metrics);
        inherit(&mut self.normalize_le_and_quantile, &global.normalize_le_and_quantile);

        ensure!(!self.job_name.is_empty(), "job_name is missing");
        ensure!(
            self.timeout() <= interval,
            "scrape timeout {} is greater than scrape interval {interval}",
            self.timeout()
        );
        for dns in &self.dns_sd_configs {
            ensure!(
                dns.r#type == DnsRecordType::Srv || dns.port.is_some(),
                "dns_sd_configs requires a port unless its type is SRV"
            );
        }
        for filter in self.ec2_sd_configs.iter().flat_map(|ec2| &ec2.filters) {
            ensure!(
                !filter.values.is_empty(),
                "the filter {:?} in ec2_sd_configs has no values",
                filter.name
            );
        }
        self.consul_sd_configs.iter_mut().try_for_each(ConsulSdConfig::apply_defaults)?;
        self.kubernetes_sd_configs.iter().try_for_each(KubernetesSdConfig::check)
    }
}
