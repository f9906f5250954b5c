//! Checks that the table of settings is consistent and matches the reference documentation.

use saturn_ring::{TENANT_SETTING_ALIASES, TENANT_SETTINGS, TenantConfigs, TenantSetting};
use saturn_test_support::interface;

use super::*;

fn row(setting: &Setting) -> String {
    let Setting { flag, unit, min, max, default, help, .. } = setting;
    let flags = std::iter::once(*flag).chain(setting.alias()).map(|flag| format!("--{flag}"));
    let names = flags.chain(setting.yaml_paths()).chain(setting.env_names());
    let names: Vec<String> = names.map(|name| format!("`{name}`")).collect();
    let default = if default.is_empty() { String::new() } else { format!("`{default}`") };
    let values = match setting.kind {
        Kind::Choice(words) => format!(" One of `{}`.", words.join("`, `")),
        _ if unit.is_empty() => String::new(),
        _ => format!(" From {min} to {max} {unit}."),
    };
    format!("| {} | {default} | {help}{values} |\n", names.join("<br>"))
}

fn row_of_tenants(setting: &TenantSetting) -> String {
    let [default, min, max] = [TenantConfigs::default().value(None, setting), setting.min, setting.max]
        .map(|value| setting.format_value(value));
    let alias = TENANT_SETTING_ALIASES.iter().find(|(_, name)| *name == setting.name);
    let alias = alias.map(|(alias, _)| format!("<br>`{alias}`")).unwrap_or_default();
    format!("| `{}`{alias} | {default} | {min} | {max} | {} |\n", setting.name, setting.help)
}

#[test]
fn the_reference_has_every_setting() {
    let of_nodes: String = SETTINGS.iter().map(row).collect();
    let of_tenants: String = TENANT_SETTINGS.iter().map(row_of_tenants).collect();
    expect_test::expect_file!["../../../../docs/reference/settings.md"].assert_eq(&format!(
        "<!-- Written by `make reference`. -->
# Settings

The agent has [its own](../agent/configuration.md), and so have [users and TLS](../security.md#users-and-tls), [listeners](../send.md#listeners) and [ingest](../send/settings.md).

## Of a node

[Configuration](../configuration.md) says how to give them, and what goes together.

| flag, YAML key, environment | default | what it does |
|---|---|---|
{of_nodes}
## Of a tenant

[`saturnctl tenant set`](../tenants.md) changes them on all nodes.

| setting | default | least | most | what it does |
|---|---|---|---|---|
{of_tenants}"
    ));
}

#[test]
fn the_reference_has_the_public_interface() {
    let mut entries = interface::of_command("saturn", &crate::config::command());
    entries.extend(interface::of_command("saturn demo", &crate::demo::command()));
    for setting in SETTINGS {
        entries.extend(setting.env_names().map(|name| format!("saturn ${name}")));
        entries.extend(setting.yaml_paths().map(|path| format!("YAML {path}")));
        if let Kind::Choice(words) = setting.kind {
            entries.extend(words.iter().map(|word| format!("saturn --{}={word}", setting.flag)));
        }
    }
    entries.extend(TENANT_SETTINGS.iter().map(|setting| format!("tenant setting {}", setting.name)));
    entries.extend(TENANT_SETTING_ALIASES.map(|(alias, _)| format!("tenant setting {alias}")));
    interface::check("saturn", entries);
}

#[test]
fn names_follow_from_the_flag() {
    let setting = named(CLUSTER_REPLICATION_FACTOR);
    assert_eq!(setting.yaml_path().as_deref(), Some("cluster.replication_factor"));
    assert_eq!(setting.env_names().collect::<Vec<_>>(), ["SATURN_CLUSTER_REPLICATION_FACTOR"]);
    assert_eq!(named(DATA_DIR).env_names().collect::<Vec<_>>(), ["SATURN_DATA_DIR"]);
    assert_eq!(named(CONFIG_FILE).yaml_path(), None);
}

#[test]
fn rows_are_unique_and_consistent() {
    for (index, setting) in SETTINGS.iter().enumerate() {
        assert!(SETTINGS[..index].iter().all(|other| other.flag != setting.flag), "{}", setting.flag);
        assert!(setting.min <= setting.max, "{}", setting.flag);
        assert!(setting.help.ends_with('.'), "{}", setting.flag);
        assert!(!setting.default.is_empty() || setting.help.contains("Unset: "), "{}", setting.flag);
    }
}
