//! The flags of the commands that read rule groups. Most set keys of all groups, so that files and manifests stay valid for
//! Prometheus.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use saturn_formats::yaml::{self, documents::get};
use saturn_model::METRIC_NAME;
use saturn_ruler::rules::{AlertRelabeling, InputFilter, RuleGroup};
use serde::Deserialize;

use crate::api::parse_label;
use crate::documents::GROUP_DEFAULTS;

#[derive(Args, Default)]
pub(crate) struct GroupOptions {
    /// Add this label to the recorded series and alerts that lack it, and to $externalLabels. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_external_label)]
    external_label: Vec<(String, String)>,
    /// Let rules read only the series that match, such as '{site="eu"}'.
    #[arg(long, value_name = "SELECTOR")]
    input_filter: Option<InputFilter>,
    /// Relabel the alerts of groups without their own alert_relabel_configs. Takes a list, or prometheus.yml.
    #[arg(long, value_name = "FILE", value_parser = read_relabeling)]
    alert_relabel_configs: Option<AlertRelabeling>,
    /// Evaluate rules without recording series or sending alerts.
    #[arg(long)]
    shadow: bool,
    /// Read VMRule manifests too.
    #[arg(long)]
    pub(crate) vmrules: bool,
}

/// The content of [`GROUP_DEFAULTS`].
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct FolderDefaults {
    external_labels: BTreeMap<String, String>,
    input_filter: Option<String>,
    alert_relabel_configs: Option<AlertRelabeling>,
    shadow: bool,
}

impl GroupOptions {
    /// The defaults for the groups of a file, if its folder has any.
    pub(crate) fn of_folder(file: &Path) -> anyhow::Result<Option<Self>> {
        let path = file.with_file_name(GROUP_DEFAULTS);
        if !file.is_file() || !path.is_symlink() && !path.exists() {
            return Ok(None);
        }
        Self::parse_defaults(&crate::read(&path)?).map(Some).with_context(|| path.display().to_string())
    }

    fn parse_defaults(text: &str) -> anyhow::Result<Self> {
        let defaults: FolderDefaults = yaml::from_str(text)?;
        let labels = defaults
            .external_labels
            .iter()
            .map(|(name, value)| parse_external_label(&format!("{name}={value}")));
        let input_filter = defaults.input_filter.as_deref().map(str::parse).transpose();
        Ok(Self {
            external_label: labels
                .collect::<Result<_, _>>()
                .map_err(anyhow::Error::msg)
                .context("external_labels")?,
            input_filter: input_filter.map_err(anyhow::Error::msg).context("input_filter")?,
            alert_relabel_configs: defaults.alert_relabel_configs,
            shadow: defaults.shadow,
            vmrules: false,
        })
    }

    /// Fails if a flag is given that cannot apply to `kind`, whose rules are generated. They would otherwise run unchanged.
    pub(crate) fn check_unused(&self, kind: &str) -> anyhow::Result<()> {
        let flag = if self.shadow {
            "--shadow"
        } else if !self.external_label.is_empty() {
            "--external-label"
        } else if self.input_filter.is_some() {
            "--input-filter"
        } else if self.alert_relabel_configs.is_some() {
            "--alert-relabel-configs"
        } else {
            return Ok(());
        };
        bail!("{flag} does not apply to {kind}: apply them separately, without that flag")
    }

    pub(super) fn apply_to(&self, group: &mut RuleGroup) {
        let own = std::mem::take(&mut group.external_labels);
        group.external_labels = self.external_label.iter().cloned().chain(own).collect();
        group.is_shadow |= self.shadow;

        if let Some(filter) = &self.input_filter {
            group.input_filter.extend(filter);
        }
        if let Some(relabeling) = &self.alert_relabel_configs
            && group.alert_relabeling.is_empty()
        {
            group.alert_relabeling = relabeling.clone();
        }
    }
}

fn parse_external_label(text: &str) -> Result<(String, String), String> {
    let (name, value) = parse_label(text)?;
    if name == METRIC_NAME || value.is_empty() {
        return Err(format!("expected NAME=VALUE, with a value, and a name other than {METRIC_NAME}"));
    }
    Ok((name, value))
}

fn read_relabeling(path: &str) -> Result<AlertRelabeling, String> {
    crate::read(Path::new(path))
        .and_then(|text| parse_relabeling(&text))
        .map_err(|error| format!("{error:#}"))
}

fn parse_relabeling(text: &str) -> anyhow::Result<AlertRelabeling> {
    const EXPECTED: &str = "expected a list of relabel rules, or the key alerting.alert_relabel_configs";

    let root = yaml::read_document(text)?;
    let alerting = get(&root, "alerting").unwrap_or(&root);
    let list = get(alerting, "alert_relabel_configs").unwrap_or(alerting);
    ensure!(!yaml::documents::items(list).is_empty(), EXPECTED);
    yaml::from_node(list).context("invalid relabel rules")
}

#[cfg(test)]
mod tests {
    use saturn_ruler::rules::parse_group;

    use super::*;

    #[test]
    fn relabel_rules_come_from_a_list_or_from_prometheus_yml() {
        let list = "[{action: labeldrop, regex: replica}]";
        let config = format!("global: {{}}\nalerting: {{alert_relabel_configs: {list}}}");
        assert_eq!(parse_relabeling(list).unwrap(), parse_relabeling(&config).unwrap());

        for text in ["", "global: {}", "[{action: nonsense}]", "[{regexp: a}]"] {
            assert!(parse_relabeling(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_group_keeps_its_own_labels_and_filter() {
        let text =
            r#"{name: g, external_labels: {a: own}, input_filter: '{c="1"}', rules: [{record: x, expr: y}]}"#;
        let mut group = parse_group(text).unwrap();
        let options = GroupOptions {
            external_label: vec![("a".into(), "flag".into()), ("b".into(), "flag".into())],
            input_filter: "{d='2'}".parse().ok(),
            ..GroupOptions::default()
        };
        options.apply_to(&mut group);

        let stored = parse_group(&group.to_yaml()).unwrap();
        assert_eq!(Vec::from_iter(stored.external_labels.values()), ["own", "flag"]);
        assert_eq!(stored.rules[0].query, r#"y{c="1",d="2"}"#);
    }
}
