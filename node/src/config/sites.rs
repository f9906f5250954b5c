//! Settings that say which web sites and anonymous clients may use the node.

use reqwest::Url;
use saturn_api::{AnonymousAccess, CorsPolicy, SitePolicy};

use super::settings::{
    ALERTING_EXTERNAL_URL, ALLOW_ANONYMOUS, ALLOWED_HOSTS, ALLOWED_ORIGINS, CORS_ORIGIN, HTTP_LISTEN,
};
use super::{ConfigError, RawSettings, Value};

/// Reads the settings. The node's external URL is always allowed.
pub(super) fn read(raw: &RawSettings) -> Result<SitePolicy, ConfigError> {
    let list =
        |flag, are_origins| raw.explicit(flag).map_or(Ok(Vec::new()), |value| value.sites(are_origins));
    let (mut hosts, mut origins) = (list(ALLOWED_HOSTS, false)?, list(ALLOWED_ORIGINS, true)?);
    if let Ok(url) = Url::parse(&raw.value(ALERTING_EXTERNAL_URL).text) {
        hosts.extend(url.host_str().map(str::to_owned));
        origins.push(url.origin().ascii_serialization());
    }
    let is_loopback = raw.listen_address(HTTP_LISTEN)?.ip().is_loopback();
    Ok(SitePolicy { hosts: is_loopback.then_some(hosts), origins })
}

pub(super) fn read_anonymous(raw: &RawSettings) -> Result<AnonymousAccess, ConfigError> {
    Ok(match raw.explicit(ALLOW_ANONYMOUS).map(Value::switch).transpose()? {
        Some(true) => AnonymousAccess::Allowed,
        None if raw.listen_address(HTTP_LISTEN)?.ip().is_loopback() => AnonymousAccess::Local,
        Some(false) | None => AnonymousAccess::Denied,
    })
}

pub(super) fn read_cors(raw: &RawSettings) -> Result<CorsPolicy, ConfigError> {
    let Some(value) = raw.explicit(CORS_ORIGIN) else { return Ok(CorsPolicy::default()) };
    CorsPolicy::new(&value.text).map_err(|_| value.invalid(value.setting.expected()))
}
