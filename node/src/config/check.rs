//! `saturn check`: validates settings on any machine, unlike [`Config::from_matches`](super::Config::from_matches).

use clap::{Arg, ArgAction, ArgMatches, Command};
use saturn_api::WebConfig;

use super::settings::{SETTINGS, WEB_CONFIG_FILE};
use super::value::Value;
use super::{ConfigError, RawSettings, sites, sources};

const NAME: &str = "check";
const FILES: &str = "files";

pub(crate) fn command() -> Command {
    let files = Arg::new(FILES).long(FILES).action(ArgAction::SetTrue).help(
        "Also check the web configuration file and the sources file, but not the certificates and keys that they name",
    );
    Command::new(NAME)
        .about(
            "Check the keys and values of the settings, and exit. The hosts that they name are not checked",
        )
        .arg(files)
}

/// `matches` are those of the whole command line.
pub(crate) fn run(matches: &ArgMatches, env: &dyn Fn(&str) -> Option<String>) -> Result<(), ConfigError> {
    let raw = RawSettings::collect(matches, env)?;
    SETTINGS.iter().filter_map(|setting| raw.explicit(setting.flag)).try_for_each(Value::check)?;
    sites::read_cors(&raw)?;

    if matches.subcommand_matches(NAME).is_some_and(|own| own.get_flag(FILES)) {
        sources::read(&raw)?;
        if let Some(value) = raw.explicit(WEB_CONFIG_FILE) {
            WebConfig::check(&value.path()?)
                .map_err(|problem| value.invalid(format!("a valid web configuration file, but {problem}")))?;
        }
    }
    Ok(())
}
