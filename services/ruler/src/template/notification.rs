//! Expands notification templates, using Alertmanager's defaults and a tenant's template files.

use std::cell::RefCell;

use saturn_model::{TimestampMs, work};

use super::exec::{ExecContext, Output, execute};
use super::functions::{Environment, Meter, builtins, notifications::FUNCTIONS};
use super::html::HtmlWriter;
use super::print::Buffer;
use super::set::{SYNTAX_BYTES, TemplateSet};
use super::time::Time;
use super::value::{ListKind, MapKind, StructKind, Value};
use super::{LabelPairs, TemplateAlert, TemplateData, TemplateError};

/// The default templates of receivers. The `NOTICE` file in their directory states their origin.
const DEFAULTS: [&str; 3] = [
    include_str!("defaults/default.tmpl"),
    include_str!("defaults/email.tmpl"),
    include_str!("defaults/later.tmpl"),
];

/// The named templates that receivers can call: the defaults and a tenant's own.
///
/// ```
/// use saturn_model::TimestampMs;
/// use saturn_ruler::template::{NotificationTemplates, TemplateAlert, TemplateData};
///
/// let file = ("team.tmpl", r#"{{ define "team.title" }}{{ .CommonLabels.alertname }}{{ end }}"#);
/// let templates = NotificationTemplates::new([file])?;
/// let labels = [("alertname".into(), "Down".into())].into();
/// let data = TemplateData {
///     receiver: "team-x".into(),
///     alerts: vec![TemplateAlert { labels, ..TemplateAlert::default() }],
///     ..TemplateData::default()
/// };
/// let now = TimestampMs(1_700_000_000_000);
/// let title = templates.expand_text(r#"{{ template "team.title" . }}: {{ .Status }}"#, &data, now)?;
/// assert_eq!(title, "Down: firing");
/// # Ok::<(), saturn_ruler::template::TemplateError>(())
/// ```
#[derive(Clone, Debug)]
pub struct NotificationTemplates(TemplateSet);

impl NotificationTemplates {
    /// Parses the defaults and then `files`, each given as name and content. A `define` replaces earlier
    /// definitions of the same name.
    pub fn new<'a>(files: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, TemplateError> {
        let mut templates = TemplateSet::default();
        for (name, text) in DEFAULTS.iter().map(|text| ("", *text)).chain(files) {
            work::charge_bytes(text.len() * SYNTAX_BYTES / 2)
                .map_err(|error| TemplateError::Parse(error.to_string()))?;
            templates.add(name, text, &is_function).map_err(TemplateError::Parse)?;
        }
        Ok(Self(templates))
    }

    /// Checks a receiver's template for errors that do not depend on the data.
    pub fn check(&self, text: &str) -> Result<(), TemplateError> {
        self.0.clone().add("", text, &is_function).map(|_| ()).map_err(TemplateError::Parse)
    }

    /// Expands a receiver's template as plain text, without escaping.
    pub fn expand_text(
        &self,
        text: &str,
        data: &TemplateData,
        now: TimestampMs,
    ) -> Result<String, TemplateError> {
        NotificationEnvironment::new(self, data, now).expand(text, Output::Text(Buffer::default()))
    }

    /// Expands a receiver's template as HTML, with contextual escaping.
    pub fn expand_html(
        &self,
        text: &str,
        data: &TemplateData,
        now: TimestampMs,
    ) -> Result<String, TemplateError> {
        NotificationEnvironment::new(self, data, now).expand(text, Output::Html(HtmlWriter::default()))
    }
}

/// The environment of one expansion, including nested expansions of route labels.
struct NotificationEnvironment<'a> {
    templates: &'a NotificationTemplates,
    data: &'a TemplateData,
    value: Value,
    now: TimestampMs,
    meter: Meter,
    /// The stack of route labels that are being expanded, to detect cycles.
    open_labels: RefCell<Vec<String>>,
}

impl<'a> NotificationEnvironment<'a> {
    fn new(templates: &'a NotificationTemplates, data: &'a TemplateData, now: TimestampMs) -> Self {
        let (meter, open_labels) = (Meter::default(), RefCell::default());
        let _ = work::charge_steps(10 * data.alerts.len());
        Self { templates, data, value: data_value(data), now, meter, open_labels }
    }

    fn expand(&self, text: &str, mut output: Output) -> Result<String, TemplateError> {
        let mut templates = self.templates.0.clone();
        let template = templates.add("", text, &is_function).map_err(TemplateError::Parse)?;
        let context = ExecContext { templates: &templates, functions: FUNCTIONS, environment: self };
        execute(context, &template, &self.value, &mut output)
            .and_then(|()| output.finish())
            // The output is copied into a request body.
            .and_then(|text| {
                work::charge_bytes(2 * text.len()).map(|()| text).map_err(|error| error.to_string())
            })
            .map_err(TemplateError::Execute)
    }
}

impl Environment for NotificationEnvironment<'_> {
    fn meter(&self) -> &Meter {
        &self.meter
    }

    fn now(&self) -> i64 {
        self.now.0
    }

    fn external_url(&self) -> &str {
        &self.data.external_url
    }

    fn acknowledge_url(&self) -> &str {
        &self.data.acknowledge_url
    }

    fn page_url(&self) -> &str {
        &self.data.page_url
    }

    fn query(&self, _: &str) -> Result<Value, String> {
        Err("queries are not supported in notification templates".into())
    }

    fn route_label(&self, name: &str) -> Result<String, String> {
        let Some(text) = self.data.route_labels.get(name) else { return Ok(String::new()) };
        let mut open = self.open_labels.borrow_mut();
        let is_open = open.iter().any(|label| label == name);
        open.push(name.into());
        if is_open {
            return Err(format!("route label cycle detected: {}", open.join(" -> ")));
        }
        drop(open);
        let expanded =
            self.expand(text, Output::Text(Buffer::default())).map_err(|error| error.to_string())?;
        self.open_labels.borrow_mut().pop();
        Ok(expanded)
    }
}

fn is_function(name: &str) -> bool {
    FUNCTIONS.iter().chain(builtins::FUNCTIONS).any(|function| function.name == name)
}

fn labels(pairs: &LabelPairs) -> Value {
    Value::labels(MapKind::Labels, pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

fn data_value(data: &TemplateData) -> Value {
    let fields = vec![
        ("Receiver", Value::text(data.quoted_receiver())),
        ("Status", Value::text(data.status().as_str())),
        ("Alerts", Value::flat_list(ListKind::Alerts, data.alerts.iter().map(alert_value).collect())),
        ("NotificationReason", Value::text(data.notification_reason.as_str())),
        ("GroupLabels", labels(&data.group_labels)),
        ("CommonLabels", labels(&data.common_labels())),
        ("CommonAnnotations", labels(&data.common_annotations())),
        ("RouteLabels", labels(&data.route_labels)),
        ("ExternalURL", Value::text(data.external_url.as_str())),
        // Alertmanager's struct has an unexported field here. Templates cannot read it, but it appears when
        // the whole struct is printed.
        ("", Value::Bool(false)),
    ];
    Value::structure(StructKind::Data, fields)
}

fn alert_value(alert: &TemplateAlert) -> Value {
    let time = |time: TimestampMs| Value::Time(Time::from_milliseconds(time.0));
    let fields = vec![
        ("Status", Value::text(alert.status().as_str())),
        ("Labels", labels(&alert.labels)),
        ("Annotations", labels(&alert.annotations)),
        ("StartsAt", time(alert.starts_at)),
        ("EndsAt", alert.resolved_at.map_or_else(|| Value::Time(Time::zero()), time)),
        ("GeneratorURL", Value::text(alert.generator_url.as_str())),
        ("Fingerprint", Value::text(alert.fingerprint())),
    ];
    Value::structure(StructKind::Alert, fields)
}
