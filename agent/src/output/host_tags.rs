//! The fleet tags that the tenant has chosen as labels of its hosts' samples. They are stored, so that series keep
//! their labels if the agent starts while the cluster is unavailable.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use saturn_model::Labels;

use crate::cipher::Cipher;
use crate::config::Config;
use crate::fs_util;

/// The name of the state file in the spool directory.
pub(crate) const FILE: &str = "host-tags";

#[derive(Default)]
pub(super) struct HostTags {
    tags: BTreeMap<String, String>,
    /// In an agent group, only series of this instance are tagged. Targets move between the agents, and their series
    /// must continue.
    only_instance: Option<String>,
}

fn path(config: &Config) -> PathBuf {
    config.agent.spool.path.join(FILE)
}

impl HostTags {
    pub(super) fn load(config: &Config, cipher: &Cipher) -> Self {
        let stored = fs_util::read_state(&path(config), cipher);
        let tags = stored.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        Self { tags, only_instance: config.agent.group.as_ref().map(|_| config.agent.instance.clone()) }
    }

    pub(super) fn save(&self, config: &Config, cipher: &Cipher) -> io::Result<()> {
        fs_util::write_state(&path(config), &serde_json::to_vec(&self.tags)?, cipher)
    }

    /// Replaces the tags. Returns whether they changed.
    pub(super) fn replace(&mut self, tags: BTreeMap<String, String>) -> bool {
        std::mem::replace(&mut self.tags, tags) != self.tags
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tags.is_empty()
    }

    /// The tags of a series with these labels.
    pub(super) fn of(&self, labels: &Labels) -> impl Iterator<Item = (&String, &String)> {
        let is_tagged = self.only_instance.as_deref().is_none_or(|own| labels.get("instance") == Some(own));
        self.tags.iter().filter(move |_| is_tagged)
    }
}
