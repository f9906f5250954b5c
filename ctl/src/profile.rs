//! Profiles: named connection settings for each cluster.
//!
//! The file is `~/.config/saturn/saturnctl.yaml`, or the one that `SATURNCTL_CONFIG` names. Flags take
//! precedence, and so do environment variables unless `--profile` is given.

pub(crate) mod commands;
pub(crate) mod overrides;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Deserialize;

use crate::terminal::exit::UsageError;

/// The content of the profiles file.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Profiles {
    /// The profile to use without `--profile`.
    default: Option<String>,
    profiles: BTreeMap<String, Profile>,
}

/// The address of one cluster and the operator's credentials for it. The field names are those of the flags.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Profile {
    pub(crate) address: Option<String>,
    pub(crate) tenant: Option<String>,
    pub(crate) secret_file: Option<PathBuf>,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) user: Option<String>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) client_cert_file: Option<PathBuf>,
    pub(crate) client_key_file: Option<PathBuf>,
}

impl Profiles {
    fn parse(text: &str, path: &Path) -> anyhow::Result<Self> {
        saturn_formats::yaml::from_str(text)
            .with_context(|| format!("invalid profiles file {}", path.display()))
    }

    fn named(&self, name: &str, path: &Path) -> Result<&Profile, UsageError> {
        self.profiles.get(name).ok_or_else(|| {
            let known: Vec<&str> = self.profiles.keys().map(String::as_str).collect();
            let hint = if known.is_empty() {
                "it has none".to_owned()
            } else {
                format!("expected one of {}", known.join(", "))
            };
            UsageError(format!("no profile {name:?} in {}: {hint}", path.display()))
        })
    }
}

impl Profile {
    /// Loads the profile with this name, or the default one. Without a file, returns an empty profile.
    pub(crate) fn read(name: Option<&str>) -> anyhow::Result<Self> {
        let Some(path) = path() else { return Ok(Self::default()) };
        let text = match saturn_formats::text_file::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && name.is_none() => {
                return Ok(Self::default());
            }
            text => text.with_context(|| format!("cannot read the profiles in {}", path.display()))?,
        };
        Self::find(&text, &path, name)
    }

    fn find(text: &str, path: &Path, name: Option<&str>) -> anyhow::Result<Self> {
        let profiles = Profiles::parse(text, path)?;
        let Some(name) = name.or(profiles.default.as_deref()) else { return Ok(Self::default()) };
        let profile = profiles.named(name, path)?;

        let dir = path.parent().unwrap_or(Path::new("."));
        let resolve = |file: &Option<PathBuf>| file.as_ref().map(|file| dir.join(file));
        Ok(Self {
            secret_file: resolve(&profile.secret_file),
            key_file: resolve(&profile.key_file),
            password_file: resolve(&profile.password_file),
            ca_file: resolve(&profile.ca_file),
            client_cert_file: resolve(&profile.client_cert_file),
            client_key_file: resolve(&profile.client_key_file),
            ..profile.clone()
        })
    }
}

pub(crate) fn path() -> Option<PathBuf> {
    let named =
        |variable: &str| std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from);
    named("SATURNCTL_CONFIG").or_else(|| {
        let config = named("XDG_CONFIG_HOME").or_else(|| Some(named("HOME")?.join(".config")));
        Some(config?.join("saturn/saturnctl.yaml"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profile_is_found_by_name_and_its_paths_are_relative_to_the_file() {
        let text = "default: test\n\
             profiles:\n  test: {address: 'http://a'}\n  live: {address: 'https://b', key-file: live.key}\n";
        let find = |name| Profile::find(text, Path::new("/etc/x/saturnctl.yaml"), name);
        assert_eq!(find(None).expect("the default").address.as_deref(), Some("http://a"));
        assert_eq!(find(Some("live")).expect("there").key_file, Some("/etc/x/live.key".into()));
        let error = find(Some("liv")).expect_err("unknown").to_string();
        assert!(error.contains("no profile \"liv\"") && error.contains("live, test"), "{error}");
        let error =
            format!("{:#}", Profile::find("profile: {}", Path::new("p"), None).expect_err("no such key"));
        assert!(error.contains("profile"), "{error}");
    }
}
