//! The agent's configuration: a `prometheus.yml` with an additional `agent` section. Unknown keys are errors,
//! and keys that only a Prometheus server uses cause warnings.

pub(crate) mod agent;
pub(crate) mod discovery;
pub(crate) mod http;
mod inline_http;
pub(crate) mod job;
mod remote;
pub(crate) mod units;

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use saturn_formats::prometheus::relabel::RelabelRule;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::platform::files;
use crate::platform::process::{SCRIPTS_CAN_CHANGE_USER, host_name};
use agent::{AutoMode, Profile, Settings, WriteProtocol};
use job::{Global, Job};
use units::{ConfigDuration, HttpUrl};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) agent: Settings,
    pub(crate) global: Global,
    pub(crate) scrape_configs: Vec<Job>,
    scrape_config_files: Vec<String>,
    pub(crate) remote_write: Vec<RemoteWrite>,
    rule_files: Option<IgnoredAny>,
    alerting: Option<IgnoredAny>,
    remote_read: Option<IgnoredAny>,
    storage: Option<IgnoredAny>,
    tracing: Option<IgnoredAny>,
    runtime: Option<IgnoredAny>,
    otlp: Option<IgnoredAny>,
}

/// A `remote_write` entry. The destination does not have to be Saturn.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(remote = "Self")]
pub(crate) struct RemoteWrite {
    pub(crate) url: HttpUrl,
    name: Option<String>,
    pub(crate) remote_timeout: Option<ConfigDuration>,
    #[serde(default)]
    pub(crate) headers: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) write_relabel_configs: Vec<RelabelRule>,
    #[serde(default)]
    pub(crate) protobuf_message: WriteProtocol,
    queue_config: Option<IgnoredAny>,
    metadata_config: Option<IgnoredAny>,
    round_robin_dns: Option<IgnoredAny>,
    pub(crate) send_exemplars: Option<bool>,
    pub(crate) send_native_histograms: Option<bool>,
    #[serde(skip)]
    pub(crate) http: http::HttpConfig,
}

inline_http::inline_http!(RemoteWrite);

impl RemoteWrite {
    pub(crate) fn name(&self) -> String {
        self.name.clone().unwrap_or_else(|| self.url.to_string())
    }
}

/// Parses YAML. Errors give the line number and the key. They do not quote the line, which may contain a
/// secret.
pub(crate) fn parse<T: DeserializeOwned>(text: &str) -> anyhow::Result<T> {
    Ok(saturn_formats::yaml::from_str(text)?)
}

/// Reads a file and substitutes `${NAME}` for `HOSTNAME` and for each environment variable without lowercase
/// letters. Other references are kept, because relabel rules use the same syntax for capture groups.
pub(crate) fn read(path: &Path) -> anyhow::Result<String> {
    let text =
        saturn_formats::text_file::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let variables = variables
        .filter(|(name, _)| !name.contains(char::is_lowercase))
        .chain([("HOSTNAME".to_owned(), host_name())]);
    Ok(variables.fold(text, |text, (name, value)| text.replace(&format!("${{{name}}}"), &value)))
}

/// Fails if other users can modify the file, because that would let them run programs as the agent.
pub(crate) fn ensure_trusted(path: &Path) -> anyhow::Result<()> {
    ensure!(
        files::is_trusted(path).with_context(|| format!("cannot read {}", path.display()))?,
        "other users can change {}, so it is not trusted for running scripts: {} (err-saturn-agent-untrusted-file)",
        path.display(),
        files::HOW_TO_TRUST
    );
    Ok(())
}

impl Config {
    /// Builds the configuration from the local file's text and, optionally, a remote configuration from the
    /// cluster.
    pub(crate) fn new(local: &str, remote: Option<&str>) -> anyhow::Result<Self> {
        let mut config: Self = parse(local)?;
        let is_plain = !parse::<Option<BTreeMap<String, IgnoredAny>>>(local)?
            .is_some_and(|sections| sections.contains_key("agent"));
        // A plain Prometheus file behaves as it did in Prometheus. Host metrics are off, because it may
        // already scrape a node_exporter.
        if is_plain && !config.remote_write.is_empty() {
            let agent = &mut config.agent;
            (agent.host.profile, agent.containers, agent.pods) = (Profile::Off, AutoMode::Off, AutoMode::Off);
        }
        for pattern in &config.scrape_config_files {
            for path in glob::glob(pattern)?.flatten() {
                let more: Self = parse(&read(&path)?).with_context(|| path.display().to_string())?;
                config.scrape_configs.extend(more.scrape_configs);
            }
        }
        if config.agent.instance.is_empty() {
            config.agent.instance = host_name();
        }
        // In a group, only one agent scrapes a target, and all must agree on its labels.
        if !is_plain && config.agent.group.is_none() {
            config.scrape_configs.iter_mut().for_each(|job| job.host = Some(config.agent.instance.clone()));
        }
        if let Some(text) = remote {
            remote::overlay(&mut config, text)?;
        }
        config.apply_defaults()?;
        config.check()?;
        Ok(config)
    }

    fn apply_defaults(&mut self) -> anyhow::Result<()> {
        let Self { agent, global, scrape_configs: jobs, .. } = self;
        global.external_labels.append(&mut agent.labels);
        global.scrape_interval = global.scrape_interval.or(agent.interval);
        let is_daemon_set =
            ["KUBERNETES_SERVICE_HOST", "NODE_NAME"].iter().all(|name| std::env::var_os(name).is_some());
        let has_own_discovery = jobs.iter().any(|job| !job.kubernetes_sd_configs.is_empty());
        if agent.pods == AutoMode::On || (agent.pods == AutoMode::Auto && is_daemon_set && !has_own_discovery)
        {
            let mut job: Job = parse(include_str!("config/pods.yml"))?;
            for label in agent
                .pod_labels
                .iter()
                .map(|label| label.replace(|next: char| !next.is_ascii_alphanumeric(), "_"))
            {
                job.relabel_configs.push(parse(&format!("{{source_labels: [__meta_kubernetes_pod_label_{label}], regex: (.+), target_label: '{label}'}}"))?);
            }
            jobs.push(job);
        }
        jobs.iter_mut()
            .try_for_each(|job| job.apply_defaults(global).with_context(|| format!("job {:?}", job.job_name)))
    }

    fn check(&self) -> anyhow::Result<()> {
        let (agent, mut names) = (&self.agent, HashSet::new());
        let jobs = self.scrape_configs.iter().map(|job| ("scrape_configs", job.job_name.clone()));
        let receivers = self.remote_write.iter().map(|receiver| ("remote_write", receiver.name()));
        for (list, name) in
            jobs.chain(receivers).chain(agent.exec.iter().map(|script| ("exec", script.name.clone())))
        {
            ensure!(
                names.insert((list, name.clone())),
                "duplicate name {name:?} in {list}: names must be unique"
            );
        }
        agent.tenant.as_deref().map(saturn_model::TenantId::new).transpose()?;
        ensure!(
            !self.global.external_labels.contains_key(""),
            "empty label name in agent.labels or global.external_labels"
        );
        ensure!(
            agent.spool.max_bytes.0 >= 64 << 10,
            "agent.spool.max_bytes is {}: must be at least 64 KiB",
            saturn_model::format_bytes(agent.spool.max_bytes.0 as u64)
        );
        ensure!(
            agent.group.is_none() || agent.listen.is_some(),
            "agent.group requires agent.listen, so that peers can reach this agent"
        );
        for rule in &agent.aggregate {
            ensure!(!rule.outputs.is_empty(), "a rule in agent.aggregate has no outputs");
            ensure!(
                rule.by.is_empty() || rule.without.is_empty(),
                "a rule in agent.aggregate sets both by and without: use only one"
            );
        }
        for script in &agent.exec {
            let is_absolute = script.command.first().is_some_and(|program| Path::new(program).is_absolute());
            ensure!(is_absolute, "the command of script {:?} must start with an absolute path", script.name);
            ensure!(
                script.user.is_none() || SCRIPTS_CAN_CHANGE_USER,
                "script {:?} sets user, which needs Linux",
                script.name
            );
        }
        Ok(())
    }

    /// Fails if there is nowhere to send samples. Commands that send nothing do not need a destination.
    pub(crate) fn ensure_destination(&self) -> anyhow::Result<()> {
        ensure!(
            !self.agent.endpoints.is_empty() || !self.remote_write.is_empty(),
            "no destination configured: set agent.endpoints or remote_write, or pass --endpoint \
             (err-saturn-agent-no-destination)"
        );
        Ok(())
    }

    /// The collection interval for host metrics.
    pub(crate) fn interval(&self) -> Duration {
        self.agent.interval.unwrap_or(ConfigDuration::seconds(15)).0
    }

    pub(crate) fn host_job(&self) -> &str {
        self.agent.host.job.as_deref().unwrap_or("node")
    }

    pub(crate) fn warn_about_exposed_secrets(&self) {
        let receivers = self.remote_write.iter().map(|receiver| &receiver.http).chain([&self.agent.http]);
        for file in receivers
            .chain(self.scrape_configs.iter().flat_map(Job::http_configs))
            .flat_map(http::HttpConfig::secret_files)
        {
            if files::is_hidden(file).is_ok_and(|is_hidden| !is_hidden) {
                let remedy = files::HOW_TO_HIDE;
                tracing::warn!(file = %file.display(), "secret file is accessible to other users; {remedy}");
            }
        }
    }

    pub(crate) fn warn_about_ignored_keys(&self) {
        let Global {
            evaluation_interval, rule_query_offset, query_log_file, scrape_failure_log_file, ..
        } = self.global;
        let server_keys = [
            ("rule_files", self.rule_files),
            ("alerting", self.alerting),
            ("remote_read", self.remote_read),
            ("storage", self.storage),
            ("tracing", self.tracing),
            ("runtime", self.runtime),
            ("otlp", self.otlp),
            ("evaluation_interval", evaluation_interval),
            ("rule_query_offset", rule_query_offset),
            ("query_log_file", query_log_file),
            ("scrape_failure_log_file", scrape_failure_log_file),
        ];
        let queue_keys = self.remote_write.iter().flat_map(|one| {
            [
                ("queue_config", one.queue_config),
                ("metadata_config", one.metadata_config),
                ("round_robin_dns", one.round_robin_dns),
            ]
        });
        let job_keys =
            self.scrape_configs.iter().map(|job| ("scrape_failure_log_file", job.scrape_failure_log_file));
        for (key, _) in
            server_keys.into_iter().chain(queue_keys).chain(job_keys).filter(|(_, value)| value.is_some())
        {
            tracing::warn!(key, "ignoring a Prometheus setting that does not apply to the agent");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_invalid_key() {
        for (text, named) in [
            ("agent: {intervall: 1s}", "intervall"),
            ("agent:\n  interval: soon", "invalid duration \"soon\""),
            ("agent: {endpoints: ['saturn:9090']}", "http://HOST:PORT"),
            ("remote_write: [{url: 'saturn:9090'}]", "remote_write[0].url: invalid URL: expected http://"),
            ("agent: {proxy_url: 'proxy:3128'}", "line 1: agent.proxy_url: invalid URL: expected http://"),
            ("agent: {spool: {max_bytes: 3 apples}}", "invalid size"),
            ("agent: {aggregate: [{match: a, interval: 1m, outputs: [median]}]}", "median"),
            (
                "scrape_configs:\n- job_name: a\n  azure_sd_configs: [{port: 1}]\n  scheme: http",
                "line 3: scrape_configs[0]: azure_sd_configs is unsupported: provide these targets through http_sd_configs",
            ),
            (
                "scrape_configs:\n- job_name: a\n  schem: b",
                "line 3: scrape_configs[0]: unknown key \"schem\"",
            ),
            ("remote_write: [{url: 'http://a', sigv4: {region: b}}]", "sigv4 is unsupported"),
            ("agent:\n  tls_config:\n    max_version: TLS11", "line 3: agent.tls_config.max_version"),
            (
                "scrape_configs: [{job_name: a, docker_sd_configs: [{host: /a.sock}]}]",
                "expected unix:///PATH",
            ),
            ("scrape_configs: [{job_name: a, ec2_sd_configs: [{filters: [{name: b}]}]}]", "has no values"),
            (
                "scrape_configs: [{job_name: a, kubernetes_sd_configs: [{role: pod, kubeconfig_file: b, api_server: 'http://c'}]}]",
                "kubeconfig_file cannot be combined",
            ),
            ("scrape_configs: [{job_name: a}, {job_name: a}]", "duplicate name \"a\""),
            ("scrape_configs: [{job_name: a, scrape_interval: 1s, scrape_timeout: 2s}]", "greater than"),
        ] {
            let error = format!("{:#}", Config::new(text, None).err().expect(text));
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn http_settings_keep_their_spelling_and_may_be_empty() {
        let text = "
global:
  external_labels:
remote_write:
scrape_configs:
  - job_name: a
    scrape_failure_log_file: failures.log
    basic_auth: {username: 007, password: 1e3, password_file: ''}
    proxy_url: ''
    proxy_connect_header: {X-Zone: [1]}
    bearer_token_file:
    http_headers:
    enable_http2:
    tls_config: {max_version: TLS12, ca_file: '', insecure_skip_verify: yes}
    relabel_configs:
    consul_sd_configs: [{username: b, password: 010, services: ~, tls_config: ~}]
    kubernetes_sd_configs: [{role: pod, kubeconfig_file: '', namespaces: ~, attach_metadata: {deployment: true}}]
    static_configs:
      - targets:
        labels:
          rack:";
        let job = Config::new(text, None).expect("valid").scrape_configs.remove(0);
        let login = |http: &http::HttpConfig| {
            let basic = http.basic_auth.clone().expect("set");
            [basic.username, basic.password].map(Option::unwrap_or_default)
        };
        assert_eq!([&job.http, &job.consul_sd_configs[0].http].map(login), [["007", "1e3"], ["b", "010"]]);
        assert!(!job.http.references_files() && job.http.proxy_url.is_none());
        assert!(job.http.tls_config.insecure_skip_verify);
    }

    #[test]
    fn a_null_replacement_removes_the_label() {
        let text = "scrape_configs:\n- job_name: a\n  relabel_configs:\n  - target_label: rack\n    source_labels: [rack]\n    replacement:";
        let job = Config::new(text, None).expect("valid").scrape_configs.remove(0);
        let mut labels = [("rack".into(), "7".into())].into();
        assert!(
            saturn_formats::prometheus::relabel::relabel(&job.relabel_configs, &mut labels)
                && labels.is_empty()
        );
    }

    #[test]
    fn prometheus_config_behaves_as_in_prometheus() {
        let text = "
global: {scrape_interval: 5s, sample_limit: 7, external_labels: {shard: 1}}
rule_files:
remote_write: [{url: 'http://a/push', basic_auth: {username: 1234, password: x}, queue_config: {max_shards: 1}}]
scrape_configs:
  - job_name: a
    relabel_configs: [{source_labels: [a], regex: true, action: keep}]
    static_configs: [{targets: ['a:1'], labels: {port: 80}}]";
        let config = Config::new(text, None).expect("valid");
        assert_eq!(config.agent.host.profile, Profile::Off);
        let job = &config.scrape_configs[0];
        assert_eq!((job.timeout(), job.sample_limit), (ConfigDuration::seconds(5), Some(7)));
    }
}
