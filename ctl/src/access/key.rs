//! `saturnctl key`: manages API keys.

use std::collections::BTreeMap;

use anyhow::Context as _;
use clap::Subcommand;
use saturn_proto::report::{KeyReport, MemberReport, NewKeyReport, RevokedKeyReport, RingReport};
use saturn_ring::{AccessScope, ApiKey};

use super::key_hash::KeyHash;
use crate::api::ApiClient;
use crate::cluster::ring;
use crate::terminal::exit::{Exit, UsageError};
use crate::terminal::output::{Output, print_error, print_stderr};
use crate::terminal::table::{format_table, pluralize};
use crate::time::now_ms;

#[derive(Subcommand)]
pub(crate) enum KeyCommand {
    /// Create an API key and print it. The key is shown only once.
    #[command(after_help = "\
Examples:
  saturnctl key create 'Payments Prometheus' --scope write --tenant payments
  saturnctl key create Monitoring --scope metrics
  saturnctl key create Grafana --scope read --all-tenants --expires 365d
  saturnctl key create Checkout --scope read --tenant shop --selector '{team=\"checkout\"}'
  saturnctl key create Collector --scope write --tenant kubernetes --tenant-label namespace --tenant-prefix ns-")]
    Create {
        /// Descriptive name of the key.
        #[arg(value_name = "NAME")]
        name: String,
        /// Scope of the key: read, write, rules, admin, metrics or alerts. Repeatable.
        #[arg(long, required = true, value_name = "SCOPE")]
        scope: Vec<String>,
        /// Tenant that the key can access. Repeatable. A key with only the scope metrics has none.
        #[arg(long, value_name = "NAME")]
        tenant: Vec<String>,
        /// Allow access to all tenants.
        #[arg(long, conflicts_with = "tenant")]
        all_tenants: bool,
        /// Lifetime of the key. By default, the key is valid until it is revoked.
        #[arg(long, value_name = "DURATION")]
        expires: Option<String>,
        /// Restrict a key with the scope read to the series that match this selector. Repeatable: a series
        /// must match one.
        #[arg(long, value_name = "SELECTOR")]
        selector: Vec<String>,
        /// Write each series to the tenant that this label names. Series without it go to the request's tenant.
        #[arg(long, value_name = "NAME")]
        tenant_label: Option<String>,
        /// Put this text before the label's value. The label may then choose any tenant that begins with it.
        #[arg(long, value_name = "TEXT", requires = "tenant_label")]
        tenant_prefix: Option<String>,
    },
    /// Print a random API key for a key file of `saturnctl apply`. Needs no server.
    #[command(after_help = "\
The key is accepted only once it is applied. Its hash goes to standard error, and can be declared instead of the file.

Example:
  saturnctl key generate > prometheus.key")]
    Generate,
    /// List all API keys and when each was last used. Warns of those that expire within 14 days.
    #[command(alias = "list")]
    Ls,
    /// Generate a new secret for a key and print it.
    Rotate {
        /// Key ID, as shown by `saturnctl key ls`.
        #[arg(value_name = "ID")]
        id: String,
        /// How long the old secret stays valid, so that clients can switch to the new one.
        #[arg(long, value_name = "DURATION", default_value = OVERLAP)]
        overlap: String,
    },
    /// Set the rate limits or the priority of a key.
    #[command(after_help = "\
Settings:
  critical         yes: give requests with this key priority when a node is overloaded
  write_rate_max   ingestion rate limit, in samples per second
  write_burst_max  ingestion burst size, in samples
  query_rate_max   query rate limit, in queries per second
  tenants_max      number of tenants at which the key's tenant label creates no more

Example:
  saturnctl key set 3f2a9c41 write_rate_max=50000")]
    Set {
        /// Key ID, as shown by `saturnctl key ls`.
        #[arg(value_name = "ID")]
        id: String,
        /// Setting and value, such as write_rate_max=50000.
        #[arg(required = true, value_name = "NAME=VALUE")]
        settings: Vec<String>,
    },
    /// Remove settings from a key.
    Unset {
        /// Key ID, as shown by `saturnctl key ls`.
        #[arg(value_name = "ID")]
        id: String,
        /// Name of a setting, such as write_rate_max.
        #[arg(required = true, value_name = "NAME")]
        settings: Vec<String>,
    },
    /// Revoke a key on all nodes.
    Revoke {
        /// Key ID, as shown by `saturnctl key ls`.
        #[arg(value_name = "ID")]
        id: String,
    },
}

pub(crate) const KEYS: &str = "/api/v1/admin/keys";
/// How long a replaced secret stays valid by default.
pub(crate) const OVERLAP: &str = "24h";
/// A key that expires sooner than this gets a warning.
pub(crate) const EXPIRY_WARNING_MS: i64 = 14 * 86_400_000;

pub(crate) async fn run(api: &ApiClient, command: &KeyCommand, output: Output) -> anyhow::Result<Exit> {
    match command {
        KeyCommand::Create {
            name,
            scope,
            tenant,
            all_tenants,
            expires,
            selector,
            tenant_label,
            tenant_prefix,
        } => {
            if tenant.is_empty()
                && !all_tenants
                && scope.iter().any(|scope| scope != AccessScope::Metrics.name())
            {
                return Err(UsageError("expected --tenant or --all-tenants".into()).into());
            }

            let mut form = vec![("name", name.clone())];
            form.extend(scope.iter().map(|scope| ("scope", scope.clone())));
            form.extend(tenant.iter().map(|tenant| ("tenant", tenant.clone())));
            form.extend(all_tenants.then(|| ("all_tenants", "true".to_owned())));
            form.extend(selector.iter().map(|selector| ("selector", selector.clone())));
            form.extend(expires.iter().map(|expires| ("expires", expires.clone())));
            form.extend(tenant_label.iter().map(|label| ("tenant_label", label.clone())));
            form.extend(tenant_prefix.iter().map(|prefix| ("tenant_prefix", prefix.clone())));

            let new: NewKeyReport = api.admin_post(KEYS, &form).await?;
            show_new(&new, output)
        }
        KeyCommand::Rotate { id, overlap } => {
            let form = [("overlap", overlap.clone())];
            show_new(&api.admin_post(&format!("{KEYS}/{id}/rotate"), &form).await?, output)
        }
        KeyCommand::Generate => {
            let (id, key) = generate()?;
            print_stderr(&format!("hash: {}\n", KeyHash::of_key(&key)?));
            output.print(&NewKeyReport { id, key }, |new| format!("{}\n", new.key))?;
            Ok(Exit::Success)
        }
        KeyCommand::Ls => list(api, output).await,
        KeyCommand::Set { id, settings } => change(api, id, ("set", settings), output).await,
        KeyCommand::Unset { id, settings } => change(api, id, ("unset", settings), output).await,
        KeyCommand::Revoke { id } => {
            let revoked: RevokedKeyReport = api.admin_post(&format!("{KEYS}/{id}/revoke"), &[]).await?;
            output.print(&revoked, |revoked| format!("revoked key {}\n", revoked.id))?;
            if revoked.unaware.is_empty() {
                return Ok(Exit::Success);
            }
            print_error(&format!(
                "{} did not confirm the change and will accept the key until another node delivers the \
                 update",
                revoked.unaware.join(", ")
            ));
            Ok(Exit::Incomplete)
        }
    }
}

/// Returns this many random bytes in hexadecimal.
pub(crate) fn random_hex<const BYTES: usize>() -> anyhow::Result<String> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes).context("cannot generate random bytes")?;
    Ok(hex::encode(bytes))
}

/// Returns the ID and the full text of a random key. The ID is longer than those that nodes choose, because
/// nothing checks that it is unused.
pub(crate) fn generate() -> anyhow::Result<(String, String)> {
    let id = random_hex::<8>()?;
    let key = format!("saturn_{id}_{}", random_hex::<32>()?);
    Ok((id, key))
}

/// Changes settings of a key and shows it.
async fn change(
    api: &ApiClient,
    id: &str,
    (operation, settings): (&'static str, &[String]),
    output: Output,
) -> anyhow::Result<Exit> {
    let form: Vec<(&str, String)> = settings.iter().map(|setting| (operation, setting.clone())).collect();
    let mut keys: Vec<KeyReport> = api.admin_post(&format!("{KEYS}/{id}/set"), &form).await?;
    keys.retain(|key| key.id == *id);
    output.print(&keys, |keys| describe(keys))?;
    Ok(Exit::Success)
}

/// Prints a new key. Only the key goes to standard output, so that it can be redirected to a file.
fn show_new(new: &NewKeyReport, output: Output) -> anyhow::Result<Exit> {
    output.print(new, |new| format!("{}\n", new.key))?;
    print_stderr(&format!("This is key {}. Save it now: it is shown only once.\n", new.id));
    Ok(Exit::Success)
}

async fn list(api: &ApiClient, output: Output) -> anyhow::Result<Exit> {
    let mut keys: Vec<KeyReport> = api.admin_report(KEYS, &[]).await?;
    // Each node only knows the uses that it has seen itself, so ask all of them.
    let ring: RingReport = api.report(ring::STATUS).await?;
    let seen = ring.members.iter().map(|member| last_uses(api, member));
    let mut exit = Exit::Success;
    for (member, seen) in ring.members.iter().zip(futures::future::join_all(seen).await) {
        match seen {
            Ok(seen) => {
                for key in &mut keys {
                    // The timestamp strings sort chronologically.
                    key.last_used = key.last_used.take().max(seen.get(&key.id).cloned().flatten());
                }
            }
            Err(error) => {
                print_error(&format!("LAST USED does not include {}: {:#}", member.id, error.root_cause()));
                exit = Exit::Incomplete;
            }
        }
    }
    output.print(&keys, |keys| describe(keys))?;
    keys.iter().filter_map(|key| expiry_warning(key, now_ms())).for_each(|warning| print_stderr(&warning));
    Ok(exit)
}

fn expiry_warning(key: &KeyReport, now_ms: i64) -> Option<String> {
    let expires_ms = key.expires.as_ref()?.parse::<jiff::Timestamp>().ok()?.as_millisecond();
    (expires_ms - now_ms < EXPIRY_WARNING_MS && !key.name.ends_with(ApiKey::REPLACED))
        .then(|| format!("warning: key {} ({}) {}\n", key.id, key.name, describe_expiry(expires_ms, now_ms)))
}

/// Such as `expires in 3 days`, or `expired 2 hours ago`.
pub(crate) fn describe_expiry(expires_ms: i64, now_ms: i64) -> String {
    let time = match expires_ms.abs_diff(now_ms).div_ceil(60_000) {
        minutes @ ..120 => pluralize(minutes, "minute"),
        minutes @ 120..2880 => pluralize(minutes / 60, "hour"),
        minutes => pluralize(minutes / 1440, "day"),
    };
    if expires_ms > now_ms { format!("expires in {time}") } else { format!("expired {time} ago") }
}

/// The time at which a member last saw each key.
async fn last_uses(
    api: &ApiClient,
    member: &MemberReport,
) -> anyhow::Result<BTreeMap<String, Option<String>>> {
    let keys: Vec<KeyReport> = api.on_member(member, async |api| api.admin_report(KEYS, &[]).await).await?;
    Ok(keys.into_iter().map(|key| (key.id, key.last_used)).collect())
}

fn describe(keys: &[KeyReport]) -> String {
    let row = |key: &KeyReport| {
        let tenants = key.tenants.as_ref().map_or_else(|| "(all)".to_owned(), |tenants| tenants.join(" "));
        let or_never = |time: &Option<String>| time.clone().unwrap_or_else(|| "never".to_owned());
        let (expires, used) = (or_never(&key.expires), or_never(&key.last_used));
        let settings: Vec<String> = key
            .settings
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .chain(key.selectors.iter().map(|selector| format!("selector={selector}")))
            .chain(key.tenant_label.iter().map(|label| format!("tenant_label={label}")))
            .chain(
                key.tenant_prefix
                    .iter()
                    .filter(|prefix| !prefix.is_empty())
                    .map(|prefix| format!("tenant_prefix={prefix}")),
            )
            .collect();
        let scopes = key.scopes.join(" ");
        vec![key.id.clone(), key.name.clone(), scopes, tenants, expires, used, settings.join(" ")]
    };
    let header = ["ID", "NAME", "SCOPES", "TENANTS", "EXPIRES", "LAST USED", "SETTINGS"];
    format_table(&header, &keys.iter().map(row).collect::<Vec<_>>())
}
