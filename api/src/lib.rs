//! The HTTP layer that all endpoints share. It has no endpoints of its own, except for signing in.
//!
//! A request passes [`HttpListener`] (connections, TLS and timeouts), and then the layers of the [`Pipeline`]
//! (tracing, authentication, tenants, work budget, audit log, rate limits). Its handler reads [`Params`], and
//! responds with [`success`] or an [`ApiError`]. [`FairQueue`] shares a node's capacity among tenants,
//! and [`WorkPool`] runs their CPU-heavy work. [`Regions`] is the client for other regions. Each of the [`Routes`]
//! has an [`Endpoint`], from which [`ApiDescription`] builds the OpenAPI document.

mod auth;
mod body;
mod client;
mod config_error;
mod cors;
mod dry_run;
mod endpoint;
mod error;
mod fair_queue;
mod filters;
mod flag;
mod form;
mod guard;
mod json;
mod label_filters;
mod label_policy;
mod limits;
mod listener;
mod metering;
mod openapi;
pub mod parameters;
mod params;
mod pipeline;
mod precondition;
mod regions;
mod rejections;
mod request_line;
mod response;
mod routes;
mod sampling;
mod text_body;
mod tls;
mod work_pool;

pub use auth::anonymous::AnonymousAccess;
pub use auth::audit::AuditLog;
pub use auth::audit_search::{AuditMatches, AuditSearch};
pub use auth::authenticator::Authenticator;
pub use auth::caller::Caller;
pub use auth::freshness::PendingRestore;
pub use auth::origin::SitePolicy;
pub use auth::permission::Permission;
pub use auth::signed_token::{sign_token, verify_token};
pub use auth::tenant::{Tenant, Tenants, select_tenants, suspension_message};
pub use auth::web_config::WebConfig;
pub use body::{BodyError, read_body};
pub use config_error::ConfigFileError;
pub use cors::CorsPolicy;
pub use endpoint::{Endpoint, HTML, JSON, PROTOBUF, TEXT, YAML};
pub use error::{ApiError, jittered_retry_after};
pub use fair_queue::{FairQueue, Permit, QueueFull, QueueLimits, Requester};
pub use filters::Filtering;
pub use guard::audit_note::AuditNote;
pub use json::parse_json;
pub use label_filters::{LabelFilters, TENANT_LABEL};
pub use label_policy::check_selectors;
pub use limits::LimitExceeded;
pub use limits::metrics::TenantUsage;
pub use limits::service::RateLimitService;
pub use limits::token_bucket::Resource;
pub use limits::{Charge, Limiter};
pub use listener::HttpListener;
pub use metering::is_simple;
pub use openapi::ApiDescription;
pub use params::{Params, UrlParams, parse_setting};
pub use pipeline::{AdminApi, Pipeline, RouteGroup};
pub use precondition::{Precondition, entity_tag};
pub use regions::link::{RegionCall, RegionError, RegionLink};
pub use regions::tenants::describe_replication;
pub use regions::wire::{
    check_region_request, decode_message, encode_message, message_response, region_endpoint,
};
pub use regions::{Holder, Holders, REGION_LABEL, Regions, check_region_name};
pub use rejections::reason::RejectionReason;
pub use rejections::{REJECTION_EXAMPLES_MAX, RejectedWrite, RejectionLog, WriteSender};
pub use response::{
    CHUNK_BYTES, Empty, ListFrame, TraceSpan, Warnings, forwarded, success, success_of, success_streamed,
    to_json,
};
pub use routes::{Routes, form_routes};
pub use saturn_proto::report::RejectionExample;
pub use text_body::TextBody;
pub use work_pool::WorkPool;
