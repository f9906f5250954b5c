//! The pages for people with a browser. `ui/` holds their sources; what these were built into is part of this program. If they
//! were not built, there is one plain page.
//!
//! The pages hold no data and need no right: they ask the API for everything, as the caller that the browser shows.
//! All their links are relative, so they also work below a path of a proxy.

use axum::Router;
use axum::extract::Path;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    IF_NONE_MATCH, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use rust_embed::{Embed, EmbeddedFile};

use crate::api::error::ApiError;

/// What `npm run build` writes in `ui/`. Next to most files is the same one, compressed.
#[derive(Embed)]
#[folder = "../ui/dist/pages"]
#[allow_missing = true]
struct Built;

const PLAIN: &str = include_str!("ui/plain.html");
/// Scripts, styles and requests of this server only. Forms are for the plain page.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; \
                      connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'self'";
/// For files whose names change with their content.
const FOR_EVER: &str = "public, max-age=31536000, immutable";

/// The pages. Prometheus has its expression browser at `/graph` and `/query`: links in alerts lead there.
pub(crate) fn routes() -> Router {
    Router::new()
        .route("/", get(front))
        .route("/graph", get(front))
        .route("/query", get(front))
        .route("/ui/{file}", get(part))
}

/// The page from which all others are reached.
async fn front(headers: HeaderMap) -> Response {
    let mut response = match Built::get("index.html") {
        Some(page) => respond("index.html", page, &headers, "no-cache"),
        None => ([(CONTENT_TYPE, "text/html; charset=utf-8")], PLAIN).into_response(),
    };
    let more = response.headers_mut();
    more.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    more.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    response
}

/// A script, a style or a picture.
async fn part(Path(name): Path<String>, headers: HeaderMap) -> Result<Response, ApiError> {
    let path = format!("ui/{name}");
    let file = Built::get(&path).ok_or_else(|| ApiError::not_found(format!("there is no file {path}")))?;
    Ok(respond(&path, file, &headers, FOR_EVER))
}

fn respond(path: &str, file: EmbeddedFile, request: &HeaderMap, cached: &'static str) -> Response {
    let hash: String = file.metadata.sha256_hash()[..16].iter().map(|byte| format!("{byte:02x}")).collect();
    let accepts_brotli = list(request, ACCEPT_ENCODING).any(|coding| coding == "br");
    let compressed = Built::get(&format!("{path}.br")).filter(|_| accepts_brotli);
    // Each form of a file has a tag of its own.
    let tag = format!("\"{hash}{}\"", if compressed.is_some() { "-br" } else { "" });
    let is_known = list(request, IF_NONE_MATCH).any(|known| known.trim_start_matches("W/") == tag);
    let tag = HeaderValue::from_str(&tag).expect("hexadecimal digits");
    let mut response = if is_known {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        let kind = file.metadata.mimetype().to_owned();
        let kind = if kind.starts_with("text/") { kind + "; charset=utf-8" } else { kind };
        match compressed {
            Some(file) => ([(CONTENT_TYPE, kind)], [(CONTENT_ENCODING, "br")], file.data).into_response(),
            None => ([(CONTENT_TYPE, kind)], file.data).into_response(),
        }
    };
    let headers = response.headers_mut();
    headers.insert(ETAG, tag);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static(cached));
    headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// The parts of a header that is a list, without their weights.
fn list(headers: &HeaderMap, name: axum::http::HeaderName) -> impl Iterator<Item = &str> {
    let text = headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    text.split(',').map(|part| part.split(';').next().unwrap_or_default().trim())
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::extract::Request;
    use tower::ServiceExt as _;

    use super::*;

    async fn get_it(path: &str, header: (axum::http::HeaderName, &str)) -> Response {
        let request = Request::get(path).header(header.0, header.1).body(Body::empty()).expect("valid");
        routes().oneshot(request).await.expect("it always answers")
    }

    #[tokio::test]
    async fn files_are_compressed_and_sent_once() {
        let Some(name) = Built::iter().find(|name| name.ends_with(".js")) else {
            // Without Node.js, this was compiled without pages.
            let plain = get_it("/", (ACCEPT_ENCODING, "br")).await;
            assert!(
                plain.status() == StatusCode::OK && plain.headers().contains_key(CONTENT_SECURITY_POLICY)
            );
            return;
        };
        let path = format!("/{name}");
        let answer = get_it(&path, (ACCEPT_ENCODING, "gzip, br;q=0.9")).await;
        assert_eq!(answer.headers()[CONTENT_ENCODING], "br");
        assert_eq!(answer.headers()[CONTENT_TYPE], "text/javascript; charset=utf-8");
        assert_eq!(answer.headers()[CACHE_CONTROL], FOR_EVER);
        assert!(!get_it(&path, (ACCEPT_ENCODING, "gzip")).await.headers().contains_key(CONTENT_ENCODING));
        let page = get_it("/", (ACCEPT_ENCODING, "")).await;
        let tag = page.headers()[ETAG].to_str().expect("text");
        assert_eq!(get_it("/graph", (IF_NONE_MATCH, tag)).await.status(), StatusCode::NOT_MODIFIED);
        assert_eq!(get_it("/ui/none.js", (ACCEPT_ENCODING, "br")).await.status(), StatusCode::NOT_FOUND);
    }
}
