//! A tenant's link templates, which lead from an exemplar to its trace, and from a series or alert to its logs.
//!
//! Label values come from clients, so each is escaped for the query language of the target, and then for the URL.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Maximum size of the YAML text.
pub const LINKS_BYTES_MAX: usize = 32 << 10;
/// The labels in which SDKs put the trace ID of an exemplar. The first stands for all of them in templates.
const TRACE_LABELS: [&str; 5] = ["trace_id", "traceID", "traceId", "TraceID", "traceid"];
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
const LOKI_LABELS: [(&str, &str); 5] = [
    ("namespace", "namespace"),
    ("pod", "pod"),
    ("container", "container"),
    ("service", "service_name"),
    ("service_name", "service_name"),
];
const ELASTICSEARCH_FIELDS: [(&str, &str); 5] = [
    ("namespace", "kubernetes.namespace"),
    ("pod", "kubernetes.pod.name"),
    ("container", "kubernetes.container.name"),
    ("service", "service.name"),
    ("service_name", "service.name"),
];

type Labels = BTreeMap<String, String>;

/// The link templates of a tenant.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LinkTemplates {
    links: Vec<Template>,
}

/// A link for one set of labels.
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Link {
    /// The text of the link.
    pub name: String,
    /// An HTTP or HTTPS URL.
    pub url: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Preset {
    Jaeger,
    Tempo,
    Loki,
    Elasticsearch,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TemplateSpec {
    name: Option<String>,
    preset: Option<Preset>,
    url: String,
    /// The UID of a Grafana data source.
    datasource: Option<String>,
    /// The labels that select the logs, each with its name in the logs.
    labels: Option<Labels>,
}

/// A valid template.
#[derive(Debug, Deserialize)]
#[serde(try_from = "TemplateSpec")]
struct Template(TemplateSpec);

impl TryFrom<TemplateSpec> for Template {
    type Error = String;

    fn try_from(spec: TemplateSpec) -> Result<Self, String> {
        let rest = ["http://", "https://"].iter().find_map(|scheme| spec.url.strip_prefix(scheme));
        let host = rest.and_then(|rest| rest.split(['/', '?', '#']).next()).unwrap_or_default();
        let is_grafana = matches!(spec.preset, Some(Preset::Tempo | Preset::Loki));
        let is_field = |name: &String| {
            !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c))
        };
        let problem = if host.is_empty()
            || host.contains(['$', '\\'])
            || spec.url.contains(char::is_whitespace)
        {
            "url must begin with http:// or https:// and a host without variables, and contain no spaces"
        } else if spec.preset.is_some() && spec.url.contains(['$', '?', '#']) {
            "with a preset, url is the base URL of the web UI, without variables or parameters"
        } else if spec.preset.is_none() && spec.name.as_deref().is_none_or(str::is_empty) {
            "expected a preset, or a name for your own template"
        } else if is_grafana != spec.datasource.is_some() {
            "datasource, the UID of a Grafana data source, is required for the presets tempo and loki, and only for them"
        } else if spec.labels.is_some() && !matches!(spec.preset, Some(Preset::Loki | Preset::Elasticsearch))
        {
            "labels applies only to the presets loki and elasticsearch"
        } else if !spec.labels.iter().flat_map(Labels::values).all(is_field) {
            "labels must map each label to the name of a label or field of the logs"
        } else {
            expand(&spec.url, [0, 0], |_| Some("x"))?;
            return Ok(Self(spec));
        };
        Err(problem.to_owned())
    }
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

fn iso(time_ms: i64) -> String {
    jiff::Timestamp::from_millisecond(time_ms).unwrap_or_default().to_string()
}

/// Replaces the variables of a URL. Returns `None` if a label is missing.
fn expand<'a>(
    mut rest: &str,
    [from_ms, to_ms]: [i64; 2],
    label: impl Fn(&str) -> Option<&'a str>,
) -> Result<Option<String>, String> {
    let mut url = String::new();
    while let Some((before, after)) = rest.split_once("${") {
        let variable;
        (variable, rest) = after.split_once('}').ok_or("url has an unclosed ${")?;
        let (name, format) = variable.split_once(':').unwrap_or((variable, ""));
        let time_ms = [("__from", from_ms), ("__to", to_ms)].into_iter().find(|(own, _)| *own == name);
        let value = match (time_ms, format) {
            (Some((_, ms)), "") => Some(ms.to_string()),
            (Some((_, ms)), "seconds") => Some(ms.div_euclid(1000).to_string()),
            (Some((_, ms)), "iso") => Some(iso(ms)),
            // Browsers resolve these path segments even if they are encoded.
            (None, "") if !name.is_empty() => {
                label(name).filter(|value| !matches!(*value, "." | "..")).map(str::to_owned)
            }
            (None, "quoted") if !name.is_empty() => label(name).map(|value| json!(value).to_string()),
            _ => {
                return Err(format!(
                    "invalid variable ${{{variable}}}: expected ${{LABEL}}, ${{LABEL:quoted}}, or ${{__from}} or ${{__to}} \
                     with an optional :seconds or :iso"
                ));
            }
        };
        let Some(value) = value else { return Ok(None) };
        url += before;
        url += &encode(&value);
    }
    Ok(Some(url + rest))
}

impl Template {
    fn link(&self, labels: &Labels, [from_ms, to_ms]: [i64; 2]) -> Option<Link> {
        let TemplateSpec { name, preset, url, datasource, labels: mapping } = &self.0;
        let own = |name: &str| labels.get(name).map(String::as_str).filter(|value| !value.is_empty());
        let label = |name: &str| {
            if name == TRACE_LABELS[0] { TRACE_LABELS.into_iter().find_map(own) } else { own(name) }
        };
        // Tempo would run any other text as a TraceQL query.
        let trace_id = || label(TRACE_LABELS[0]).filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let conditions = |defaults: &[(&str, &str)], format: fn(&str, String) -> String| {
            let given =
                mapping.as_ref().map(|all| Vec::from_iter(all.iter().map(|(from, to)| (&from[..], &to[..]))));
            let pairs = given
                .as_deref()
                .unwrap_or(defaults)
                .iter()
                .filter_map(|(from, to)| Some((*to, label(from)?)));
            let all = Vec::from_iter(
                BTreeMap::from_iter(pairs)
                    .into_iter()
                    .map(|(to, value)| format(to, json!(value).to_string())),
            );
            (!all.is_empty()).then_some(all)
        };
        let base = url.trim_end_matches('/');
        let explore = |kind: &str, mut query: serde_json::Value| {
            (query["refId"], query["datasource"]) = (json!("A"), json!({"type": kind, "uid": datasource}));
            let range = json!({"from": from_ms.to_string(), "to": to_ms.to_string()});
            let panes = json!({"a": {"datasource": datasource, "queries": [query], "range": range}});
            format!("{base}/explore?schemaVersion=1&panes={}", encode(&panes.to_string()))
        };
        let (default_name, url) = match preset {
            None => ("", expand(url, [from_ms, to_ms], label).ok()??),
            Some(Preset::Jaeger) => ("Trace in Jaeger", format!("{base}/trace/{}", trace_id()?)),
            Some(Preset::Tempo) => {
                ("Trace in Tempo", explore("tempo", json!({"queryType": "traceql", "query": trace_id()?})))
            }
            Some(Preset::Loki) => {
                let matcher = |name: &str, value| format!("{}={value}", name.replace(['.', '-'], "_"));
                let selector = format!("{{{}}}", conditions(&LOKI_LABELS, matcher)?.join(", "));
                ("Logs in Loki", explore("loki", json!({"expr": selector})))
            }
            Some(Preset::Elasticsearch) => {
                let query = conditions(&ELASTICSEARCH_FIELDS, |field, value| format!("{field}:{value}"))?
                    .join(" and ");
                // Kibana's URLs hold their state in Rison, whose strings escape these two characters.
                let [from, to, query] = [iso(from_ms), iso(to_ms), query]
                    .map(|text| encode(&format!("'{}'", text.replace('!', "!!").replace('\'', "!'"))));
                let state =
                    format!("_g=(time:(from:{from},to:{to}))&_a=(query:(language:kuery,query:{query}))");
                ("Logs in Kibana", format!("{base}/app/discover#/?{state}"))
            }
        };
        Some(Link { name: name.clone().unwrap_or_else(|| default_name.to_owned()), url })
    }
}

impl LinkTemplates {
    /// The links that these labels have the values for, with a time range in Unix milliseconds.
    pub fn links(&self, labels: &Labels, range_ms: [i64; 2]) -> Vec<Link> {
        self.links.iter().filter_map(|template| template.link(labels, range_ms)).collect()
    }
}

#[cfg(test)]
mod tests {
    use percent_encoding::percent_decode_str;
    use serde_json::Value;

    use super::*;

    const HOSTILE: &str = "a\"} |= \\ ' ! &x=1#/é\n";

    fn url(template: &Value, labels: &[(&str, &str)]) -> Option<String> {
        let templates: LinkTemplates = serde_json::from_value(json!({"links": [template]})).expect("valid");
        let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        templates.links(&labels, [1000, 61_000]).pop().map(|link| link.url)
    }

    fn decoded(text: &str) -> String {
        assert!(!text.contains(['&', '#', '/', ' ', '"', '\'']), "{text}");
        percent_decode_str(text).decode_utf8().unwrap().into_owned()
    }

    #[test]
    fn trace_links_need_a_hexadecimal_id() {
        let jaeger = json!({"preset": "jaeger", "url": "https://j/ui/"});
        assert_eq!(url(&jaeger, &[("traceID", "0aF1")]).unwrap(), "https://j/ui/trace/0aF1");
        let tempo = json!({"preset": "tempo", "url": "https://g", "datasource": "t"});
        assert!(url(&tempo, &[("trace_id", "0a")]).unwrap().contains("%22query%22%3A%220a%22"));
        for labels in [&[("trace_id", "../admin")][..], &[("trace_id", "")], &[("job", "a")]] {
            assert_eq!((url(&jaeger, labels), url(&tempo, labels)), (None, None));
        }
    }

    #[test]
    fn values_cannot_leave_the_query_of_the_logs() {
        let loki = json!({"preset": "loki", "url": "https://g", "datasource": "l"});
        let link = url(&loki, &[("service", HOSTILE), ("pod", "p"), ("code", "500")]).unwrap();
        let panes: Value = serde_json::from_str(&decoded(link.split_once("panes=").unwrap().1)).unwrap();
        let matchers =
            saturn_promql::parse_selector(panes["a"]["queries"][0]["expr"].as_str().unwrap()).unwrap();
        let pairs = Vec::from_iter(matchers.iter().map(|matcher| (matcher.name(), matcher.value())));
        assert_eq!(
            (pairs, &panes["a"]["range"]["to"]),
            (vec![("pod", "p"), ("service_name", HOSTILE)], &json!("61000"))
        );
        assert_eq!(url(&loki, &[("code", "500")]), None);

        let kibana = json!({"preset": "elasticsearch", "url": "https://k", "labels": {"job": "app.name"}});
        let link = url(&kibana, &[("job", HOSTILE), ("pod", "p")]).unwrap();
        let query = decoded(link.split_once("kuery,query:").unwrap().1);
        assert_eq!(query, r#"'app.name:"a\"} |= \\ !' !! &x=1#/é\n"'))"#);
    }

    #[test]
    fn own_templates_encode_their_variables() {
        let own =
            json!({"name": "n", "url": "https://h/${job}?q=${job:quoted}&t=${__from:seconds},${__to:iso}"});
        let expected = "https://h/a%2F%22?q=%22a%2F%5C%22%22&t=1,1970-01-01T00%3A01%3A01Z";
        assert_eq!(url(&own, &[("job", "a/\"")]).unwrap(), expected);
        assert_eq!((url(&own, &[("job", "..")]), url(&own, &[])), (None, None));
    }

    #[test]
    fn invalid_templates_are_rejected_with_the_cause() {
        for (template, expected) in [
            (json!({"name": "n", "url": "javascript:alert(1)"}), "must begin with http"),
            (json!({"name": "n", "url": "https://h${job}/"}), "without variables"),
            (json!({"name": "n", "url": "https://h/${job:raw}"}), "invalid variable ${job:raw}"),
            (json!({"name": "n", "url": "https://h/${job"}), "unclosed"),
            (json!({"url": "https://h"}), "expected a preset"),
            (json!({"preset": "loki", "url": "https://h"}), "datasource"),
            (json!({"preset": "jaeger", "url": "https://h/trace/${trace_id}"}), "base URL"),
            (
                json!({"preset": "elasticsearch", "url": "https://h", "labels": {"a": "b or c"}}),
                "name of a label",
            ),
        ] {
            let error = serde_json::from_value::<Template>(template).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
