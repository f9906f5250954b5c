//! The agent's HTTP/1 and HTTP/2 server. No listener is started unless the configuration sets its address.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http::{HeaderValue, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::net::TcpListener;
use tokio::task::spawn_local;

const CONNECTIONS_MAX: usize = 10_000;
/// The time after which an idle connection is closed.
const IDLE_MAX: Duration = Duration::from_mins(10);

pub(crate) type Request = http::Request<hyper::body::Incoming>;
pub(crate) type Response = http::Response<BoxBody<Bytes, Infallible>>;

pub(crate) fn response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()).boxed());
    *response.status_mut() = status;
    response.headers_mut().insert("content-type", HeaderValue::from_static(content_type));
    response
}

#[derive(Clone)]
struct LocalExecutor;

impl<F: Future + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, task: F) {
        spawn_local(task);
    }
}

/// Starts a listener. `key` is the configuration key of the address, for error messages.
pub(crate) async fn start(
    address: SocketAddr,
    key: &str,
    handler: impl AsyncFn(Request) -> Response + 'static,
) -> anyhow::Result<()> {
    let listener =
        TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address} ({key})"))?;
    let handler = Rc::new(handler);
    spawn_local(async move {
        loop {
            let Some((stream, _)) =
                listener.accept().await.ok().filter(|_| Rc::strong_count(&handler) <= CONNECTIONS_MAX)
            else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let handler = Rc::clone(&handler);
            let service = hyper::service::service_fn(move |request| {
                let handler = Rc::clone(&handler);
                async move { Ok::<_, Infallible>(handler(request).await) }
            });
            spawn_local(async move {
                tokio::time::timeout(crate::client::TIMEOUT, stream.readable()).await??;
                stream.set_nodelay(true)?;
                let mut builder = Builder::new(LocalExecutor);
                builder.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_MAX);
                builder.http2().timer(TokioTimer::new()).keep_alive_interval(IDLE_MAX);
                builder.serve_connection(TokioIo::new(stream), service).await
            });
        }
    });
    Ok(())
}
