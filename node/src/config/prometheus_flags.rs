//! Hints for Prometheus flags that Saturn does not have.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command};

/// Prometheus flags and the hint for each. A name that ends with a dot is a prefix. The first match applies.
const HINTS: &[(&str, &str)] = &[
    (
        "web.listen-address",
        "Saturn calls it --http.listen, and wants an IP address and a port: 127.0.0.1:9090",
    ),
    ("web.max-connections", "Saturn calls it --http.max-connections"),
    ("web.external-url", "Saturn calls it --alerting.external-url"),
    ("web.route-prefix", "Saturn answers at / and /prometheus; let a reverse proxy remove any other prefix"),
    ("web.enable-lifecycle", "there is no /-/reload or /-/quit; restart Saturn to change its flags"),
    ("web.enable-remote-write-receiver", "Saturn always receives remote write; leave the flag out"),
    ("web.enable-otlp-receiver", "Saturn does not speak OTLP; send metrics by remote write"),
    ("web.read-timeout", "Saturn closes slow connections by fixed rules; leave the flag out"),
    ("web.cors.origin", "Saturn sends no CORS headers; let a reverse proxy add them"),
    ("web.", "Saturn has no web interface; use Grafana with a Prometheus data source"),
    ("storage.tsdb.path", "Saturn calls it --data-dir"),
    ("storage.tsdb.retention", "Saturn calls it --storage.tsdb.retention.time"),
    (
        "storage.tsdb.retention.size",
        "Saturn limits retention by time only; set --storage.tsdb.retention.time",
    ),
    ("storage.tsdb.", "Saturn has a storage engine of its own, without this setting; leave it out"),
    ("storage.remote.", "Saturn has fixed limits for remote read, and does not send remote write"),
    ("storage.agent.", "Saturn does not scrape; run Prometheus as the agent and send remote write to Saturn"),
    ("agent", "Saturn does not scrape; run Prometheus as the agent and send remote write to Saturn"),
    ("scrape.", "Saturn does not scrape; let Prometheus scrape and send remote write to Saturn"),
    ("rules.", "Saturn has fixed rules for that; leave it out"),
    (
        "alertmanager.",
        "Saturn calls the list of Alertmanagers --alerting.alertmanagers, and has no other settings for them",
    ),
    ("query.timeout", "it is a setting of tenants: saturnctl tenant set --all query_timeout=2m"),
    (
        "query.max-samples",
        "it is a setting of tenants: saturnctl tenant set --all query_samples_max=50000000",
    ),
    ("query.max-concurrency", "Saturn runs up to 20 queries at a time on each node; leave the flag out"),
    ("query.lookback-delta", "it is 5m; a request can set another one with the parameter lookback_delta"),
    ("enable-feature", "Saturn has no feature flags; leave it out"),
    (
        "auto-gomemlimit",
        "Saturn respects the limits of its container by itself; --memory.max sets another one",
    ),
    ("auto-gomaxprocs", "Saturn uses the processors that its container may use; leave the flag out"),
];

/// Parses the command line. Exits if it is invalid, or asks for help or the version.
pub(crate) fn matches(mut command: Command) -> ArgMatches {
    let parsed = command.try_get_matches_from_mut(std::env::args_os());
    parsed.unwrap_or_else(|error| with_hint(&mut command, error).exit())
}

/// Adds the hint to an error about a Prometheus flag.
fn with_hint(command: &mut Command, error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(arg)) = error.get(ContextKind::InvalidArg) else { return error };
    let flag = arg.trim_start_matches('-').split('=').next().unwrap_or_default();
    let is_match = |name: &str| flag == name || (name.ends_with('.') && flag.starts_with(name));
    let hint = HINTS.iter().find(|(name, _)| is_match(name));
    match hint.filter(|_| error.kind() == ErrorKind::UnknownArgument) {
        Some((_, hint)) => {
            command.error(ErrorKind::UnknownArgument, format!("unknown flag --{flag}: {hint}"))
        }
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use super::super::command;
    use super::*;

    fn error_for(arg: &str) -> String {
        let mut command = command();
        let error = command.try_get_matches_from_mut(["saturn", arg]).expect_err("the flag is unknown");
        with_hint(&mut command, error).to_string()
    }

    #[test]
    fn prometheus_flags_get_a_hint() {
        for (arg, want) in [
            (
                "--web.listen-address=:9090",
                "unknown flag --web.listen-address: Saturn calls it --http.listen",
            ),
            ("--storage.tsdb.path=/data", "unknown flag --storage.tsdb.path: Saturn calls it --data-dir"),
            ("--storage.tsdb.retention.size=1GB", "limits retention by time only"),
            ("--storage.tsdb.wal-compression", "leave it out"),
            ("--enable-feature=otlp", "no feature flags"),
        ] {
            assert!(error_for(arg).contains(want), "{}", error_for(arg));
        }
        assert!(error_for("--http.listne=1").contains("'--http.listen'"), "{}", error_for("--http.listne=1"));
    }

    #[test]
    fn no_existing_flag_has_a_hint() {
        let command = command();
        let flags: Vec<&str> = command.get_arguments().filter_map(clap::Arg::get_long).collect();
        for (name, hint) in HINTS {
            assert!(!flags.contains(name), "--{name} exists");
            for word in hint.split([' ', ',', ';']).filter_map(|word| word.strip_prefix("--")) {
                assert!(flags.contains(&word) || word == "all", "--{word} does not exist");
            }
        }
    }
}
