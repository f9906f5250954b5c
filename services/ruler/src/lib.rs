//! Rule evaluation, alerts and notifications, without IO or a clock. The caller supplies the time, query
//! results and responses, and performs the actions that are returned.
//!
//! - `template`: Go templates, as used in rules and notifications.
//! - `rules`: rule files, the alert lifecycle and rule tests.
//! - `slo`: service level objectives, and the rules that are generated from them.
//! - `aggregation`: the recording rules that are generated from aggregation rules.
//! - `recompute`: the correction of recorded series whose input has changed.
//! - `alertmanager`: configuration, routing, silences, inhibition, grouping and timing of notifications.
//! - `fuzz`: the fuzz targets.

pub mod aggregation;
pub mod alertmanager;
mod duration;
pub mod fuzz;
pub mod recompute;
pub mod rules;
pub mod slo;
pub mod template;
