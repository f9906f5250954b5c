//! Recording and alerting rules: rule files, evaluation, the alert lifecycle and rule tests.
//!
//! - [`parse_rule_file`] parses a rule file and reports every [`RuleFileError`] with its position.
//!   [`parse_group`] parses one group, as the configuration API accepts it, and [`RuleGroup::to_yaml`]
//!   serializes it.
//! - [`Schedule`] gives a group's evaluation times and finds the missed ones.
//! - [`GroupEvaluation`] runs one evaluation of a group. It requests queries and writes, and returns the new
//!   [`GroupState`] and the [`GroupChanges`] to commit, which can be encoded as key-value entries.
//! - [`RuleGroup::prefetchable_queries`] and [`split_by_timestamp`] help to catch up on missed evaluations.
//! - [`ProvisionalState`] and [`fresh_query`] keep alerts working while that catch-up waits for late samples.
//! - [`EarlyAlerts`] fires alerts while the regular evaluation still waits for late samples.
//! - [`GroupState::migrate`] and [`GroupState::inherit`] carry state over when rules are changed or moved.
//! - [`alerts_to_send`] selects the alerts to send to the Alertmanager after an evaluation.
//! - [`parse_test_file`] parses rule tests in promtool's format, and [`TestFile::run`] runs them.
//!   [`AlertCondition::explain`] explains why an alert is or is not active.
//! - [`rules_response`] and [`alerts_response`] implement Prometheus's API.
//!
//! A failed or incomplete query never changes an alert: it neither fires nor resolves one.

mod alert;
mod api;
mod backfill;
mod catch_up;
mod early;
mod entries;
mod error;
mod evaluation;
mod explain;
mod fresh_query;
mod group;
mod handover;
mod lint;
mod load;
mod provisional;
mod recorded;
mod schedule;
mod sending;
mod serial;
mod state;
mod testing;

pub use alert::{AlertState, RuleAlert, RuleAlerts};
pub use api::{
    AlertsResponse, ApiAlert, ApiAlertingFields, ApiRule, ApiRuleGroup, EvaluationTiming, GroupView,
    InvalidParameter, RuleType, RulesFilter, RulesResponse, Seconds, alerts_response, rules_response,
};
pub use backfill::{BackfillPart, backfill_order};
pub use catch_up::{metrics_of, split_by_timestamp};
pub use early::EarlyAlerts;
pub use entries::GroupStateEntry;
pub use error::RuleFileError;
pub(crate) use evaluation::DUPLICATE_SERIES;
pub use evaluation::{EvaluationStep, GroupEvaluation, RuleQueryResult, ServerContext};
pub use explain::{AlertCondition, Explanation};
pub use fresh_query::{RecordedMetrics, RecordingDefinition, fresh_query};
pub(crate) use group::to_yaml;
pub use group::{
    AlertRelabeling, AlertingOptions, InputFilter, Rule, RuleGroup, RuleKind, namespaces_to_yaml,
};
pub use handover::{RemovedRules, RuleKey, RuleSnapshot};
pub use lint::{LintWarning, RuleLinter, unset_external_labels};
pub use load::{RuleFile, parse_group, parse_rule_bytes, parse_rule_file, parse_rule_node};
pub use provisional::ProvisionalState;
pub(crate) use recorded::RecordedLabels;
pub use recorded::RecordedSeries;
pub use schedule::{CATCH_UP_MS_MAX, MissedEvaluations, Schedule};
pub use sending::{
    ALERTS_PER_REQUEST_MAX, OutgoingAlert, SendOptions, alerts_to_send, escape_parameter, firing_labels,
    has_alerts_to_send, relabeled_alerts, sent_labels,
};
pub use state::{AlertChange, GroupChanges, GroupState, RuleHealth, RuleState, SeriesChange};
pub use testing::{Explain, TestFailure, TestFile, TestReport, parse_test_file};

pub use saturn_formats::yaml::tree::Position;
