//! `saturnctl series` and `saturnctl labels`: list series, label names and label values.

use clap::Args;
use reqwest::{Method, Url};
use serde_json::Value;

use crate::api::{ApiClient, Envelope, PartialArg, TenantArg};
use crate::query::{self, show};
use crate::tenant::deletion::DeletionCommand;
use crate::terminal::escape;
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::time::{DefaultRange, RangeArgs, unix_seconds};

/// The tenant, time range and size limit of a listing.
#[derive(Args)]
struct ListScope {
    #[command(flatten)]
    range: RangeArgs,
    /// Maximum number of results.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    partial: PartialArg,
    #[command(flatten)]
    tenant: TenantArg,
}

#[derive(Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    disable_help_subcommand = true
)]
pub(crate) struct SeriesArgs {
    #[command(subcommand)]
    pub(crate) command: Option<DeletionCommand>,
    /// Series selectors, such as up or 'http_requests_total{job="api"}'; quote them for the shell.
    #[arg(required = true, value_name = "SELECTOR")]
    selectors: Vec<String>,
    #[command(flatten)]
    scope: ListScope,
}

#[derive(Args)]
pub(crate) struct LabelsArgs {
    /// Label whose values to list. If omitted, lists all label names.
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Consider only matching series, such as 'up{job="api"}'. Repeatable.
    #[arg(long = "match", value_name = "SELECTOR")]
    selectors: Vec<String>,
    /// Show only results that contain this text or match it fuzzily, best matches first.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    #[command(flatten)]
    scope: ListScope,
}

impl ListScope {
    fn parameters(&self, selectors: &[String]) -> anyhow::Result<Vec<(&'static str, String)>> {
        let (start, end) = self.range.bounds_ms(&DefaultRange::LAST_HOUR)?;
        let mut parameters = vec![("start", unix_seconds(start)), ("end", unix_seconds(end))];
        parameters.extend(self.limit.map(|limit| ("limit", limit.to_string())));
        parameters.extend(selectors.iter().map(|selector| ("match[]", selector.clone())));
        parameters.extend(self.partial.parameter());
        Ok(parameters)
    }
}

pub(crate) async fn series(api: &ApiClient, args: &SeriesArgs, output: Output) -> anyhow::Result<Exit> {
    let parameters = args.scope.parameters(&args.selectors)?;
    let response = api.query("/api/v1/series", args.scope.tenant.name(), &parameters).await?;
    show(&response, &args.scope.tenant, output, |data| lines(data, query::series))
}

pub(crate) async fn labels(api: &ApiClient, args: &LabelsArgs, output: Output) -> anyhow::Result<Exit> {
    let parameters = args.scope.parameters(&args.selectors)?;
    let tenant = args.scope.tenant.name();
    let response = match (&args.search, &args.name) {
        (Some(text), name) => search(api, (text, name.as_deref()), (parameters, tenant)).await?,
        (None, None) => api.query("/api/v1/labels", tenant, &parameters).await?,
        (None, Some(name)) => api.get(&values_path(name), tenant, &parameters).await?,
    };
    show(&response, &args.scope.tenant, output, |data| {
        lines(data, |text| text.as_str().unwrap_or_default().to_owned())
    })
}

/// Searches label names or values. The response has lines of results, and a final line with the status.
async fn search(
    api: &ApiClient,
    (text, label): (&str, Option<&str>),
    (mut parameters, tenant): (Vec<(&'static str, String)>, Option<&str>),
) -> anyhow::Result<Envelope> {
    parameters.extend([("search[]", text.to_owned()), ("sort_by", "score".to_owned())]);
    parameters.extend(label.map(|label| ("label", label.to_owned())));
    let (endpoint, key) = if label.is_some() { ("label_values", "value") } else { ("label_names", "name") };
    let mut url = Url::parse("http://node/api/v1/search")?;
    url.path_segments_mut().expect("an HTTP URL has a path").push(endpoint);
    url.query_pairs_mut().extend_pairs(parameters);
    let path = format!("{}?{}", url.path(), url.query().unwrap_or_default());
    let response = api.request_plain((Method::GET, &path), tenant, String::new()).await?;
    let (results, end) = response.trim_end().rsplit_once('\n').unwrap_or(("", &response));
    let mut found = Vec::new();
    for line in results.lines() {
        let line: Value = serde_json::from_str(line)?;
        found.extend(line["results"].as_array().into_iter().flatten().map(|result| result[key].clone()));
    }
    let mut response: Envelope = serde_json::from_str(end)?;
    (response.data, response.is_incomplete) = (found.into(), !response.warnings.is_empty());
    Ok(response)
}

fn lines(data: &Value, line: fn(&Value) -> String) -> String {
    data.as_array().into_iter().flatten().map(|item| escape::line(&line(item)) + "\n").collect()
}

/// The path of a label's values. A name may hold any character, such as `http.status` or `a/b`.
fn values_path(name: &str) -> String {
    let mut url = Url::parse("http://node/api/v1/label").expect("a valid URL");
    url.path_segments_mut().expect("an HTTP URL has a path").extend([name, "values"]);
    url.path().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn any_label_name_fits_into_a_path() {
        assert_eq!(values_path("job"), "/api/v1/label/job/values");
        assert_eq!(values_path("a/b c?"), "/api/v1/label/a%2Fb%20c%3F/values");
    }

    #[test]
    fn a_series_is_a_selector() {
        let data = json!([{"__name__": "up", "job": "a \"b\""}, {"x": "1"}]);
        assert_eq!(lines(&data, query::series), "up{job=\"a \\\"b\\\"\"}\n{x=\"1\"}\n");
    }
}
