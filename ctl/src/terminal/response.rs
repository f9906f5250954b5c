//! Prints a report that merges the records of all nodes, with its warnings.

use anyhow::Context as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::exit::Exit;
use super::output::{Output, print_stderr};
use crate::api::Envelope;

impl Output {
    /// Prints the data of a response. The exit code says whether all nodes have contributed.
    pub(crate) fn print_response<T: Serialize + DeserializeOwned>(
        self,
        response: Envelope,
        table: impl FnOnce(&T) -> String,
    ) -> anyhow::Result<Exit> {
        let report = serde_json::from_value(response.data).context("unexpected response from the node")?;
        self.print(&report, table)?;

        for (level, texts) in [("warning", response.warnings), ("info", response.infos)] {
            texts.iter().for_each(|text| print_stderr(&format!("{level}: {text}\n")));
        }
        Ok(if response.is_incomplete { Exit::Incomplete } else { Exit::Success })
    }
}
