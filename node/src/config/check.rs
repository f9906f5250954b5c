//! `saturn check`: validates settings on any machine, unlike [`Config::from_matches`](super::Config::from_matches).

use clap::{Arg, ArgAction, ArgMatches, Command};
use saturn_api::WebConfig;

use super::settings::{
    ALERTING_CONFIG_FILE, ALERTING_QUORUM_LOSS_RECEIVER, ALERTING_QUORUM_LOSS_TENANT, ARCHIVE_URL,
    CLUSTER_JOIN, CLUSTER_TLS_DIR, CONFIG_FILE, DATA_DIR, SETTINGS, WEB_CONFIG_FILE,
};
use super::value::Value;
use super::{ArchiveConfig, ConfigError, RawSettings, StorageConfig, alerting, sites, sources, tenants};

pub(super) const NAME: &str = "check";
const FILES: &str = "files";
const CONFLICTS: &str = "conflicts";

pub(crate) fn command() -> Command {
    let files = Arg::new(FILES).long(FILES).action(ArgAction::SetTrue).help(
        "Also check the web configuration file and the sources file, but not the certificates and keys that they name",
    );
    let conflicts = Arg::new(CONFLICTS)
        .long(CONFLICTS)
        .action(ArgAction::SetTrue)
        .help("Also check that the settings fit together. Pass all settings of the node");
    // The settings may come before or after the subcommand. `saturn --help` lists them.
    let settings = super::setting_flags().map(|flag| {
        let is_hidden = flag.get_id() != CONFIG_FILE;
        flag.hide(is_hidden)
    });
    Command::new(NAME)
        .about(
            "Check the keys and values of the settings, and exit. The hosts that they name are not checked",
        )
        .args([files, conflicts])
        .args(settings)
}

/// `matches` are those of the whole command line.
pub(crate) fn run(matches: &ArgMatches, env: &dyn Fn(&str) -> Option<String>) -> Result<(), ConfigError> {
    let raw = RawSettings::collect(matches, env)?;
    SETTINGS.iter().filter_map(|setting| raw.explicit(setting.flag)).try_for_each(Value::check)?;
    sites::read_cors(&raw)?;

    let has_flag = |flag| matches.subcommand_matches(NAME).is_some_and(|own| own.get_flag(flag));
    if has_flag(FILES) {
        sources::read(&raw)?;
        if let Some(value) = raw.explicit(WEB_CONFIG_FILE) {
            WebConfig::check(&value.path()?)
                .map_err(|problem| value.invalid(format!("a valid web configuration file, but {problem}")))?;
        }
    }
    if has_flag(CONFLICTS) {
        check_conflicts(raw)?;
    }
    Ok(())
}

/// Reads the settings as a node does, except for the parts that need its files or credentials.
fn check_conflicts(mut raw: RawSettings) -> Result<(), ConfigError> {
    let is_alone = raw.explicit(CLUSTER_JOIN).map_or(Ok(Vec::new()), Value::address_list)?.is_empty();
    super::role(&raw, is_alone)?;
    super::replication_factor(&raw, is_alone)?;
    super::check_addresses(&raw)?;
    sites::read(&raw)?;
    tenants::read(&raw)?;
    StorageConfig::read(&raw, None)?;

    if raw.explicit(CLUSTER_TLS_DIR).is_none() {
        super::read_tls(&raw)?;
    }
    if raw.explicit(ARCHIVE_URL).is_none() {
        ArchiveConfig::read(&raw)?;
    }

    // The file may define the receiver.
    if raw.set.remove(ALERTING_CONFIG_FILE).is_some() && raw.explicit(ALERTING_QUORUM_LOSS_TENANT).is_none() {
        raw.set.remove(ALERTING_QUORUM_LOSS_RECEIVER);
    }
    alerting::read(&raw, &raw.value(DATA_DIR).path()?, false, Vec::new(), "http").map(drop)
}
