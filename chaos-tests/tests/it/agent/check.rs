//! Tests that `saturn-agent check` accepts and rejects the same configurations as the agent's startup.

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Agent, SaturnBinaries};
use serde_json::json;

use super::{free_address, status_has};

#[tokio::test]
async fn check_agrees_with_startup() -> Result<()> {
    let (endpoints, free, taken) =
        (["http://127.0.0.1:1"], free_address(), std::net::TcpListener::bind("127.0.0.1:0")?);
    for (settings, expected) in [
        (json!({}), "no destination configured"),
        (json!({"endpoints": endpoints, "listen": taken.local_addr()?}), "(agent.listen)"),
        (
            json!({"endpoints": endpoints, "listen": free, "gateway": {"listen": free}}),
            "(agent.gateway.listen)",
        ),
        (json!({"endpoints": endpoints, "statsd": {"socket": "missing/statsd"}}), "(agent.statsd.socket)"),
    ] {
        let agent = Agent::new(json!({"agent": settings}))?;
        for arguments in [&["check"][..], &[]] {
            let outcome = tokio::time::timeout(super::LIMIT, agent.output(arguments)).await?;
            ensure!(outcome.as_ref().is_err_and(|error| error.to_string().contains(expected)), "{outcome:?}");
        }
    }

    // A reload frees the ports of the running agent.
    let agent =
        Agent::start(json!({"agent": {"endpoints": endpoints, "listen": free, "host": {"profile": "off"}}}))?;
    status_has(&agent, "127.0.0.1:1").await?;
    agent.output(&["check"]).await?;

    let remote = agent.dir().join("remote.yml");
    for (text, is_valid) in [("agent: {interval: 5s}", true), ("agent: {listen: '127.0.0.1:1'}", false)] {
        std::fs::write(&remote, text)?;
        ensure!(
            agent.output(&["check", "--remote", &remote.to_string_lossy()]).await.is_ok() == is_valid,
            "{text}"
        );
    }

    std::fs::write(&remote, "agent: {interval: 5s}")?;
    let checked = std::process::Command::new(SaturnBinaries::locate().agent())
        .args(["check", "--config.file", &remote.to_string_lossy()])
        .output()?;
    let said = String::from_utf8_lossy(&checked.stdout);
    ensure!(checked.status.success() && said.contains("cannot start with it: no destination"), "{checked:?}");
    Ok(())
}
