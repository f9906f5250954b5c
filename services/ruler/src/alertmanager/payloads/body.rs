//! Renders the body of a message so that no alert is lost to a size limit or to the combining of groups.

use saturn_model::work;

use super::markup::{Limit, Markup};
use super::{PayloadError, Renderer, template_data, truncate};

/// A body that needs more messages than this is replaced by a list with one line per alert.
const TEXT_PARTS_MAX: usize = 10;
/// Maximum number of messages for that list.
const LIST_PARTS_MAX: usize = 100;
/// Maximum length of a line of the list, in characters.
const LINE_MAX: usize = 400;
/// With this many alerts, a valid template can exceed the limits on its steps and its output.
const MANY_ALERTS: usize = 100;
const DEFAULT_TITLE: &str = r#"{{ template "__subject" . }}"#;

/// The template of a message's body, and the format that the service accepts.
pub(super) struct Body<'a> {
    pub(super) field: &'static str,
    pub(super) template: &'a str,
    /// The template of the message's title; empty if it has none.
    pub(super) title: &'a str,
    pub(super) markup: Markup,
    pub(super) limit: Limit,
}

impl Renderer<'_> {
    /// Renders a body for one or more messages.
    pub(super) fn parts(&self, body: &Body<'_>) -> Result<Vec<String>, PayloadError> {
        let text = self.unless_too_large(self.text_of_groups(body))?;
        let parts = text.and_then(|text| body.markup.split(&text, body.limit, TEXT_PARTS_MAX));
        Ok(parts.unwrap_or_else(|| self.alert_list(body.markup, body.limit, LIST_PARTS_MAX)))
    }

    /// Renders plain text for a service that takes one message per group.
    pub(super) fn fitted(
        &self,
        field: &'static str,
        template: &str,
        limit: Limit,
    ) -> Result<String, PayloadError> {
        let text = self.unless_too_large(self.text(field, template))?;
        let parts = text.and_then(|text| Markup::Plain.split(&text, limit, 1));
        Ok(parts.unwrap_or_else(|| self.alert_list(Markup::Plain, limit, 1)).concat())
    }

    /// Returns `None` if a template has failed for a large group, which must still be reported.
    pub(super) fn unless_too_large<T>(
        &self,
        expanded: Result<T, PayloadError>,
    ) -> Result<Option<T>, PayloadError> {
        match expanded {
            Err(PayloadError::Template { .. }) if self.data.alerts.len() >= MANY_ALERTS => Ok(None),
            other => other.map(Some),
        }
    }

    /// Renders each group of a combined notification with its own title, because templates often show only
    /// the labels and annotations that all alerts share.
    fn text_of_groups(&self, body: &Body<'_>) -> Result<String, PayloadError> {
        let expand = |renderer: &Renderer<'_>| match body.markup {
            Markup::Html => renderer.html(body.field, body.template),
            _ => renderer.text(body.field, body.template),
        };
        if self.delivery.notifications.len() == 1 {
            return expand(self);
        }
        let mut text = String::new();
        for notification in self.delivery.notifications.chunks(1) {
            let data = template_data(&self.delivery.target, notification, self.context);
            let renderer = Renderer { data: &data, ..*self };
            let title =
                renderer.text("title", if body.title.contains("{{") { body.title } else { DEFAULT_TITLE })?;
            let section = format!("{}\n{}", body.markup.escape(title.trim()), expand(&renderer)?.trim());
            work::charge_bytes(section.len())?;
            text.extend([section.trim_end(), "\n\n"]);
        }
        Ok(text)
    }

    /// Lists the common labels, and then each alert with its other labels. If even that does not fit, the
    /// last line counts the remaining alerts.
    pub(super) fn alert_list(&self, markup: Markup, limit: Limit, parts_max: usize) -> Vec<String> {
        let (common, alerts) = (self.data.common_labels(), &self.data.alerts);
        let pair = |(name, value): (&String, &String)| format!(" {name}={value}");
        let line = |text: String| markup.escape(&truncate(text, LINE_MAX)) + "\n";
        let header =
            line(format!("Alerts ({}):{}", alerts.len(), common.iter().map(pair).collect::<String>()));
        let mut lines: Vec<String> = alerts
            .iter()
            .map(|alert| {
                let own: String =
                    alert.labels.iter().filter(|(name, _)| !common.contains_key(*name)).map(pair).collect();
                line(format!("{}{own}", alert.status().as_str()))
            })
            .collect();
        let page = match self.context.page_url {
            "" => format!("{}/#/alerts", self.context.external_url),
            url => url.to_owned(),
        };
        loop {
            let omitted = alerts.len() - lines.len();
            let footer = (omitted > 0).then(|| line(format!("and {omitted} more: {page}")));
            let text: String =
                [&header].into_iter().chain(&lines).chain(&footer).map(String::as_str).collect();
            match markup.split(&text, limit, parts_max) {
                Some(parts) => return parts,
                None if lines.is_empty() => return vec![header],
                None => lines.truncate(lines.len() * 7 / 8),
            }
        }
    }
}
