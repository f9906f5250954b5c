//! Signing in returns to the page.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use axum::routing::get;
use reqwest::{Client, Response, Url, redirect};
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually};
use serde_json::json;

/// Serves the discovery document of an OpenID provider, which is also its key set. Returns its URL.
async fn start_provider() -> Result<String> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let document = json!({
        "issuer": url, "jwks_uri": url, "authorization_endpoint": url, "token_endpoint": url,
        "keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "unused", "x": "A".repeat(43)}],
    });
    let routes = axum::Router::new().fallback(get(async move || document.to_string()));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    Ok(url)
}

/// A browser behind a proxy that strips the path prefix. It keeps its cookies in the order of their creation.
struct Browser {
    url: String,
    cookies: Vec<String>,
}

impl Browser {
    async fn open(&mut self, path: &str) -> Result<Response> {
        let client = Client::builder().no_proxy().redirect(redirect::Policy::none()).build()?;
        let request = client.get(format!("{}{path}", self.url)).header("Accept", "text/html");
        let response = request.header("Cookie", self.cookies.join("; ")).send().await?;
        for cookie in response.headers().get_all("set-cookie") {
            let (pair, _) = cookie.to_str()?.split_once(';').context("no attributes")?;
            let (name, value) = pair.split_once('=').context("no value")?;
            self.cookies.retain(|known| !known.starts_with(&format!("{name}=")));
            if !value.is_empty() {
                self.cookies.push(pair.to_owned());
            }
        }
        Ok(response)
    }

    async fn location(&mut self, path: &str) -> Result<String> {
        let response = self.open(path).await?;
        let location = response.headers().get("location").with_context(|| format!("{response:?}"))?;
        Ok(location.to_str()?.to_owned())
    }
}

#[tokio::test]
async fn failed_renewals_return_each_tab_to_its_page_below_the_path_prefix() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let web_config = dir.path().join("web.yml");
    let settings = json!({
        "sign_in": {"issuer": start_provider().await?, "client_id": "saturn", "url": "https://example.com/saturn/"},
        "roles": [{"role": "reader", "all_tenants": true, "groups": ["sre"]}],
    });
    std::fs::write(&web_config, settings.to_string())?;
    let extra_args = vec![format!("--web.config.file={}", web_config.display())];
    let mut cluster = Cluster::new(ClusterOptions { nodes: 1, extra_args, ..ClusterOptions::default() })?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.spawn(0)?;

    let new_browser = || Browser { url: cluster.url(0), cookies: Vec::new() };
    eventually("the node knows the provider", Duration::from_secs(30), async || {
        Ok(new_browser().location("/-/sign-in").await.ok())
    })
    .await?;
    let mut browser = new_browser();
    ensure!(browser.location("/api/v1/labels").await? == "/saturn/-/sign-in?to=%2Fapi%2Fv1%2Flabels");

    let mut callbacks = Vec::new();
    for tab in 0..6 {
        let provider = Url::parse(&browser.location(&format!("/-/sign-in?renew=true&to=/%23/{tab}")).await?)?;
        ensure!(provider.as_str().contains("prompt=none"), "{provider}");
        let (_, state) = provider.query_pairs().find(|(name, _)| name == "state").context("no state")?;
        callbacks.push(format!("/-/sign-in/callback?error=login_required&state={state}"));
    }

    // Only the last four attempts are kept, and only in the browser that began them.
    ensure!(browser.open(&callbacks[1]).await?.status() == 403);
    ensure!(new_browser().open(&callbacks[2]).await?.status() == 403);
    for (tab, callback) in callbacks.iter().enumerate().skip(2) {
        ensure!(browser.location(callback).await? == format!("/saturn/#/{tab}"));
    }
    cluster.finish().await
}
