//! The filter, order and paging of agent listings.

use std::collections::BTreeMap;

use saturn_formats::fleet::{AgentReport, FleetReport, Heartbeat};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::fleet::rollout::selects;

/// A request for one page of agents.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) selector: BTreeMap<String, String>,
    pub(crate) only_silent: bool,
    pub(crate) limit: usize,
    /// A part of the name, in ASCII lower case. This field and the next exist since metadata version 12.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) search: String,
    /// The position of the last agent of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<(u8, String)>,
}

impl Listing {
    pub(crate) fn matches(&self, agent: &AgentReport) -> bool {
        (agent.is_silent || !self.only_silent)
            && (self.search.is_empty() || agent.heartbeat.name.to_ascii_lowercase().contains(&self.search))
            && selects(&self.selector, agent)
    }

    /// The requested page of the matching agents.
    pub(crate) fn page(&self, mut agents: Vec<&AgentReport>) -> Vec<AgentReport> {
        if let Some((rank, name)) = &self.after {
            agents.retain(|agent| position(agent) > (*rank, name.as_str()));
        }
        agents.sort_by_key(|agent| position(agent));
        agents.into_iter().take(self.limit).cloned().collect()
    }
}

/// An agent's position in listings: those that need attention come first.
pub(crate) fn position(agent: &AgentReport) -> (u8, &str) {
    let Heartbeat { problems, refused, name, .. } = &agent.heartbeat;
    let rank =
        4 * u8::from(!agent.is_silent) + 2 * u8::from(problems.is_empty()) + u8::from(refused.is_none());
    (rank, name)
}

/// Parses the cursor of a [`Page`].
pub(crate) fn parse_cursor(cursor: &str) -> Option<(u8, String)> {
    let (rank, name) = cursor.split_once(':')?;
    Some((rank.parse().ok()?, name.to_owned()))
}

/// A listing, and the cursor of its next page.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "FleetPage")]
pub(crate) struct Page {
    #[serde(flatten)]
    report: FleetReport,
    /// The `after` of the next page, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

impl Page {
    /// Keeps `limit` agents. If the report has more, there is a next page.
    pub(crate) fn new(mut report: FleetReport, limit: usize) -> Self {
        let has_more = report.agents.len() > limit;
        report.agents.truncate(limit);

        let last = report.agents.last().filter(|_| has_more).map(position);
        let next = last.map(|(rank, name)| format!("{rank}:{name}"));
        Self { report, next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_list_each_match_once_and_silent_agents_first() {
        let agents = ["db:1", "DB-2", "db-3", "web-1"].map(|name| AgentReport {
            heartbeat: Heartbeat { name: name.to_owned(), ..Heartbeat::default() },
            is_silent: name == "db:1",
            ..AgentReport::default()
        });
        let mut listing = Listing { search: "db".to_owned(), limit: 2, ..Listing::default() };

        let mut names = Vec::new();
        for is_last in [false, false, true] {
            let agents = listing.page(agents.iter().filter(|agent| listing.matches(agent)).collect());
            let page = Page::new(FleetReport { agents, total: 3, silent: 1, configs: Vec::new() }, 1);
            assert_eq!(page.next.is_none(), is_last);
            names.extend(page.report.agents.into_iter().map(|agent| agent.heartbeat.name));
            listing.after = page.next.as_deref().and_then(parse_cursor);
        }
        assert_eq!(names, ["db:1", "DB-2", "db-3"]);
    }

    #[test]
    fn a_first_page_keeps_its_released_encoding() {
        let json = r#"{"selector":{},"only_silent":true,"limit":1}"#;
        let listing: Listing = serde_json::from_str(json).expect("valid");
        assert_eq!(serde_json::to_string(&listing).expect("plain data"), json);
    }
}
