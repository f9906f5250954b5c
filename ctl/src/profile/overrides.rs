//! Keeps a variable that was exported long ago from sending a command to another cluster than the selected profile's.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

use super::Profile;
use crate::api::{base_url, without_password};
use crate::terminal::exit::UsageError;

/// Parses the command line. With `--profile`, all `SATURN_` variables are ignored, so that the address, the tenant and the
/// credentials belong together.
pub(crate) fn parse(command: Command) -> Result<ArgMatches, clap::Error> {
    match without_variables(command.clone()).try_get_matches() {
        Ok(matches) if matches.contains_id("profile") => Ok(matches),
        _ => command.try_get_matches(),
    }
}

fn without_variables(command: Command) -> Command {
    let ignore_variable = |arg: Arg| {
        let is_own = arg.get_env().is_some_and(|name| name.as_encoded_bytes().starts_with(b"SATURN_"));
        if is_own { arg.env(None) } else { arg }
    };
    command.mut_args(ignore_variable).mut_subcommands(without_variables)
}

/// Checks that `SATURN_PROFILE` and `SATURN_ADDRESS` name the same cluster, because either may be the outdated one.
pub(crate) fn check_variables(profile: &Profile, matches: &ArgMatches) -> Result<(), UsageError> {
    let variable = |id: &str| {
        matches.get_one::<String>(id).filter(|_| matches.value_source(id) == Some(ValueSource::EnvVariable))
    };
    if let Some(name) = variable("profile")
        && let Some(address) = variable("address")
        && let Some(own) = &profile.address
        && base_url(address) != base_url(own)
    {
        return Err(UsageError(format!(
            "SATURN_ADDRESS is {}, but SATURN_PROFILE={name} has the address {}: unset one of them, or pass --profile \
             or --address",
            without_password(address),
            without_password(own)
        )));
    }
    Ok(())
}
