//! Reports the environment variables that override a selected profile. A variable that was exported long ago can
//! otherwise send a command to another cluster unnoticed.

use std::io::{self, IsTerminal as _};
use std::path::Path;

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::Profile;
use crate::api::without_password;
use crate::terminal::output::{confirm, print_stderr};

/// Prints warnings, and asks a user at a terminal before the command goes to another address. Returns whether to
/// continue.
pub(crate) fn confirm_overrides(name: &str, profile: &Profile, matches: &ArgMatches) -> anyhow::Result<bool> {
    let from_environment = |id| value_from(matches, id, ValueSource::EnvVariable);
    let warn = |variable: &str, value: &str, replaced: &str| {
        print_stderr(&format!("warning: {variable}={value} overrides {replaced} of profile {name}\n"));
    };

    if let Some((value, own)) = from_environment("tenant").zip(profile.tenant.as_deref())
        && value != own
    {
        warn("SATURN_TENANT", value, &format!("the tenant {own}"));
    }

    let credentials = [
        ("SATURN_CLUSTER_SECRET_FILE", "secret_file", profile.secret_file.as_deref().and_then(Path::to_str)),
        ("SATURN_KEY_FILE", "key_file", profile.key_file.as_deref().and_then(Path::to_str)),
        ("SATURN_USER", "user", profile.user.as_deref()),
    ];
    let has_credentials = credentials.iter().any(|(_, _, own)| own.is_some());
    for (variable, id, own) in credentials {
        if let Some(value) = from_environment(id)
            && has_credentials
            && own != Some(value)
        {
            warn(variable, value, "the credentials");
        }
    }

    if let Some((value, own)) = from_environment("client_cert_file").zip(profile.client_cert_file.as_deref())
        && Path::new(value) != own
    {
        warn("SATURN_CLIENT_CERT_FILE", value, "the client certificate");
    }

    let Some((value, own)) = from_environment("address").zip(profile.address.as_deref()) else {
        return Ok(true);
    };
    if value.trim_end_matches('/') == own.trim_end_matches('/') {
        return Ok(true);
    }
    let address = without_password(value);
    warn("SATURN_ADDRESS", &address, &format!("the address {}", without_password(own)));

    let is_typed = |id| value_from(matches, id, ValueSource::CommandLine).is_some();
    let is_interactive =
        io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal();
    if is_interactive && is_typed("profile") && !is_typed("yes") {
        return confirm(&format!("Continue with {address}?"));
    }
    Ok(true)
}

/// The value that an argument of the command or of a subcommand has from `source`.
fn value_from<'a>(matches: &'a ArgMatches, id: &str, source: ValueSource) -> Option<&'a str> {
    if !matches.ids().any(|known| known == id) {
        return value_from(matches.subcommand()?.1, id, source);
    }
    let value = matches.get_raw(id)?.next()?.to_str()?;
    (matches.value_source(id) == Some(source) && !value.is_empty()).then_some(value)
}
