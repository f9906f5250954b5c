//! Delivers notifications. `http` and `smtp` are the transports. `oauth2`, `aws`, `jira` and `wechat` hold the
//! conversations that need more than one request, and `preflight` finds receivers that cannot be reached.

mod aws;
mod http;
mod jira;
mod oauth2;
mod preflight;
mod smtp;
mod tokens;
mod wechat;

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use saturn_model::{TimestampMs, format_duration};
use saturn_ruler::alertmanager::config::{Channel, HttpClientConfig, Integration};
use saturn_ruler::alertmanager::notifier::DeliveryOutcome;
use saturn_ruler::alertmanager::payloads::{
    HttpRequest, NotificationPayload, ReceiverResponse, RenderContext, SendError, render,
};
use saturn_ruler::alertmanager::state::Delivery;

use crate::networks::AllowedNetworks;

/// Bounds on the time of an attempt, which otherwise lasts until the delivery's deadline.
const ATTEMPT_MS_MIN: i64 = 10_000;
const ATTEMPT_MS_MAX: i64 = 3_600_000;

/// The HTTP and SMTP clients that deliver notifications.
pub(crate) struct NotificationSender {
    http: http::HttpTransport,
    networks: AllowedNetworks,
    tokens: tokens::TokenCache<String>,
    roles: tokens::TokenCache<aws_credential_types::Credentials>,
}

/// The result of a delivery attempt.
pub(crate) struct SendReport {
    pub(crate) outcome: DeliveryOutcome,
    /// The service's last response, or the error.
    pub(crate) detail: String,
}

impl SendReport {
    pub(crate) fn failed(detail: &str) -> Self {
        Self { outcome: DeliveryOutcome::Failed, detail: detail.to_owned() }
    }

    pub(crate) fn is_delivered(&self) -> bool {
        matches!(self.outcome, DeliveryOutcome::Delivered { .. })
    }
}

/// One attempt to deliver to an integration.
struct Attempt<'a> {
    sender: &'a NotificationSender,
    channel: &'a Channel,
    http: HttpClientConfig,
    now: TimestampMs,
    /// The number of requests that the service has accepted, and its last response.
    sent: usize,
    response: String,
    receipt: Option<String>,
    /// Whether the service has rejected the receipt of the group's first message.
    is_receipt_stale: bool,
}

impl NotificationSender {
    pub(crate) fn new(networks: AllowedNetworks) -> anyhow::Result<Self> {
        let http = http::HttpTransport::new(networks.clone())?;
        Ok(Self {
            http,
            networks,
            tokens: tokens::TokenCache::default(),
            roles: tokens::TokenCache::default(),
        })
    }

    /// Sends a notification, or its parts that earlier attempts have not sent.
    pub(crate) async fn send(
        &self,
        integration: &Integration,
        delivery: &Delivery,
        context: RenderContext<'_>,
    ) -> SendReport {
        let (channel, http, now) = (&integration.channel, integration.http(), context.now);
        let mut attempt = Attempt {
            sender: self,
            channel,
            http,
            now,
            sent: 0,
            response: String::new(),
            receipt: None,
            is_receipt_stale: false,
        };
        // A slow receiver may still act on a request, so an early retry would make it act twice.
        let time = Duration::from_millis(
            (delivery.deadline.0 - now.0).clamp(ATTEMPT_MS_MIN, ATTEMPT_MS_MAX).unsigned_abs(),
        );
        let sending = async {
            let sent = attempt.deliver(render(integration, delivery, context)?, delivery.sent).await;
            if !attempt.is_receipt_stale {
                return sent;
            }
            let mut as_first = delivery.clone();
            as_first.notifications.iter_mut().for_each(|notification| notification.log_entry.receipt = None);
            attempt.receipt = None;
            attempt.deliver(render(integration, &as_first, context)?, 0).await
        };
        let timed_out =
            |_| Err(SendError::retryable(format!("no response within {}", format_duration(time))));
        match tokio::time::timeout(time, Box::pin(sending)).await.unwrap_or_else(timed_out) {
            Ok(()) => SendReport {
                outcome: DeliveryOutcome::Delivered { receipt: attempt.receipt },
                detail: attempt.response,
            },
            Err(SendError { message, is_retryable: true, after_ms }) => SendReport {
                outcome: DeliveryOutcome::Retry { after_ms, sent: attempt.sent },
                detail: message,
            },
            Err(error) => SendReport::failed(&error.message),
        }
    }
}

impl Attempt<'_> {
    async fn deliver(&mut self, payload: NotificationPayload, skipped: usize) -> Result<(), SendError> {
        match (payload, self.channel) {
            (NotificationPayload::Mail(mail), Channel::Email(email)) => {
                self.response = smtp::send(&self.sender.networks, email, &mail).await?;
            }
            (NotificationPayload::Mail(_), _) => {
                return Err(SendError::permanent("cannot send an email to a receiver of another type"));
            }
            (NotificationPayload::Jira(issue), _) => self.response = self.sync_issue(*issue).await?.summary(),
            (NotificationPayload::Http(requests), _) => {
                for request in requests.into_iter().skip(skipped) {
                    let response = self.exchange(request).await?;
                    self.is_receipt_stale = response.rejects_receipt(self.channel);
                    response.check(self.channel, self.now)?;
                    self.record(&response);
                }
            }
            (NotificationPayload::WeChat { token, messages }, _) => {
                for message in messages.into_iter().skip(skipped) {
                    self.record(&self.call_wechat(&token, message).await?);
                }
            }
            (NotificationPayload::Sns { identity, messages }, _) => {
                for message in messages.into_iter().skip(skipped) {
                    self.record(&self.call_sns(&identity, message).await?);
                }
            }
        }
        Ok(())
    }

    fn record(&mut self, response: &ReceiverResponse) {
        (self.sent, self.response) = (self.sent + 1, response.summary());
        self.receipt = self.receipt.take().or_else(|| response.receipt(self.channel));
    }

    /// Sends a request, and fails unless the service accepts it.
    async fn call(&self, request: HttpRequest) -> Result<ReceiverResponse, SendError> {
        let response = self.exchange(request).await?;
        response.check(self.channel, self.now).map(|()| response)
    }

    /// Sends a request with the credentials and headers of `http_config`.
    async fn exchange(&self, mut request: HttpRequest) -> Result<ReceiverResponse, SendError> {
        let http = &self.http;
        let authorization = match (&http.basic_auth, &http.authorization, &http.oauth2) {
            _ if request.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("authorization")) => None,
            (Some(user), ..) => Some(basic_auth(&user.username, user.password.value.reveal())),
            (_, Some((scheme, credentials)), _) => Some(format!("{scheme} {}", credentials.value.reveal())),
            (.., Some(oauth2)) => Some(format!("Bearer {}", self.access_token(oauth2).await?)),
            _ => None,
        };
        request = authorization
            .into_iter()
            .fold(request, |request, value| request.with_header("Authorization", value));
        for (name, values) in &http.headers {
            request.headers.extend(values.iter().map(|value| (name.clone(), value.clone())));
        }
        let response = self.sender.http.send(http, request).await?;
        if let Some(oauth2) = http.oauth2.as_ref().filter(|_| response.status == 401) {
            // The cached token may have been revoked.
            self.sender.tokens.remove(&(oauth2, &http.connection));
            return Err(SendError::retryable(format!("unexpected {}", response.summary())));
        }
        Ok(response)
    }
}

fn basic_auth(user: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use anyhow::Context as _;
    use axum::routing::post;
    use axum::{Json, Router};
    use saturn_ruler::alertmanager::config::Secret;
    use saturn_ruler::alertmanager::notifier::{self, Notifier, NotifierSettings};
    use saturn_ruler::alertmanager::state::NotifierState;
    use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;
    use saturn_ruler::template::NotificationTemplates;
    use serde_json::{Value, json};
    use tokio::net::TcpListener;

    use super::*;

    const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

    /// The first notification of a receiver.
    struct Notification {
        integration: Integration,
        delivery: Delivery,
    }

    impl Notification {
        fn of(receiver: &str) -> anyhow::Result<Self> {
            let config =
                format!("{{route: {{receiver: a, group_wait: 0s}}, receivers: [{{name: a, {receiver}}}]}}");
            let tenant =
                TenantAlertmanagerConfig::parse(&json!({ "alertmanager_config": config }).to_string(), NOW)?;
            let mut notifier =
                Notifier::new(Arc::new(tenant.config), NotifierSettings::default(), NotifierState::default());
            let labels = [("alertname".to_owned(), "Down".to_owned())].into();
            notifier.apply(notifier.receive(NOW, [notifier::PostedAlert { labels, ..Default::default() }]));
            notifier.apply(notifier.tick(NOW));
            let delivery = notifier.take_deliveries(NOW).remove(0);
            let integration = notifier.integration(&delivery.target).context("no integration")?.clone();
            Ok(Self { integration, delivery })
        }

        async fn send(&self) -> anyhow::Result<DeliveryOutcome> {
            let sender =
                NotificationSender::new(AllowedNetworks::new(vec!["127.0.0.1/32".parse()?], Vec::new()))?;
            let templates = NotificationTemplates::new([])?;
            let context = RenderContext {
                templates: &templates,
                external_url: "",
                acknowledge_url: "",
                page_url: "",
                now: NOW,
            };
            Ok(sender.send(&self.integration, &self.delivery, context).await.outcome)
        }
    }

    #[tokio::test]
    async fn a_silent_mail_server_causes_a_retry() -> anyhow::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let notification = Notification::of(&format!(
            "email_configs: [{{smarthost: '{}', from: a@example.com, to: b@example.com}}]",
            listener.local_addr()?
        ))?;

        let send = tokio::time::timeout(Duration::from_secs(30), notification.send());
        let accept = async {
            let connection = listener.accept().await;
            tokio::time::pause();
            connection
        };
        let (outcome, _connection) = tokio::join!(send, accept);
        assert_eq!(outcome??, DeliveryOutcome::Retry { after_ms: None, sent: 0 });
        Ok(())
    }

    /// The responses are those of `chat.update` and `chat.postMessage` in Slack's API reference.
    #[tokio::test]
    async fn a_deleted_slack_message_is_replaced_by_a_new_one() -> anyhow::Result<()> {
        let update = async || Json(json!({"ok": false, "error": "message_not_found"}));
        let create = async |Json(message): Json<Value>| {
            Json(json!({"ok": message["thread_ts"].is_null(), "channel": "C1", "ts": "2.0"}))
        };
        let slack =
            Router::new().route("/chat.update", post(update)).route("/chat.postMessage", post(create));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}/chat.postMessage", listener.local_addr()?);
        tokio::spawn(async { axum::serve(listener, slack).await });

        let mut notification = Notification::of(
            "slack_configs: [{api_url: 'https://slack.com/api/chat.postMessage', channel: a, update_message: true}]",
        )?;
        let Channel::Slack(settings) = &mut notification.integration.channel else { unreachable!() };
        settings.api_url.value = Secret::new(url);
        notification.delivery.notifications[0].log_entry.receipt = Some("C1 1.0".to_owned());

        assert_eq!(
            notification.send().await?,
            DeliveryOutcome::Delivered { receipt: Some("C1 2.0".to_owned()) }
        );
        Ok(())
    }
}
