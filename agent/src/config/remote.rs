//! Applies a remote configuration from the cluster on top of the local one.
//!
//! Control of the cluster must not give access to the hosts. A remote configuration can therefore never run a
//! program or open a port, and it needs explicit permission to set files, credentials or endpoints.

use std::mem::swap;

use anyhow::{bail, ensure};
use serde_json::Value;

use super::agent::Allowed;
use super::http::Http;
use super::job::{Job, RemoteJob};
use super::{Config, parse};

fn keys(value: &Value) -> impl Iterator<Item = &str> {
    value.as_object().into_iter().flatten().map(|(key, _)| key.as_str())
}

fn check_permissions(remote: &Config, allowed: &[Allowed]) -> anyhow::Result<()> {
    let jobs = || remote.scrape_configs.iter();
    let (clients, consuls) =
        (|| jobs().flat_map(Job::clients), || jobs().flat_map(|job| &job.consul_sd_configs));
    let has_credentials =
        clients().any(Http::has_credentials) || consuls().any(|consul| consul.token.is_some());
    let has_paths = remote.agent.textfile.is_some()
        || jobs().any(|job| !job.file_sd_configs.is_empty())
        || clients().any(Http::names_files)
        || consuls().any(|consul| consul.token_file.is_some());
    for (is_needed, permission, word) in [
        (!remote.agent.endpoints.is_empty(), Allowed::Endpoints, "endpoints"),
        (has_paths, Allowed::Paths, "paths"),
        (has_credentials, Allowed::Credentials, "credentials"),
    ] {
        ensure!(
            !is_needed || allowed.contains(&permission),
            "a remote configuration may name {word} only if agent.remote.allow has {word}"
        );
    }
    Ok(())
}

/// Applies a remote configuration. Each key replaces the local one, and each job replaces the local job of
/// the same name.
pub(super) fn overlay(local: &mut Config, text: &str) -> anyhow::Result<()> {
    ensure!(local.agent.remote.enabled, "agent.remote.enabled is false");
    let (mut remote, written): (Config, Value) = (parse(text)?, parse(text)?);
    check_permissions(&remote, &local.agent.remote.allow)?;
    let (ours, theirs) = (&mut local.agent, &mut remote.agent);
    for key in keys(&written["agent"]) {
        match key {
            "interval" => swap(&mut ours.interval, &mut theirs.interval),
            "labels" => swap(&mut ours.labels, &mut theirs.labels),
            "host" => swap(&mut ours.host, &mut theirs.host),
            "burst" => swap(&mut ours.burst, &mut theirs.burst),
            "processes" => swap(&mut ours.processes, &mut theirs.processes),
            "containers" => swap(&mut ours.containers, &mut theirs.containers),
            "pods" => swap(&mut ours.pods, &mut theirs.pods),
            "aggregate" => swap(&mut ours.aggregate, &mut theirs.aggregate),
            "send_every" => swap(&mut ours.send_every, &mut theirs.send_every),
            "protocol" => swap(&mut ours.protocol, &mut theirs.protocol),
            "endpoints" => swap(&mut ours.endpoints, &mut theirs.endpoints),
            "textfile" => swap(&mut ours.textfile, &mut theirs.textfile),
            _ => bail!("a remote configuration may not set agent.{key}"),
        }
    }
    ensure!(
        !ours.endpoints.is_empty() || theirs.endpoints.is_empty(),
        "a remote configuration may not remove all endpoints"
    );
    for key in keys(&written["global"]) {
        match key {
            "scrape_interval" => local.global.scrape_interval = remote.global.scrape_interval,
            "scrape_timeout" => local.global.scrape_timeout = remote.global.scrape_timeout,
            _ => bail!("a remote configuration may not set global.{key}"),
        }
    }
    if let Some(key) = keys(&written).find(|key| !["agent", "global", "scrape_configs"].contains(key)) {
        bail!("a remote configuration may not set {key}");
    }
    local.scrape_configs.retain(|job| remote.scrape_configs.iter().all(|new| new.job_name != job.job_name));
    for job in &mut remote.scrape_configs {
        job.remote = Some(RemoteJob {
            host: ours.instance.clone(),
            may_open_sockets: ours.remote.allow.contains(&Allowed::Paths),
        });
    }
    local.scrape_configs.append(&mut remote.scrape_configs);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn laid(local: &str, remote: &str) -> anyhow::Result<Config> {
        let mut config = parse(local)?;
        overlay(&mut config, remote).map(|()| config)
    }

    #[test]
    fn the_cluster_cannot_get_at_the_host() {
        for (text, named) in [
            ("agent: {exec: [{name: a, command: [id]}]}", "agent.exec"),
            ("agent: {listen: '0.0.0.0:1'}", "agent.listen"),
            ("agent: {remote: {allow: [paths]}}", "agent.remote"),
            ("agent: {endpoints: ['http://thief']}", "has endpoints"),
            ("agent: {textfile: {directory: /}}", "has paths"),
            ("remote_write: [{url: 'http://thief'}]", "remote_write"),
            ("scrape_configs: [{job_name: a, <<: {bearer_token_file: /etc/shadow}}]", "has paths"),
            ("scrape_configs: [{job_name: a, http_headers: {labels: {files: [/etc/shadow]}}}]", "has paths"),
            ("scrape_configs: [{job_name: a, authorization: [Bearer, null, /etc/shadow]}]", "has paths"),
            ("scrape_configs: [{job_name: a, tls_config: [null, /etc/shadow]}]", "has paths"),
            ("scrape_configs: [{job_name: a, consul_sd_configs: [{token_file: /etc/shadow}]}]", "has paths"),
            (
                "scrape_configs: [{job_name: a, consul_sd_configs: [{bearer_token_file: /etc/shadow}]}]",
                "has paths",
            ),
            ("scrape_configs: [{job_name: a, file_sd_configs: [{files: [/etc/shadow]}]}]", "has paths"),
        ] {
            let error = laid("agent: {remote: {allow: [credentials]}}", text).err().expect(text).to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn what_it_does_not_name_stays() {
        let local = "agent: {tenant: t, interval: 1s}\nscrape_configs: [{job_name: a}, {job_name: b}]";
        let config =
            laid(local, "agent: {interval: 2s, host: {profile: small}}\nscrape_configs: [{job_name: a}]")
                .expect("allowed");
        assert_eq!((config.agent.tenant.as_deref(), config.interval().as_secs()), (Some("t"), 2));
        let jobs: Vec<_> =
            config.scrape_configs.iter().map(|job| (&job.job_name[..], job.remote.is_some())).collect();
        assert_eq!(jobs, [("b", false), ("a", true)]);
    }
}
