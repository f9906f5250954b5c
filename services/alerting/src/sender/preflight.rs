//! Finds the receivers of a configuration that the network policy will refuse. It connects to none of them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use reqwest::Url;
use saturn_ruler::alertmanager::config::{Channel, Connection, Integration};
use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;

use super::NotificationSender;

/// Limits on the DNS lookups for one configuration. Names that are not resolved in time cause no warning.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);
const LOOKUP_CONCURRENCY: usize = 8;
const WARNINGS_MAX: usize = 100;

impl NotificationSender {
    /// All warnings about a configuration that is being loaded.
    pub(crate) async fn warnings(&self, loaded: &TenantAlertmanagerConfig) -> Vec<String> {
        let mut users: BTreeMap<Url, Vec<String>> = BTreeMap::new();
        for receiver in &loaded.config.receivers {
            for integration in &receiver.integrations {
                let (kind, number) = (integration.channel.kind(), integration.index + 1);
                for server in self.checked_servers(integration) {
                    users
                        .entry(server)
                        .or_default()
                        .push(format!("receiver {:?}, {kind}_configs {number}", receiver.name));
                }
            }
        }
        let checks = futures::stream::iter(users).map(|(server, users)| async move {
            let Err(error) = self.networks.check_resolved(&server).await else { return Vec::new() };
            users.iter().map(|user| format!("{user} will be refused: {error}")).collect()
        });
        let mut refused = checks
            .buffer_unordered(LOOKUP_CONCURRENCY)
            .take_until(tokio::time::sleep(LOOKUP_TIME_MAX))
            .concat()
            .await;
        refused.sort();
        loaded.warnings.iter().cloned().chain(refused.into_iter().take(WARNINGS_MAX)).collect()
    }

    /// The servers of an integration that the policy applies to, unless their names are templates.
    fn checked_servers(&self, integration: &Integration) -> Vec<Url> {
        let (address, http) = (integration.channel.address(), integration.http());
        if matches!(integration.channel, Channel::Email(_)) {
            return Url::parse(&format!("smtp://{address}")).into_iter().collect();
        }
        let mut requests = vec![(address, &http.connection)];
        requests.extend(
            http.oauth2
                .as_ref()
                .map(|oauth2| (oauth2.token_url.as_str(), oauth2.connection_or(&http.connection))),
        );
        let origin = |text: &str| Url::parse(&Url::parse(text).ok()?.origin().ascii_serialization()).ok();
        let servers = |address: &str, connection: &Connection| {
            let (url, proxy) = (origin(address), origin(connection.proxy_url.reveal()));
            let is_direct = proxy.is_none()
                || url.as_ref().is_some_and(|url| matches!(self.http.proxy_for(connection, url), Ok(None)));
            // The tenant's own proxy resolves names by itself.
            [url.filter(|url| is_direct || url.domain().is_none()), proxy.filter(|_| !is_direct)]
        };
        requests
            .into_iter()
            .flat_map(|(address, connection)| servers(address, connection))
            .flatten()
            .collect()
    }
}
