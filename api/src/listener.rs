//! HTTP listener: accepts connections, and limits their number and how slow a client may be.
//!
//! A connection gets a buffer only when its first bytes arrive. The server disconnects clients that send
//! nothing, send a header or body too slowly, or do not read the response.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{CONNECTION, HeaderValue};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use saturn_cluster::accept;
use saturn_model::MemoryPool;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};
use tower::ServiceExt as _;

use crate::auth::web_config::{ActiveWebConfig, WebConfig};
use crate::body::PacedBody;
use crate::client::Client;
use crate::request_line::EscapedStream;

/// A new connection must send its first bytes within this time.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);
/// The same limit once the server stops. Connection pools open spare connections, which must not delay that.
const FIRST_BYTES_AFTER_STOP: Duration = Duration::from_secs(1);
/// The header of the next request must be complete within this time. This is also how long an idle connection
/// lives.
const HEADER_TIMEOUT: Duration = Duration::from_secs(90);
/// A client that reads nothing of the response for this long is disconnected.
const RESPONSE_WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Largest header of a request, and largest part of a body that is read at once.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// Memory per connection: a task and two buffers.
const CONNECTION_BYTES: usize = 24 << 10;
/// Additional memory of a TLS connection: keys, and one record in each direction.
const TLS_BYTES: usize = 40 << 10;
/// The first bytes of an HTTP/2 connection. No HTTP/1 method starts with them.
const HTTP2_PREFACE: &[u8; 3] = b"PRI";
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;
/// The response to a plain HTTP request on a TLS port, as in Go's HTTP server.
const NO_TLS_RESPONSE: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";
/// The response to a plain HTTP write on a TLS port. Senders would drop their samples after a 400.
const NO_TLS_WRITE_RESPONSE: &[u8] =
    b"HTTP/1.0 503 Service Unavailable\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";
/// Time between pings to a silent HTTP/2 client.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Open files that are reserved for other uses than HTTP connections.
const RESERVED_FILES: usize = 2048;

/// Accepts HTTP connections within the configured limits.
#[derive(Clone, Debug)]
pub struct HttpListener {
    permits: Arc<Semaphore>,
    /// The total number of permits, including those in use.
    permits_max: Arc<AtomicUsize>,
    memory: MemoryPool,
    web: WebConfig,
    is_tls_optional: bool,
    open: Gauge,
    rejected: Counter,
}

/// The permit of one open connection.
struct ConnectionPermit {
    _permit: OwnedSemaphorePermit,
    memory: MemoryPool,
    open: Gauge,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.open.dec();
    }
}

/// Reduces the connection limit to what the limit of open files allows.
fn effective_limit(connections_max: usize) -> usize {
    let files_max = usize::try_from(raise_file_limit()).unwrap_or(usize::MAX);
    let left = files_max.saturating_sub(RESERVED_FILES).max(files_max / 2);
    let allowed = connections_max.min(left).min(Semaphore::MAX_PERMITS);
    if allowed < connections_max {
        tracing::info!(
            connections_max,
            files_max,
            allowed,
            "open file limit (ulimit -n) is too low for --http.max-connections; lowering the connection limit"
        );
    }
    allowed
}

impl HttpListener {
    /// Allows at most `connections_max` connections, or fewer if the storage and the connections between
    /// nodes would run out of file descriptors.
    pub fn new(connections_max: usize, memory: MemoryPool, web: WebConfig, registry: &mut Registry) -> Self {
        let allowed = effective_limit(connections_max);
        let (permits, permits_max) = (Arc::new(Semaphore::new(allowed)), Arc::new(AtomicUsize::new(allowed)));
        let (open, rejected) = (Gauge::default(), Counter::default());
        let listener = Self { permits, permits_max, memory, web, is_tls_optional: false, open, rejected };
        let registry = registry.sub_registry_with_prefix("saturn_http");
        registry.register("connections", "Open HTTP connections", listener.open.clone());
        let help = "HTTP connections rejected because of the connection limit or low memory";
        registry.register("connections_refused", help, listener.rejected.clone());
        listener
    }

    /// Sets whether plain HTTP is served even if the web configuration enables TLS.
    #[must_use]
    pub fn with_optional_tls(self, is_tls_optional: bool) -> Self {
        Self { is_tls_optional, ..self }
    }

    /// Changes the connection limit. Open connections stay; if there are too many, new ones are accepted once
    /// enough have closed.
    pub fn set_connections_max(&self, connections_max: usize) {
        let allowed = effective_limit(connections_max);
        let before = self.permits_max.swap(allowed, Ordering::Relaxed);
        self.permits.add_permits(allowed.saturating_sub(before));
        let surplus = before.saturating_sub(allowed);
        let permits = Arc::clone(&self.permits);
        tokio::spawn(async move {
            for _ in 0..surplus {
                permits.acquire().await.expect("it is never closed").forget();
            }
        });
    }

    fn try_acquire(&self) -> Option<ConnectionPermit> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok()?;
        self.open.inc();
        Some(ConnectionPermit { _permit: permit, memory: self.memory.clone(), open: self.open.clone() })
    }

    /// Serves connections until `stop` resolves, and then completes the requests in flight.
    pub async fn serve(
        self,
        listener: TcpListener,
        router: Router,
        stop: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let connections = GracefulShutdown::new();
        let accepting = watch::Sender::new(());
        let mut stop = std::pin::pin!(stop);
        loop {
            let stream = tokio::select! {
                stream = accept(&listener) => stream,
                () = &mut stop => break,
            };
            match self.try_acquire() {
                Some(permit) => {
                    let http = Connection {
                        router: router.clone(),
                        web: self.web.current(),
                        is_tls_optional: self.is_tls_optional,
                        watcher: connections.watcher(),
                    };
                    spawn_connection(stream, permit, http, accepting.subscribe());
                }
                None => _ = self.rejected.inc(),
            }
        }
        drop(listener);
        drop(accepting);
        connections.shutdown().await;
        Ok(())
    }
}

/// Raises the process's limit of open files as far as the system allows, and returns it.
fn raise_file_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let all = Rlimit { current: limit.maximum, ..limit };
    let allowed = if setrlimit(Resource::Nofile, all).is_ok() { limit.maximum } else { limit.current };
    allowed.unwrap_or(u64::MAX)
}

/// Neither generic nor inlined, so that the HTTP server is not compiled again in each crate that listens.
#[inline(never)]
fn spawn_connection(
    stream: TcpStream,
    permit: ConnectionPermit,
    http: Connection,
    accepting: watch::Receiver<()>,
) {
    tokio::spawn(serve_connection(stream, permit, http, accepting));
}

/// Serves one connection. Errors are ignored: the client disconnected or violated the protocol.
async fn serve_connection(
    stream: TcpStream,
    permit: ConnectionPermit,
    http: Connection,
    mut accepting: watch::Receiver<()>,
) {
    let _ = stream.set_nodelay(true);
    let write_timeout = u32::try_from(RESPONSE_WRITE_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    let _ = rustix::net::sockopt::set_tcp_user_timeout(&stream, write_timeout);
    let Ok(address) = stream.peer_addr().map(|address| address.ip().to_canonical()) else { return };

    let stopped = async {
        let _ = accepting.changed().await;
        sleep(FIRST_BYTES_AFTER_STOP).await;
    };
    let first = tokio::select! {
        first = timeout(FIRST_BYTES_TIMEOUT, first_bytes(&stream)) => first,
        () = stopped => return,
    };
    let Ok(Ok(first)) = first else { return };

    let bytes = CONNECTION_BYTES + if http.web.tls.is_some() { TLS_BYTES } else { 0 };
    let Ok(_buffers) = permit.memory.reserve(bytes) else { return };
    let web = Arc::clone(&http.web);
    match web.tls.as_ref().filter(|_| first[0] == TLS_HANDSHAKE || !http.is_tls_optional) {
        None => http.serve(stream, Client { address, names: Arc::default() }, first == *HTTP2_PREFACE).await,
        // Boxed, so that plain connections, which can be many, do not reserve the space.
        Some(_) if first[0] != TLS_HANDSHAKE => Box::pin(reject_plain_http(stream, first[0])).await,
        Some(tls) => {
            let Ok(Ok((stream, names))) = timeout(FIRST_BYTES_TIMEOUT, Box::pin(tls.accept(stream))).await
            else {
                return;
            };
            let client = Client { address, names: names.into() };
            let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            Box::pin(http.serve(stream, client, is_http2)).await;
        }
    }
}

/// Tells a plain HTTP client that the port needs TLS.
async fn reject_plain_http(mut stream: TcpStream, first: u8) {
    // Unread bytes would reset the connection before the client has read the response.
    let _ = timeout(FIRST_BYTES_TIMEOUT, stream.read(&mut [0; 4096])).await;
    let is_write = first == b'P';
    let _ = stream.write_all(if is_write { NO_TLS_WRITE_RESPONSE } else { NO_TLS_RESPONSE }).await;
}

/// Waits for the first bytes without consuming them.
async fn first_bytes(stream: &TcpStream) -> io::Result<[u8; HTTP2_PREFACE.len()]> {
    let mut first = [0; HTTP2_PREFACE.len()];
    loop {
        let seen = stream.peek(&mut first).await?;
        if seen == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if seen == first.len() || first[..seen] != HTTP2_PREFACE[..seen] {
            return Ok(first);
        }
        sleep(Duration::from_millis(10)).await;
    }
}

/// The router and settings that serve the requests of one connection.
struct Connection {
    router: Router,
    web: Arc<ActiveWebConfig>,
    is_tls_optional: bool,
    watcher: Watcher,
}

impl Connection {
    async fn serve(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        client: Client,
        is_http2: bool,
    ) {
        let Self { router, web, watcher, .. } = self;
        let stream = EscapedStream::new(stream);
        let was_escaped = stream.was_escaped();

        let response = hyper::service::service_fn(move |request: Request<Incoming>| {
            let mut request = request.map(|body| Body::new(PacedBody::new(body)));
            request.extensions_mut().insert(client.clone());
            let (router, web) = (router.clone(), Arc::clone(&web));
            let must_close = was_escaped.load(Ordering::Relaxed);
            async move {
                let mut response = router.oneshot(request).await.unwrap_or_else(|never| match never {});
                response.headers_mut().extend(web.headers.clone());
                if must_close {
                    // The client's next URL probably needs escaping too, which takes a new connection.
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(response)
            }
        });

        let stream = TokioIo::new(stream);
        if is_http2 {
            let mut http = http2::Builder::new(TokioExecutor::new());
            http.timer(TokioTimer::new())
                .max_header_list_size(BUFFER_BYTES_MAX as u32)
                .keep_alive_interval(PING_INTERVAL)
                .keep_alive_timeout(PING_INTERVAL);
            let _ = watcher.watch(http.serve_connection(stream, response)).await;
        } else {
            let mut http = http1::Builder::new();
            http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(BUFFER_BYTES_MAX);
            let _ = watcher.watch(http.serve_connection(stream, response)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_typed_url_is_served_and_ends_its_connection() {
        let connections = GracefulShutdown::new();
        let connection = Connection {
            router: Router::new().fallback(async |request: Request| request.uri().to_string()),
            web: Arc::default(),
            is_tls_optional: false,
            watcher: connections.watcher(),
        };
        let (mut client, server) = tokio::io::duplex(1024);
        client.write_all(b"GET /q?query=up{job=\"a\"}>0 HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();

        connection
            .serve(server, Client { address: [127, 0, 0, 1].into(), names: Arc::default() }, false)
            .await;

        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("/q?query=up{job=%22a%22}%3E0"), "{response}");
        assert!(response.contains("connection: close"), "{response}");
    }
}
