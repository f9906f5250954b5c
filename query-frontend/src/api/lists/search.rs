//! `/api/v1/search/...`: fuzzy search of metric names, label names and label values, for autocompletion.
//! Responses are newline-delimited JSON, as in Prometheus.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use saturn_api::{ApiError, Params, Tenants, to_json};
use saturn_cluster::Serving;
use saturn_model::{METRIC_NAME, MatchOp, Matcher, MetricMetadata, TimestampMs, work};
use saturn_replication::{ListBounds, ReadResult};
use schemars::JsonSchema;
use serde::Serialize;

use super::metadata::visible_metadata;
use crate::admission::QueryContext;
use crate::api::partial::PartialResponse;
use crate::api::query::{WithoutMatch, selections};
use crate::api::{QueryApi, regions};
use crate::fanout::describe_lag;

/// The default number of results, and of results per line.
const RESULTS: usize = 100;
/// Maximum number of search terms per request.
const TERMS_MAX: usize = 32;
/// The default time range of a search.
const DEFAULT_RANGE_MS: i64 = 3_600_000;

/// The highest score of a string that contains the characters of a term in order, but not the term itself.
const SUBSEQUENCE_MAX: f64 = 0.8;

/// The method of scoring a string, from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Algorithm {
    /// The characters of the term occur in this order.
    Subsequence,
    /// The term occurs, or the whole text is similar to it (Jaro-Winkler).
    Similarity,
}

/// The terms and options of a search.
#[derive(Debug)]
struct Search {
    terms: Vec<String>,
    algorithm: Algorithm,
    /// Minimum score of strings that contain no term.
    threshold: f64,
    case_sensitive: bool,
}

/// The sort order of results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Ascending,
    Descending,
    BestFirst,
}

/// A line of a response. The last one has the status.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum SearchLine<'a> {
    Results {
        results: &'a [SearchResult],
    },
    End {
        status: &'static str,
        has_more: bool,
        #[serde(skip_serializing_if = "BTreeSet::is_empty")]
        warnings: BTreeSet<String>,
    },
}

/// A metric or label `name`, or a label `value`.
#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct SearchResult {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    score: Option<f64>,
    #[serde(skip_serializing_if = "String::is_empty")]
    r#type: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    help: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    unit: String,
}

impl SearchResult {
    fn of_name(name: String) -> Self {
        Self { name: Some(name), ..Self::default() }
    }

    fn of_value(value: String) -> Self {
        Self { value: Some(value), ..Self::default() }
    }
}

impl Search {
    fn new(params: &Params) -> Result<Self, ApiError> {
        let algorithm = match params.get("fuzz_alg") {
            None | Some("subsequence") => Algorithm::Subsequence,
            Some("jarowinkler") => Algorithm::Similarity,
            Some(other) => return Err(unknown("fuzz_alg", other, "subsequence or jarowinkler")),
        };
        let threshold = number(params, "fuzz_threshold")?.unwrap_or(0);
        if threshold > 100 {
            return Err(unknown("fuzz_threshold", &threshold.to_string(), "a number from 0 to 100"));
        }
        let case_sensitive = flag(params, "case_sensitive", true)?;
        let terms = params.all("search[]").filter(|term| !term.is_empty());
        let terms: Vec<String> =
            terms.map(|term| if case_sensitive { term.to_owned() } else { term.to_lowercase() }).collect();
        if terms.len() > TERMS_MAX {
            return Err(ApiError::bad_data(format!(
                "{} search[] terms exceed the limit of {TERMS_MAX}",
                terms.len()
            )));
        }
        Ok(Self { terms, algorithm, threshold: threshold as f64 / 100.0, case_sensitive })
    }

    /// A matcher for the values that contain a term, if no others can match. It saves listing all values of
    /// the label.
    fn matcher(&self, label: &str) -> Option<Matcher> {
        let is_exact = self.algorithm == Algorithm::Subsequence && self.threshold > SUBSEQUENCE_MAX;
        if !is_exact || self.terms.is_empty() {
            return None;
        }
        let escaped = |letter: char| {
            let is_plain = letter.is_alphanumeric() || letter == '_' || !letter.is_ascii();
            if is_plain { letter.to_string() } else { format!("\\{letter}") }
        };
        let terms: Vec<String> = self.terms.iter().map(|term| term.chars().map(escaped).collect()).collect();
        let flags = if self.case_sensitive { "s" } else { "si" };
        let pattern = format!("(?{flags}).*(?:{}).*", terms.join("|"));
        Matcher::new(label, MatchOp::Regex, &pattern).ok()
    }

    /// The score of the best term, or `None` if no term matches.
    fn score(&self, text: &str) -> Option<f64> {
        if self.terms.is_empty() {
            return Some(1.0);
        }
        let lower = (!self.case_sensitive).then(|| text.to_lowercase());
        let text = lower.as_deref().unwrap_or(text);
        self.terms.iter().filter_map(|term| self.score_of(term, text)).max_by(f64::total_cmp)
    }

    fn score_of(&self, term: &str, text: &str) -> Option<f64> {
        if let Some(at) = text.find(term) {
            // The whole string scores highest, then a prefix, then the start of a word.
            let is_word = text[..at].ends_with(|before: char| !before.is_alphanumeric());
            let place = if at == 0 {
                0.1
            } else if is_word {
                0.05
            } else {
                0.0
            };
            return Some(0.8 + place + 0.1 * term.len() as f64 / text.len().max(1) as f64);
        }
        let score = match self.algorithm {
            // Without a threshold, only the term itself counts.
            Algorithm::Similarity if self.threshold == 0.0 => return None,
            Algorithm::Similarity => strsim::jaro_winkler(term, text),
            Algorithm::Subsequence => SUBSEQUENCE_MAX * closeness(term, text)?,
        };
        (score >= self.threshold).then_some(score)
    }
}

/// How close together the characters of a term are in a string, if they occur in order.
fn closeness(term: &str, text: &str) -> Option<f64> {
    let (mut places, mut first, mut last) = (text.chars().enumerate(), None, 0);
    for wanted in term.chars() {
        last = places.find(|(_, found)| *found == wanted)?.0;
        first = first.or(Some(last));
    }
    Some(term.chars().count() as f64 / (last - first? + 1) as f64)
}

fn unknown(name: &'static str, value: &str, wanted: &str) -> ApiError {
    ApiError::parameter(name, &format!("{value:?} is not {wanted}"))
}

fn number(params: &Params, name: &'static str) -> Result<Option<usize>, ApiError> {
    let parse = |text: &str| text.parse().map_err(|_| unknown(name, text, "a non-negative number"));
    params.get(name).map(parse).transpose()
}

fn flag(params: &Params, name: &'static str, default: bool) -> Result<bool, ApiError> {
    let parse = |text: &str| text.parse().map_err(|_| unknown(name, text, "true or false"));
    params.get(name).map_or(Ok(default), parse)
}

fn order(params: &Params) -> Result<Order, ApiError> {
    let direction = params.get("sort_dir");
    match (params.get("sort_by"), direction) {
        (Some("score"), None) => Ok(Order::BestFirst),
        (Some("score"), Some(_)) => Err(ApiError::bad_data("sort_dir requires sort_by=alpha")),
        (None | Some("alpha"), None | Some("asc")) => Ok(Order::Ascending),
        (None | Some("alpha"), Some("dsc")) => Ok(Order::Descending),
        (None | Some("alpha"), Some(other)) => Err(unknown("sort_dir", other, "asc or dsc")),
        (Some(other), _) => Err(unknown("sort_by", other, "alpha or score")),
    }
}

/// `/api/v1/search/metric_names`
pub(crate) async fn metric_names(
    State(api): State<QueryApi>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let with_metadata = flag(&params, "include_metadata", false)?;
    let (mut results, rest) =
        search(&api, &tenants, &params, Some(METRIC_NAME), SearchResult::of_name).await?;
    if with_metadata {
        let by_metric = metadata(&api, &tenants, &params).await?;
        for result in &mut results {
            if let Some(metadata) = result.name.as_ref().and_then(|name| by_metric.get(name)) {
                result.r#type = metadata.kind.to_string();
                result.help.clone_from(&metadata.help);
                result.unit.clone_from(&metadata.unit);
            }
        }
    }
    lines(&params, &results, rest)
}

/// `/api/v1/search/label_names`
pub(crate) async fn label_names(
    State(api): State<QueryApi>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let (results, rest) = search(&api, &tenants, &params, None, SearchResult::of_name).await?;
    lines(&params, &results, rest)
}

/// `/api/v1/search/label_values`
pub(crate) async fn label_values(
    State(api): State<QueryApi>,
    tenants: Tenants,
    params: Params,
) -> Result<Response, ApiError> {
    let label =
        params.get("label").ok_or_else(|| ApiError::parameter("label", "a label name is required"))?;
    let (results, rest) = search(&api, &tenants, &params, Some(label), SearchResult::of_value).await?;
    lines(&params, &results, rest)
}

/// Searches label names, or the values of a label. Returns the results, and the final line of the response.
async fn search(
    api: &QueryApi,
    tenants: &Tenants,
    params: &Params,
    label: Option<&str>,
    result_of: fn(String) -> SearchResult,
) -> Result<(Vec<SearchResult>, SearchLine<'static>), ApiError> {
    regions::reject(params)?;
    let (search, order, scored) =
        (Search::new(params)?, order(params)?, flag(params, "include_score", false)?);
    let limit = number(params, "limit")?.unwrap_or(RESULTS).max(1);
    let mut selections = selections(tenants, params, WithoutMatch::MatchAll)?;
    let (context, now) = (QueryContext::of_request(tenants), api.clock.now_ms());
    let Serving { coordinator, .. } = &*api.state.serving()?;
    let _permit = api.frontend.admit(&context).await?;
    let budget = api.frontend.budget(&context.limits);
    let (mut texts, mut warnings) = (BTreeSet::new(), BTreeSet::new());
    for selection in &mut selections {
        if params.get("start").is_none() {
            selection.start = TimestampMs(selection.end.0.min(now) - DEFAULT_RANGE_MS);
        }
        selection.matchers.extend(label.and_then(|label| search.matcher(label)));
        let bounds = ListBounds { limit: usize::MAX, budget: &budget };
        let response = match label {
            Some(label) => coordinator.label_values(selection, label, bounds).await,
            None => coordinator.label_names(selection, bounds).await,
        };
        let ReadResult { value, completeness } = response.map_err(ApiError::from)?;
        let tenant = tenants.get(&selection.tenant);
        let partial = PartialResponse::of(tenants, params);
        warnings.extend(partial.missing(&completeness, tenant.read_shards.len())?);
        let lag = describe_lag(tenant, selection);
        partial.check(&lag)?;
        warnings.extend(lag);
        texts.extend(value.items);
    }
    // The similarity of two strings takes time in proportion to the product of their lengths.
    let compared = if search.algorithm == Algorithm::Similarity {
        search.terms.iter().map(String::len).sum()
    } else {
        0
    };
    work::charge_steps(compared * texts.iter().map(String::len).sum::<usize>() / 256)?;
    let scoring =
        move || texts.into_iter().filter_map(|text| search.score(&text).map(|score| (text, score))).collect();
    let mut best: Vec<(String, f64)> = api.pool.run(&context.tenants[0], async move { scoring() }).await;
    match order {
        Order::Ascending => {}
        Order::Descending => best.reverse(),
        Order::BestFirst => best.sort_by_key(|(_, score)| Reverse((score * 1e9) as u64)),
    }
    let has_more = best.len() > limit;
    best.truncate(limit);
    let result = |(text, score)| SearchResult { score: scored.then_some(score), ..result_of(text) };
    let rest = SearchLine::End { status: "success", has_more, warnings };
    Ok((best.into_iter().map(result).collect(), rest))
}

/// The metadata of each metric.
async fn metadata(
    api: &QueryApi,
    tenants: &Tenants,
    params: &Params,
) -> Result<HashMap<String, MetricMetadata>, ApiError> {
    let mut by_metric = HashMap::new();
    for metadata in visible_metadata(api, tenants, params, (None, usize::MAX)).await?.0 {
        by_metric.entry(metadata.metric.clone()).or_insert(metadata);
    }
    Ok(by_metric)
}

/// Formats the results in batches, one per line, followed by the final line.
fn lines(params: &Params, results: &[SearchResult], rest: SearchLine<'_>) -> Result<Response, ApiError> {
    let per_line = number(params, "batch_size")?.unwrap_or(RESULTS).max(1);
    let some = results.chunks(per_line).map(|results| SearchLine::Results { results });
    let text: String = some.chain([rest]).map(|line| to_json(&line) + "\n").collect();
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], text).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(terms: &[&str], algorithm: Algorithm, threshold: f64) -> Search {
        let terms = terms.iter().map(|term| (*term).to_owned()).collect();
        Search { terms, algorithm, threshold, case_sensitive: true }
    }

    #[test]
    fn better_matches_score_more() {
        let search = search(&["http_req"], Algorithm::Subsequence, 0.0);
        let scores: Vec<f64> = [
            "http_req",
            "http_requests_total",
            "go_http_requests_total",
            "xhttp_requests_total",
            "http_server_requests_total",
            "h_t_t_p_____r_e_q",
        ]
        .map(|text| search.score(text).expect(text))
        .to_vec();
        assert!(scores.is_sorted_by(|a, b| a > b), "{scores:?}");
        assert!(scores.iter().all(|score| (0.0..=1.0).contains(score)));
        assert_eq!(search.score("requests_http"), None);
        assert_eq!(search.score(""), None);
    }

    #[test]
    fn the_index_finds_the_same_texts() {
        let texts = ["http_requests", "a.http_req\nx", "HTTP_REQ", "xhttpxreq", "h_t_t_p"];
        for (terms, case_sensitive) in
            [(&["http_req"][..], true), (&[".http", "p_r"], true), (&["http_req"], false)]
        {
            let search = Search { case_sensitive, ..search(terms, Algorithm::Subsequence, 1.0) };
            let matcher = search.matcher("l").expect("only such texts count");
            for text in texts {
                assert_eq!(matcher.matches(text), search.score(text).is_some(), "{terms:?} in {text:?}");
            }
        }
        assert!(search(&["a"], Algorithm::Subsequence, 0.0).matcher("l").is_none());
    }

    #[test]
    fn similar_texts_are_found_if_a_threshold_allows_them() {
        assert_eq!(search(&["instnace"], Algorithm::Similarity, 0.0).score("instance"), None);
        assert!(search(&["instnace"], Algorithm::Similarity, 0.8).score("instance").is_some());
        assert_eq!(search(&["instnace"], Algorithm::Similarity, 0.8).score("job"), None);
        assert!(search(&["zz", "job"], Algorithm::Similarity, 0.0).score("job").is_some());
        let any_case = Search { case_sensitive: false, ..search(&["up"], Algorithm::Subsequence, 0.0) };
        assert!(any_case.score("UP").is_some());
        assert_eq!(search(&["up"], Algorithm::Subsequence, 0.0).score("UP"), None);
    }
}
