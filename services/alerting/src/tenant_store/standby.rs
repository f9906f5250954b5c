//! The documents that follow a tenant to its standby region: rule groups, the Alertmanager configuration, and
//! the notifier's records, which include silences. Their contents have no version numbers, because each region
//! keeps its own history.

use std::collections::{BTreeMap, BTreeSet};

use saturn_cluster::DerivedMetric;
use saturn_cluster::documents::RequestError;
use saturn_cluster::store::{key, parts};
use saturn_ring::Replication;
use saturn_ruler::aggregation::AGGREGATION_NAMESPACE;
use saturn_ruler::alertmanager::state::{NotifierRecord, StateChange};
use saturn_ruler::rules::{Schedule, parse_group};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{TenantState, TenantStore, rules};
use crate::rpc::TenantRequest;
use crate::stored::CONFIGURATION_PATH;
use crate::timing::Timing;

/// The author of changes that come from the primary.
const PRIMARY: &str = "primary region";

fn encode(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data can be written")
}

fn decode<T: DeserializeOwned>(text: &str) -> Result<T, RequestError> {
    serde_json::from_str(text)
        .map_err(|error| RequestError::rejected(400, format!("unknown format; upgrade this region: {error}")))
}

impl TenantStore {
    /// This region's side of the tenant's replication.
    pub(super) fn replication(&self) -> Option<Replication> {
        self.context.client.state.serving().ok()?.coordinator.tenant(&self.tenant).replication.clone()
    }

    pub(super) fn standby_error(&self) -> Option<String> {
        self.context.client.state.serving().ok()?.coordinator.tenant(&self.tenant).standby_error()
    }

    /// Rejects a change of replicated documents in the standby.
    pub(super) fn check_writable(&self, request: &TenantRequest) -> Result<(), RequestError> {
        let status = match request {
            // Clients retry these, and may reach the primary.
            TenantRequest::Alerts(_) => 503,
            TenantRequest::SetRules { .. }
            | TenantRequest::DeleteRules { .. }
            | TenantRequest::SetConfiguration { .. }
            | TenantRequest::SetSilence { .. }
            | TenantRequest::EndSilence { .. }
            | TenantRequest::Acknowledge(_)
            | TenantRequest::Unacknowledge { .. } => 409,
            _ => return Ok(()),
        };
        self.standby_error().map_or(Ok(()), |error| Err(RequestError::rejected(status, error)))
    }

    /// See [`saturn_cluster::StandbyDocuments::is_generated`].
    pub(crate) fn is_generated(path: &str) -> bool {
        path.starts_with(&rules::rules_path(AGGREGATION_NAMESPACE, ""))
    }

    /// See [`saturn_cluster::StandbyDocuments::derived_metrics`].
    pub(crate) async fn derived_metrics(&self) -> Vec<DerivedMetric> {
        let documents = self.state.lock().await.rules.clone();
        let limits = self.store.limits(&self.tenant).unwrap_or_default();

        let mut metrics = BTreeSet::new();
        for ((namespace, _), document) in documents {
            let Some(group) = document.text.and_then(|text| parse_group(&text).ok()) else { continue };
            let timing = Timing::of(&self.tenant, &namespace, &group, &limits);
            for rule in &group.rules {
                let Schedule { interval_ms, phase_ms } = timing.of_rule(&group, rule);
                let phase_ms = phase_ms - group.offset_ms().unwrap_or(0);
                let names = rule.written_metrics().into_iter();
                metrics.extend(names.map(|name| DerivedMetric {
                    name: name.to_owned(),
                    interval_ms,
                    phase_ms,
                }));
            }
        }
        Vec::from_iter(metrics)
    }

    /// See [`saturn_cluster::StandbyDocuments::export`].
    pub(crate) async fn export(&self) -> BTreeMap<String, String> {
        let state = self.state.lock().await;
        let groups = state.rules.iter().filter_map(|((namespace, group), document)| {
            Some((rules::rules_path(namespace, group), document.text.clone()?))
        });
        let configuration = state
            .configuration
            .iter()
            .filter_map(|document| document.text.clone())
            .map(|text| (CONFIGURATION_PATH.to_owned(), text));
        let records = state
            .notifier
            .state()
            .records()
            .map(|record| (key(["notifier", &encode(&record.key())]), encode(&record)));
        groups.chain(configuration).chain(records).collect()
    }

    /// See [`saturn_cluster::StandbyDocuments::import`]. A document that is rejected does not hold up the others.
    pub(crate) async fn import(&self, changes: Vec<(String, Option<String>)>) -> Result<(), RequestError> {
        let state = &mut *self.state.lock().await;
        if self
            .replication()
            .is_none_or(|state| state.is_primary() && state.copy.recovering_from_ms.is_none())
        {
            return Err(RequestError::rejected(409, "this region is no longer the standby"));
        }
        let (mut records, mut outcome) = (Vec::new(), Ok(()));
        for (path, text) in changes {
            match self.import_one(state, &path, text.as_deref()).await {
                Ok(record) => records.extend(record),
                Err(RequestError::Rejected(error)) => {
                    outcome = Err(RequestError::rejected(400, format!("{path}: {error}")))
                }
                Err(error) => return Err(error),
            }
        }
        self.change(state, records, Vec::new()).await?;
        outcome
    }

    /// Stores a rule group or the configuration, or returns the change of a record.
    async fn import_one(
        &self,
        state: &mut TenantState,
        path: &str,
        text: Option<&str>,
    ) -> Result<Option<StateChange>, RequestError> {
        let limits = self.store.limits(&self.tenant)?;
        match (&parts(path).iter().map(String::as_str).collect::<Vec<_>>()[..], text) {
            (["notifier", _], Some(text)) => {
                return Ok(Some(StateChange::Put(decode::<NotifierRecord>(text)?)));
            }
            (["notifier", key], None) => return Ok(Some(StateChange::Delete(decode(key)?))),
            (["rules", namespace, _], Some(text)) => {
                self.set_rules(state, namespace, text, PRIMARY, &limits).await?
            }
            (["rules", namespace, group], None) => {
                _ = self.delete_rules(state, namespace, Some(group), PRIMARY).await?
            }
            ([CONFIGURATION_PATH], text) => {
                self.configure(state, text.map(str::to_owned), PRIMARY.to_owned(), &limits).await?
            }
            _ => return Err(RequestError::rejected(400, "unknown kind of document; upgrade this region")),
        }
        Ok(None)
    }
}
