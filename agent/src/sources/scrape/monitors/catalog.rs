//! Reads the objects of the Prometheus Operator, and tells their owners about the objects and fields that have no effect.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use saturn_formats::kubernetes::{Warning, Warnings};
use serde_json::Value;

use super::jobs::{MonitorJob, MonitorKind, full_name};
use super::references::References;
use super::{ignored_fields, standalone};
use crate::client::{self, HttpClient, scalar_string};
use crate::config::agent::MonitorsConfig;
use crate::config::units::HttpUrl;
use crate::sources::discovery::kubernetes::requests;

/// The definitions of all jobs, by name.
pub(super) type Definitions = BTreeMap<String, anyhow::Result<MonitorJob>>;

#[derive(Clone, Copy, PartialEq)]
enum ObjectKind {
    ServiceMonitor,
    PodMonitor,
    Probe,
    ScrapeConfig,
}

impl ObjectKind {
    const ALL: [Self; 4] = [Self::ServiceMonitor, Self::PodMonitor, Self::Probe, Self::ScrapeConfig];

    fn resource(self) -> &'static str {
        match self {
            Self::ServiceMonitor => "v1/servicemonitors",
            Self::PodMonitor => "v1/podmonitors",
            Self::Probe => "v1/probes",
            Self::ScrapeConfig => "v1alpha1/scrapeconfigs",
        }
    }

    fn ignored_fields(self, spec: &Value) -> BTreeSet<String> {
        match self {
            Self::ServiceMonitor | Self::PodMonitor => ignored_fields::of_monitor(spec),
            Self::Probe => ignored_fields::of_probe(spec),
            Self::ScrapeConfig => ignored_fields::of_scrape_config(spec),
        }
    }

    fn reason_to_ignore(self, settings: &MonitorsConfig) -> Option<&'static str> {
        match self {
            Self::Probe if !settings.probes => {
                Some("Saturn scrapes Probe objects only with agent.monitors.probes")
            }
            Self::ScrapeConfig if !settings.scrape_configs => {
                Some("Saturn scrapes ScrapeConfig objects only with agent.monitors.scrape_configs")
            }
            _ => None,
        }
    }
}

/// The objects at one moment.
pub(super) struct Catalog<'a> {
    settings: &'a MonitorsConfig,
    client: HttpClient,
    server: HttpUrl,
    /// The object of each job.
    owners: BTreeMap<String, Rc<Value>>,
    /// The objects that are ignored in whole or in part, with the reason.
    ignored: Vec<(Rc<Value>, String)>,
}

impl<'a> Catalog<'a> {
    pub(super) fn new(settings: &'a MonitorsConfig, client: HttpClient, server: HttpUrl) -> Self {
        Self { settings, client, server, owners: BTreeMap::new(), ignored: Vec::new() }
    }

    pub(super) async fn read(&mut self) -> anyhow::Result<Definitions> {
        let settings = self.settings;
        let mut references = References::new(settings, &self.client, &self.server);
        let mut definitions = Definitions::new();
        for kind in ObjectKind::ALL {
            if let Some(reason) = kind.reason_to_ignore(settings) {
                // The agent may have no permission for a kind that it does not use.
                let objects =
                    if settings.events { self.objects(kind).await.unwrap_or_default() } else { Vec::new() };
                self.ignored.extend(objects.into_iter().map(|object| (object, reason.to_owned())));
                continue;
            }

            for object in self.objects(kind).await? {
                let fields = Vec::from_iter(kind.ignored_fields(&object["spec"])).join(", ");
                if !fields.is_empty() {
                    self.ignored.push((Rc::clone(&object), format!("Saturn ignores these fields: {fields}")));
                }

                let namespace = scalar_string(&object["metadata"]["namespace"]);
                let label = settings.namespace_label.as_ref().filter(|_| !settings.trusts(&namespace));
                for (name, mut job) in jobs_of(settings, kind, &object, &mut references).await {
                    if let Some(label) = label {
                        job = job.and_then(|mut job| job.confine(label, &namespace).map(|()| job));
                    }
                    self.owners.insert(name.clone(), Rc::clone(&object));
                    definitions.insert(name, job);
                }
            }
        }
        Ok(definitions)
    }

    /// There are no objects if their kind is not installed.
    async fn objects(&self, kind: ObjectKind) -> anyhow::Result<Vec<Rc<Value>>> {
        let address = self.server.join_path(&format!("/apis/monitoring.coreos.com/{}", kind.resource()));
        let address =
            address.with_query(&[("labelSelector", &self.settings.selector), ("resourceVersion", "0")]);
        let request = self.client.get(&address).await?.timeout(client::TIMEOUT);
        let response = requests::send(request).await?;

        let mut list: Value = match response.status().as_u16() {
            200 => client::json(response).await?,
            404 => return Ok(Vec::new()),
            _ => anyhow::bail!("cannot list {}: {}", kind.resource(), client::error_message(response).await),
        };
        Ok(list["items"]
            .as_array_mut()
            .map(std::mem::take)
            .unwrap_or_default()
            .into_iter()
            .map(Rc::new)
            .collect())
    }

    /// Creates Events for the ignored objects and fields, and for the problems of jobs by name.
    pub(super) async fn report(
        &self,
        problems: &[(String, String)],
        warnings: &mut Warnings,
    ) -> anyhow::Result<()> {
        for (object, message) in &self.ignored {
            if let Some(warning) = warnings.next("saturn-agent", object, "NotSupported", message) {
                tracing::warn!(object = full_name(object), "{message}");
                self.post(&warning).await?;
            }
        }
        for (job, problem) in problems {
            let Some(object) = self.owners.get(job) else { continue };
            let message = format!("{job}: {problem}");
            if let Some(warning) = warnings.next("saturn-agent", object, "InvalidConfiguration", &message) {
                self.post(&warning).await?;
            }
        }
        Ok(())
    }

    async fn post(&self, warning: &Warning) -> anyhow::Result<()> {
        if !self.settings.events {
            return Ok(());
        }
        let request = self.client.post(&self.server.join_path(&warning.path)).await?.timeout(client::TIMEOUT);
        let request = request.header("Content-Type", "application/json").body(warning.event.to_string());
        let response = requests::send(request).await?;

        // Another agent of the group may have been first.
        let is_stored = response.status().is_success() || response.status() == 409;
        anyhow::ensure!(is_stored, "cannot create an Event: {}", client::error_message(response).await);
        Ok(())
    }
}

async fn jobs_of(
    settings: &MonitorsConfig,
    kind: ObjectKind,
    object: &Value,
    references: &mut References<'_>,
) -> Definitions {
    let monitor = match kind {
        ObjectKind::ServiceMonitor => MonitorKind::Service,
        ObjectKind::PodMonitor => MonitorKind::Pod,
        ObjectKind::Probe => {
            let name = format!("probe/{}", full_name(object));
            let job = async {
                let mut http = references.http_config(object, &object["spec"]).await?;
                http.extend(references.http_config(object, &object["spec"]["prober"]).await?);
                standalone::probe(settings, name.clone(), object, http)
            };
            let job = job.await;
            return [(name, job)].into();
        }
        ObjectKind::ScrapeConfig => {
            let name = format!("scrapeConfig/{}", full_name(object));
            return [(name.clone(), standalone::scrape_config(settings, name, object, references).await)]
                .into();
        }
    };

    let mut jobs = Definitions::new();
    for (name, endpoint) in monitor.endpoints(object) {
        let http = references.http_config(object, endpoint).await;
        jobs.insert(
            name.clone(),
            http.and_then(|http| MonitorJob::new(monitor, name, (object, endpoint), http)),
        );
    }
    jobs
}
