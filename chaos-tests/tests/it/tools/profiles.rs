//! Tests the profiles of `saturnctl`.

use std::process::Command;

use anyhow::{Result, ensure};
use saturn_chaos_tests::Cluster;

#[tokio::test]
async fn variables_do_not_redirect_a_selected_profile() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let profiles = format!("profiles: {{test: {{address: '{}', tenant: own}}}}", cluster.url(0));
    std::fs::write(cluster.dir().join("profiles.yml"), profiles)?;
    std::fs::write(cluster.dir().join("rules.yml"), "groups: [{name: g, rules: [{record: a, expr: b}]}]")?;
    let apply = |flags: &[&str]| {
        let mut command = Command::new(&cluster.binaries().saturnctl);
        command.current_dir(cluster.dir()).envs([
            ("SATURNCTL_CONFIG", "profiles.yml"),
            ("SATURN_PROFILE", "test"),
            ("SATURN_ADDRESS", &format!("{}/other", cluster.url(0))),
            ("SATURN_TENANT", "exported"),
            ("SATURN_KEY_FILE", "missing.key"),
        ]);
        command.args(["apply", "rules.yml", "--dry-run"]).args(flags).output()
    };

    for (flags, tenant) in
        [(&["--profile=test"][..], "own"), (&["--profile=test", "--tenant=typed"], "typed")]
    {
        let output = apply(flags)?;
        ensure!(
            String::from_utf8_lossy(&output.stdout).contains(&format!("of tenant {tenant}\n")),
            "{output:?}"
        );
    }
    ensure!(apply(&[])?.status.code() == Some(2), "two variables name different clusters");
    cluster.finish().await
}
