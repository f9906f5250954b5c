//! Alertmanager implementation: configuration, routing, silences, inhibition, grouping, timing and
//! notification payloads.
//!
//! - [`config`] parses a configuration file; [`tenant`] parses a tenant's upload, which is the file plus its
//!   templates.
//! - [`routing`], [`matchers`] and [`intervals`] decide where and when alerts are sent.
//! - [`notifier`] schedules notifications, using the caller's clock. [`state`] holds its records, including
//!   [`silences`].
//! - [`payloads`] renders notifications as HTTP requests or emails, and classifies the responses.
//! - [`api`] implements Alertmanager's API v2.
//! - [`check`] lints a configuration and simulates its notifications.

pub mod api;
pub mod check;
pub mod config;
mod go_compat;
pub mod intervals;
pub mod matchers;
pub mod notifier;
pub mod payloads;
pub mod routing;
pub mod silences;
pub mod state;
pub mod tenant;
mod yaml;
