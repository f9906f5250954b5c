//! Checks that the tenant's retention covers an import.

use anyhow::bail;
use saturn_promql::parse_duration;
use saturn_proto::import::DAY_MS;
use saturn_proto::report::TenantReport;

use super::args::JobArgs;
use crate::api::ApiClient;
use crate::terminal::output::print_stderr;
use crate::time::{now_ms, rfc3339};

/// The start of a tenant's retention. Older samples would be downsampled or deleted soon after their import.
#[derive(Clone, Default)]
pub(super) struct RetentionCheck {
    /// The earliest accepted timestamp; `None` accepts all samples.
    from_ms: Option<i64>,
    is_forced: bool,
    advice: String,
}

impl RetentionCheck {
    pub(super) async fn fetch(api: &ApiClient, args: &JobArgs) -> anyhow::Result<Self> {
        let is_forced = args.force || args.verify_only;
        let lookup = async {
            let name = match args.tenant.name() {
                Some(name) => name.to_owned(),
                None => api.default_tenant().await?,
            };
            let report: TenantReport =
                api.admin_report(&format!("/api/v1/admin/tenants/{name}"), &[]).await?;
            anyhow::Ok((name, report.settings.into_iter().find(|setting| setting.name == "retention")))
        };
        let (name, retention) = lookup.await.unwrap_or_else(|error| {
            print_stderr(&format!(
                "cannot read the tenant's retention ({error:#}): make sure that it covers the imported time \
                 range\n"
            ));
            Default::default()
        });
        let Some(retention) = retention.filter(|retention| retention.value != "forever") else {
            return Ok(Self::default());
        };
        let retention_ms = parse_duration(&retention.value).map_err(|error| anyhow::anyhow!("{error}"))?;
        // Restore the setting to its origin: a tenant-level retention would also shorten the downsampling
        // tiers that the tenant inherits from the defaults.
        let revert = match retention.origin.as_str() {
            "tenant" => format!("set --tenant {name} retention={}", retention.value),
            _ => format!("unset --tenant {name} retention"),
        };
        let advice = format!(
            "the tenant's retention is {}: run `saturnctl tenant set --tenant {name} retention=forever` \
             before the import and `saturnctl tenant {revert}` after it, or pass --force and lose the \
             older samples",
            retention.value
        );
        // Retention drops whole days.
        Ok(Self { from_ms: Some((now_ms() - retention_ms).div_euclid(DAY_MS) * DAY_MS), is_forced, advice })
    }

    pub(super) fn has_expired(&self, time_ms: i64) -> bool {
        self.from_ms.is_some_and(|from_ms| time_ms < from_ms)
    }

    pub(super) fn check(&self, time_ms: i64) -> anyhow::Result<()> {
        if self.has_expired(time_ms) && !self.is_forced {
            bail!("the import goes back to {}, but {}", rfc3339(time_ms), self.advice);
        }
        Ok(())
    }
}
