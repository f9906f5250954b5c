//! Sends notifications over HTTP and SMTP, and forwards alerts to external Alertmanagers.

use std::time::Duration;

use anyhow::Context as _;
use lettre::address::Envelope;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate as MailCertificate, Tls as MailTls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor};
use reqwest::header::RETRY_AFTER;
use reqwest::{Certificate, Client, ClientBuilder, Identity, Method, Proxy, redirect};
use saturn_model::{TenantId, format_duration};
use saturn_ruler::alertmanager::config::{Channel, Email, HttpClientConfig, Integration, OAuth2, TlsConfig};
use saturn_ruler::alertmanager::notifier::DeliveryOutcome;
use saturn_ruler::alertmanager::payloads::{
    HttpRequest, Mail, NotificationPayload, ReceiverResponse, RenderContext, ResponseVerdict,
    classify_response, render,
};
use saturn_ruler::alertmanager::state::Delivery;
use saturn_ruler::rules::{ALERTS_PER_REQUEST_MAX, OutgoingAlert};

use crate::error::AlertingError;
use crate::networks::AllowedNetworks;

/// Timeout of a receiver that does not configure one.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a whole SMTP conversation.
const MAIL_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of a response that is read.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// The SMTP port with implicit TLS.
const SMTPS_PORT: u16 = 465;

/// The HTTP and SMTP clients that deliver notifications.
pub(crate) struct NotificationSender {
    networks: AllowedNetworks,
    /// Client for receivers without TLS or proxy settings.
    client: Client,
    /// Client for the operator's Alertmanagers, which may be in private networks.
    unrestricted_client: Client,
}

/// A failed delivery attempt.
struct SendError {
    error: String,
    is_retryable: bool,
}

impl SendError {
    /// An error that a retry would repeat.
    fn permanent(error: impl ToString) -> Self {
        Self { error: error.to_string(), is_retryable: false }
    }

    fn retryable(error: impl ToString) -> Self {
        Self { error: error.to_string(), is_retryable: true }
    }
}

impl From<SendError> for ResponseVerdict {
    fn from(failure: SendError) -> Self {
        let outcome = if failure.is_retryable {
            DeliveryOutcome::Retry { after_ms: None }
        } else {
            DeliveryOutcome::Failed
        };
        Self { outcome, error: Some(failure.error) }
    }
}

impl NotificationSender {
    pub(crate) fn new(networks: AllowedNetworks) -> anyhow::Result<Self> {
        let client = builder(&networks).build().context("cannot create an HTTP client for notifications")?;
        let unrestricted_client =
            Client::builder().timeout(DEFAULT_TIMEOUT).build().context("cannot create an HTTP client")?;
        Ok(Self { networks, client, unrestricted_client })
    }

    /// Sends a notification and returns the outcome.
    pub(crate) async fn send(
        &self,
        integration: &Integration,
        delivery: &Delivery,
        context: RenderContext<'_>,
    ) -> ResponseVerdict {
        let now = context.now;
        match (render(integration, delivery, context), &integration.channel) {
            (Err(error), _) => SendError::permanent(error).into(),
            (Ok(NotificationPayload::Mail(mail)), Channel::Email(email)) => {
                match self.mail(email, &mail).await {
                    Ok(()) => {
                        ResponseVerdict { outcome: DeliveryOutcome::Delivered { receipt: None }, error: None }
                    }
                    Err(failure) => failure.into(),
                }
            }
            (Ok(NotificationPayload::Mail(_)), _) => {
                SendError::permanent("cannot send an email to a receiver of another type").into()
            }
            (Ok(NotificationPayload::Http(requests)), _) => {
                let mut last =
                    ResponseVerdict { outcome: DeliveryOutcome::Delivered { receipt: None }, error: None };
                for request in requests {
                    last = match self.post(&integration.http(), request).await {
                        Ok((status, retry_after, body)) => classify_response(
                            integration,
                            ReceiverResponse { status, retry_after: retry_after.as_deref(), body: &body },
                            now,
                        ),
                        Err(failure) => failure.into(),
                    };
                    if !matches!(last.outcome, DeliveryOutcome::Delivered { .. }) {
                        break;
                    }
                }
                last
            }
        }
    }

    /// Sends an HTTP request. Errors omit the URL, because many URLs contain a key.
    async fn post(
        &self,
        http: &HttpClientConfig,
        request: HttpRequest,
    ) -> Result<(u16, Option<String>, String), SendError> {
        self.networks.check(request.url.reveal()).map_err(SendError::permanent)?;
        let client = self.client_for(http, request.url.reveal())?;
        let method = if request.method == "PUT" { Method::PUT } else { Method::POST };
        let mut call = client.request(method, request.url.reveal()).body(request.body.reveal().to_owned());
        for (name, value) in &request.headers {
            call = call.header(name, value.reveal());
        }
        if let Some(oauth2) = &http.oauth2 {
            call = call.bearer_auth(self.token(&client, oauth2).await?);
        }
        let timeout = request.timeout_ms.and_then(|ms| u64::try_from(ms).ok()).map(Duration::from_millis);
        let response = call.timeout(timeout.unwrap_or(DEFAULT_TIMEOUT)).send().await.map_err(retryable)?;
        let retry_after =
            response.headers().get(RETRY_AFTER).and_then(|text| text.to_str().ok()).map(str::to_owned);
        Ok((response.status().as_u16(), retry_after, truncated_body(response).await))
    }

    fn client_for(&self, http: &HttpClientConfig, url: &str) -> Result<Client, SendError> {
        let token_url = http.oauth2.as_ref().map_or("", |oauth2| &oauth2.token_url);
        let resolver = self.networks.for_own_ports(&[url, token_url, http.proxy_url.reveal()]);
        if http.tls == TlsConfig::default() && http.proxy_url.is_empty() && resolver.is_none() {
            return Ok(self.client.clone());
        }
        let mut builder = with_tls(builder(resolver.as_ref().unwrap_or(&self.networks)), &http.tls)?;
        if !http.proxy_url.is_empty() {
            self.networks.check(http.proxy_url.reveal()).map_err(SendError::permanent)?;
            let proxy = Proxy::all(http.proxy_url.reveal())
                .map_err(|error| SendError::permanent(error.without_url()))?;
            builder = builder.proxy(proxy.no_proxy(reqwest::NoProxy::from_string(&http.no_proxy)));
        }
        builder.build().map_err(|error| SendError::permanent(error.without_url()))
    }

    /// Fetches an OAuth 2.0 access token.
    async fn token(&self, client: &Client, oauth2: &OAuth2) -> Result<String, SendError> {
        self.networks.check(&oauth2.token_url).map_err(SendError::permanent)?;
        let scopes = oauth2.scopes.join(" ");
        let mut form = vec![("grant_type", "client_credentials")];
        form.extend((!scopes.is_empty()).then_some(("scope", scopes.as_str())));
        form.extend(oauth2.endpoint_params.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let call = client.post(&oauth2.token_url).form(&form).timeout(DEFAULT_TIMEOUT);
        let secret = oauth2.client_secret.value.reveal();
        let response = call.basic_auth(&oauth2.client_id, Some(secret)).send().await.map_err(retryable)?;
        let (status, body) = (response.status(), truncated_body(response).await);
        let token = serde_json::from_str::<serde_json::Value>(&body).ok();
        let token = token.and_then(|token| token["access_token"].as_str().map(str::to_owned));
        token.ok_or_else(|| {
            SendError::retryable(format!(
                "no OAuth 2.0 token in the response from {}: status {status}",
                oauth2.token_url
            ))
        })
    }

    async fn mail(&self, email: &Email, mail: &Mail) -> Result<(), SendError> {
        let (host, port) = email.smarthost.rsplit_once(':').unwrap_or((&email.smarthost, "25"));
        let port: u16 =
            port.parse().map_err(|_| SendError::permanent(format!("invalid SMTP port {port:?}")))?;
        let server = self.networks.resolve(host, port).await.map_err(SendError::permanent)?[0];
        let tls = mail_tls(email, host, port)?;
        let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(server.ip().to_string())
            .port(port)
            .tls(tls)
            .timeout(Some(DEFAULT_TIMEOUT));
        if !email.hello.is_empty() {
            transport = transport.hello_name(ClientId::Domain(email.hello.clone()));
        }
        if !email.auth_username.is_empty() {
            let password = email.auth_password.value.reveal().to_owned();
            transport = transport.credentials(Credentials::new(email.auth_username.clone(), password));
        }
        let address = |text: &String| {
            text.parse::<Address>().map_err(|error| SendError::permanent(format!("{text}: {error}")))
        };
        let to = mail.to.iter().map(address).collect::<Result<_, _>>()?;
        let envelope = Envelope::new(Some(address(&mail.from)?), to).map_err(SendError::permanent)?;
        // The transport's own timeout covers only the connection attempt.
        let (transport, message) = (transport.build(), mail.to_message());
        let sent =
            tokio::time::timeout(MAIL_TIMEOUT, transport.send_raw(&envelope, message.as_bytes())).await;
        let sent = sent.map_err(|_| {
            let timeout = format_duration(MAIL_TIMEOUT);
            SendError::retryable(format!("{host}:{port} did not respond within {timeout}"))
        })?;
        sent.map(drop)
            .map_err(|error| SendError { is_retryable: !error.is_permanent(), error: chain(&error) })
    }

    /// Sends alerts to external Alertmanagers. Succeeds if at least one accepts them.
    pub(crate) async fn forward(
        &self,
        alertmanagers: &[String],
        tenant: &TenantId,
        alerts: &[OutgoingAlert],
    ) -> Result<(), AlertingError> {
        let mut last = Err(AlertingError::NoAlertmanager);
        for url in alertmanagers {
            let mut outcome = Ok(());
            for part in alerts.chunks(ALERTS_PER_REQUEST_MAX) {
                let call = self
                    .unrestricted_client
                    .post(format!("{url}/api/v2/alerts"))
                    .header("X-Scope-OrgID", tenant.as_str());
                outcome = match call.json(part).send().await {
                    Ok(response) if response.status().is_success() => outcome,
                    Ok(response) => {
                        Err(AlertingError::AlertmanagerStatus { url: url.clone(), status: response.status() })
                    }
                    Err(error) => Err(AlertingError::AlertmanagerUnreachable {
                        url: url.clone(),
                        reason: chain(&error.without_url()),
                    }),
                };
            }
            if last.is_err() {
                last = outcome;
            }
        }
        last
    }
}

fn builder(networks: &AllowedNetworks) -> ClientBuilder {
    // The target of a redirect would bypass the address check.
    Client::builder()
        .user_agent(concat!("Saturn/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .no_proxy()
        .dns_resolver(networks.clone())
}

fn with_tls(mut builder: ClientBuilder, tls: &TlsConfig) -> Result<ClientBuilder, SendError> {
    if !tls.server_name.is_empty() {
        return Err(SendError::permanent(
            "tls_config.server_name is not supported: use an address that matches the certificate's name",
        ));
    }
    if !tls.ca.is_empty() {
        let roots = Certificate::from_pem_bundle(tls.ca.as_bytes()).map_err(SendError::permanent)?;
        builder = builder.tls_certs_only(roots);
    }
    if !tls.cert.is_empty() {
        let identity = Identity::from_pem(format!("{}\n{}", tls.cert, tls.key.reveal()).as_bytes());
        builder = builder.identity(
            identity.map_err(|_| SendError::permanent("tls_config has no valid certificate and key"))?,
        );
    }
    Ok(builder.tls_danger_accept_invalid_certs(tls.insecure_skip_verify))
}

fn mail_tls(email: &Email, host: &str, port: u16) -> Result<MailTls, SendError> {
    let tls = email.tls.clone().unwrap_or_default();
    let name = if tls.server_name.is_empty() { host } else { &tls.server_name };
    let mut parameters =
        TlsParameters::builder(name.to_owned()).dangerous_accept_invalid_certs(tls.insecure_skip_verify);
    if !tls.ca.is_empty() {
        let root = MailCertificate::from_pem(tls.ca.as_bytes()).map_err(SendError::permanent)?;
        parameters = parameters.add_root_certificate(root);
    }
    let parameters = parameters.build().map_err(SendError::permanent)?;
    Ok(match (email.force_implicit_tls, email.require_tls) {
        (Some(true), _) => MailTls::Wrapper(parameters),
        (None, _) if port == SMTPS_PORT => MailTls::Wrapper(parameters),
        (_, Some(false)) => MailTls::Opportunistic(parameters),
        _ => MailTls::Required(parameters),
    })
}

/// The first [`RESPONSE_BYTES_MAX`] bytes of a response.
async fn truncated_body(mut response: reqwest::Response) -> String {
    let mut body = Vec::new();
    while let Ok(Some(chunk)) = response.chunk().await {
        body.extend_from_slice(&chunk);
        if body.len() > RESPONSE_BYTES_MAX {
            body.truncate(RESPONSE_BYTES_MAX);
            break;
        }
    }
    String::from_utf8_lossy(&body).into_owned()
}

fn retryable(error: reqwest::Error) -> SendError {
    SendError::retryable(chain(&error.without_url()))
}

/// Formats an error with its causes.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text += &format!(": {cause}");
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use saturn_model::TimestampMs;
    use saturn_ruler::alertmanager::notifier::{self, Notifier, NotifierSettings};
    use saturn_ruler::alertmanager::state::NotifierState;
    use saturn_ruler::alertmanager::tenant::TenantAlertmanagerConfig;

    use super::*;

    #[tokio::test]
    async fn a_silent_mail_server_causes_a_retry() -> anyhow::Result<()> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let config = format!(
            "{{route: {{receiver: a, group_wait: 0s}}, receivers: [{{name: a, email_configs: \
             [{{smarthost: '{}', from: a@example.com, to: b@example.com}}]}}]}}",
            listener.local_addr()?
        );
        let now = TimestampMs(1_700_000_000_000);
        let tenant = TenantAlertmanagerConfig::parse(
            &serde_json::json!({ "alertmanager_config": config }).to_string(),
            now,
        )?;
        let mut notifier =
            Notifier::new(Arc::new(tenant.config), NotifierSettings::default(), NotifierState::default());
        let labels = [("alertname".to_owned(), "Down".to_owned())].into();
        notifier.apply(notifier.receive(now, [notifier::PostedAlert { labels, ..Default::default() }]));
        notifier.apply(notifier.tick(now));
        let delivery = notifier.take_deliveries(now).remove(0);
        let integration = notifier.integration(&delivery.target).context("no integration")?;

        let outbox =
            NotificationSender::new(AllowedNetworks::new(vec!["127.0.0.1/32".parse()?], Vec::new()))?;
        let context =
            RenderContext { templates: &tenant.templates, external_url: "", acknowledge_url: "", now };
        let send = tokio::time::timeout(2 * MAIL_TIMEOUT, outbox.send(integration, &delivery, context));
        let accept = async {
            let connection = listener.accept().await;
            tokio::time::pause();
            connection
        };
        let (verdict, _connection) = tokio::join!(send, accept);
        assert_eq!(verdict?.outcome, DeliveryOutcome::Retry { after_ms: None });
        Ok(())
    }
}
