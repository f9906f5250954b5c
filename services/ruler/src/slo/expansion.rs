//! Charges the rule group of an SLO to the work budget before it is generated. Each rule repeats parts of the
//! definition, so a small definition can have a very large group.

use std::collections::BTreeMap;

use saturn_model::{format_bytes, work};

use super::definition::Slo;
use super::intervals::Method;

/// The most recording rules that get the labels of an SLO.
const RECORDING_RULES: usize = 15;
/// The alerts for a fast and a slow burn, and for missing and invalid data.
const STANDARD_ALERTS: usize = 4;
/// The most copies of the SLI in one rule, if it is evaluated over each window.
const SLI_COPIES: usize = 8;
/// The size of a rule's query and generated labels.
const RULE_BYTES: usize = 1 << 10;
/// The size of a label or annotation besides its strings.
const ENTRY_BYTES: usize = 96;
/// The bytes that YAML adds to a control character: an escape sequence, or the indentation after a line break.
const ESCAPE_BYTES: usize = 10;
/// A group exists as rules, in their serializable form, and twice as text.
const COPIES: usize = 4;
/// No larger group can be parsed, so this also applies without a budget.
const GROUP_BYTES_MAX: usize = 64 << 20;

fn text_bytes(text: &str) -> usize {
    text.len() + ESCAPE_BYTES * text.matches(char::is_control).count()
}

/// The size of one copy of labels or annotations.
pub(super) fn map_bytes(map: &BTreeMap<String, String>) -> usize {
    map.iter().map(|(name, value)| ENTRY_BYTES + text_bytes(name) + text_bytes(value)).sum()
}

/// Charges the parts of the definition that the group repeats. The others were charged when they were parsed.
pub(super) fn charge_group(slo: &Slo) -> Result<(), String> {
    let alerting = &slo.spec.alerting;
    let alerts = STANDARD_ALERTS + alerting.burn_rate_alerts.len();
    let rules = RECORDING_RULES + alerts;

    let sli_bytes = serde_json::to_vec(&slo.spec.sli).expect("plain data can be written").len();
    let repeats_sli = work::temporarily(|| matches!(Method::of(&slo.spec.sli), Method::Windows { .. }));
    let per_rule =
        RULE_BYTES + 2 * map_bytes(slo.labels()) + if repeats_sli { SLI_COPIES * sli_bytes } else { 0 };
    let per_alert =
        text_bytes(&alerting.name) + map_bytes(&alerting.labels) + map_bytes(&alerting.annotations);
    let severities: usize = alerting.burn_rate_alerts.iter().map(|alert| text_bytes(&alert.severity)).sum();
    let bytes = rules * per_rule + alerts * per_alert + 2 * severities;
    work::charge_bytes(COPIES * bytes).map_err(|error| error.to_string())?;
    if bytes > GROUP_BYTES_MAX {
        return Err(format!(
            "its rules are larger than {}: use fewer alerts, or shorter labels and annotations",
            format_bytes(GROUP_BYTES_MAX as u64)
        ));
    }
    Ok(())
}
