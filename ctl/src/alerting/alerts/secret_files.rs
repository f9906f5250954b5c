//! Replaces the keys of an Alertmanager configuration that name files, such as `routing_key_file`, by the contents of those
//! files. Nodes read no files for tenants.

use std::path::Path;

use anyhow::{Context as _, ensure};
use saturn_formats::yaml;
use saturn_formats::yaml::tree::{Node, Value};
use saturn_ruler::alertmanager::config::AlertmanagerConfig;

/// The only such key whose value is a number.
const CHAT_ID: &str = "chat_id";
/// Valid values that stand for the content of a missing file.
const UNREAD: &str = "https://unread-secret.invalid/";
const UNREAD_CHAT_ID: &str = "-404404404404404";

/// The treatment of a file that does not exist.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum MissingSecrets {
    #[default]
    Fail,
    /// For commands that store nothing.
    Skip,
}

/// The files that one configuration may name.
pub(crate) struct SecretFiles<'a> {
    /// Relative paths begin in its folder.
    pub(crate) config_path: &'a Path,
    /// The tenant in whose folder the configuration is. Its authors must not obtain the secrets of others.
    pub(crate) tenant: Option<&'a str>,
    pub(crate) missing: MissingSecrets,
}

impl SecretFiles<'_> {
    /// Changes `text`, from which `config` was loaded, if it names any file.
    pub(crate) fn inline(&self, config: &AlertmanagerConfig, text: &mut String) -> anyhow::Result<()> {
        if !config.unsupported_features().is_empty() {
            let mut root = yaml::read_document(text)?;
            self.inline_below(config, &mut root)?;
            *text = yaml::documents::format(&root, |_| false);
        }
        Ok(())
    }

    fn inline_below(&self, config: &AlertmanagerConfig, node: &mut Node) -> anyhow::Result<()> {
        match &mut node.value {
            Value::Scalar { .. } => Ok(()),
            Value::List(items) => items.iter_mut().try_for_each(|item| self.inline_below(config, item)),
            Value::Map(entries) => entries.iter_mut().try_for_each(|(key, value)| {
                let line = value.at.line;
                if !config.refers_to_file(key.text(), line) {
                    return self.inline_below(config, value);
                }

                // The only other key is the list `files` of an HTTP header.
                let name = key.text().strip_suffix("_file").unwrap_or("secrets").to_owned();
                let paths = match &mut value.value {
                    Value::List(items) => items.as_mut_slice(),
                    _ => std::slice::from_mut(value),
                };
                for path in paths {
                    let text = self
                        .read(&name, path.text())
                        .with_context(|| format!("line {line}: {}", key.text()))?;
                    path.value = Value::Scalar { text, plain: name == CHAT_ID };
                }
                key.value = Value::Scalar { text: name, plain: true };
                Ok(())
            }),
        }
    }

    fn read(&self, name: &str, path: &str) -> anyhow::Result<String> {
        let path = self.config_path.with_file_name(path);
        if self.missing == MissingSecrets::Skip && !path.try_exists().unwrap_or(true) {
            return Ok(if name == CHAT_ID { UNREAD_CHAT_ID } else { UNREAD }.to_owned());
        }

        let real = path.canonicalize().with_context(|| format!("cannot read {}", path.display()))?;
        if let Some(tenant) = self.tenant {
            // Kubernetes mounts the files of a Secret below a folder whose name begins with two dots.
            let mut folders = real.parent().into_iter().flatten();
            ensure!(
                folders
                    .rfind(|name| !name.as_encoded_bytes().starts_with(b".."))
                    .is_some_and(|name| name == tenant),
                "{} is not in a folder named {tenant}, so it may belong to another tenant",
                real.display()
            );
        }
        let secret = crate::read(&path)?.trim().to_owned();
        ensure!(!secret.is_empty(), "{} is empty", path.display());
        ensure!(name != CHAT_ID || secret.parse::<i64>().is_ok(), "{} has no chat ID", path.display());
        Ok(secret)
    }
}

/// Whether a stored configuration equals an inlined one, apart from the values of missing files.
pub(crate) fn matches(stored: &str, inlined: &str) -> bool {
    let is_same = |(stored, inlined): (&str, &str)| {
        let unread = inlined.strip_suffix(&format!("{UNREAD:?}")).or(inlined.strip_suffix(UNREAD_CHAT_ID));
        unread.map_or(stored == inlined, |key| stored.starts_with(key))
    };
    stored.lines().count() == inlined.lines().count() && stored.lines().zip(inlined.lines()).all(is_same)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = "
route: {receiver: r}
receivers:
  - name: r
    pagerduty_configs: [{routing_key_file: &key key, details: {log_file: a.log}}]
    telegram_configs:
      - {bot_token_file: *key, chat_id_file: chat, http_config: {http_headers: {X-Key: {files: [key]}}}}
";

    fn inline(folder: &Path, tenant: Option<&str>, missing: MissingSecrets) -> anyhow::Result<String> {
        let (mut text, config_path) = (CONFIG.to_owned(), &folder.join("alertmanager.yml"));
        SecretFiles { config_path, tenant, missing }.inline(&AlertmanagerConfig::load(CONFIG)?, &mut text)?;
        assert_eq!(AlertmanagerConfig::load(&text)?.unsupported_features(), [""; 0], "{text}");
        Ok(text)
    }

    #[test]
    fn files_are_inlined_and_missing_ones_match_any_value() -> anyhow::Result<()> {
        let root = tempfile::tempdir()?;
        let folder = root.path().join("shop");
        std::fs::create_dir(&folder)?;
        let unread = inline(&folder, None, MissingSecrets::Skip)?;
        let error = format!("{:#}", inline(&folder, None, MissingSecrets::Fail).unwrap_err());
        assert!(error.starts_with("line 5: routing_key_file: cannot read"), "{error}");

        std::fs::write(folder.join("key"), "\u{feff}007: #x\r\n")?;
        std::fs::write(folder.join("chat"), "-12\n")?;
        let text = inline(&folder, Some("shop"), MissingSecrets::Fail)?;
        for line in [
            r#"routing_key: "007: #x""#,
            r#"bot_token: "007: #x""#,
            "chat_id: -12",
            "secrets:",
            "log_file: a.log",
        ] {
            assert!(text.contains(line), "{text}");
        }
        assert!(matches(&text, &unread) && !matches(&text.replace("a.log", "b.log"), &unread));
        assert!(!matches(&text.replace("007", "008"), &text));

        let error = format!("{:#}", inline(&folder, Some("mail"), MissingSecrets::Skip).unwrap_err());
        assert!(error.contains("not in a folder named mail"), "{error}");
        Ok(())
    }
}
