//! Expands the label and annotation templates of alerting rules.

use std::cell::Cell;

use saturn_model::{Labels, TimestampMs};

use super::TemplateError;
use super::exec::{ExecContext, Output, execute};
use super::functions::{Environment, Meter, builtins, rules::FUNCTIONS};
use super::limits::QUERIES_MAX;
use super::print::Buffer;
use super::set::TemplateSet;
use super::value::{ListKind, MapKind, StructKind, Value};

/// Declares the variables of rule templates. It is prepended to each template, so it shifts the columns in
/// errors.
const VARIABLES: &str = "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}\
                         {{$externalURL := .ExternalURL}}{{$value := .Value}}";

/// A sample returned by the `query` template function.
#[derive(Clone, Debug)]
pub struct QueriedSample {
    /// The sample's labels.
    pub labels: Labels,
    /// The sample's value; 0 for a native histogram.
    pub value: f64,
}

/// Expands the templates of a rule's alerts at one evaluation.
///
/// ```
/// use saturn_model::{Labels, TimestampMs};
/// use saturn_ruler::template::RuleTemplates;
///
/// let templates = RuleTemplates {
///     external_labels: &Labels::empty(),
///     external_url: "http://saturn.example.com",
///     now: TimestampMs(1_700_000_000_000),
///     query: &|expression| Err(format!("no result for {expression}")),
/// };
/// let labels = Labels::from_pairs([("instance", "a:9100")]).expect("valid labels");
/// let summary = templates.expand("HighLoad", "{{ $labels.instance }}: {{ $value }}", &labels, 0.5);
/// assert_eq!(summary.as_deref(), Ok("a:9100: 0.5"));
/// ```
#[derive(Clone, Copy)]
pub struct RuleTemplates<'a> {
    /// The labels that the server adds to all its alerts: `$externalLabels`.
    pub external_labels: &'a Labels,
    /// The server's external URL: `$externalURL`.
    pub external_url: &'a str,
    /// The evaluation time, at which `query` runs.
    pub now: TimestampMs,
    /// Runs the instant queries of the `query` function. It is called during expansion, at most
    /// [`QUERIES_MAX`](super::limits::QUERIES_MAX) times. If it fails, the template fails with its error.
    pub query: &'a dyn Fn(&str) -> Result<Vec<QueriedSample>, String>,
}

impl RuleTemplates<'_> {
    /// Expands the template `text` of one label or annotation for a sample. `labels` are the sample's labels,
    /// including the metric name and without the rule's labels.
    pub fn expand(
        &self,
        alert: &str,
        text: &str,
        labels: &Labels,
        value: f64,
    ) -> Result<String, TemplateError> {
        if !text.contains("{{") {
            return Ok(text.to_owned());
        }
        let name = format!("__alert_{alert}");
        let mut templates = TemplateSet::default();
        let template = templates
            .add(&name, &format!("{VARIABLES}{text}"), &is_function)
            .map_err(|error| TemplateError::Parse(format!("error parsing template {name}: {error}")))?;
        let data = Value::structure(
            StructKind::Rule,
            vec![
                ("Labels", label_map(labels)),
                ("ExternalLabels", label_map(self.external_labels)),
                ("ExternalURL", Value::text(self.external_url)),
                ("Value", Value::Float(value)),
            ],
        );
        let environment = RuleEnvironment { templates: self, meter: Meter::default(), queries: Cell::new(0) };
        let context = ExecContext { templates: &templates, functions: FUNCTIONS, environment: &environment };
        let mut output = Output::Text(Buffer::default());
        execute(context, &template, &data, &mut output)
            .and_then(|()| output.finish())
            .map_err(|error| TemplateError::Execute(format!("error executing template {name}: {error}")))
    }
}

/// The environment of one expansion.
struct RuleEnvironment<'a> {
    templates: &'a RuleTemplates<'a>,
    meter: Meter,
    queries: Cell<usize>,
}

impl Environment for RuleEnvironment<'_> {
    fn meter(&self) -> &Meter {
        &self.meter
    }

    fn now(&self) -> i64 {
        self.templates.now.0
    }

    fn external_url(&self) -> &str {
        self.templates.external_url
    }

    fn query(&self, expression: &str) -> Result<Value, String> {
        self.queries.set(self.queries.get() + 1);
        if self.queries.get() > QUERIES_MAX {
            return Err(format!("the template runs more than {QUERIES_MAX} queries"));
        }
        let samples = (self.templates.query)(expression)?;
        self.meter.charge(samples.iter().map(|sample| 4 + sample.labels.as_encoded().len() / 16).sum())?;
        let sample = |sample: QueriedSample| {
            let fields = vec![("Labels", label_map(&sample.labels)), ("Value", Value::Float(sample.value))];
            Value::structure(StructKind::Sample, fields)
        };
        Ok(Value::flat_list(ListKind::Samples, samples.into_iter().map(sample).collect()))
    }

    fn route_label(&self, _: &str) -> Result<String, String> {
        Err("route labels are not available in rule templates".into())
    }
}

fn label_map(labels: &Labels) -> Value {
    Value::labels(MapKind::Texts, labels.iter())
}

fn is_function(name: &str) -> bool {
    FUNCTIONS.iter().chain(builtins::FUNCTIONS).any(|function| function.name == name)
}

/// Checks a template for errors that do not depend on the data, such as an unknown function. The message is
/// the one that Prometheus prints after `label "x": ` or `annotation "x": `.
pub fn check_rule_template(alert: &str, text: &str) -> Result<(), TemplateError> {
    let text = format!("{VARIABLES}{text}");
    let parsed = TemplateSet::default().add(&format!("__alert_{alert}"), &text, &is_function);
    parsed.map(|_| ()).map_err(TemplateError::Parse)
}
