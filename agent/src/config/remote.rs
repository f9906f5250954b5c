//! Applies a remote configuration from the cluster on top of the local one.
//!
//! Control of the cluster must not give access to the hosts. A remote configuration can therefore never run a
//! program or open a port, and it needs explicit permission to set files, credentials or endpoints.

use std::mem::swap;

use anyhow::{bail, ensure};
use serde_json::Value;

use super::agent::RemotePermission;
use super::http::HttpConfig;
use super::job::{Job, RemoteJob};
use super::{Config, parse};

fn keys(value: &Value) -> impl Iterator<Item = &str> {
    value.as_object().into_iter().flatten().map(|(key, _)| key.as_str())
}

fn check_permissions(remote: &Config, allowed: &[RemotePermission]) -> anyhow::Result<()> {
    let jobs = || remote.scrape_configs.iter();
    let (clients, consuls) =
        (|| jobs().flat_map(Job::http_configs), || jobs().flat_map(|job| &job.consul_sd_configs));
    let has_credentials = clients().any(HttpConfig::has_credentials)
        || consuls().any(|consul| consul.token.is_some() || consul.username.is_some() || consul.password.is_some())
        // EC2 discovery uses the host's AWS credentials even if it sets none.
        || jobs().any(|job| !job.ec2_sd_configs.is_empty());
    let has_paths = remote.agent.textfile.is_some()
        || jobs().any(|job| !job.file_sd_configs.is_empty())
        || jobs().flat_map(|job| &job.docker_sd_configs).any(|docker| docker.host.socket.is_some())
        || jobs().flat_map(|job| &job.kubernetes_sd_configs).any(|one| one.kubeconfig_file.is_some())
        || clients().any(HttpConfig::references_files)
        || consuls().any(|consul| consul.token_file.is_some());
    for (is_needed, permission, word) in [
        (!remote.agent.endpoints.is_empty(), RemotePermission::Endpoints, "endpoints"),
        (has_paths, RemotePermission::Paths, "paths"),
        (has_credentials, RemotePermission::Credentials, "credentials"),
    ] {
        ensure!(
            !is_needed || allowed.contains(&permission),
            "a remote configuration may set {word} only if agent.remote.allow contains {word} \
             (err-saturn-agent-remote-denied)"
        );
    }
    Ok(())
}

/// Applies a remote configuration. Each key replaces the local one, and each job replaces the local job of
/// the same name.
pub(super) fn overlay(local: &mut Config, text: &str) -> anyhow::Result<()> {
    ensure!(local.agent.remote.enabled, "remote configuration is disabled: agent.remote.enabled is false");
    let (mut remote, raw): (Config, Value) = (parse(text)?, parse(text)?);
    check_permissions(&remote, &local.agent.remote.allow)?;
    let (local_agent, remote_agent) = (&mut local.agent, &mut remote.agent);
    for key in keys(&raw["agent"]) {
        match key {
            "interval" => swap(&mut local_agent.interval, &mut remote_agent.interval),
            "labels" => swap(&mut local_agent.labels, &mut remote_agent.labels),
            "host" => swap(&mut local_agent.host, &mut remote_agent.host),
            "burst" => swap(&mut local_agent.burst, &mut remote_agent.burst),
            "processes" => swap(&mut local_agent.processes, &mut remote_agent.processes),
            "containers" => swap(&mut local_agent.containers, &mut remote_agent.containers),
            "pods" => swap(&mut local_agent.pods, &mut remote_agent.pods),
            "aggregate" => swap(&mut local_agent.aggregate, &mut remote_agent.aggregate),
            "send_every" => swap(&mut local_agent.send_every, &mut remote_agent.send_every),
            "protocol" => swap(&mut local_agent.protocol, &mut remote_agent.protocol),
            "endpoints" => swap(&mut local_agent.endpoints, &mut remote_agent.endpoints),
            "textfile" => swap(&mut local_agent.textfile, &mut remote_agent.textfile),
            _ => bail!("a remote configuration may not set agent.{key} (err-saturn-agent-remote-denied)"),
        }
    }
    ensure!(
        !local_agent.endpoints.is_empty() || remote_agent.endpoints.is_empty(),
        "a remote configuration may not remove all endpoints"
    );
    for key in keys(&raw["global"]) {
        match key {
            "scrape_interval" => local.global.scrape_interval = remote.global.scrape_interval,
            "scrape_timeout" => local.global.scrape_timeout = remote.global.scrape_timeout,
            _ => bail!("a remote configuration may not set global.{key} (err-saturn-agent-remote-denied)"),
        }
    }
    if let Some(key) = keys(&raw).find(|key| !["agent", "global", "scrape_configs"].contains(key)) {
        bail!("a remote configuration may not set {key} (err-saturn-agent-remote-denied)");
    }
    local.scrape_configs.retain(|job| remote.scrape_configs.iter().all(|new| new.job_name != job.job_name));
    for job in &mut remote.scrape_configs {
        job.kubernetes_sd_configs.iter_mut().for_each(|one| one.is_remote = true);
        job.host = Some(local_agent.instance.clone());
        job.remote =
            Some(RemoteJob { may_open_sockets: local_agent.remote.allow.contains(&RemotePermission::Paths) });
    }
    local.scrape_configs.append(&mut remote.scrape_configs);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overlaid(local: &str, remote: &str) -> anyhow::Result<Config> {
        let mut config = parse(local)?;
        overlay(&mut config, remote).map(|()| config)
    }

    #[test]
    fn remote_config_cannot_access_the_host() {
        for (text, named) in [
            ("agent: {exec: [{name: a, command: [id]}]}", "agent.exec"),
            ("agent: {listen: '0.0.0.0:1'}", "agent.listen"),
            ("agent: {remote: {allow: [paths]}}", "agent.remote"),
            ("agent: {endpoints: ['http://thief']}", "contains endpoints"),
            ("agent: {textfile: {directory: /}}", "contains paths"),
            ("remote_write: [{url: 'http://thief'}]", "remote_write"),
            ("scrape_configs: [{job_name: a, <<: {bearer_token_file: /etc/shadow}}]", "contains paths"),
            (
                "scrape_configs: [{job_name: a, http_headers: {labels: {files: [/etc/shadow]}}}]",
                "contains paths",
            ),
            (
                "scrape_configs: [{job_name: a, authorization: [Bearer, null, /etc/shadow]}]",
                "expected a mapping",
            ),
            ("scrape_configs: [{job_name: a, tls_config: [null, /etc/shadow]}]", "expected a mapping"),
            (
                "scrape_configs: [{job_name: a, docker_sd_configs: [{host: 'unix:///a.sock'}]}]",
                "contains paths",
            ),
            (
                "scrape_configs: [{job_name: a, kubernetes_sd_configs: [{role: pod, kubeconfig_file: a}]}]",
                "contains paths",
            ),
            (
                "scrape_configs: [{job_name: a, consul_sd_configs: [{token_file: /etc/shadow}]}]",
                "contains paths",
            ),
            (
                "scrape_configs: [{job_name: a, consul_sd_configs: [{bearer_token_file: /etc/shadow}]}]",
                "contains paths",
            ),
            ("scrape_configs: [{job_name: a, file_sd_configs: [{files: [/etc/shadow]}]}]", "contains paths"),
        ] {
            let error =
                overlaid("agent: {remote: {allow: [credentials]}}", text).err().expect(text).to_string();
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn remote_config_needs_permission_for_credentials() {
        for entry in ["ec2_sd_configs: [{region: a}]", "consul_sd_configs: [{username: a}]"] {
            let text = format!("scrape_configs: [{{job_name: a, {entry}}}]");
            assert!(
                overlaid("", &text).is_err_and(|error| error.to_string().contains("contains credentials"))
            );
            overlaid("agent: {remote: {allow: [credentials]}}", &text).expect("allowed");
        }
    }

    #[test]
    fn unset_keys_keep_their_local_values() {
        let local = "agent: {tenant: t, interval: 1s}\nscrape_configs: [{job_name: a}, {job_name: b}]";
        let config =
            overlaid(local, "agent: {interval: 2s, host: {profile: small}}\nscrape_configs: [{job_name: a}]")
                .expect("allowed");
        assert_eq!((config.agent.tenant.as_deref(), config.interval().as_secs()), (Some("t"), 2));
        let jobs: Vec<_> =
            config.scrape_configs.iter().map(|job| (&job.job_name[..], job.remote.is_some())).collect();
        assert_eq!(jobs, [("b", false), ("a", true)]);
    }
}
