//! The parts of the public interface that are read from the sources: chart values, the fields of JSON documents and YAML files, and the
//! metrics that not every node has.

use std::process::Command;

use saturn_test_support::interface;
use syn::{Attribute, Item, LitStr, Token};

/// The sources whose serde types are seen by users: responses, command output and configuration files.
const PUBLIC_TYPES: [&str; 31] = [
    "agent/src/config.rs",
    "agent/src/config",
    "agent/src/output/aggregate.rs",
    "ctl/src",
    "api/src/auth/jwt.rs",
    "api/src/auth/roles.rs",
    "api/src/tls.rs",
    "api/src/auth/web_config.rs",
    "ingest/src/sources/config.rs",
    "node/src/config",
    "node/src/admin",
    "query-frontend/src/api.rs",
    "query-frontend/src/api",
    "node/src/usage",
    "proto/src/audit.rs",
    "libs/formats/src/fleet.rs",
    "libs/formats/src/prometheus/relabel.rs",
    "proto/src/report.rs",
    "proto/src/report",
    "libs/formats/src/decoders/json.rs",
    "libs/formats/src/decoders/json_lines.rs",
    "libs/formats/src/decoders/settings.rs",
    "services/ruler/src/rules/api.rs",
    "services/ruler/src/slo/definition.rs",
    "libs/aggregation/src",
    "services/ruler/src/slo/calendar.rs",
    "services/alerting/src/api/slos.rs",
    "services/dashboards/src/links.rs",
    "services/dashboards/src/report.rs",
    "node/src/recommendations.rs",
    "proto/src/region_report.rs",
];

fn sources(paths: &[&str]) -> Vec<String> {
    let listed = Command::new("git")
        .current_dir("..")
        .args(["ls-files", "-co", "--exclude-standard"])
        .args(paths)
        .output();
    let files = String::from_utf8(listed.expect("git runs").stdout).expect("UTF-8");
    let files = files.lines().filter(|file| file.ends_with(".rs") && !file.ends_with("tests.rs"));
    files.filter_map(|file| std::fs::read_to_string(format!("../{file}")).ok()).collect()
}

/// The values of a serde attribute, such as `rename = "x"`. An attribute without a value gives an empty text.
fn serde_values(attributes: &[Attribute], key: &str) -> Vec<String> {
    let mut values = Vec::new();
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("serde")) {
        let parsed = attribute.parse_nested_meta(|meta| {
            let value = if meta.input.peek(Token![=]) {
                meta.value()?.parse::<LitStr>()?.value()
            } else {
                String::new()
            };
            values.extend(meta.path.is_ident(key).then_some(value));
            Ok(())
        });
        parsed.expect("an attribute of the form `name` or `name = \"text\"`");
    }
    values
}

/// The serialized names of a field or variant: its own, and its aliases.
fn names(ident: &syn::Ident, own: &[Attribute], container: &[Attribute]) -> Vec<String> {
    if ["skip", "flatten"].iter().any(|key| !serde_values(own, key).is_empty()) {
        return Vec::new();
    }
    let name = ident.to_string().trim_start_matches("r#").to_owned();
    let mut snake = String::new();
    for (at, letter) in name.char_indices() {
        snake.extend((at > 0 && letter.is_uppercase()).then_some('_'));
        snake.push(letter.to_ascii_lowercase());
    }
    let capitalized = |word: &str| word[..1].to_uppercase() + &word[1..];
    let name = match serde_values(container, "rename_all").pop().as_deref() {
        None => name,
        Some("lowercase") => name.to_lowercase(),
        Some("UPPERCASE") => name.to_uppercase(),
        Some("snake_case") => snake,
        Some("kebab-case") => snake.replace('_', "-"),
        Some("camelCase") => {
            snake[..1].to_owned() + &snake.split('_').map(capitalized).collect::<String>()[1..]
        }
        Some(other) => panic!("unknown rule {other}"),
    };
    [serde_values(own, "rename").pop().unwrap_or(name)]
        .into_iter()
        .chain(serde_values(own, "alias"))
        .collect()
}

fn derives_serde(attributes: &[Attribute]) -> bool {
    let derives = attributes.iter().filter(|attribute| attribute.path().is_ident("derive"));
    derives.filter_map(|derive| derive.meta.require_list().ok()).any(|list| {
        let traits = list.tokens.to_string();
        traits.contains("Serialize") || traits.contains("Deserialize")
    })
}

/// A type is listed under its serde name. To rename it in Rust, keep that name with `#[serde(rename)]`.
#[test]
fn the_reference_has_every_serialized_field() {
    let mut entries = Vec::new();
    for source in sources(&PUBLIC_TYPES) {
        for item in syn::parse_file(&source).expect("valid Rust").items {
            let (ident, attributes, members): (_, _, Vec<_>) = match &item {
                Item::Struct(item) => {
                    let fields =
                        item.fields.iter().filter_map(|field| Some((field.ident.as_ref()?, &field.attrs)));
                    (&item.ident, &item.attrs, fields.collect())
                }
                Item::Enum(item) if serde_values(&item.attrs, "untagged").is_empty() => (
                    &item.ident,
                    &item.attrs,
                    item.variants.iter().map(|one| (&one.ident, &one.attrs)).collect(),
                ),
                _ => continue,
            };
            if derives_serde(attributes) {
                let container = serde_values(attributes, "rename").pop().unwrap_or_else(|| ident.to_string());
                let all = members.into_iter().flat_map(|(member, own)| names(member, own, attributes));
                entries.extend(all.map(|name| format!("{container}.{name}")));
            }
        }
    }
    interface::check("fields", entries);
}

/// Usage is stored as series, and only nodes that read Kafka have its metrics.
#[test]
fn the_reference_has_the_metrics_of_usage_and_sources() {
    let sources = sources(&[
        "node/src/usage.rs",
        "node/src/usage/reads.rs",
        "ingest/src/sources.rs",
        "ingest/src/sources",
    ]);
    let is_name =
        |text: &&str| text.starts_with("saturn_") && text.chars().all(|c| c.is_ascii_lowercase() || c == '_');
    interface::check(
        "optional-metrics",
        sources.iter().flat_map(|source| source.split('"')).filter(is_name).map(str::to_owned),
    );
}

/// `cargo xtask tidy` checks that the table in the chart's README is that of `values.yaml`.
#[test]
fn the_reference_has_every_chart_value() {
    let readme = std::fs::read_to_string("../deploy/helm/saturn/README.md").expect("the chart's README");
    let (_, table) = readme.split_once("| value | default |").expect("the table of values");
    let rows = table.lines().skip(2).map_while(|row| row.strip_prefix("| `")?.split('`').next());
    interface::check("chart-values", rows.map(str::to_owned));
}
