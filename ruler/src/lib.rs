//! Rules, alerts and notifications without IO or clock: the caller passes time, query results and answers in, and carries out
//! what comes back.
//!
//! * `template`: Go's text templates as users write them in rules and notifications.
//! * `rules`: rule files, the life of an alert, and rule tests.
//! * `alertmanager`: configuration, routing, silences, inhibition, grouping and timing of notifications.

pub mod alertmanager;
pub mod rules;
pub mod template;
mod yaml;
