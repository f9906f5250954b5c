//! Rule files, the life of an alert, and rule tests.
//!
//! * [`parse_rule_file`] reads a rule file and names every [`Mistake`] with its place; [`parse_group`] reads one group, as
//!   the configuration API takes it, and [`Group::to_yaml`] writes it back.
//! * [`Schedule`] says when a group is evaluated, and which slots were missed.
//! * [`Evaluation`] evaluates a group at one slot: it asks for queries and writes, and gives the new [`GroupState`] and
//!   the [`Changes`] to commit, as rows if a store wants these.
//! * [`Group::queries_ahead`] and [`instants`] help to catch up with missed slots.
//! * [`alerts_to_send`] says what external Alertmanagers are told after a slot.
//! * [`parse_test_file`] reads rule tests in promtool's format, and [`TestFile::run`] runs them; [`Condition::explain`]
//!   says why an alert is there or not.
//! * [`rules_answer`] and [`alerts_answer`] are Prometheus's API.
//!
//! An error or an incomplete answer changes no alert: neither does it fire one, nor resolve one.

mod alert;
mod api;
mod evaluation;
mod explain;
mod group;
mod lint;
mod load;
mod mistake;
mod ranges;
mod rows;
mod schedule;
mod sending;
mod serial;
mod state;
mod testing;

pub use alert::{Alert, AlertState, Alerts};
pub use api::{
    AlertAnswer, AlertingAnswer, AlertsAnswer, GroupAnswer, GroupView, InvalidParameter, RuleAnswer,
    RuleType, RulesAnswer, RulesFilter, Seconds, Timing, alerts_answer, rules_answer,
};
pub use evaluation::{Answer, Evaluation, Step, Surroundings};
pub use explain::{Condition, Explanation};
pub use group::{Alerting, Group, Rule, RuleKind, namespaces_to_yaml};
pub use lint::{Surveyed, Warning};
pub use load::{RuleFile, parse_group, parse_rule_file};
pub use mistake::Mistake;
pub use ranges::instants;
pub use rows::StateRow;
pub use schedule::{CATCH_UP_MS_MAX, Missed, Schedule};
pub use sending::{ALERTS_PER_REQUEST_MAX, PostedAlert, Sending, alerts_to_send};
pub use state::{AlertChange, Changes, GroupState, Health, RuleState, SeriesChange};
pub use testing::{Explain, TestFailure, TestFile, TestReport, parse_test_file};

pub use crate::yaml::Position;
