//! Parses and validates an Alertmanager configuration file.
//!
//! Validation has two steps. [`AlertmanagerConfig::parse`] accepts what Alertmanager accepts and fails with
//! the same messages. [`AlertmanagerConfig::unsupported_features`] then lists the keys that refer to files.
//! Any other key that has no effect is named in [`AlertmanagerConfig::warnings`].
//!
//! `common` and `http` have the settings shared by receivers, `receivers` the receivers, `route` the routes
//! and inhibition rules, and `global` the defaults.

use std::collections::BTreeSet;

use saturn_formats::yaml::tree::Node;
use saturn_model::format_bytes;
use saturn_model::work::{self, OverWork};
use saturn_promql::quote;

use super::intervals::NamedInterval;
use super::matchers::labels_bytes;
use super::state::NotificationTarget;
use super::yaml::{self, Decoder, KeyStatus, Step};

mod common;
mod global;
mod http;
mod receivers;
mod route;

pub use super::yaml::InvalidConfig;
pub use common::{Credential, Secret, TlsConfig, TlsVersion};
pub use global::GlobalConfig;
pub use http::{BasicAuth, Connection, HttpClientConfig, JwtGrant, OAuth2};
pub(super) use receivers::{Attachment, TemplateFields};
pub use receivers::{
    Channel, Discord, Email, IncidentIo, Integration, Jira, Mattermost, Opsgenie, PagerDuty, Pushover,
    Receiver, Responder, RocketChat, SigV4, Slack, SlackAction, SlackConfirm, SlackField, Sns, Teams,
    TeamsV2, Telegram, Threading, VictorOps, WeChat, Webex, Webhook,
};
pub use route::{InhibitRule, Route};

/// Maximum size of a configuration, in bytes.
pub const CONFIG_BYTES_MAX: usize = 4 << 20;

/// A parsed and validated Alertmanager configuration.
#[derive(Clone, Debug)]
pub struct AlertmanagerConfig {
    /// Defaults for all receivers.
    pub global: GlobalConfig,
    /// The root of the routing tree.
    pub route: Route,
    /// The inhibition rules.
    pub inhibit_rules: Vec<InhibitRule>,
    /// The notification receivers.
    pub receivers: Vec<Receiver>,
    /// Named time intervals that routes refer to.
    pub intervals: Vec<NamedInterval>,
    /// File name patterns of the templates.
    pub templates: Vec<String>,
    /// Keys that refer to files, with their line numbers.
    files: Vec<(String, usize)>,
    /// Warnings about deprecated syntax and about settings that have no effect.
    warnings: Vec<String>,
    /// The document with `<secret>` in place of each secret.
    redacted: String,
}

/// The top-level sections of a document, before validation.
#[derive(Default)]
struct Document {
    global: Option<GlobalConfig>,
    route: Option<Route>,
    inhibit_rules: Vec<InhibitRule>,
    receivers: Vec<Receiver>,
    mute_intervals: Vec<NamedInterval>,
    intervals: Vec<NamedInterval>,
    templates: Vec<String>,
}

impl AlertmanagerConfig {
    /// Parses and validates a configuration. Errors give the line, the key and the expected value.
    pub fn load(text: &str) -> Result<Self, InvalidConfig> {
        let (root, mut decoder) = (Self::root(text)?, Decoder::default());
        Self::decode(&mut decoder, &root).map_err(|error| InvalidConfig(decoder.explain(&root, &error)))
    }

    /// Like [`load`](Self::load), but with exactly the error messages of Alertmanager.
    pub fn parse(text: &str) -> Result<Self, InvalidConfig> {
        Self::decode(&mut Decoder::default(), &Self::root(text)?).map_err(InvalidConfig)
    }

    fn root(text: &str) -> Result<Node, InvalidConfig> {
        if text.len() > CONFIG_BYTES_MAX {
            let (size, limit) = (format_bytes(text.len() as u64), format_bytes(CONFIG_BYTES_MAX as u64));
            return Err(InvalidConfig(format!("configuration of {size} exceeds the limit of {limit}")));
        }
        let root = yaml::parse(text).map_err(InvalidConfig)?;
        let root = root.filter(|root| !root.is_null());
        root.ok_or_else(|| InvalidConfig("no route provided in config".to_owned()))
    }

    fn decode(decoder: &mut Decoder, root: &Node) -> Result<Self, String> {
        let document = Document::decode(decoder, root)?;
        decoder.finish()?;
        let Document { global, route, inhibit_rules, mut receivers, mute_intervals, intervals, templates } =
            document;
        let global = global.unwrap_or_default();
        decoder.path = vec![Step::key("global")];
        global.check()?;
        let (mut names, inherited_bytes) = (BTreeSet::new(), global_bytes(root) + size_of::<Integration>());
        for (index, receiver) in receivers.iter_mut().enumerate() {
            decoder.path = vec![Step::key("receivers"), Step::Index(index)];
            if !names.insert(receiver.name.clone()) {
                return Err(format!("notification config name {} is not unique", quote(&receiver.name)));
            }
            for integration in &mut receiver.integrations {
                work::charge_bytes(inherited_bytes).map_err(|error| error.to_string())?;
                integration.inherit(&global)?;
            }
        }
        decoder.path = vec![Step::key("route")];
        let route = route.ok_or("no routes provided")?;
        route.check_root()?;
        route.check_receivers(&names, &mut decoder.path)?;
        let mut interval_names = BTreeSet::new();
        for (kind, key, list) in [
            ("mute time interval", "mute_time_intervals", &mute_intervals),
            ("time interval", "time_intervals", &intervals),
        ] {
            for (index, interval) in list.iter().enumerate() {
                decoder.path = vec![Step::key(key), Step::Index(index)];
                if !interval_names.insert(interval.name.clone()) {
                    return Err(format!("{kind} {} is not unique", quote(&interval.name)));
                }
            }
        }
        decoder.path = vec![Step::key("route")];
        route.check_intervals(&interval_names, &mut decoder.path)?;
        charge_routes(&route, 0).map_err(|error| error.to_string())?;
        if route.continues {
            return Err("cannot have continue in root route".to_owned());
        }
        let intervals = mute_intervals.into_iter().chain(intervals).collect();
        let redacted = yaml::write_redacted(root, decoder);
        let (files, warnings) = (std::mem::take(&mut decoder.files), std::mem::take(&mut decoder.warnings));
        Ok(Self { global, route, inhibit_rules, receivers, intervals, templates, files, warnings, redacted })
    }

    /// Whether the key with a value in this line refers to a file.
    pub fn refers_to_file(&self, key: &str, line: usize) -> bool {
        self.files.iter().any(|(known, at)| known == key && *at == line)
    }

    /// Returns one message for each key that refers to a file. The `templates` key is not among them, because
    /// all templates uploaded with the configuration apply.
    pub fn unsupported_features(&self) -> Vec<String> {
        let describe = |(key, line): &(String, usize)| {
            format!("line {line}: {key} refers to a file, which is not supported: set the value inline")
        };
        self.files.iter().map(describe).collect()
    }

    /// Looks up the integration of a target.
    pub fn integration(&self, target: &NotificationTarget) -> Option<&Integration> {
        let mut integrations = self.receiver(&target.receiver)?.integrations.iter();
        integrations.find(|integration| {
            integration.channel.kind() == target.kind && integration.index == target.index
        })
    }

    /// Warnings about deprecated syntax and about settings that have no effect.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Looks up a receiver by name.
    pub fn receiver(&self, name: &str) -> Option<&Receiver> {
        self.receivers.iter().find(|receiver| receiver.name == name)
    }

    /// The configuration as YAML, with `<secret>` in place of each secret.
    pub fn to_yaml(&self) -> &str {
        &self.redacted
    }
}

/// The size of the section `global`, from which each integration copies its defaults.
fn global_bytes(root: &Node) -> usize {
    let saturn_formats::yaml::tree::Value::Map(sections) = &root.value else { return 0 };
    sections.iter().find(|(key, _)| key.text() == "global").map_or(0, |(_, section)| section.size().0)
}

/// Charges the routing tree, in which each route has a copy of what it inherits.
fn charge_routes(route: &Route, inherited: usize) -> Result<(), OverWork> {
    let matchers =
        route.matchers.iter().map(|matcher| 2 * (matcher.name().len() + matcher.value().len() + 8));
    let group_by = route.group_by.iter().flatten().map(|name| name.len() + 32);
    let bytes = inherited
        + matchers.chain(group_by).sum::<usize>()
        + labels_bytes(&route.labels)
        + route.receiver.len();
    work::charge_bytes(bytes + 512)?;
    route.routes.iter().try_for_each(|child| charge_routes(child, bytes))
}

impl Document {
    fn decode(decoder: &mut Decoder, root: &Node) -> Result<Self, String> {
        let mut document = Self::default();
        decoder.fields(root, "config.plain", |decoder, key, value| {
            match key {
                "global" if value.is_null() => {}
                "global" => document.global = Some(GlobalConfig::decode(decoder, value)?),
                "route" if value.is_null() => {}
                "route" => document.route = Some(Route::decode(decoder, value)?),
                "inhibit_rules" => {
                    document.inhibit_rules =
                        decoder.list(value, "[]common.InhibitRule", InhibitRule::decode)?;
                }
                "receivers" => {
                    document.receivers = decoder.list(value, "[]config.Receiver", Receiver::decode)?;
                }
                "templates" => document.templates = decoder.strings(value)?,
                "mute_time_intervals" => {
                    document.mute_intervals =
                        decoder.list(value, "[]config.MuteTimeInterval", |decoder, item| {
                            NamedInterval::decode(decoder, item, "missing name in mute time interval")
                        })?;
                }
                "time_intervals" => {
                    document.intervals = decoder.list(value, "[]config.TimeInterval", |decoder, item| {
                        NamedInterval::decode(decoder, item, "missing name in time interval")
                    })?;
                }
                "tracing" => decoder.warn(value, "is ignored: tracing is a setting of the nodes"),
                "event_recorder" => decoder.warn(value, "is ignored: events are in the alert history"),
                _ => return Ok(KeyStatus::Unknown),
            }
            Ok(KeyStatus::Decoded)
        })?;
        Ok(document)
    }
}
