//! Settings of rules and alerts.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use reqwest::Url;
use saturn_alerting::{AlertingConfig, AllowedNetworks, QuorumLossConfig};
use saturn_model::{Labels, TimestampMs};
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;

use super::settings::{
    ALERTING_ALERTMANAGERS, ALERTING_BACKLOG_WAIT, ALERTING_CONCURRENCY, ALERTING_CONFIG_FILE,
    ALERTING_EVALUATE_RULES, ALERTING_EXTERNAL_LABELS, ALERTING_EXTERNAL_URL, ALERTING_PRIVATE_NETWORKS,
    ALERTING_QUORUM_LOSS_RECEIVER, ALERTING_QUORUM_LOSS_TENANT, HTTP_LISTEN,
};
use super::value::Value;
use super::{ConfigError, RawSettings, host_name, read_file};

/// The Alertmanager configuration of tenants that have none: alerts are visible, and no notifications are
/// sent.
const BUILT_IN: &str = "\
route: {receiver: nobody, group_by: [alertname], group_wait: 5s}
receivers: [{name: nobody}]
";

/// Reads the settings. `is_open` says whether clients need no credentials and there is no cluster secret.
/// `listeners` are the addresses on which the node listens, and `scheme` is that of its HTTP API.
pub(super) fn read(
    raw: &RawSettings,
    data_dir: &Path,
    is_open: bool,
    listeners: Vec<SocketAddr>,
    scheme: &str,
) -> Result<AlertingConfig, ConfigError> {
    let listen = raw.listen_address(HTTP_LISTEN)?;
    let text = raw.explicit(ALERTING_CONFIG_FILE).map_or(Ok(BUILT_IN.to_owned()), read_alertmanager)?;
    let urls = |flag| raw.explicit(flag).map(Value::urls).transpose();
    let networks = match raw.explicit(ALERTING_PRIVATE_NETWORKS) {
        Some(value) => value.networks()?,
        // Only users of this host can configure a receiver then, and they can do anything else, too.
        None if is_open && listen.ip().is_loopback() => {
            ["0.0.0.0/0", "::/0"].map(|all| all.parse().expect("valid")).to_vec()
        }
        None => Vec::new(),
    };
    Ok(AlertingConfig {
        fallback: wrapped(&text),
        alertmanagers: urls(ALERTING_ALERTMANAGERS)?.unwrap_or_default(),
        external_labels: raw.explicit(ALERTING_EXTERNAL_LABELS).map_or(Ok(Labels::empty()), read_labels)?,
        external_url: without_wildcard(
            urls(ALERTING_EXTERNAL_URL)?.map_or(format!("{scheme}://{listen}"), |mut urls| urls.remove(0)),
            &host_name(),
        ),
        concurrency: raw.value(ALERTING_CONCURRENCY).integer()?,
        networks: AllowedNetworks::new(networks, listeners),
        evaluates_rules: raw.value(ALERTING_EVALUATE_RULES).switch()?,
        availability_file: data_dir.join("last-available"),
        backlog_wait: raw.value(ALERTING_BACKLOG_WAIT).duration()?,
        crash_log: data_dir.join("rule-crashes"),
        quorum_loss: read_quorum_loss(raw, data_dir, &text)?,
    })
}

fn read_quorum_loss(
    raw: &RawSettings,
    data_dir: &Path,
    fallback: &str,
) -> Result<Option<QuorumLossConfig>, ConfigError> {
    let tenant = raw.explicit(ALERTING_QUORUM_LOSS_TENANT);
    let Some(value) = raw.explicit(ALERTING_QUORUM_LOSS_RECEIVER) else {
        let expected = format!("no value unless --{ALERTING_QUORUM_LOSS_RECEIVER} is set");
        return tenant.map_or(Ok(None), |tenant| Err(tenant.invalid(expected)));
    };

    let receiver = value.non_empty()?;
    let fallback = TenantAlertmanagerConfig::parse(&wrapped(fallback), TimestampMs(0));
    if tenant.is_none() && !fallback.is_ok_and(|own| own.config.receiver(&receiver).is_some()) {
        return Err(value.invalid(format!(
            "a receiver in --{ALERTING_CONFIG_FILE}, or in the configuration of --{ALERTING_QUORUM_LOSS_TENANT}"
        )));
    }

    let tenant = tenant.map(Value::tenant).transpose()?;
    Ok(Some(QuorumLossConfig { receiver, tenant, file: data_dir.join("quorum-loss.json") }))
}

/// Replaces an address such as `0.0.0.0`, which a link cannot lead to.
fn without_wildcard(text: String, host_name: &str) -> String {
    let is_wildcard =
        |host: &str| host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    let Some(mut url) = Url::parse(&text).ok().filter(|url| url.host_str().is_some_and(is_wildcard)) else {
        return text;
    };
    url.set_host(Some(host_name)).or_else(|_| url.set_host(Some("localhost"))).expect("the URL has a host");
    url.as_str().trim_end_matches('/').to_owned()
}

/// Wraps an Alertmanager configuration in the format of the configuration API.
fn wrapped(text: &str) -> String {
    serde_json::json!({ "alertmanager_config": text }).to_string()
}

fn read_alertmanager(value: &Value) -> Result<String, ConfigError> {
    let text = read_file(ALERTING_CONFIG_FILE, &value.path()?)?;
    match TenantAlertmanagerConfig::parse(&wrapped(&text), TimestampMs(0)) {
        Ok(_) => Ok(text),
        Err(error) => {
            Err(value.invalid(format!("a file with a valid Alertmanager configuration, but {error}")))
        }
    }
}

fn read_labels(value: &Value) -> Result<Labels, ConfigError> {
    let pairs = value.pairs()?;
    let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    labels.map_err(|error| value.invalid(format!("pairs of label names and values, but {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_have_no_wildcard_address() {
        for (url, host_name, expected) in [
            ("http://0.0.0.0:9090", "node-1", "http://node-1:9090"),
            ("https://[::]/saturn", "", "https://localhost/saturn"),
            ("http://10.0.0.0:9090", "node-1", "http://10.0.0.0:9090"),
        ] {
            assert_eq!(without_wildcard(url.to_owned(), host_name), expected);
        }
    }
}
