//! Prometheus's envelope around the data of an answer.

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use serde::Serialize;

/// What stands before the data of a successful answer.
const BEFORE_DATA: &str = r#"{"status":"success","data":"#;
/// Size at which a piece of a long answer is sent.
pub(crate) const PIECE_BYTES: usize = 64 << 10;

/// What comes with a successful answer.
#[derive(Debug, Default)]
pub(crate) struct Warnings {
    pub(crate) warnings: Vec<String>,
    pub(crate) infos: Vec<String>,
    /// What the answer does not cover. These are warnings, too, and such an answer must not be cached.
    pub(crate) missing: Vec<String>,
    /// Where the time went, if somebody asked.
    pub(crate) trace: Option<serde_json::Value>,
}

/// A successful answer around `data`, which is JSON already.
pub(crate) fn success(data: &str, notes: &Warnings) -> Response {
    json_response(StatusCode::OK, notes, format!("{BEFORE_DATA}{data}{}", after_data(notes)).into())
}

/// What follows the data of a successful answer.
fn after_data(notes: &Warnings) -> String {
    let mut text = String::new();
    let warnings: Vec<&String> = notes.warnings.iter().chain(&notes.missing).collect();
    for (key, texts) in [("warnings", warnings), ("infos", notes.infos.iter().collect())] {
        if !texts.is_empty() {
            text.push_str(&format!(",\"{key}\":{}", to_json(&texts)));
        }
    }
    if let Some(trace) = &notes.trace {
        text.push_str(&format!(",\"trace\":{}", to_json(trace)));
    }
    text.push('}');
    text
}

/// A successful answer whose data is any serialisable value.
pub(crate) fn success_of<T: Serialize>(data: &T, notes: &Warnings) -> Response {
    success(&to_json(data), notes)
}

pub(super) fn json_response(status: StatusCode, notes: &Warnings, body: Body) -> Response {
    let mut response = (status, [(CONTENT_TYPE, "application/json")], body).into_response();
    if !notes.missing.is_empty() {
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    response
}

/// What another node has answered.
pub(crate) fn passed_on(status: StatusCode, body: Body) -> Response {
    json_response(status, &Warnings::default(), body)
}

pub(crate) fn to_json<T: Serialize + ?Sized>(value: &T) -> String {
    serde_json::to_string(value).expect("strings, numbers and maps of them serialise")
}

/// A successful answer whose data is a list, with the text before and after it. A long list is written piece by
/// piece while the client reads it; `memory` accounts for the items until then.
pub(crate) fn success_of_many<T: Send + 'static>(
    items: Vec<T>,
    write: fn(&mut String, &T),
    (before, after): (&str, String),
    notes: &Warnings,
    memory: impl Send + 'static,
) -> Response {
    let mut piece = format!("{BEFORE_DATA}{before}[");
    let after = format!("]{after}{}", after_data(notes));
    let mut items = items.into_iter().enumerate();
    let mut next_piece = move |piece: &mut String| {
        for (at, item) in items.by_ref() {
            if at > 0 {
                piece.push(',');
            }
            write(piece, &item);
            if piece.len() >= PIECE_BYTES {
                return true;
            }
        }
        piece.push_str(&after);
        false
    };
    if !next_piece(&mut piece) {
        return json_response(StatusCode::OK, notes, piece.into());
    }
    let mut is_more = true;
    let others = std::iter::from_fn(move || {
        let _held = &memory;
        is_more.then(|| {
            let mut piece = String::with_capacity(PIECE_BYTES + PIECE_BYTES / 4);
            is_more = next_piece(&mut piece);
            piece
        })
    });
    let pieces = std::iter::once(piece).chain(others);
    let pieces = futures::stream::iter(pieces.map(Ok::<_, std::convert::Infallible>));
    json_response(StatusCode::OK, notes, Body::from_stream(pieces))
}
