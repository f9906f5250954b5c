//! Reads VictoriaMetrics's `/api/v1/export`, which returns one line of JSON for each series.

use std::io::{self, BufRead as _, Read as _};
use std::sync::Once;

use reqwest::Method;
use saturn_formats::decoders::Warnings;
use saturn_formats::decoders::json_lines::parse_line;
use saturn_formats::prometheus::remote_read::TimeSeries;
use saturn_model::{Matcher, STALE_NAN_BITS};
use serde_json::json;

use crate::api::ApiClient;
use crate::terminal::output::print_stderr;
use crate::time::{now_ms, unix_seconds};
use crate::transfer::http::{self, Body, HttpError};
use crate::transfer::selection::Times;

const LINE_BYTES_MAX: u64 = 16 << 20;

/// The series may have samples outside of the time range.
pub(super) fn export<'a>(
    server: &'a ApiClient,
    matchers: &[Matcher],
    times: &Times,
    allows_partial: bool,
) -> Result<impl Iterator<Item = Result<TimeSeries, HttpError>> + use<'a>, HttpError> {
    let condition =
        |matcher: &Matcher| format!("{}{}{}", matcher.name(), matcher.op(), json!(matcher.value()));
    let selector = Vec::from_iter(matchers.iter().map(condition)).join(",");
    // The server parses times as floats, which can lose a millisecond.
    let form = [
        ("match[]", format!("{{{selector}}}")),
        ("start", unix_seconds((times.start() - 2).max(0))),
        ("end", unix_seconds(times.end() + 2)),
        if allows_partial {
            ("partial_response", "true".to_owned())
        } else {
            ("deny_partial_response", "1".to_owned())
        },
    ];
    let mut body = http::send(server, server.request(Method::POST, "/api/v1/export", None).form(&form))?;
    Ok(std::iter::from_fn(move || {
        next_series(&mut body).map_err(|error| HttpError::interrupted(server, error)).transpose()
    }))
}

fn next_series(body: &mut Body) -> io::Result<Option<TimeSeries>> {
    static WARNED: Once = Once::new();

    loop {
        let mut line = Vec::new();
        match body.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? as u64 {
            0 => return Ok(None),
            LINE_BYTES_MAX => return Err(io::Error::other("a line exceeds the size limit")),
            _ => {}
        }

        let mut warnings = Warnings::default();
        let unexpected =
            |_| io::Error::other(format!("unexpected line: {:.300}", String::from_utf8_lossy(&line).trim()));
        let series = parse_line(&line, now_ms(), &mut warnings).map_err(unexpected)?;
        for warning in warnings.messages() {
            WARNED.call_once(|| print_stderr(&format!("warning: {}\n", warning.escape_debug())));
        }

        if let Some(mut series) = series {
            // Older versions export a stale marker as NaN, and store no other NaN.
            for sample in series.samples.iter_mut().filter(|sample| sample.value.is_nan()) {
                sample.value = f64::from_bits(STALE_NAN_BITS);
            }
            return Ok(Some(series));
        }
    }
}
