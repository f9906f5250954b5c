//! Tests roles for users who sign in with OpenID Connect, and for programs with a provider's token or a
//! client certificate.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use reqwest::{Client, Response, redirect};
use saturn_chaos_tests::{Process, eventually, external_binary, free_ports};
use serde_json::Value;

use crate::access::users::{LIMIT, Node, certificate, status};

const USERS: [&str; 3] = [
    r#"{"sub": "1", "email": "ann@example.com", "groups": ["sre"]}"#,
    r#"{"sub": "2", "email": "bob@example.com", "groups": ["payments", "others"]}"#,
    r#"{"sub": "3", "email": "eve@example.com", "groups": []}"#,
];

/// Mock OpenID provider that accepts any password.
struct Provider {
    url: String,
    _process: Process,
}

impl Provider {
    async fn start(dir: &std::path::Path) -> Result<Self> {
        let port = free_ports(1)[0].to_string();
        let mut command = Command::new(external_binary("oidc-provider-mock", "oidc-provider-mock (PyPI)")?);
        command.args(["--port", &port]);
        command.args(USERS.iter().flat_map(|person| ["--user-claims", person]));
        let groups = (0..200)
            .map(|number| format!("{number:08}-0000-4000-8000-000000000000"))
            .chain(["sre".to_owned()]);
        let in_many_groups = serde_json::json!({"sub": "4", "groups": groups.collect::<Vec<_>>()});
        command.args(["--user-claims", &in_many_groups.to_string()]);
        let process = Process::spawn("provider", &mut command, &dir.join("provider.log"))?;
        let url = format!("http://localhost:{port}");
        eventually("the provider answers", LIMIT, async || {
            Ok((Client::new().get(format!("{url}/jwks")).send().await?.status() == 200).then_some(()))
        })
        .await?;
        Ok(Self { url, _process: process })
    }
}

/// HTTP client that keeps cookies and does not follow redirects.
struct Browser {
    client: Client,
    cookies: Vec<String>,
}

impl Browser {
    async fn open(&mut self, url: &str, form: Option<&[(&str, &str)]>) -> Result<Response> {
        let request = match form {
            Some(form) => self.client.post(url).form(form),
            None => self.client.get(url),
        };
        let request = request.header("Accept", "text/html").header("Cookie", self.cookies.join("; "));
        let response = request.send().await?;
        for cookie in response.headers().get_all("set-cookie") {
            let text = cookie.to_str()?;
            ensure!(text.len() <= 4096, "browsers drop a cookie of {} bytes", text.len());
            ensure!(
                text.contains("HttpOnly") && text.contains("SameSite=Lax") && text.contains("Secure"),
                "{text}"
            );
            let pair = text.split(';').next().unwrap_or_default().to_owned();
            let name = pair.split('=').next().unwrap_or_default().to_owned();
            self.cookies.retain(|known| !known.starts_with(&format!("{name}=")));
            if !pair.ends_with('=') {
                self.cookies.push(pair);
            }
        }
        Ok(response)
    }
}

fn location(response: &Response) -> Result<String> {
    let to = response.headers().get("location").with_context(|| format!("no redirect: {response:?}"))?;
    Ok(to.to_str()?.to_owned())
}

/// Signs a user in. Returns the browser and the final response.
async fn sign_in(node: &Node, sub: &str) -> Result<(Browser, Response)> {
    let client = node.builder()?.redirect(redirect::Policy::none()).build()?;
    let mut browser = Browser { client, cookies: Vec::new() };
    let page = browser.open(&node.url("/api/v1/status/buildinfo?a=b"), None).await?;
    ensure!(location(&page)? == "/-/sign-in?to=%2Fapi%2Fv1%2Fstatus%2Fbuildinfo%3Fa%3Db", "{page:?}");
    let provider = location(&browser.open(&node.url(&location(&page)?), None).await?)?;
    let back = location(&browser.open(&provider, Some(&[("sub", sub)])).await?)?;
    let response = browser.open(&back, None).await?;
    // Replay the link from a browser that did not start the sign-in.
    let stolen = browser.client.get(&back).send().await?;
    ensure!(stolen.status() == 403, "{stolen:?}");
    Ok((browser, response))
}

/// Gets the token that the provider issues to a program acting for this user.
async fn token(provider: &Provider, sub: &str) -> Result<String> {
    let client = Client::builder().redirect(redirect::Policy::none()).build()?;
    let query =
        "client_id=api&redirect_uri=http%3A%2F%2Flocalhost%2F&response_type=code&scope=openid&state=1";
    let url = format!("{}/oauth2/authorize?{query}", provider.url);
    let back = location(&client.post(url).form(&[("sub", sub)]).send().await?)?;
    let code = back.split(['?', '&']).find_map(|pair| pair.strip_prefix("code=")).context("no code")?;
    let form = [("grant_type", "authorization_code"), ("code", code), ("redirect_uri", "http://localhost/")];
    let request = client.post(format!("{}/oauth2/token", provider.url)).basic_auth("api", Some("any"));
    let response: Value = request.form(&form).send().await?.json().await?;
    Ok(response["id_token"].as_str().with_context(|| response.to_string())?.to_owned())
}

#[tokio::test]
async fn signed_in_users_get_the_roles_of_their_groups() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let provider = Provider::start(dir.path()).await?;
    let node = Node::start("").await?;
    let settings = format!(
        "  client_auth_type: VerifyClientCertIfGiven\n  client_ca_file: ca.pem\n\
         roles:\n\
         - {{role: admin, all_tenants: true, groups: [sre]}}\n\
         - {{role: editor, tenants: [payments], groups: [payments], subjects: ['2']}}\n\
         - {{role: writer, tenants: [hosts], certificates: [agent.example.com]}}\n\
         token_issuers: [{{issuer: '{0}', audience: api}}]\n\
         sign_in: {{issuer: '{0}', client_id: saturn, client_secret_file: secret, url: '{1}'}}\n",
        provider.url,
        node.url("")
    );
    std::fs::write(node.dir.join("secret"), "any\n")?;
    node.configure(&settings)?;
    let client = node.client(None)?;
    eventually("the node is ready and the file in force", LIMIT, async || {
        let is_ready = status(client.get(node.url("/-/ready"))).await? == 200;
        Ok((is_ready && status(client.get(node.url("/-/sign-in"))).await? == 200).then_some(()))
    })
    .await?;
    // API clients are not redirected to the sign-in page.
    ensure!(status(client.get(node.url("/metrics"))).await? == 401);

    let (mut ann, response) = sign_in(&node, "1").await?;
    ensure!(location(&response)? == "/api/v1/status/buildinfo?a=b");
    ensure!(ann.open(&node.url("/metrics"), None).await?.status() == 200);
    ensure!(ann.open(&node.url("/api/v1/admin/repair"), Some(&[])).await?.status() == 200);
    // A cross-site request cannot use the user's session to change anything.
    let forged = ann.client.post(node.url("/api/v1/admin/repair")).header("cookie", ann.cookies.join("; "));
    ensure!(status(forged.header("sec-fetch-site", "cross-site")).await? == 403);
    let (mut bob, _) = sign_in(&node, "2").await?;
    ensure!(bob.open(&node.url("/api/v1/query?query=1"), None).await?.status() == 200);
    for path in ["/metrics", "/t/hosts/api/v1/query?query=1", "/api/v1/admin/keys"] {
        ensure!(bob.open(&node.url(path), None).await?.status() == 403, "{path}");
    }
    let (mut in_many_groups, _) = sign_in(&node, "4").await?;
    ensure!(in_many_groups.open(&node.url("/metrics"), None).await?.status() == 200);
    let (_, eve) = sign_in(&node, "3").await?;
    let (is_refused, text) = (eve.status() == 403, eve.text().await?);
    ensure!(is_refused && text.contains("user eve@example.com has no role"), "{text}");
    bob.open(&node.url("/-/sign-out"), None).await?;
    ensure!(location(&bob.open(&node.url("/metrics"), None).await?)?.starts_with("/-/sign-in"));

    // One client with a token from the provider, and one with a certificate.
    let bearer = token(&provider, "2").await?;
    let query = |tenant: &str| client.get(node.url(&format!("/t/{tenant}/api/v1/query?query=1")));
    ensure!(status(query("payments").bearer_auth(&bearer)).await? == 200);
    ensure!(status(query("hosts").bearer_auth(&bearer)).await? == 403);
    ensure!(status(query("payments").bearer_auth(&bearer[..bearer.len() - 9])).await? == 401);
    let agent = node.client(Some(certificate("agent.example.com", &node.authority)?))?;
    ensure!(
        status(agent.post(node.url("/api/v1/write")).body("x")).await? == 400,
        "it may write, but not this"
    );
    ensure!(status(agent.get(node.url("/api/v1/query?query=1"))).await? == 403);
    let other = node.client(Some(certificate("other.example.com", &node.authority)?))?;
    ensure!(status(other.post(node.url("/api/v1/write")).body("x")).await? == 403);
    node.finish().await
}
