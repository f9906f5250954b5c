//! An implementation of Go templates, as used in alerting rules and notifications.
//!
//! - [`RuleTemplates`] expands the labels and annotations of alerting rules. [`check_rule_template`]
//!   validates them when a rule file is loaded.
//! - [`NotificationTemplates`] expands the templates of receivers over [`TemplateData`], with Alertmanager's
//!   default templates and a tenant's own files.
//! - [`to_go_json`] serializes JSON byte for byte as Go does, for webhook bodies.
//!
//! Output, errors and number formatting match Go's `text/template`, `html/template` and `fmt`. Templates are
//! untrusted input, so every expansion has limits on steps, memory, depth and output ([`limits`]) and fails
//! if it exceeds one. This module does not access a clock, files or the network: the caller passes in
//! everything that a template may see.

mod data;
mod error;
mod exec;
mod functions;
mod html;
mod json;
pub mod limits;
mod notification;
mod print;
mod rule;
mod set;
mod syntax;
mod time;
mod value;

pub use data::{AlertStatus, LabelPairs, TemplateAlert, TemplateData, fingerprint, to_go_json};
pub use error::TemplateError;
pub use notification::NotificationTemplates;
pub use rule::{QueriedSample, RuleTemplates, check_rule_template};
