//! `saturnctl promql expand`: expands macros such as `anomaly_score` into plain PromQL.

use clap::Args;

use crate::terminal::exit::Exit;
use crate::terminal::output::Output;

#[derive(Args)]
pub(crate) struct ExpandArgs {
    /// PromQL expression.
    query: String,
}

pub(super) fn run(args: &ExpandArgs, output: Output) -> anyhow::Result<Exit> {
    output.print(&expand(&args.query)?, |plain| format!("{plain}\n"))?;
    Ok(Exit::Success)
}

fn expand(query: &str) -> anyhow::Result<String> {
    Ok(saturn_promql::parse(query)?.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expansion_is_plain_and_equivalent() {
        let plain = expand("anomaly_score(sum by (job) (rate(x_total[5m]))) > 1").expect("valid");
        assert!(!plain.contains("anomaly_score"), "{plain}");
        assert_eq!(expand(&plain).expect("valid"), plain);
        let error = expand("anomaly_score(x, 'daily')").expect_err("no such mode").to_string();
        assert!(error.starts_with("1:18: parse error: unknown mode \"daily\""), "{error}");
    }
}
