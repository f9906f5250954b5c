//! The progress of imports, in the store of the tenant's shard, so that an import can resume on any machine.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use saturn_api::{ApiError, Tenant, UrlParams, Warnings, success_of};
use saturn_cluster::families::{Backup, KeyFamily, Quota, Standby, family};
use saturn_cluster::imports::protocol::{ImportState, ImportStatus, ProgressUpdate};
use saturn_cluster::store::{self, ShardStore};
use saturn_cluster::{Json, Rejection, Service, ServiceCall, ServiceResult, StoreEntry, encode_json};
use saturn_model::TenantId;
use serde::{Deserialize, Serialize};

use crate::state::Ingest;

pub(crate) const SERVICE: Service = Service::new("imports");

const QUOTA: Quota = Quota::BoundedBy("8 MiB and 256 imports for each tenant");
pub(crate) const ENTRIES: [KeyFamily; 2] = [
    family("imports/TENANT/status/*", QUOTA, Backup::Deferred, Standby::Local),
    family("imports/TENANT/checkpoints/*/*", QUOTA, Backup::Deferred, Standby::Local),
];

/// Beyond these limits, the imports that reported least recently are removed, complete ones first.
const IMPORTS_MAX: usize = 256;
const TENANT_BYTES_MAX: usize = 8 << 20;
const NAME_BYTES_MAX: usize = 253;
/// A running import counts as interrupted after this long without a report.
const SILENCE_MAX_MS: i64 = 120_000;

#[derive(Serialize, Deserialize)]
pub(crate) struct ProgressRequest {
    tenant: TenantId,
    action: Action,
}

#[derive(Serialize, Deserialize)]
enum Action {
    List,
    Checkpoints(String),
    Save(ProgressUpdate),
}

/// `GET /api/v1/imports`: the status of each import, latest first.
pub(super) async fn list(State(ingest): State<Ingest>, Tenant(tenant): Tenant) -> Result<Response, ApiError> {
    call_leader(&ingest, &tenant.id, Action::List).await
}

/// `GET /api/v1/imports/progress?name=NAME`: the checkpoints of an import.
pub(super) async fn checkpoints(
    State(ingest): State<Ingest>,
    Tenant(tenant): Tenant,
    UrlParams(params): UrlParams,
) -> Result<Response, ApiError> {
    let name = params.get("name").unwrap_or_default();
    check_name(name)?;
    call_leader(&ingest, &tenant.id, Action::Checkpoints(name.to_owned())).await
}

/// `POST /api/v1/imports/progress`: saves the status and checkpoints of an import.
pub(super) async fn save(
    State(ingest): State<Ingest>,
    Tenant(tenant): Tenant,
    body: Bytes,
) -> Result<Response, ApiError> {
    let update: ProgressUpdate = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_data(format!("invalid JSON: {error}")))?;
    check_name(&update.status.name)?;
    update.checkpoints.keys().try_for_each(|task| check_name(task))?;
    call_leader(&ingest, &tenant.id, Action::Save(update)).await
}

fn check_name(name: &str) -> Result<(), ApiError> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    Err(ApiError::bad_data(format!("the name of an import or task must have 1 to {NAME_BYTES_MAX} bytes")))
}

async fn call_leader(ingest: &Ingest, tenant: &TenantId, action: Action) -> Result<Response, ApiError> {
    let serving = ingest.state.serving()?;
    serving.cluster.history_client()?;

    let request = ProgressRequest { tenant: tenant.clone(), action };
    let data: serde_json::Value =
        serving.cluster.call_leader_json(SERVICE, serving.tenant_shard(tenant), &request).await?;
    Ok(success_of(&data, &Warnings::default()))
}

pub(crate) async fn handle(
    ingest: Ingest,
    Json(request): Json<ProgressRequest>,
    call: ServiceCall,
) -> ServiceResult {
    let store = ShardStore::open(ingest.state.cluster()?, call.leadership()?).await?;
    let imports = Imports { store, tenant: request.tenant, now_ms: ingest.clock.now_ms() };
    Ok(match request.action {
        Action::List => encode_json(&imports.list()?),
        Action::Checkpoints(name) => encode_json(&imports.checkpoints(&name)?),
        Action::Save(update) => encode_json(&imports.save(update).await?),
    })
}

/// The imports of a tenant, on the leader of its shard.
struct Imports {
    store: ShardStore,
    tenant: TenantId,
    now_ms: i64,
}

impl Imports {
    fn status_key(&self, name: &str) -> String {
        store::key(["imports", self.tenant.as_str(), "status", name])
    }

    fn checkpoint_key(&self, name: &str, task: &str) -> String {
        store::key(["imports", self.tenant.as_str(), "checkpoints", name, task])
    }

    fn list(&self) -> ServiceResult<Vec<ImportStatus>> {
        let mut all: Vec<ImportStatus> = self.store.values(&self.status_key(""))?;
        for status in &mut all {
            let is_running = matches!(status.state, ImportState::Importing | ImportState::Verifying);
            if is_running && self.now_ms - status.updated_ms > SILENCE_MAX_MS {
                status.state = ImportState::Interrupted;
                status.remaining_seconds = None;
            }
        }

        all.sort_by_key(|status| -status.updated_ms);
        Ok(all)
    }

    fn checkpoints(&self, name: &str) -> ServiceResult<BTreeMap<String, String>> {
        let mut checkpoints = BTreeMap::new();
        for (key, value) in self.store.scan(&self.checkpoint_key(name, ""))? {
            checkpoints.insert(store::parts(&key).pop().unwrap_or_default(), store::read(&key, &value)?);
        }
        Ok(checkpoints)
    }

    async fn save(
        &self,
        ProgressUpdate { mut status, reset, checkpoints }: ProgressUpdate,
    ) -> ServiceResult<()> {
        status.updated_ms = self.now_ms;
        let mut added = vec![store::put(self.status_key(&status.name), &status)];
        added.extend(
            checkpoints
                .iter()
                .map(|(task, checkpoint)| store::put(self.checkpoint_key(&status.name, task), checkpoint)),
        );
        let added_bytes: usize =
            added.iter().map(|entry| entry.key.len() + entry.value.as_ref().map_or(0, Vec::len)).sum();

        let mut kept = self.store.scan(&store::key(["imports", self.tenant.as_str(), ""]))?;
        let mut removed = if reset { self.take_entries(&mut kept, &status.name) } else { Vec::new() };

        let mut others = self.list()?;
        others.retain(|other| other.name != status.name);
        others.sort_by_key(|other| other.state == ImportState::Complete);
        let bytes = |entries: &[(String, Vec<u8>)]| {
            entries.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
        };
        while others.len() >= IMPORTS_MAX || bytes(&kept) + added_bytes > TENANT_BYTES_MAX {
            let Some(oldest) = others.pop() else {
                let message = "the import has too many checkpoints: import a shorter time range".to_owned();
                return Err(Rejection { status: 400, message }.into());
            };
            removed.extend(self.take_entries(&mut kept, &oldest.name));
        }

        Ok(self.store.commit(removed.into_iter().chain(added).collect()).await?)
    }

    /// Takes the entries of an import out of `entries`, and returns their removals.
    fn take_entries(&self, entries: &mut Vec<(String, Vec<u8>)>, name: &str) -> Vec<StoreEntry> {
        let status = self.status_key(name);
        let checkpoints = self.checkpoint_key(name, "");
        let own = entries.extract_if(.., |(key, _)| *key == status || key.starts_with(&checkpoints));
        own.map(|(key, _)| store::remove(key)).collect()
    }
}
