//! `saturnctl profile`: lists the profiles, and selects the default one.

use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use atomic_write_file::AtomicWriteFile;
use clap::Subcommand;
use serde::Serialize;

use super::{Profiles, path};
use crate::api::without_password;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_stderr};
use crate::terminal::table::format_table;

/// The variables that select another cluster or tenant than the default profile does.
const OVERRIDING_VARIABLES: [&str; 3] = ["SATURN_PROFILE", "SATURN_ADDRESS", "SATURN_TENANT"];

#[derive(Subcommand)]
pub(crate) enum ProfileCommand {
    /// List the profiles, and mark the one in use.
    #[command(alias = "list")]
    Ls,
    /// Make a profile the default for later commands.
    #[command(after_help = "\
Example:
  saturnctl profile use production")]
    Use {
        /// Name of the profile.
        name: String,
    },
}

#[derive(Serialize)]
struct ListedProfile<'a> {
    name: &'a str,
    address: Option<String>,
    tenant: Option<&'a str>,
    is_current: bool,
}

/// `selected` is the value of `--profile`.
pub(crate) fn run(command: &ProfileCommand, selected: Option<&str>, output: Output) -> anyhow::Result<Exit> {
    let path = path().context("cannot find the profiles: set SATURNCTL_CONFIG or HOME")?;
    let text = saturn_formats::text_file::read(&path)
        .with_context(|| format!("cannot read the profiles in {}", path.display()))?;
    let mut profiles = Profiles::parse(&text, &path)?;

    if let ProfileCommand::Use { name } = command {
        profiles.named(name, &path)?;
        let changed = with_default(&text, name)
            .with_context(|| format!("cannot edit {}: set `default: {name}` yourself", path.display()))?;
        replace_file(&path, &changed).with_context(|| format!("cannot write {}", path.display()))?;
        profiles.default = Some(name.clone());
    }

    output.print(&list(&profiles, selected)[..], describe)?;
    for variable in OVERRIDING_VARIABLES {
        if let Some(value) = std::env::var(variable).ok().filter(|value| !value.is_empty()) {
            let value = without_password(&value);
            print_stderr(&format!("warning: {variable}={value} overrides the default profile\n"));
        }
    }
    Ok(Exit::Success)
}

fn list<'a>(profiles: &'a Profiles, selected: Option<&str>) -> Vec<ListedProfile<'a>> {
    let current = selected.or(profiles.default.as_deref());
    let listed = profiles.profiles.iter().map(|(name, profile)| ListedProfile {
        name,
        address: profile.address.as_deref().map(without_password),
        tenant: profile.tenant.as_deref(),
        is_current: current == Some(name.as_str()),
    });
    listed.collect()
}

fn describe(profiles: &[ListedProfile<'_>]) -> String {
    let row = |profile: &ListedProfile<'_>| {
        let mark = if profile.is_current { "*" } else { "" };
        let address = profile.address.as_deref().unwrap_or("-");
        [mark, profile.name, address, profile.tenant.unwrap_or("-")].map(str::to_owned).to_vec()
    };
    format_table(&["CURRENT", "NAME", "ADDRESS", "TENANT"], &Vec::from_iter(profiles.iter().map(row)))
}

/// Sets the key `default` in the text of a profiles file. All other lines stay as they are, with their comments.
fn with_default(text: &str, name: &str) -> anyhow::Result<String> {
    let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
    let line_of = |key: &str| {
        lines.iter().position(|line| {
            line.split_once(':').is_some_and(|(start, _)| start.trim_end().trim_matches(['"', '\'']) == key)
        })
    };
    let replaced = match line_of("default") {
        Some(index) => index..index + 1,
        None => line_of("profiles").map(|index| index..index).context("its keys do not begin a line")?,
    };

    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let line = format!("default: {}{line_end}", serde_json::to_string(name)?);
    lines.splice(replaced, [line.as_str()]);
    let changed = lines.concat();

    let before: Profiles = saturn_formats::yaml::from_str(text)?;
    let after: Profiles = saturn_formats::yaml::from_str(&changed)?;
    ensure!(
        after.default.as_deref() == Some(name) && after.profiles == before.profiles,
        "the edit would change other settings"
    );
    Ok(changed)
}

/// Replaces a file atomically. It keeps its permissions, and a symbolic link stays one.
fn replace_file(path: &Path, text: &str) -> anyhow::Result<()> {
    let mut new = AtomicWriteFile::open(path.canonicalize()?)?;
    new.write_all(text.as_bytes())?;
    Ok(new.commit()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_line_of_the_default_changes() {
        let profiles = "profiles:\n  default: {}  # ours\n  b: {tenant: x}\n";
        for (before, after) in [
            (format!("---\n# Clusters\n{profiles}"), format!("---\n# Clusters\ndefault: \"b\"\n{profiles}")),
            (format!("{profiles}default: gone"), format!("{profiles}default: \"b\"\n")),
        ] {
            assert_eq!(with_default(&before, "b").expect("edited"), after);
        }
        assert!(with_default("{default: a, profiles: {b: {}}}", "b").is_err());
    }
}
