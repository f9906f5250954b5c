//! Serves the web UI, which is built from `ui/` and embedded in this program. If it was not built, a plain
//! page is served instead.
//!
//! The files hold no data and need no permission: the UI calls the API with the browser's credentials. All
//! its links are relative, so it also works below the path prefix of a proxy.

use axum::extract::Path;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    IF_NONE_MATCH, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use rust_embed::{Embed, EmbeddedFile};
use saturn_api::parameters::text;
use saturn_api::{ApiError, Endpoint, HTML, Routes};

/// The output of `npm run build` in `ui/`. Most files have a compressed copy.
#[derive(Embed)]
#[folder = "../ui/dist/pages"]
#[allow_missing = true]
struct Assets;

const PLAIN: &str = include_str!("ui/plain.html");
/// Content security policy: only this server's scripts, styles and requests. Forms are allowed for the plain
/// page.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; \
                      connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'self'";
/// Cache policy of files whose names change with their content.
const IMMUTABLE: &str = "public, max-age=31536000, immutable";

/// Whether the web UI was built before this program.
pub(crate) fn is_embedded() -> bool {
    Assets::get("index.html").is_some()
}

/// The routes of the web UI. Links in alerts lead to `/graph` and `/query`, the paths of Prometheus's
/// expression browser.
pub(crate) fn routes() -> Routes {
    let page = Endpoint::get("/", "The web UI.")
        .aliases(&["/graph", "/query"])
        .manual("query/web-ui.md")
        .returns_media(HTML);
    let file = Endpoint::get("/ui/{file}", "A script, style sheet or image of the web UI.")
        .parameters(&[text("file", "The name of the file.").in_path()])
        .returns_media("*/*");
    Routes::new()
        .route(index, page)
        .route(asset, file)
        .each(|endpoint| endpoint.returns_status(StatusCode::NOT_MODIFIED))
}

/// The single page of the web UI.
async fn index(headers: HeaderMap) -> Response {
    let mut response = match Assets::get("index.html") {
        Some(page) => respond("index.html", page, &headers, "no-cache"),
        None => ([(CONTENT_TYPE, "text/html; charset=utf-8")], PLAIN).into_response(),
    };
    let more = response.headers_mut();
    more.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    more.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    response
}

/// A script, style sheet or image.
async fn asset(Path(name): Path<String>, headers: HeaderMap) -> Result<Response, ApiError> {
    let path = format!("ui/{name}");
    let file = Assets::get(&path).ok_or_else(|| ApiError::not_found(format!("file {path} not found")))?;
    Ok(respond(&path, file, &headers, IMMUTABLE))
}

fn respond(path: &str, file: EmbeddedFile, request: &HeaderMap, cached: &'static str) -> Response {
    let hash = hex::encode(&file.metadata.sha256_hash()[..16]);
    let accepts_brotli = list(request, ACCEPT_ENCODING).any(|coding| coding == "br");
    let compressed = Assets::get(&format!("{path}.br")).filter(|_| accepts_brotli);
    // Each encoding of a file has its own ETag.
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

/// The elements of a list header, without their weights.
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
        routes().into_router().oneshot(request).await.expect("it always answers")
    }

    #[tokio::test]
    async fn files_are_compressed_and_sent_once() {
        let Some(name) = Assets::iter().find(|name| name.ends_with(".js")) else {
            // The crate was compiled without the web UI.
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
        assert_eq!(answer.headers()[CACHE_CONTROL], IMMUTABLE);
        assert!(!get_it(&path, (ACCEPT_ENCODING, "gzip")).await.headers().contains_key(CONTENT_ENCODING));
        let page = get_it("/", (ACCEPT_ENCODING, "")).await;
        let tag = page.headers()[ETAG].to_str().expect("text");
        assert_eq!(get_it("/graph", (IF_NONE_MATCH, tag)).await.status(), StatusCode::NOT_MODIFIED);
        assert_eq!(get_it("/ui/none.js", (ACCEPT_ENCODING, "br")).await.status(), StatusCode::NOT_FOUND);
    }
}
