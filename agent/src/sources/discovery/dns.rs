//! DNS service discovery. A name that does not exist has no targets. After any other failure, the name keeps
//! its previous targets.

use std::time::Duration;

use anyhow::Context as _;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolverConfig};
use hickory_resolver::proto::rr::{RData, RecordType};
use saturn_model::Labels;

use super::{MetaLabels, Sink};
use crate::config::discovery::{DnsRecordType, DnsSdConfig};

fn resolver(settings: &DnsSdConfig) -> anyhow::Result<TokioResolver> {
    if settings.nameservers.is_empty() {
        return Ok(TokioResolver::builder_tokio()?.build()?);
    }
    let servers = settings.nameservers.iter().map(|address| {
        let mut server = NameServerConfig::udp_and_tcp(address.ip());
        server.connections.iter_mut().for_each(|connection| connection.port = address.port());
        server
    });
    Ok(TokioResolver::builder_with_config(
        ResolverConfig::from_name_servers(servers.collect()),
        Default::default(),
    )
    .build()?)
}

async fn look_up(
    resolver: &TokioResolver,
    settings: &DnsSdConfig,
    name: &str,
) -> anyhow::Result<Vec<Labels>> {
    let kind = match settings.r#type {
        DnsRecordType::Srv => RecordType::SRV,
        DnsRecordType::A => RecordType::A,
        DnsRecordType::Aaaa => RecordType::AAAA,
        DnsRecordType::Mx => RecordType::MX,
        DnsRecordType::Ns => RecordType::NS,
    };
    let found = match resolver.lookup(name, kind).await {
        Err(error) if error.is_no_records_found() => return Ok(Vec::new()),
        found => found.with_context(|| name.to_owned())?,
    };
    let targets = found.answers().iter().filter(|record| record.record_type() == kind).map(|record| {
        let (mut meta, mut port) = (MetaLabels::new("dns"), settings.port.unwrap_or_default());
        meta.set("name", name);
        let host = match &record.data {
            RData::SRV(service) => {
                port = service.port;
                meta.set("srv_record_port", port);
                service.target.to_string()
            }
            RData::MX(mail) => mail.exchange.to_string(),
            other => other.to_string(),
        };
        if !kind.is_ip_addr() {
            meta.set(&format!("{kind}_record_target").to_lowercase(), &host);
        }
        meta.into_target(host.trim_end_matches('.'), &port.to_string())
    });
    Ok(targets.collect())
}

pub(super) async fn run(settings: &DnsSdConfig, sink: Sink<'_>) {
    let mut known = vec![Vec::new(); settings.names.len()];
    let attempt = async || {
        let (resolver, mut outcome) = (resolver(settings)?, Ok(()));
        for (name, known) in settings.names.iter().zip(&mut known) {
            outcome = outcome.and(look_up(&resolver, settings, name).await.map(|targets| *known = targets));
        }
        sink.set_with_outcome(known.concat(), outcome);
        Ok(())
    };
    sink.repeat(settings.refresh_interval.map_or(Duration::from_secs(30), |time| time.0), attempt).await;
}
