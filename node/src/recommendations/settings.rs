//! Adds recommendations to the text of a tenant's ingest settings, and keeps its comments where it can.

use saturn_formats::yaml::{self, YamlError, documents};
use saturn_promql::{format_duration, quote};
use serde_json::json;

use super::{Aggregation, Recommendation};

/// Maximum number of metric names in one drop rule, which keeps its regular expression small.
const NAMES_PER_RULE: usize = 100;
/// Longer than the usual delay of remote write.
pub(super) const DELAY_MS: i64 = 10_000;

/// Returns the settings with the rules for these recommendations. Aggregation rules retain their input for `retain_ms`.
pub(super) fn with_recommendations(
    text: &str,
    chosen: &[Recommendation],
    retain_ms: i64,
) -> Result<String, YamlError> {
    let escaped = |name: &str| -> String {
        name.chars()
            .flat_map(|c| r"\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]))
            .collect()
    };
    let mut dropped =
        Vec::from_iter(chosen.iter().filter(|one| one.aggregation.is_none()).map(|one| escaped(&one.metric)));
    dropped.sort();
    let drop_rule = |names: &[String]| {
        format!("action: drop\nsource_labels: [__name__]\nregex: {}", json!(names.join("|")))
    };
    let aggregation_rule = |Recommendation { metric, aggregation, .. }: &Recommendation| {
        let Aggregation { grouping, labels, output, interval } = aggregation.as_ref()?;
        let is_plain = saturn_promql::parse_selector(metric)
            .is_ok_and(|matchers| matches!(&matchers[..], [name] if name.value() == metric));
        let selector = json!(if is_plain { metric.clone() } else { format!("{{{}}}", quote(metric)) });
        let (name, labels) = (json!(metric), json!(labels));
        let delay = format_duration(DELAY_MS);
        let retention = if retain_ms > 0 {
            format!("\nretain_input: {}", format_duration(retain_ms))
        } else {
            String::new()
        };
        Some(format!(
            "match: {selector}\n{grouping}: {labels}\noutputs: [{output}]\nname: {name}\ninterval: {interval}\n\
             delay: {delay}\nkeep_input: false{retention}"
        ))
    };
    let text = append(
        text,
        "metric_relabel_configs",
        &Vec::from_iter(dropped.chunks(NAMES_PER_RULE).map(drop_rule)),
    )?;
    append(&text, "aggregation", &Vec::from_iter(chosen.iter().filter_map(aggregation_rule)))
}

/// Appends items to the list of a top-level key.
fn append(text: &str, key: &str, items: &[String]) -> Result<String, YamlError> {
    if items.is_empty() {
        return Ok(text.to_owned());
    }
    let root = yaml::read_document(text)?;
    let count =
        |root: &yaml::tree::Node| documents::get(root, key).map_or(0, |list| documents::items(list).len());
    let others = |root: &yaml::tree::Node| {
        let others = documents::entries(root).iter().filter(|(name, _)| name.text() != key);
        Vec::from_iter(others.map(|(_, value)| documents::format(value, |_| false)))
    };
    let edited = append_lines(text, key, items);
    let is_right = |new: yaml::tree::Node| {
        count(&new) == count(&root) + items.len()
            && others(&new) == others(&root)
            && documents::entries(&new).len() == others(&new).len() + 1
    };
    if yaml::read_document(&edited).is_ok_and(is_right) {
        return Ok(edited);
    }
    // The text has another style, such as JSON.
    let formatted = format!("\n{}", documents::format(&root, |_| false));
    let formatted = formatted.replace(&format!("\n\"{key}\":"), &format!("\n{key}:"));
    let lines = formatted
        .lines()
        .skip(1)
        .filter(|line| !["{}".to_owned(), format!("{key}: []")].iter().any(|empty| empty == line));
    Ok(append_lines(&lines.map(|line| format!("{line}\n")).collect::<String>(), key, items))
}

/// Edits a text in block style.
fn append_lines(text: &str, key: &str, items: &[String]) -> String {
    let (mut lines, heading): (Vec<String>, _) =
        (text.lines().map(str::to_owned).collect(), format!("{key}:"));
    let start = lines.iter().position(|line| line.starts_with(&heading)).unwrap_or_else(|| {
        lines.push(heading);
        lines.len() - 1
    });
    let is_content = |line: &String| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    let rest = &lines[start + 1..];
    let section = &rest[..rest
        .iter()
        .position(|line| is_content(line) && !line.starts_with([' ', '-']))
        .unwrap_or(rest.len())];
    let indent = " ".repeat(
        section.iter().find(|line| is_content(line)).map_or(2, |line| line.len() - line.trim_start().len()),
    );
    let end = start + 1 + section.iter().rposition(is_content).map_or(0, |last| last + 1);
    lines.splice(
        end..end,
        items.iter().map(|item| format!("{indent}- {}", item.replace('\n', &format!("\n{indent}  ")))),
    );
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use saturn_ingest::parse_settings;

    use super::*;

    #[test]
    fn rules_are_added_last_to_settings_in_any_style() {
        let one = |metric: &str, aggregation| Recommendation {
            metric: metric.into(),
            aggregation,
            series: 9,
            saved_series: 9,
            readers: Vec::new(),
        };
        let aggregation = Aggregation {
            grouping: "by",
            labels: ["on".to_owned()].into(),
            output: "total",
            interval: "15s".into(),
        };
        let chosen = [one("a.b", None), one("c: d", Some(aggregation))];
        let rule = "{action: labeldrop, regex: x}";
        for (text, rules, comment) in [
            (String::new(), 1, ""),
            ("# why\n".to_owned(), 1, "# why"),
            (
                format!("metric_relabel_configs: # why\r\n- {rule}\r\n\r\n# names\r\nnames: utf8"),
                2,
                "# names",
            ),
            (
                format!("names: utf8\nmetric_relabel_configs:\n    # why\n    - {rule}\naggregation:\n"),
                2,
                "# why",
            ),
            (format!("{{metric_relabel_configs: [{rule}], aggregation: []}}"), 2, ""),
            (format!("\"metric_relabel_configs\": [{rule}]"), 2, ""),
            ("{}".to_owned(), 1, ""),
        ] {
            let new = with_recommendations(&text, &chosen, 3_600_000).expect(&text);
            let (settings, aggregations) = parse_settings(&new).expect(&new);
            assert_eq!(
                (settings.metric_relabel_configs.len(), aggregations.all()[0].metric.as_deref()),
                (rules, Some("c: d")),
                "{new}"
            );
            assert!(new.contains(comment) && new.find(r#""a\\.b""#) > new.find("labeldrop"), "{new}");
        }
    }
}
