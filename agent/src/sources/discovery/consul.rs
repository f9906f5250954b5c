//! Consul service discovery: the services in the catalog, with their health status.

use std::time::Duration;

use saturn_model::Labels;
use serde_json::Value;

use super::{MetaLabels, Sink, entries, items};
use crate::client::{self, HttpClient, inline_or_file, scalar_string};
use crate::config::discovery::ConsulSdConfig;
use crate::config::units::HttpUrl;

async fn get(
    client: &HttpClient,
    settings: &ConsulSdConfig,
    path: &str,
    filter: &str,
) -> anyhow::Result<Value> {
    let ConsulSdConfig { server, scheme, path_prefix, datacenter, namespace, partition, .. } = settings;
    let server = server.as_deref().unwrap_or("localhost:8500");
    let server = if server.contains("://") {
        server.to_owned()
    } else {
        format!("{}://{server}", scheme.as_deref().unwrap_or("http"))
    };
    let stale = if settings.allow_stale == Some(false) { "" } else { "true" };
    let address = HttpUrl::try_from(server)?.join_path(path_prefix).join_path(path);
    let address = address.with_query(&[
        ("dc", datacenter),
        ("ns", namespace),
        ("partition", partition),
        ("filter", filter),
        ("stale", stale),
    ]);
    let address = settings.node_meta.iter().fold(address, |address, (key, value)| {
        address.with_query(&[("node-meta", &format!("{key}:{value}"))])
    });
    let mut request = client.get(&address).await?;
    if let Some(token) = inline_or_file(&settings.token, &settings.token_file)? {
        request = request.header("x-consul-token", token);
    }
    client::json(client::send(request).await?).await
}

fn target(settings: &ConsulSdConfig, entry: &Value) -> Labels {
    let (node, service, mut meta) = (&entry["Node"], &entry["Service"], MetaLabels::new("consul"));
    meta.copy("", node, &[("address", "/Address"), ("dc", "/Datacenter"), ("node", "/Node")]);
    meta.copy(
        "",
        service,
        &[("service", "/Service"), ("namespace", "/Namespace"), ("partition", "/Partition")],
    );
    meta.copy("service_", service, &[("address", "/Address"), ("id", "/ID"), ("port", "/Port")]);
    meta.copy_all("metadata_", &node["Meta"]);
    meta.copy_all("service_metadata_", &service["Meta"]);
    meta.copy_all("tagged_address_", &node["TaggedAddresses"]);
    let (separator, tags) =
        (settings.tag_separator.as_deref().unwrap_or(","), items(&service["Tags"]).map(scalar_string));
    meta.set("tags", [separator, &tags.collect::<Vec<_>>().join(separator), separator].concat());
    let state = |check: &Value| {
        if scalar_string(&check["CheckID"]).contains("_maintenance") {
            "maintenance".to_owned()
        } else {
            scalar_string(&check["Status"])
        }
    };
    let worst = ["maintenance", "critical", "warning"]
        .into_iter()
        .find(|bad| items(&entry["Checks"]).any(|check| state(check) == *bad));
    meta.set("health", worst.unwrap_or("passing"));
    let host =
        [service, node].map(|one| scalar_string(&one["Address"])).into_iter().find(|host| !host.is_empty());
    meta.into_target(&host.unwrap_or_default(), &scalar_string(&service["Port"]))
}

pub(super) async fn run(settings: &ConsulSdConfig, sink: Sink<'_>) {
    let client = HttpClient::new(&settings.http);
    let has_tags = |tags: &Value| settings.tags.iter().all(|wanted| items(tags).any(|tag| tag == wanted));
    let attempt = async || {
        let mut targets = Vec::new();
        for (name, tags) in entries(&get(&client, settings, "/v1/catalog/services", &settings.filter).await?)
        {
            if has_tags(tags) && (settings.services.is_empty() || settings.services.contains(name)) {
                let found =
                    get(&client, settings, &format!("/v1/health/service/{name}"), &settings.health_filter)
                        .await?;
                targets.extend(
                    items(&found)
                        .filter(|entry| has_tags(&entry["Service"]["Tags"]))
                        .map(|entry| target(settings, entry)),
                );
            }
        }
        sink.set(targets);
        Ok(())
    };
    sink.repeat(settings.refresh_interval.map_or(Duration::from_secs(30), |time| time.0), attempt).await;
}
