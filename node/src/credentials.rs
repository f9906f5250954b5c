//! Checks regularly that this node could still connect to its peers, regions and token issuers.
//!
//! Open connections and cached keys hide an expired or badly renewed certificate until the next restart.

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_api::{Authenticator, Regions};
use saturn_cluster::{Intervals, NodeState, PeerHandshakes};
use saturn_proto::report::CredentialReport;

type ByCredential = Family<[(&'static str, String); 2], Gauge>;

pub(crate) struct CredentialMonitor {
    state: NodeState,
    authenticator: Arc<Authenticator>,
    regions: Arc<Regions>,
    /// The results of the last handshakes with peers and regions.
    probed: Mutex<Vec<CredentialReport>>,
    is_valid: ByCredential,
    expires: ByCredential,
}

fn labels(report: &CredentialReport) -> [(&'static str, String); 2] {
    [("kind", report.kind.name().to_owned()), ("name", report.name.clone())]
}

impl CredentialMonitor {
    pub(crate) fn new(
        state: NodeState,
        authenticator: Arc<Authenticator>,
        regions: Arc<Regions>,
        registry: &mut Registry,
    ) -> Arc<Self> {
        let is_valid = ByCredential::default();
        let help = "Whether the node could connect with a certificate or key at its last check";
        registry.register("saturn_credential_valid", help, is_valid.clone());
        let expires = ByCredential::default();
        let help = "Earliest expiry in the certificate chains of a kind of connection, in Unix seconds";
        registry.register("saturn_credential_expiry_timestamp_seconds", help, expires.clone());

        Arc::new(Self { state, authenticator, regions, probed: Mutex::default(), is_valid, expires })
    }

    pub(crate) fn reports(&self) -> Vec<CredentialReport> {
        let own = self.state.cluster().ok().and_then(|cluster| cluster.certificate_report());
        own.into_iter().chain(self.authenticator.credentials()).chain(self.probed.lock().clone()).collect()
    }

    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut peers = PeerHandshakes::default();
        let mut published = Vec::new();
        loop {
            let links = self.regions.links();
            let mut probed =
                futures::future::join_all(links.iter().map(|link| link.check_credentials())).await;
            if let Ok(cluster) = self.state.cluster() {
                probed.extend(peers.check(&cluster).await);
            }
            self.record(probed);

            let reports = self.reports();
            self.publish(&reports, &published);
            published = reports;
            tokio::time::sleep(Intervals::get().credentials).await;
        }
    }

    fn record(&self, probed: Vec<CredentialReport>) {
        let mut last = self.probed.lock();
        for CredentialReport { kind, name, problem, .. } in
            probed.iter().filter(|report| !last.contains(report))
        {
            if let Some(problem) = problem {
                tracing::warn!(
                    kind = kind.name(),
                    name,
                    problem,
                    "cannot make a new connection; open ones may still work"
                );
            }
        }
        *last = probed;
    }

    fn publish(&self, reports: &[CredentialReport], before: &[CredentialReport]) {
        for gone in
            before.iter().map(labels).filter(|old| reports.iter().all(|report| labels(report) != *old))
        {
            self.is_valid.remove(&gone);
            self.expires.remove(&gone);
        }
        for report in reports {
            self.is_valid.get_or_create(&labels(report)).set(report.problem.is_none().into());
            if let Some(expires) = report.expires {
                self.expires.get_or_create(&labels(report)).set(expires);
            }
        }
    }
}
