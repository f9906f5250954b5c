//! Tests the settings of `http_config` and the network policy with test notifications, and the delivery of
//! messages that need several requests.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually};
use serde_json::{Value, json};

use super::configure;
use super::mock_services::{MockServices, SERVER_NAME};

/// A node that may notify only 127.0.0.1, and has the mock proxy in its environment.
struct Setup {
    cluster: Cluster,
    mocks: MockServices,
}

impl Setup {
    async fn start() -> Result<Self> {
        let mocks = MockServices::start().await?;
        let environment = vec![
            ("HTTPS_PROXY".to_owned(), format!("http://{}", mocks.proxy)),
            ("NO_PROXY".to_owned(), SERVER_NAME.to_owned()),
        ];
        let extra_args = vec!["--alerting.private-networks=127.0.0.1/32".to_owned()];
        let mut cluster =
            Cluster::start_with(ClusterOptions { nodes: 1, extra_args, environment, ..Default::default() })
                .await?;
        cluster.tolerate(LogTolerance::Warnings);
        Ok(Self { cluster, mocks })
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.mocks.http)
    }

    /// Loads a receiver and tests it. Fails with the warnings of the load and the output of the test.
    async fn test(&self, kind: &str, settings: Value) -> Result<String> {
        let config = json!({"route": {"receiver": "r"}, "receivers": [{"name": "r", kind: [settings]}]});
        let loaded = self
            .cluster
            .endpoint(0, "anonymous")
            .post_json("/am/api/v1/alerts", &json!({"alertmanager_config": config.to_string()}))
            .await?;
        loaded.check(201, "")?;
        self.cluster.spawn_saturnctl(0, &["alerts", "test", "r", "team=db"]).await?.context(loaded.text)
    }

    async fn webhook(&self, url: String, http: Value) -> Result<String> {
        self.test("webhook_configs", json!({"url": url, "http_config": http})).await
    }

    /// A header of the last request to a service.
    fn header(&self, behaviour: &str, service: &str, name: &str) -> Result<String> {
        let request = self.mocks.accepted(["saturn", behaviour, service]).pop().context("no request")?;
        Ok(request.headers.get(name).map_or(Ok(""), |value| value.to_str())?.to_owned())
    }
}

fn fails_with(outcome: Result<String>, text: &str) -> Result<()> {
    ensure!(
        outcome.as_ref().is_err_and(|error| format!("{error:#}").contains(text)),
        "no {text:?} in {outcome:?}"
    );
    Ok(())
}

#[tokio::test]
async fn tls_proxy_and_credential_settings_take_effect() -> Result<()> {
    let setup = Setup::start().await?;
    let (mocks, secure) = (&setup.mocks, format!("https://{}/normal/hook", setup.mocks.https));
    fails_with(
        setup.webhook(secure.clone(), json!({"tls_config": {"ca": mocks.certificate}})).await,
        "certificate",
    )?;
    let tls = json!({"ca": mocks.certificate, "server_name": SERVER_NAME, "max_version": "TLS12"});
    let output = setup.webhook(secure.clone(), json!({"tls_config": tls})).await?;
    ensure!(output.contains("delivered") && output.contains("status code 200: {"), "{output}");
    ensure!(setup.header("normal", "hook", "host")? == mocks.https.to_string() && mocks.tunnels().is_empty());

    let proxied = json!({"proxy_from_environment": true, "proxy_connect_header": {"X-Team": ["db"]}, "tls_config": {"insecure_skip_verify": true}});
    setup.webhook(secure, proxied).await?;
    ensure!(mocks.tunnels().contains("x-team: db"), "{}", mocks.tunnels());

    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256)?.serialize_pem();
    let jwt =
        json!({"grant_type": "urn:ietf:params:oauth:grant-type:jwt-bearer", "client_certificate_key": key});
    for (mut oauth2, requests) in
        [(json!({"client_secret": "s"}), 2), (json!({"client_secret": "s"}), 2), (jwt, 3)]
    {
        (oauth2["client_id"], oauth2["token_url"]) = ("saturn".into(), setup.url("normal/oauth2").into());
        setup.webhook(setup.url("normal/hook"), json!({"oauth2": oauth2})).await?;
        ensure!(setup.header("normal", "hook", "authorization")? == "Bearer granted");
        ensure!(
            mocks.accepted(["saturn", "normal", "oauth2"]).len() == requests,
            "the first request lacks the secret in its body, and tokens are cached"
        );
    }

    let mut sns = json!({"api_url": format!("https://{}/normal/sns", mocks.https), "topic_arn": "arn:aws:sns:eu-west-1:1:t", "http_config": mocks.through_proxy()});
    fails_with(
        setup.test("sns_configs", sns.clone()).await,
        "receivers[0].sns_configs[0] will fail without sigv4",
    )?;
    sns["sigv4"] = json!({"access_key": "USER", "secret_key": "s", "role_arn": "arn:aws:iam::1:role/r"});
    setup.test("sns_configs", sns).await?;
    ensure!(setup.header("normal", "sts", "authorization")?.contains("Credential=USER/"));
    ensure!(setup.header("normal", "sns", "authorization")?.contains("Credential=ROLE/"));
    ensure!(setup.header("normal", "sns", "x-amz-security-token")? == "session");
    setup.cluster.finish().await
}

#[tokio::test]
async fn redirects_and_proxies_obey_the_network_policy() -> Result<()> {
    let setup = Setup::start().await?;
    let forbidden = format!("https://127.0.0.2:{}/", setup.mocks.https.port());
    let warning =
        "warning: receiver \"r\", webhook_configs 1 will be refused: 127.0.0.2 is a private address";
    for http in [json!({}), json!({"proxy_from_environment": true})] {
        fails_with(setup.webhook(forbidden.clone(), http).await, warning)?;
    }
    fails_with(setup.webhook(setup.url("normal/hook"), json!({"proxy_url": forbidden})).await, warning)?;
    fails_with(setup.webhook(setup.url("elsewhere/127.0.0.2"), json!({})).await, "is a private address")?;
    fails_with(
        setup.webhook(setup.url("redirecting/hook"), json!({"follow_redirects": false})).await,
        "status code 308",
    )?;
    for (host, authorization) in [("127.0.0.1", "Bearer t"), ("localhost", "")] {
        setup.webhook(setup.url(&format!("elsewhere/{host}")), json!({"bearer_token": "t"})).await?;
        ensure!(setup.header("elsewhere", host, "authorization")? == authorization, "{host}");
    }
    fails_with(setup.cluster.saturnctl(0, &["alerts", "test", "other"]), "receiver \"other\" not found")?;
    setup.cluster.finish().await
}

#[tokio::test]
async fn a_rate_limited_message_continues_with_its_next_part() -> Result<()> {
    let setup = Setup::start().await?;
    let endpoint = setup.cluster.endpoint(0, "team");
    let receiver =
        json!({"name": "r", "discord_configs": [{"webhook_url": setup.url("interrupted/discord")}]});
    configure(
        &endpoint,
        &json!({"route": {"receiver": "r", "group_wait": "0s"}, "receivers": [receiver]}).to_string(),
    )
    .await?;
    let names: Vec<String> = (0..300).map(|number| format!("Service{number}Down")).collect();
    endpoint
        .post_json(
            "/api/v2/alerts",
            &names.iter().map(|name| json!({"labels": {"alertname": name}})).collect(),
        )
        .await?
        .check(200, "")?;
    eventually("each alert is named once", Duration::from_secs(30), async || {
        let parts = setup.mocks.accepted(["saturn", "interrupted", "discord"]);
        let text: String = parts.iter().map(|part| part.content.to_string()).collect();
        Ok((parts.len() > 3 && names.iter().all(|name| text.matches(name).count() == 1)).then_some(()))
    })
    .await?;
    setup.cluster.finish().await
}
