//! `saturnctl import status`: lists the imports of a tenant.

use saturn_proto::import::{ImportStatus, LIST_PATH};

use super::tracker::{describe_remaining, state_name};
use crate::api::{ApiClient, TenantArg};
use crate::terminal::exit::Exit;
use crate::terminal::output::Output;
use crate::terminal::table::format_table;
use crate::time::rfc3339;
use crate::transfer::http::block_on;

pub(super) fn list(api: &ApiClient, tenant: &TenantArg, output: Output) -> anyhow::Result<Exit> {
    let imports: Vec<ImportStatus> = block_on(api.report_with(LIST_PATH, tenant.name(), &[]))?;
    output.print(&imports[..], table)?;
    Ok(Exit::Success)
}

fn table(imports: &[ImportStatus]) -> String {
    let row = |import: &ImportStatus| {
        vec![
            import.name.clone(),
            state_name(import.state),
            format!("{:.0}%", (100.0 * import.progress).floor()),
            import.samples.to_string(),
            describe_remaining(import).unwrap_or_default(),
            rfc3339(import.updated_ms / 1000 * 1000),
            import.source.clone(),
        ]
    };
    let header = ["NAME", "STATE", "PROGRESS", "SAMPLES", "REMAINING", "UPDATED", "SOURCE"];
    let mut text = format_table(&header, &Vec::from_iter(imports.iter().map(row)));

    for import in imports {
        text.extend(import.problems.iter().map(|problem| format!("{}: {problem}\n", import.name)));
    }
    text
}
