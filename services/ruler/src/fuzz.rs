//! Fuzz targets for templates, rule files and Alertmanager configurations. They accept arbitrary bytes, and
//! panic if a property does not hold.

use std::sync::{Arc, LazyLock};

use saturn_model::work::{self, WorkBudget, WorkLimits};
use saturn_model::{Labels, Limits, TimestampMs};

use crate::alertmanager::check::{timeline, warnings};
use crate::alertmanager::config::AlertmanagerConfig;
use crate::alertmanager::tenant::TenantAlertmanagerConfig;
use crate::rules::{Position, RuleGroup, parse_group, parse_rule_file};
use crate::template::limits::OUTPUT_BYTES_MAX;
use crate::template::{
    LabelPairs, NotificationTemplates, QueriedSample, RuleTemplates, TemplateAlert, TemplateData,
    check_rule_template,
};

const NOW: TimestampMs = TimestampMs(1_800_000_000_000);
const LABELS: [(&str, &str); 3] =
    [("alertname", "Down"), ("instance", "db-1:9100"), ("team", "<a & \u{e9}>")];

/// Runs a target as a request would run, with a tenth of the default steps. An input that takes long or much
/// memory despite this has found work that is not charged.
pub fn with_budget(target: impl FnOnce()) {
    let limits = Limits::default().work();
    WorkBudget::standalone(WorkLimits { steps_max: limits.steps_max / 10, ..limits }).enter(target);
}

fn label_pairs() -> LabelPairs {
    LABELS.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Expands `data` as the template of a rule, and of a notification as text and as HTML. The output must stay
/// within its limit.
pub fn template(data: &[u8]) {
    static DEFAULTS: LazyLock<NotificationTemplates> =
        LazyLock::new(|| work::unmetered(|| NotificationTemplates::new([])).expect("the defaults are valid"));
    let (text, labels) = (String::from_utf8_lossy(data), Labels::from_pairs(LABELS).expect("sorted names"));
    let query = |_: &str| Ok(vec![QueriedSample { labels: labels.clone(), value: 0.5 }; 2]);
    let of_rule =
        RuleTemplates { external_labels: &labels, external_url: "http://s", now: NOW, query: &query };
    let alert = |resolved_at| TemplateAlert {
        labels: label_pairs(),
        annotations: label_pairs(),
        resolved_at,
        ..TemplateAlert::default()
    };
    let group = TemplateData {
        alerts: vec![alert(None), alert(Some(NOW))],
        group_labels: label_pairs(),
        ..TemplateData::default()
    };
    let _ = check_rule_template("A", &text);
    let outputs = [
        of_rule.expand("A", &text, &labels, 1234.5),
        DEFAULTS.expand_text(&text, &group, NOW),
        DEFAULTS.expand_html(&text, &group, NOW),
    ];
    for output in outputs.iter().flatten() {
        assert!(output.len() <= OUTPUT_BYTES_MAX, "{text:?} expands to {} bytes", output.len());
    }
}

/// Parses `data` as a rule file and as one group. Each valid group must round-trip through YAML.
pub fn rule_file(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    // Only a file may have a group without rules.
    let groups = parse_rule_file(&text)
        .into_iter()
        .flat_map(|file| file.groups)
        .filter(|group| !group.rules.is_empty());
    let without_positions = |mut group: RuleGroup| {
        group.rules.iter_mut().for_each(|rule| rule.at = Position::default());
        group
    };
    for group in groups.chain(parse_group(&text)).map(without_positions) {
        let printed = group.to_yaml();
        let again = parse_group(&printed).map(without_positions);
        assert!(
            work::check().is_err() || again.as_ref() == Ok(&group),
            "{text:?} prints as {printed:?}: {again:?}"
        );
    }
}

/// Parses `data` as an Alertmanager configuration, expands its templates, and routes an alert through it.
pub fn alertmanager_config(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let Ok(config) = AlertmanagerConfig::parse(&text) else {
        let _ = (AlertmanagerConfig::load(&text), TenantAlertmanagerConfig::parse(&text, NOW));
        return;
    };
    let upload = serde_json::json!({ "alertmanager_config": text }).to_string();
    let _ = (TenantAlertmanagerConfig::parse(&upload, NOW), warnings(&config));
    let events = timeline(&Arc::new(config), &label_pairs(), NOW);
    assert!(events.is_sorted_by_key(|event| event.after_ms), "{text:?}: the notifications are out of order");
}
