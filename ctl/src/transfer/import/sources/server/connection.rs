//! Requests series from a server in its protocol.

use std::collections::BTreeSet;
use std::time::Duration;

use saturn_formats::prometheus::remote_read::TimeSeries;
use saturn_model::{Labels, METRIC_NAME, MatchOp, Matcher};

use super::victoriametrics;
use crate::api::ApiClient;
use crate::transfer::http::HttpError;
use crate::transfer::remote_read::RemoteRead;
use crate::transfer::selection::{Times, is_selected};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Protocol {
    RemoteRead,
    VictoriaMetrics,
}

type SeriesIter<'a> = Box<dyn Iterator<Item = Result<TimeSeries, HttpError>> + 'a>;

/// A server, and what an import reads from it.
pub(super) struct Connection {
    pub(super) protocol: Protocol,
    pub(super) client: ApiClient,
    pub(super) selectors: Vec<Vec<Matcher>>,
    pub(super) allows_partial: bool,
    pub(super) retry_for: Duration,
}

impl Connection {
    /// Whether a series that was returned for the selector at a position matches that one, and no earlier one.
    pub(super) fn is_first_selected_by(&self, position: usize, labels: &Labels) -> bool {
        let mut on_labels = self.selectors[position].iter().filter(|matcher| !is_server_option(matcher));
        on_labels.all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default()))
            && !is_selected(&self.selectors[..position], labels)
    }

    /// Returns the matching series, and possibly others. Also returns the days of which the server has only downsampled data.
    pub(super) fn request(
        &self,
        matchers: &[Matcher],
        times: &Times,
    ) -> Result<(SeriesIter<'_>, BTreeSet<i64>), HttpError> {
        let allows_partial = self.allows_partial;
        if self.protocol == Protocol::VictoriaMetrics {
            return Ok((
                Box::new(victoriametrics::export(&self.client, matchers, times, allows_partial)?),
                BTreeSet::new(),
            ));
        }

        let remote_read = RemoteRead { server: &self.client, tenant: None, allows_partial };
        let mut stream = remote_read.read(&before_external_labels(matchers), times)?;
        let downsampled = std::mem::take(&mut stream.downsampled);
        Ok((Box::new(stream), downsampled))
    }
}

/// Whether a matcher, such as `__graphite__`, tells the server what to do, instead of naming a label.
fn is_server_option(matcher: &Matcher) -> bool {
    matcher.name().starts_with("__") && matcher.name() != METRIC_NAME
}

/// Prometheus adds its external labels after it has selected the series. So each matcher must also accept a missing label.
fn before_external_labels(matchers: &[Matcher]) -> Vec<Matcher> {
    let or_missing = |matcher: &Matcher| {
        let pattern = match matcher.op() {
            _ if matcher.name().starts_with("__")
                || matcher.matches_empty() && matcher.op() != MatchOp::Equal =>
            {
                return Some(matcher.clone());
            }
            MatchOp::Equal => regex_syntax::escape(matcher.value()),
            MatchOp::Regex => matcher.value().to_owned(),
            MatchOp::NotEqual | MatchOp::NotRegex => return None,
        };
        Matcher::new(matcher.name(), MatchOp::Regex, &format!("{pattern}|")).ok()
    };

    let mut relaxed = Vec::from_iter(matchers.iter().filter_map(or_missing));
    if relaxed.iter().all(Matcher::matches_empty) {
        relaxed.extend(Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").ok());
    }
    relaxed
}

#[cfg(test)]
mod tests {
    use saturn_promql::parse_selector;

    use super::*;

    #[test]
    fn a_request_also_selects_series_that_get_their_label_from_the_server() {
        let request = |selector| vec![before_external_labels(&parse_selector(selector).unwrap())];
        let up = |site| Labels::from_pairs([("__name__", "up"), ("site", site)]).unwrap();

        for selector in [r#"{site="eu"}"#, r#"{site=~"eu|us"}"#, r#"up{site!=""}"#, r#"up{site!~"us|"}"#] {
            assert!(is_selected(&request(selector), &up("")), "{selector}");
            assert!(is_selected(&request(selector), &up("eu")), "{selector}");
        }
        assert!(!is_selected(&request(r#"{site="eu"}"#), &up("us")));
        assert!(!is_selected(&request(r#"down{site="eu"}"#), &up("eu")));
    }
}
