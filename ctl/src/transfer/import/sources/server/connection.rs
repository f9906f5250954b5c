//! Requests series from a server in its protocol.

use std::collections::BTreeSet;
use std::time::Duration;

use saturn_formats::prometheus::remote_read::TimeSeries;
use saturn_model::Matcher;

use super::victoriametrics;
use crate::api::ApiClient;
use crate::transfer::http::HttpError;
use crate::transfer::remote_read::RemoteRead;
use crate::transfer::selection::Times;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Protocol {
    RemoteRead,
    VictoriaMetrics,
}

type SeriesIter<'a> = Box<dyn Iterator<Item = Result<TimeSeries, HttpError>> + 'a>;

/// A server, and what an import reads from it.
pub(super) struct Connection {
    pub(super) protocol: Protocol,
    pub(super) client: ApiClient,
    pub(super) selectors: Vec<Vec<Matcher>>,
    pub(super) allows_partial: bool,
    pub(super) retry_for: Duration,
}

impl Connection {
    /// Also returns the days of which the server has only downsampled data.
    pub(super) fn request(
        &self,
        matchers: &[Matcher],
        times: &Times,
    ) -> Result<(SeriesIter<'_>, BTreeSet<i64>), HttpError> {
        let allows_partial = self.allows_partial;
        if self.protocol == Protocol::VictoriaMetrics {
            return Ok((
                Box::new(victoriametrics::export(&self.client, matchers, times, allows_partial)?),
                BTreeSet::new(),
            ));
        }

        let mut stream =
            RemoteRead { server: &self.client, tenant: None, allows_partial }.read(matchers, times)?;
        let downsampled = std::mem::take(&mut stream.downsampled);
        Ok((Box::new(stream), downsampled))
    }
}
