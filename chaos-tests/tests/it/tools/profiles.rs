//! Tests the profiles of `saturnctl`.

use std::process::Command;

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Cluster, ClusterOptions};

#[tokio::test]
async fn variables_that_override_a_profile_are_named() -> Result<()> {
    let unstarted = Cluster::new(ClusterOptions::default())?;
    let dir = unstarted.dir();
    std::fs::write(
        dir.join("profiles.yml"),
        "profiles: {test: {address: 'http://127.0.0.1:1', tenant: a, key-file: k}}",
    )?;
    std::fs::write(dir.join("rules.yml"), "groups: []")?;
    let log = |variable: &str, value: &str, flags: &[&str]| {
        let mut command = Command::new(&unstarted.binaries().saturnctl);
        command.current_dir(dir).env("SATURNCTL_CONFIG", "profiles.yml").env(variable, value);
        let output =
            command.args(["--profile=test", "apply", "--check", "rules.yml"]).args(flags).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stderr)?)
    };

    for (variable, value, flag) in [
        ("SATURN_ADDRESS", "http://127.0.0.1:2", "--address"),
        ("SATURN_TENANT", "b", "--tenant"),
        ("SATURN_CLUSTER_SECRET_FILE", "secret", "--secret-file"),
    ] {
        ensure!(log(variable, value, &[])?.contains(&format!("{variable}={value} overrides")), "{variable}");
        ensure!(!log(variable, value, &[flag, value])?.contains("warning"), "{flag} is deliberate");
    }
    ensure!(!log("SATURN_ADDRESS", "http://127.0.0.1:1/", &[])?.contains("warning"));
    Ok(())
}
