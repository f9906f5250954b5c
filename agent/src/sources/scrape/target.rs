//! Builds a scrape target from discovered labels: applies the job's defaults and relabelling, and derives the
//! URL.

use anyhow::{Context as _, ensure};
use saturn_formats::prometheus::relabel::{LabelMap, relabel};
use saturn_model::Labels;

use crate::config::job::Job;
use crate::config::units::{ConfigDuration, HttpUrl};
use crate::exposition::layout::labels_of;
use crate::sources::discovery::ADDRESS;

/// The addresses by which every host reaches itself.
const LOCAL_HOSTS: [&str; 5] = ["localhost", "127.0.0.1", "[::1]", "0.0.0.0", "[::]"];

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    pub(crate) labels: Labels,
    pub(crate) address: HttpUrl,
    pub(super) socket: Option<String>,
    pub(super) interval: ConfigDuration,
    pub(super) timeout: ConfigDuration,
}

/// The discovered labels plus the job's defaults, which are the input of the first relabel rule.
pub(crate) fn with_defaults<'a>(job: &'a Job, discovered: &'a Labels) -> LabelMap<'a> {
    let mut labels = LabelMap::from([
        ("job".into(), job.job_name.as_str().into()),
        ("__scheme__".into(), job.scheme.as_deref().unwrap_or("http").into()),
        ("__metrics_path__".into(), job.metrics_path.as_deref().unwrap_or("/metrics").into()),
        ("__scrape_interval__".into(), job.interval().to_string().into()),
        ("__scrape_timeout__".into(), job.timeout().to_string().into()),
    ]);
    labels.extend(
        job.params
            .iter()
            .filter_map(|(name, values)| Some((format!("__param_{name}").into(), values.first()?.into()))),
    );
    labels.extend(discovered.iter().map(|(name, value)| (name.into(), value.into())));
    labels
}

impl Target {
    /// Builds a target. Returns `None` if a relabel rule drops it.
    pub(crate) fn new(job: &Job, discovered: &Labels) -> anyhow::Result<Option<Self>> {
        let mut labels = with_defaults(job, discovered);
        if !relabel(&job.relabel_configs, &mut labels) {
            return Ok(None);
        }
        let get = |name: &str| {
            labels.get(name).map(ToString::to_string).with_context(|| format!("target has no {name} label"))
        };
        let (host, socket) = (get(ADDRESS)?, get("__unix_socket__").ok());
        ensure!(
            !host.contains(['/', '@']),
            "target address is not a valid hostname: use HOST:PORT, and set scheme and metrics_path \
             separately"
        );
        ensure!(
            socket.is_none() || job.remote.as_ref().is_none_or(|remote| remote.may_open_sockets),
            "a remote job may use __unix_socket__ only if agent.remote.allow contains paths \
             (err-saturn-agent-remote-denied)"
        );
        let (interval, timeout) = (
            ConfigDuration::try_from(get("__scrape_interval__")?)?,
            ConfigDuration::try_from(get("__scrape_timeout__")?)?,
        );
        ensure!(
            timeout <= interval,
            "target {host}: scrape timeout {timeout} is greater than scrape interval {interval}"
        );
        let mut address = HttpUrl::try_from(format!("{}://{host}", get("__scheme__")?))
            .with_context(|| format!("target {host}"))?;
        address.0.set_path(&get("__metrics_path__").unwrap_or_default());
        let mut parameters = job.params.clone();
        for (name, value) in
            labels.iter().filter_map(|(name, value)| Some((name.strip_prefix("__param_")?, value)))
        {
            let values = parameters.entry(name.to_owned()).or_default();
            values.splice(..values.len().min(1), [value.to_string()]);
        }
        for (name, values) in &parameters {
            address.0.query_pairs_mut().extend_pairs(values.iter().map(|value| (name, value)));
        }
        labels.retain(|name, _| !name.starts_with("__"));
        let is_local = address.0.host_str().is_some_and(|host| LOCAL_HOSTS.contains(&host));
        let instance = match job.host.as_ref().zip(address.0.port_or_known_default()) {
            Some((name, port)) if is_local => format!("{name}:{port}"),
            _ => host,
        };
        labels.entry("instance".into()).or_insert(instance.into());
        Ok(Some(Self { labels: labels_of(&labels), address, socket, interval, timeout }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn instance(agent: &str, discovered: &[(&str, &str)]) -> String {
        let config = Config::new(&format!("{agent}\nscrape_configs: [{{job_name: a}}]"), None).unwrap();
        let discovered = Labels::from_pairs(discovered.iter().copied()).unwrap();
        let target = Target::new(&config.scrape_configs[0], &discovered).unwrap().unwrap();
        target.labels.get("instance").unwrap().to_owned()
    }

    #[test]
    fn a_loopback_target_is_named_after_its_host() {
        let agent = "agent: {instance: web-1}";
        for address in ["127.0.0.1:80", "localhost", "[::1]:80", "0.0.0.0:80"] {
            assert_eq!(instance(agent, &[(ADDRESS, address)]), "web-1:80");
        }
        assert_eq!(instance(agent, &[(ADDRESS, "db:80")]), "db:80");
        assert_eq!(instance(agent, &[(ADDRESS, "localhost:80"), ("instance", "own")]), "own");

        let group = "agent: {instance: web-1, listen: ':1', group: {name: g, peers: ['a:1']}}";
        for unchanged in ["", group] {
            assert_eq!(instance(unchanged, &[(ADDRESS, "localhost:80")]), "localhost:80");
        }
    }
}
