//! Consul service discovery: the services in the catalog, with their health status.

use std::time::Duration;

use saturn_model::Labels;
use serde_json::Value;

use super::{Meta, Sink, entries, items};
use crate::client::{self, Client, text_of, text_or_file};
use crate::config::discovery::Consul;
use crate::config::units::Address;

async fn ask(client: &Client, settings: &Consul, path: &str, filter: &str) -> anyhow::Result<Value> {
    let Consul { server, scheme, path_prefix, datacenter, namespace, partition, .. } = settings;
    let server = server.as_deref().unwrap_or("localhost:8500");
    let server = if server.contains("://") {
        server.to_owned()
    } else {
        format!("{}://{server}", scheme.as_deref().unwrap_or("http"))
    };
    let stale = if settings.allow_stale == Some(false) { "" } else { "true" };
    let address = Address::try_from(server)?.below(path_prefix).below(path);
    let address = address.with(&[
        ("dc", datacenter),
        ("ns", namespace),
        ("partition", partition),
        ("filter", filter),
        ("stale", stale),
    ]);
    let address = settings
        .node_meta
        .iter()
        .fold(address, |address, (key, value)| address.with(&[("node-meta", &format!("{key}:{value}"))]));
    let mut request = client.get(&address).await?;
    if let Some(token) = text_or_file(&settings.token, &settings.token_file)? {
        request = request.header("x-consul-token", token);
    }
    client::json(client::send(request).await?).await
}

fn target(settings: &Consul, entry: &Value) -> Labels {
    let (node, service, mut meta) = (&entry["Node"], &entry["Service"], Meta::new("consul"));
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
        (settings.tag_separator.as_deref().unwrap_or(","), items(&service["Tags"]).map(text_of));
    meta.set("tags", [separator, &tags.collect::<Vec<_>>().join(separator), separator].concat());
    let state = |check: &Value| {
        if text_of(&check["CheckID"]).contains("_maintenance") {
            "maintenance".to_owned()
        } else {
            text_of(&check["Status"])
        }
    };
    let worst = ["maintenance", "critical", "warning"]
        .into_iter()
        .find(|bad| items(&entry["Checks"]).any(|check| state(check) == *bad));
    meta.set("health", worst.unwrap_or("passing"));
    let host = [service, node].map(|one| text_of(&one["Address"])).into_iter().find(|host| !host.is_empty());
    meta.at(&host.unwrap_or_default(), &text_of(&service["Port"]))
}

pub(super) async fn follow(settings: &Consul, sink: Sink<'_>) {
    let client = Client::new(&settings.http);
    let has_tags = |tags: &Value| settings.tags.iter().all(|wanted| items(tags).any(|tag| tag == wanted));
    let attempt = async || {
        let mut targets = Vec::new();
        for (name, tags) in entries(&ask(&client, settings, "/v1/catalog/services", &settings.filter).await?)
        {
            if has_tags(tags) && (settings.services.is_empty() || settings.services.contains(name)) {
                let found =
                    ask(&client, settings, &format!("/v1/health/service/{name}"), &settings.health_filter)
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
