//! Stand-ins for the HTTP services that receive notifications. A path begins with `/BEHAVIOUR/SERVICE`. They
//! can also be reached with TLS, and through a proxy that leads only to them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufStream, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;

pub(super) const SLOW: Duration = Duration::from_secs(12);
/// The only name in the certificate.
pub(super) const SERVER_NAME: &str = "receiver.invalid";

/// A request that a service has processed.
#[derive(Clone, Debug)]
pub(super) struct Accepted {
    /// The sender (`saturn` or `other`), the behaviour and the service.
    pub(super) key: [String; 3],
    pub(super) headers: HeaderMap,
    /// The method, the rest of the path, and the parameters or the JSON body.
    pub(super) content: Value,
}

#[derive(Default)]
struct Log {
    accepted: Vec<Accepted>,
    seen: BTreeSet<[String; 3]>,
    tunnels: String,
}

#[derive(Clone)]
pub(super) struct MockServices {
    pub(super) http: SocketAddr,
    pub(super) https: SocketAddr,
    pub(super) proxy: SocketAddr,
    pub(super) certificate: String,
    log: Arc<Mutex<Log>>,
}

/// Returns a TLS server with a self-signed certificate, and that certificate.
pub(super) fn self_signed() -> Result<(TlsAcceptor, String)> {
    let signed = rcgen::generate_simple_self_signed([SERVER_NAME.to_owned()])?;
    let config = ServerConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![signed.cert.der().clone()], signed.signing_key.into())?;
    Ok((Arc::new(config).into(), signed.cert.pem()))
}

/// Handles each connection to a new loopback port.
pub(super) async fn listen<F: Future<Output = Result<()>> + Send + 'static>(
    handle: impl Fn(TcpStream) -> F + Send + 'static,
) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(handle(stream));
        }
    });
    Ok(address)
}

impl MockServices {
    pub(super) async fn start() -> Result<Self> {
        let (listener, (tls, certificate)) = (TcpListener::bind("127.0.0.1:0").await?, self_signed()?);
        let (http, log) = (listener.local_addr()?, Arc::<Mutex<Log>>::default());
        let https = listen(move |stream| {
            let accepting = tls.accept(stream);
            async move {
                Ok(copy_bidirectional(&mut accepting.await?, &mut TcpStream::connect(http).await?)
                    .await
                    .map(drop)?)
            }
        })
        .await?;
        let shared = Arc::clone(&log);
        let proxy = listen(move |stream| tunnel(stream, https, Arc::clone(&shared))).await?;
        let services = Self { http, https, proxy, certificate, log };
        let routes = Router::new().fallback(Self::handle).with_state(services.clone());
        tokio::spawn(async move { axum::serve(listener, routes).await });
        Ok(services)
    }

    pub(super) fn accepted(&self, key: [&str; 3]) -> Vec<Accepted> {
        self.log.lock().accepted.iter().filter(|accepted| accepted.key == key).cloned().collect()
    }

    /// The heads of all `CONNECT` requests, in lower case.
    pub(super) fn tunnels(&self) -> String {
        self.log.lock().tunnels.to_lowercase()
    }

    /// The `http_config` for a service with a fixed address.
    pub(super) fn through_proxy(&self) -> Value {
        json!({"proxy_url": format!("http://{}", self.proxy), "tls_config": {"insecure_skip_verify": true}})
    }

    async fn handle(
        State(services): State<Self>,
        method: Method,
        uri: Uri,
        headers: HeaderMap,
        text: String,
    ) -> Response {
        let mut body: Value = serde_json::from_str(&text).unwrap_or_default();
        let form = format!("{}&{}", uri.query().unwrap_or_default(), if body.is_null() { &text } else { "" });
        form_urlencoded::parse(form.as_bytes()).for_each(|(name, value)| body[&*name] = value.into());
        let path = match uri.path().trim_start_matches("/moved") {
            "/1/messages.json" => format!("/{}/pushover", body["token"].take().as_str().unwrap_or_default()),
            "/" => "/normal/sts".to_owned(),
            path => path.to_owned(),
        };
        let mut segments = path[1..].splitn(3, '/');
        let [behaviour, service, rest] = std::array::from_fn(|_| segments.next().unwrap_or_default());
        let is_saturn =
            headers.get("user-agent").is_some_and(|agent| agent.as_bytes().starts_with(b"Saturn/"));
        let key = [if is_saturn { "saturn" } else { "other" }, behaviour, service];
        let is_first = services.log.lock().seen.insert(key.map(str::to_owned));
        let (earlier, is_moved) = (services.accepted(key).len(), uri.path().starts_with("/moved"));
        let redirect = |base: &str| {
            (StatusCode::PERMANENT_REDIRECT, [("location", format!("{base}/moved{uri}"))]).into_response()
        };
        let limited = || {
            (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "1")], r#"{"ok":false,"error_code":429}"#)
                .into_response()
        };
        match behaviour {
            "stalled" if is_first => return std::future::pending().await,
            "limited" if is_first => return limited(),
            "interrupted"
                if earlier == 2
                    && services.log.lock().seen.insert(["once", behaviour, service].map(str::to_owned)) =>
            {
                return limited();
            }
            "redirecting" if !is_moved => return redirect(""),
            // The name of the service is the host.
            "elsewhere" if !is_moved => {
                return redirect(&format!("http://{service}:{}", services.http.port()));
            }
            _ => {}
        }
        let response = respond(service, rest, &body, earlier);
        let content = json!({"method": method.as_str(), "path": rest, "body": body});
        services.log.lock().accepted.push(Accepted { key: key.map(str::to_owned), headers, content });
        if behaviour == "slow" && is_first {
            tokio::time::sleep(SLOW).await;
        }
        response
    }
}

async fn tunnel(stream: TcpStream, target: SocketAddr, log: Arc<Mutex<Log>>) -> Result<()> {
    let (mut stream, mut head) = (BufStream::new(stream), String::new());
    while stream.read_line(&mut head).await? > 2 {}
    log.lock().tunnels += &head;
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    stream.flush().await?;
    Ok(copy_bidirectional(&mut stream, &mut TcpStream::connect(target).await?).await.map(drop)?)
}

/// The response of a service that has processed `earlier` requests.
fn respond(service: &str, path: &str, body: &Value, earlier: usize) -> Response {
    let json = match (service, path) {
        ("slack", _) => return "ok".into_response(),
        ("sns", _) => return "<PublishResponse><PublishResult><MessageId>1</MessageId></PublishResult></PublishResponse>".into_response(),
        ("sts", _) => {
            return "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>ROLE</AccessKeyId>\
                    <SecretAccessKey>s</SecretAccessKey><SessionToken>session</SessionToken></Credentials>\
                    </AssumeRoleResult></AssumeRoleResponse>".into_response();
        }
        ("oauth2", _) if body["client_secret"].is_null() && body["assertion"].is_null() => return StatusCode::UNAUTHORIZED.into_response(),
        ("oauth2", _) | ("wechat", "gettoken") => json!({"access_token": "granted", "expires_in": 7200}),
        ("telegram", _) => json!({"ok": true, "result": {"message_id": 1, "chat": {"id": 1}}}),
        ("jira", "search") if earlier == 0 => json!({"issues": []}),
        ("jira", "search") => json!({"total": 1, "issues": [{"key": "OPS-1", "fields": {"status": {"statusCategory": {"key": "new"}}}}]}),
        ("jira", _) => json!({"transitions": [{"id": "11", "name": "Reopen"}, {"id": "31", "name": "Close"}]}),
        _ => json!({"success": true, "errcode": 0}),
    };
    axum::Json(json).into_response()
}
