//! Tests `saturnctl apply`, and the `load` commands with folders and manifests.

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, Endpoint, now_ms};
use saturn_proto::operator;
use sha2::{Digest as _, Sha256};

const SETTINGS: &str = "
replication_factor: 1
tenants:
  shop:
    settings: {retention: 400d, series_max: 1000}
    ingest: {ha_pairs: {cluster_label: site}}
keys:
  Prometheus: {file: prometheus.key, scopes: [write], tenants: [shop]}
";
const ALERTMANAGER: &str = "route: {receiver: a}
receivers: [{name: a, webhook_configs: [{url: 'http://127.0.0.1:1/hunter2'}]}]";

fn rules(groups: &[&str]) -> String {
    let groups = groups
        .iter()
        .map(|name| format!("  - {{name: {name}, rules: [{{alert: Quiet_{name}, expr: orders < 1}}]}}\n"));
    format!(
        "apiVersion: monitoring.coreos.com/v1\nkind: PrometheusRule\nmetadata: {{namespace: n, name: m}}\nspec:\n  groups:\n{}",
        groups.collect::<String>()
    )
}

#[tokio::test]
async fn apply_is_idempotent_and_prunes_only_its_own_objects() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = cluster.dir().join("declared");
    std::fs::create_dir_all(folder.join("tenants/shop"))?;
    let save = |name: &str, text: &str| std::fs::write(folder.join(name), text);
    let ctl = |command: &str| {
        let command = command.replace("DIR", &folder.display().to_string());
        cluster.saturnctl(0, &command.split(' ').collect::<Vec<_>>())
    };
    let key = ctl("key generate")?;
    save("prometheus.key", &key)?;
    save("cluster.yml", SETTINGS)?;
    save("tenants/shop/rules.yml", &rules(&["till", "cart"]))?;
    save("tenants/shop/alertmanager.yml", ALERTMANAGER)?;
    save("tenants/shop/orders.json", r#"{"title": "Orders", "panels": []}"#)?;

    let diff = ctl("apply DIR --dry-run")?;
    ensure!(
        diff.contains("+series_max: 1000") && diff.ends_with("7 changes to make, 1 unchanged\n"),
        "{diff}"
    );
    ensure!(!diff.contains("hunter2") && !ctl("rules ls --tenant shop")?.contains("Quiet"), "{diff}");
    ensure!(ctl("apply DIR")?.ends_with("7 changes made, 1 unchanged\n"));
    ensure!(ctl("apply DIR --prune")? == "0 changes made, 8 unchanged\n");
    let endpoint = Endpoint::plain(&cluster.url(0));
    let write = async || {
        let request = endpoint.request("POST", "/api/v1/import/prometheus")?;
        anyhow::Ok(endpoint.send(request.bearer_auth(key.trim()).body("orders 1\n")).await?.status)
    };
    ensure!(write().await? == 204);

    let (id, secret) = key.trim().trim_start_matches("saturn_").split_once('_').context("a key")?;
    let hash = format!("hash: '{id}:{}'", hex::encode(Sha256::digest(secret)));
    save("cluster.yml", &SETTINGS.replace("file: prometheus.key", &hash))?;
    let drift = || {
        let args = ["apply", &folder.display().to_string(), "--prune", "--dry-run", "--exit-code"]
            .map(str::to_owned);
        anyhow::Ok(cluster.saturnctl_command(0, &args.each_ref().map(String::as_str)).output()?.status.code())
    };
    ensure!(drift()? == Some(0));
    ctl("tenant set --tenant shop series_max=5")?;
    ensure!(drift()? == Some(3));
    ensure!(ctl("apply DIR")?.starts_with("update settings") && write().await? == 204);

    save("cluster.yml", &SETTINGS.replace("file: prometheus.key", "file: missing.key, optional: true"))?;
    ensure!(ctl("apply DIR --prune")?.starts_with("0 changes") && write().await? == 204);

    // What `get` prints is no change, and can be loaded into another tenant.
    let printed = [ctl("rules get --tenant shop")?, ctl("alerts config get --tenant shop")?].join("---\n");
    save("../printed.yml", &printed)?;
    ensure!(ctl("apply DIR/../printed.yml --tenant shop")? == "0 changes made, 3 unchanged\n");
    ensure!(ctl("rules load DIR --tenant other")?.contains("n/m/cart: 1 rule"));

    // An error in one file changes nothing.
    save("tenants/shop/rules.yml", &rules(&["till"]))?;
    save("cluster.yml", "tenants: {shop: {settings: {series_max: many}}}")?;
    let error = format!("{:#}", ctl("apply DIR --prune").unwrap_err());
    ensure!(error.contains("cluster.yml: line 1: tenants.shop.settings.series_max"), "{error}");
    save("cluster.yml", "replication_factor: 1")?;
    ensure!(
        ctl("apply DIR")?.starts_with("0 changes") && ctl("rules ls --tenant shop")?.contains("Quiet_cart")
    );

    std::fs::remove_file(folder.join("tenants/shop/orders.json"))?;
    std::fs::remove_file(folder.join("tenants/shop/alertmanager.yml"))?;
    let pruned = ctl("apply DIR --prune")?;
    ensure!(pruned.ends_with("6 changes made, 2 unchanged\n"), "{pruned}");
    let (own, other) = (ctl("rules ls --tenant shop")?, ctl("rules ls --tenant other")?);
    ensure!(own.contains("Quiet_till") && !own.contains("Quiet_cart") && other.contains("Quiet_cart"));
    ensure!(!ctl("dashboard ls --tenant shop")?.contains("Orders") && write().await? == 401);
    let settings = ctl("tenant ls")?;
    ensure!(!settings.contains("retention=400d") && !settings.contains("series_max=1000 "), "{settings}");
    ensure!(ctl("apply DIR --prune")? == "0 changes made, 2 unchanged\n");

    save("cluster.yml", SETTINGS)?;
    let error = format!("{:#}", ctl("apply DIR").unwrap_err());
    ensure!(error.contains("err-saturn-key-retired") && write().await? == 401, "{error}");
    cluster.finish().await
}

#[tokio::test]
async fn stored_samples_expire_only_with_yes() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let file = cluster.dir().join("cluster.yml");
    let exit_code = |command: &str| {
        let command = command.replace("FILE", &file.display().to_string());
        anyhow::Ok(cluster.saturnctl_command(0, &Vec::from_iter(command.split(' '))).output()?.status.code())
    };
    let settings = || cluster.saturnctl(0, &["tenant", "show", "shop"]);
    std::fs::write(&file, "tenants: {shop: {settings: {retention: 400d}}}")?;
    ensure!(exit_code("apply FILE")? == Some(0));
    let old = Series::new(&[("__name__", "orders")], &[(now_ms() - 100 * 86_400_000, 1.0)]);
    cluster.endpoint(0, "shop").write(&[old]).await?.check(204, "")?;

    let before = settings()?;
    for (declared, command) in [
        ("", "tenant set --tenant shop retention=10d"),
        ("", "tenant unset --tenant shop retention"),
        ("tenants: {shop: {}}", "apply FILE --prune"),
        ("tenants: {shop: {settings: {retention: 20d, series_max: 7}}}", "apply FILE"),
    ] {
        std::fs::write(&file, declared)?;
        ensure!(exit_code(command)? == Some(4) && settings()? == before, "{command}");
    }

    // The period moves to the defaults and back, so nothing expires.
    for declared in [
        "{defaults: {settings: {retention: 400d, retention_30m: 400d, retention_6h: 400d}}, tenants: {shop: {}}}",
        "{defaults: {settings: {retention: 9d, retention_30m: 9d, retention_6h: 9d}}, tenants: {shop: {settings: {retention: 400d}}}}",
        "{defaults: {settings: {retention: 400d}}, tenants: {shop: {}}}",
    ] {
        std::fs::write(&file, declared)?;
        ensure!(exit_code("apply FILE --prune")? == Some(0), "{declared}");
    }
    std::fs::write(&file, "tenants: {shop: {settings: {retention: 20d}}}")?;
    ensure!(exit_code("apply FILE --yes")? == Some(0) && settings()?.contains(" 20d "));
    cluster.finish().await
}

#[tokio::test]
async fn mistakes_and_moves_delete_nothing() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    for folder in ["a", "b", "m/tenants/shop", "m/tenants/mail"] {
        std::fs::create_dir_all(cluster.dir().join(folder))?;
    }
    let save = |name: &str, text: &str| std::fs::write(cluster.dir().join(name), text);
    let ctl = |command: &str| {
        let command = command.replace("DIR", &cluster.dir().display().to_string());
        cluster.saturnctl(0, &command.split(' ').collect::<Vec<_>>())
    };
    let fails = |command: &str, expected: &str| {
        let outcome = format!("{:?}", ctl(command).err());
        ensure!(outcome.contains(expected), "{command}: {outcome}");
        Ok(())
    };
    let has = |group: &str| anyhow::Ok(ctl("rules get")?.contains(&format!("Quiet_{group}")));
    let prune = "apply DIR/a --name a --prune";
    ctl("tenant set --all rule_interval_min=30s")?;
    save("a/rules.yml", &rules(&["old", "moved", "shared"]))?;
    ctl(prune)?;

    // The cluster rejects a renamed group.
    let renamed = rules(&["new", "moved", "shared"]);
    save("a/rules.yml", &renamed.replace("name: new,", "name: new, interval: 10s,"))?;
    fails(prune, "may replace it")?;
    ensure!(has("old")?);

    // A ConfigMap has a broken rule file, and then a broken file of an unknown kind.
    let config_map = |text: &str| format!("{{apiVersion: v1, kind: ConfigMap, data: {{x.yml: '{text}'}}}}");
    save("a/rules.yml", &renamed)?;
    save("a/map.yml", &config_map("groups: [{rules: ["))?;
    fails("apply DIR/a --check", "invalid YAML")?;
    fails("rules check DIR/a", "invalid YAML")?;
    fails(&format!("{prune} --skip-unreadable"), "unreadable input")?;
    save("a/map.yml", &config_map("["))?;
    fails(prune, "unreadable input")?;
    ensure!(has("old")? && has("new")?);
    ctl(&format!("{prune} --skip-unreadable"))?;
    ensure!(!has("old")?);
    std::fs::remove_file(cluster.dir().join("a/map.yml"))?;

    // One group moves to another folder. An older saturnctl has left the other in two inventories.
    save("a/rules.yml", &rules(&["new"]))?;
    save("b/rules.yml", &rules(&["moved"]))?;
    ctl("apply DIR/b --name b")?;
    let endpoint = Endpoint::plain(&cluster.url(0));
    let request = endpoint
        .request("POST", "/api/v1/admin/inventories/c")?
        .header("authorization", operator::authorization(operator::LOOPBACK_SECRET))
        .form(&[("add", r#"["rules","anonymous","n/m","shared"]"#)]);
    endpoint.send(request).await?.check(200, "")?;
    ctl(prune)?;
    ensure!(has("moved")? && has("shared")?);
    save("b/rules.yml", "groups: []")?;
    ctl("apply DIR/b --name b --prune")?;
    ensure!(!has("moved")?);

    // The file of one tenant is applied alone.
    save("m/tenants/shop/rules.yml", &rules(&["till"]))?;
    save("m/tenants/mail/rules.yml", &rules(&["queue"]))?;
    save("m/cluster.yml", "tenants: {shop: {settings: {series_max: 5000}}}")?;
    ctl("apply DIR/m")?;
    save("m/tenants/shop/rules.yml", &rules(&["cart"]))?;
    let changes = ctl("apply DIR/m/tenants/shop/rules.yml --prune")?;
    ensure!(
        changes.matches("of tenant shop\n").count() == 2 && changes.contains("2 changes made"),
        "{changes}"
    );

    // Other files with the same name prune neither that tenant nor its settings.
    std::fs::create_dir_all(cluster.dir().join("other/tenants/search"))?;
    save("other/tenants/search/rules.yml", &rules(&["index"]))?;
    ensure!(ctl("apply DIR/other --prune")?.ends_with("1 change made, 0 unchanged\n"));

    // A path with `tenants/` was applied to the default tenant.
    ctl("apply DIR/m/tenants/mail --name flux --tenant anonymous")?;
    fails("apply DIR/m/tenants/mail --name flux --prune", "pass --tenant")?;
    ensure!(has("queue")?);
    cluster.finish().await
}

#[tokio::test]
async fn declared_keys_overlap_and_other_tenant_objects_are_pruned() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let ctl = |command: &str| cluster.saturnctl(0, &Vec::from_iter(command.split(' ')));
    let apply = |text: &str| {
        std::fs::write(cluster.dir().join("cluster.yml"), text)?;
        let command = format!("apply {}/cluster.yml --prune", cluster.dir().display());
        let made = ctl(&command)?;
        ensure!(ctl(&command)?.starts_with("0 changes"), "a second run changes more: {text}");
        Ok(made)
    };
    let declare = |key: &str, more: &str| {
        std::fs::write(cluster.dir().join("k.key"), key)?;
        apply(&format!("keys: {{k: {{file: k.key, scopes: [write], tenants: [shop], {more}}}}}"))
    };
    let accepted = async |keys: [&String; 3]| {
        let mut accepted = Vec::new();
        for key in keys {
            let series = [Series::new(&[("__name__", "orders")], &[(now_ms(), 1.0)])];
            accepted.push(
                Endpoint::plain(&cluster.url(0)).with_key(key.trim()).write(&series).await?.status == 204,
            );
        }
        anyhow::Ok(accepted)
    };

    let (first, second) = (ctl("key generate")?, ctl("key generate")?);
    let same_id = format!("{}_{}", second.rsplit_once('_').context("a key")?.0, "7".repeat(64));
    let keys = [&first, &second, &same_id];
    declare(&first, "expires: 2100-01-31, settings: {write_rate_max: 500}")?;
    let listed = ctl("key ls -o json")?;
    ensure!(listed.contains("2100-01-31T00:00:00") && listed.contains("write_rate_max"), "{listed}");
    declare(&first, "expires: never, settings: {}")?;
    ensure!(!ctl("key ls -o json")?.contains("write_rate_max"));

    ensure!(declare(&second, "")?.contains("after 24h") && accepted(keys).await? == [true, true, false]);
    declare(&first, "")?;
    ensure!(ctl("key ls -o json")?.matches(r#""expires": null"#).count() == 1, "a revert ends the overlap");
    declare(&second, "overlap: 0s")?;
    ensure!(accepted(keys).await? == [false, true, false]);
    declare(&same_id, "")?;
    ensure!(accepted(keys).await? == [false, true, true]);

    ctl("tenant block-query --tenant shop up --reason by-hand")?;
    let objects = "
tenants:
  shop:
    blocked_queries: [{query: 'sum( orders )', reason: slow}, {regex: legacy_.*, reason: gone}]
    rule_sources: ['~team-*']
    agent_configs: {db: {labels: {role: db}, at_once: true, config: {global: {scrape_interval: 30s}}}}";
    ensure!(apply(objects)?.contains("5 changes made") && accepted(keys).await? == [false; 3]);
    ensure!(format!("{:#}", ctl("query instant sum(orders) --tenant shop").unwrap_err()).contains("slow"));
    ensure!(ctl("tenant rule-sources shop")?.contains("~team-*"));
    ensure!(ctl("agents config get db --tenant shop")? == "global:\n  scrape_interval: 30s\n");
    ensure!(apply(&objects.replace("role: db", "role: sql"))?.starts_with("update agent configuration db"));

    ensure!(apply("tenants: {shop: {}}")?.contains("4 changes made"));
    let shown = ctl("tenant show shop")?;
    ensure!(shown.contains("by-hand") && !shown.contains("legacy"), "{shown}");
    ensure!(!ctl("agents config ls --tenant shop")?.contains("db@"));
    cluster.finish().await
}
