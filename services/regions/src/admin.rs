//! The admin and status API of regions and replicated tenants.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::{get, post};
use saturn_api::{
    ApiError, Filtering, Params, Permission, RouteGroup, TextBody, Warnings, check_region_name, form_routes,
    success_of,
};
use saturn_cluster::ClusterError;
use saturn_model::TenantId;
use saturn_proto::region_report::RegionSettings;
use saturn_ring::{AccessScope, Region, Replication, ReplicationRole};
use serde::Deserialize;
use url::Url;

use crate::error::ReplicationError;
use crate::pairing::fetch_state;
use crate::promotion::PromotionOptions;
use crate::state::{Replicator, random_id};

const REGIONS_MAX: usize = 64;
const URLS_MAX: usize = 16;
/// Maximum size of a region's settings, which every node holds.
const SETTINGS_BYTES_MAX: usize = 64 << 10;
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

type Service = State<Arc<Replicator>>;

/// The name in a path, which may also contain the tenant of the request.
#[derive(Deserialize)]
struct Named {
    name: String,
    #[serde(default)]
    action: String,
}

impl Replicator {
    /// The routes for operators and for other regions.
    pub fn routes(self: &Arc<Self>) -> Vec<RouteGroup> {
        let group = |permission, routes| {
            RouteGroup::new(permission, Filtering::Rejected, form_routes(routes).with_state(Arc::clone(self)))
        };
        let changes = Router::new()
            .route("/api/v1/admin/regions/{name}", post(add).delete(remove))
            .route("/api/v1/admin/replication/{name}/{action}", post(change_replication));
        let own = [
            group(
                Permission::Cluster(AccessScope::Read),
                Router::new().route("/api/v1/status/regions", get(status)),
            ),
            group(Permission::Operate, changes).body_limit(SETTINGS_BYTES_MAX),
        ];
        own.into_iter().chain(crate::api::routes(self)).collect()
    }
}

/// `GET /api/v1/status/regions`
async fn status(State(this): Service) -> Result<Response, ApiError> {
    Ok(success_of(&this.report().await?, &Warnings::default()))
}

fn base_url(text: &str, allows_http: bool) -> Result<String, ApiError> {
    let invalid = |reason: &str| ApiError::bad_data(format!("invalid URL {text:?}: {reason}"));
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or_else(|| invalid("expected https://HOST:PORT"))?;
    if !url.username().is_empty()
        || url.password().is_some()
        || url.query().is_some()
        || url.fragment().is_some()
    {
        return Err(ApiError::bad_data("a region's URL cannot have credentials, parameters or a fragment"));
    }
    let is_loopback = match url.host() {
        Some(url::Host::Ipv4(address)) => address.is_loopback(),
        Some(url::Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(url::Host::Domain("localhost")),
    };
    if url.scheme() == "http" && !is_loopback && !allows_http {
        return Err(invalid("the key and the samples would not be encrypted: use https, or --allow-http"));
    }
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

/// `POST /api/v1/admin/regions/NAME`: registers a region, or replaces its settings, after checking each of its URLs.
/// The settings are JSON, so that the audit log does not record the key.
async fn add(
    State(this): Service,
    Path(Named { name, .. }): Path<Named>,
    TextBody(text): TextBody,
) -> Result<Response, ApiError> {
    let (serving, own_name) = (this.node.state.serving()?, this.regions.name()?);
    check_region_name(&name).map_err(ApiError::bad_data)?;
    let RegionSettings { urls, key, ca, client_identity, timeout_ms, allows_http } =
        serde_json::from_str(&text)
            .map_err(|error| ApiError::bad_data(format!("invalid settings: {error}")))?;
    let known = serving.coordinator.tenants();
    if name == own_name {
        return Err(ApiError::bad_data(format!("{name} is the name of this region")));
    }
    if !(1..=URLS_MAX).contains(&urls.len()) || timeout_ms == Some(0) {
        return Err(ApiError::bad_data(format!(
            "a region needs 1 to {URLS_MAX} URLs, and a positive timeout"
        )));
    }
    if known.regions.len() >= REGIONS_MAX && !known.regions.contains_key(&name) {
        return Err(ApiError::bad_data(format!("the limit of {REGIONS_MAX} regions is reached")));
    }
    let urls = urls.iter().map(|url| base_url(url, allows_http)).collect::<Result<_, _>>()?;
    let timeout_ms = timeout_ms.unwrap_or(TIMEOUT_DEFAULT.as_millis() as u64);
    let region = Region { urls, key: key.trim().to_owned(), ca, client_identity, timeout_ms };
    let checks = region.urls.iter().map(async |url| {
        this.regions.new_link(&name, Region { urls: vec![url.clone()], ..region.clone() }).check().await
    });
    let statuses =
        futures::future::try_join_all(checks).await.map_err(|error| ApiError::bad_data(error.to_string()))?;
    if statuses.iter().any(|status| status.cluster != statuses[0].cluster) {
        return Err(ApiError::bad_data(format!(
            "the URLs belong to different clusters with the region name {name}"
        )));
    }
    if statuses[0].cluster == serving.cluster.cluster_id()?.0.as_bytes() {
        return Err(ApiError::bad_data("the URL belongs to this cluster"));
    }
    serving.cluster.set_region(&name, Some(region)).await?;
    if let Ok(link) = this.regions.link(&name) {
        let _ = link.check().await;
    }
    status(State(this)).await
}

/// `DELETE /api/v1/admin/regions/NAME`
async fn remove(State(this): Service, Path(Named { name, .. }): Path<Named>) -> Result<Response, ApiError> {
    let serving = this.node.state.serving()?;
    let configs = serving.coordinator.tenants();
    if !configs.regions.contains_key(&name) {
        return Err(ApiError::not_found(format!(
            "region {name} is not registered: see `saturnctl region ls`"
        )));
    }
    if let Some((tenant, _)) = configs.replications().find(|(_, state)| state.peer == name) {
        return Err(ApiError::conflict(format!(
            "tenant {tenant} is replicated between this region and {name}: stop that first"
        )));
    }
    serving.cluster.set_region(&name, None).await?;
    status(State(this)).await
}

/// `POST /api/v1/admin/replication/TENANT/ACTION`: `start` with `to`, `stop`, `failover` or `failback` with
/// `dry_run` and `force`, and `cancel`.
async fn change_replication(
    State(this): Service,
    Path(Named { name, action }): Path<Named>,
    params: Params,
) -> Result<Response, ApiError> {
    let tenant = TenantId::new(&name).map_err(|error| ApiError::bad_data(error.to_string()))?;
    match action.as_str() {
        "start" => {
            start(
                &this,
                &tenant,
                params.get("to").ok_or_else(|| ApiError::parameter("to", "a region is required"))?,
            )
            .await?
        }
        "stop" => stop(&this, &tenant).await?,
        "cancel" => this.cancel_handover(&tenant).await?,
        "failover" | "failback" => {
            let [is_dry_run, is_forced] = ["dry_run", "force"].map(|name| params.get(name) == Some("true"));
            let options = PromotionOptions { is_failback: action == "failback", is_dry_run, is_forced };
            return Ok(success_of(&this.fail_over(&tenant, options).await?, &Warnings::default()));
        }
        other => {
            return Err(ApiError::not_found(format!(
                "unknown action {other:?}: expected start, stop, failover, failback or cancel"
            )));
        }
    }
    status(State(this)).await
}

/// Makes the region `to` the standby of a tenant. If it refuses, nothing changes.
async fn start(this: &Replicator, tenant: &TenantId, to: &str) -> Result<(), ReplicationError> {
    let (serving, name) = (this.node.state.serving()?, this.name()?);
    let conflict = |text: String| Err(ReplicationError::Conflict(text));
    match &serving.coordinator.tenant(tenant).replication {
        _ if to == name => {
            return conflict(format!("a tenant cannot be replicated to its own region {name}"));
        }
        Some(state) if state.is_primary() && state.peer == to => return Ok(()),
        Some(state) if state.is_primary() => {
            return conflict(format!("tenant {tenant} already has its standby in region {}", state.peer));
        }
        Some(state) => {
            return conflict(format!(
                "this region is the standby of tenant {tenant} for region {}, and replicating a copy could form a loop",
                state.peer
            ));
        }
        None => {}
    }
    let link = this.regions.link(to).map_err(|error| ReplicationError::Conflict(error.to_string()))?;
    if let Some(peer) = fetch_state(&link, tenant).await?.replication {
        let role = if peer.is_primary() { "the primary" } else { "a standby" };
        return conflict(format!(
            "region {to} is already {role} of tenant {tenant}, paired with region {}: to start anew, delete the tenant in {to}",
            peer.peer
        ));
    }
    let new = Replication {
        pair_id: random_id(),
        id: random_id(),
        home: name.to_owned(),
        peer: to.to_owned(),
        role: ReplicationRole::Primary,
        since_ms: this.node.clock.now_ms(),
        ..Replication::default()
    };
    serving.cluster.update_replication(tenant, |state| Ok(Some(state.unwrap_or(&new).clone()))).await?;
    let outcome = this.refresh_peer(&link, tenant).await;
    // Without a response, the standby may have accepted. The replication then stays, and keeps trying.
    if outcome.as_ref().is_err_and(|error| error.status().is_client_error()) {
        serving
            .cluster
            .update_replication(tenant, |state| Ok(state.filter(|state| state.id != new.id).cloned()))
            .await?;
    }
    outcome
}

/// Ends the replication in the primary. The standby keeps its read-only copy.
async fn stop(this: &Replicator, tenant: &TenantId) -> Result<(), ApiError> {
    let cluster = this.node.state.cluster()?;
    let stopping = cluster.update_replication(tenant, |state| match state.filter(|state| !state.is_primary()) {
        Some(state) => Err(ClusterError::Unsafe(format!(
            "this region is the standby of tenant {tenant}: stop the replication in region {}, and then delete the tenant here", state.peer
        ))),
        None => Ok(None),
    });
    Ok(stopping.await.map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_need_tls_unless_they_are_local() {
        let check = |text, allows_http| base_url(text, allows_http).ok();
        assert_eq!(check("https://eu.example/saturn/", false).as_deref(), Some("https://eu.example/saturn"));
        assert!(
            check("http://127.0.0.1:9009", false).is_some() && check("http://eu.example", true).is_some()
        );
        for text in [
            "http://eu.example",
            "eu.example:9009",
            "ftp://eu.example",
            "https://a:b@eu.example",
            "https://eu.example?a",
        ] {
            assert_eq!(check(text, false), None, "{text}");
        }
    }
}
