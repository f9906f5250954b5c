//! Authentication and authorization of HTTP requests.
//!
//! The middleware in `../guard.rs` is the entry point. `authenticator.rs` identifies a caller by API key, password (`basic_auth.rs`),
//! token (`jwt.rs`), session cookie (`session.rs`, `oidc.rs`, `command_line.rs`) or client certificate, as `web_config.rs` configures
//! them. `tenant.rs` resolves the tenants of the request.

pub(crate) mod anonymous;
pub(crate) mod audit;
pub(crate) mod audit_search;
pub(crate) mod authenticator;
mod basic_auth;
pub(crate) mod caller;
pub(crate) mod command_line;
mod failure_limiter;
pub(crate) mod freshness;
mod jwt;
pub(crate) mod key_uses;
mod oidc;
pub(crate) mod origin;
pub(crate) mod permission;
mod roles;
mod session;
pub(crate) mod sign_in;
pub(crate) mod signed_token;
mod stored_keys;
pub(crate) mod tenant;
pub(crate) mod web_config;
pub(crate) mod whoami;
