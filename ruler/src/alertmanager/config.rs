//! An Alertmanager's configuration file.
//!
//! Reading and refusing are two steps: [`Config::read`] accepts what Alertmanager accepts and fails with its texts,
//! [`Config::refusals`] then names what Saturn does not do. `common` holds what receivers share, `receivers` those
//! that Saturn delivers to, `others` the rest, `route` routes and inhibition, `global` the defaults.

use std::collections::BTreeSet;

use saturn_promql::quote;

use super::intervals::NamedInterval;
use super::yaml::{self, Decoder, Key};
use crate::yaml::Node;

mod common;
mod global;
mod others;
mod receivers;
mod route;

pub use super::yaml::InvalidConfig;
pub use common::{BasicAuth, Credential, HttpClient, OAuth2, Secret, Tls};
pub use global::Global;
pub use others::Other;
pub use receivers::{
    Channel, Discord, Email, Integration, Opsgenie, PagerDuty, Receiver, Responder, Slack, SlackAction,
    SlackConfirm, SlackField, Teams, TeamsV2, Telegram, Threading, Webhook,
};
pub use route::{InhibitRule, Route};

/// Largest configuration, in bytes.
pub const CONFIG_BYTES_MAX: usize = 4 << 20;

/// A configuration that was read and checked.
#[derive(Clone, Debug)]
pub struct Config {
    /// Defaults for all receivers.
    pub global: Global,
    /// The root of the routing tree.
    pub route: Route,
    /// What silences what.
    pub inhibit_rules: Vec<InhibitRule>,
    /// Who can be notified.
    pub receivers: Vec<Receiver>,
    /// Times by name, for the routes.
    pub intervals: Vec<NamedInterval>,
    /// Files with templates, as patterns.
    pub templates: Vec<String>,
    /// Keys that name files, with their lines.
    files: Vec<(String, usize)>,
    /// What a future version of Alertmanager will read otherwise.
    warnings: Vec<String>,
    /// The document with `<secret>` in place of each secret.
    shown: String,
}

/// The parts of a document while it is read.
#[derive(Default)]
struct Document {
    global: Option<Global>,
    route: Option<Route>,
    inhibit_rules: Vec<InhibitRule>,
    receivers: Vec<Receiver>,
    mute_intervals: Vec<NamedInterval>,
    intervals: Vec<NamedInterval>,
    templates: Vec<String>,
}

impl Config {
    /// Reads and checks a configuration as Alertmanager does.
    pub fn read(text: &str) -> Result<Self, InvalidConfig> {
        if text.len() > CONFIG_BYTES_MAX {
            let size = text.len();
            return Err(InvalidConfig(format!(
                "the configuration has {size} bytes: expected {CONFIG_BYTES_MAX} at most"
            )));
        }
        let root = yaml::parse(text).map_err(InvalidConfig)?;
        let root = root.filter(|root| !root.is_null());
        let root = root.ok_or_else(|| InvalidConfig("no route provided in config".to_owned()))?;
        let mut decoder = Decoder::default();
        Self::decode(&mut decoder, &root).map_err(InvalidConfig)
    }

    fn decode(decoder: &mut Decoder, root: &Node) -> Result<Self, String> {
        let document = Document::decode(decoder, root)?;
        decoder.finish()?;
        let Document { global, route, inhibit_rules, mut receivers, mute_intervals, intervals, templates } =
            document;
        let global = global.unwrap_or_default();
        global.check()?;
        let mut names = BTreeSet::new();
        for receiver in &mut receivers {
            if !names.insert(receiver.name.clone()) {
                return Err(format!("notification config name {} is not unique", quote(&receiver.name)));
            }
            for integration in &mut receiver.integrations {
                integration.inherit(&global)?;
            }
        }
        let route = route.ok_or("no routes provided")?;
        route.check_root()?;
        route.check_receivers(&names)?;
        let mut interval_names = BTreeSet::new();
        for (kind, list) in [("mute time interval", &mute_intervals), ("time interval", &intervals)] {
            for interval in list {
                if !interval_names.insert(interval.name.clone()) {
                    return Err(format!("{kind} {} is not unique", quote(&interval.name)));
                }
            }
        }
        route.check_intervals(&interval_names)?;
        if route.continues {
            return Err("cannot have continue in root route".to_owned());
        }
        let intervals = mute_intervals.into_iter().chain(intervals).collect();
        let shown = yaml::write_redacted(root, &decoder.secrets);
        let (files, warnings) = (std::mem::take(&mut decoder.files), std::mem::take(&mut decoder.warnings));
        Ok(Self { global, route, inhibit_rules, receivers, intervals, templates, files, warnings, shown })
    }

    /// What this configuration asks for and Saturn does not do: receivers of other kinds, and files. The key `templates` has no effect:
    /// all templates that come with the configuration count.
    pub fn refusals(&self) -> Vec<String> {
        let mut refusals = Vec::new();
        for receiver in &self.receivers {
            for integration in &receiver.integrations {
                if let Channel::Other(Other { kind, .. }) = &integration.channel {
                    refusals.push(format!(
                        "receiver {:?} uses {kind}_configs, which Saturn does not deliver: use webhook_configs, email_configs, \
                         slack_configs, pagerduty_configs, opsgenie_configs, msteams_configs, msteamsv2_configs, \
                         telegram_configs or discord_configs",
                        receiver.name
                    ));
                }
            }
        }
        for (key, line) in &self.files {
            refusals.push(format!(
                "line {line}: {key} names a file: write the value itself into the configuration"
            ));
        }
        refusals
    }

    /// What works, but not for ever.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The receiver of this name.
    pub fn receiver(&self, name: &str) -> Option<&Receiver> {
        self.receivers.iter().find(|receiver| receiver.name == name)
    }

    /// The configuration as YAML, with `<secret>` in place of each secret.
    pub fn to_yaml(&self) -> &str {
        &self.shown
    }
}

impl Document {
    fn decode(decoder: &mut Decoder, root: &Node) -> Result<Self, String> {
        let mut document = Self::default();
        decoder.fields(root, "config.plain", |decoder, key, value| {
            match key {
                "global" if value.is_null() => {}
                "global" => document.global = Some(Global::decode(decoder, value)?),
                "route" if value.is_null() => {}
                "route" => document.route = Some(Route::decode(decoder, value)?),
                "inhibit_rules" => {
                    document.inhibit_rules =
                        decoder.list(value, "[]common.InhibitRule", InhibitRule::decode)?;
                }
                "receivers" => {
                    document.receivers = decoder.list(value, "[]config.Receiver", Receiver::decode)?;
                }
                "templates" => document.templates = decoder.texts(value)?,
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
                // Where Alertmanager sends its own traces: nothing that a configuration of Saturn decides.
                "tracing" => {}
                _ => return Ok(Key::Unknown),
            }
            Ok(Key::Read)
        })?;
        Ok(document)
    }
}
