//! The rejected parts of a request: the messages for its response, and the counts by reason for the node's record.

use std::collections::BTreeMap;

use axum::http::request::Parts;
use saturn_api::{
    Caller, REJECTION_EXAMPLES_MAX, RejectedWrite, RejectionExample, RejectionLog, RejectionReason, Tenant,
    WriteSender,
};
use saturn_formats::decoders::{DataPointCount, Points};
use saturn_model::TenantId;
use saturn_replication::RejectedNewSeries;
use serde::{Deserialize, Serialize};

/// Maximum number of rejected series that a response names.
const REJECTS_NAMED_MAX: usize = 10;

/// The invalid parts of a request: messages for the first few, and counts of all.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Rejections {
    pub(crate) samples: usize,
    pub(crate) series: usize,
    #[serde(rename = "texts")]
    pub(crate) messages: Vec<String>,
    /// The number of series that the messages cover.
    named: usize,
    /// Those of the `samples` whose OTLP data points are known. It is not sent between nodes.
    #[serde(skip)]
    pub(crate) attributed: DataPointCount,
    /// By reason, and by tenant unless it is that of the request. It is not sent between nodes.
    #[serde(skip)]
    tallies: BTreeMap<(Option<TenantId>, RejectionReason), Tally>,
}

#[derive(Debug, Default)]
struct Tally {
    samples: usize,
    examples: Vec<RejectionExample>,
}

impl Tally {
    fn add(&mut self, samples: usize, examples: impl IntoIterator<Item = RejectionExample>) {
        self.samples += samples;
        let room = REJECTION_EXAMPLES_MAX - self.examples.len();
        self.examples.extend(examples.into_iter().take(room));
    }
}

/// The reason for the error message of a series or line.
pub(crate) fn reason_of(message: &str) -> RejectionReason {
    RejectionReason::of_message(message).unwrap_or(RejectionReason::INVALID_SAMPLE)
}

/// The tenant whose readers may see a request's invalid input. With a tenant label, that input may be any tenant's.
pub(crate) fn owner_of_input<'a>(request: &Parts, tenant: &'a TenantId) -> Option<&'a TenantId> {
    Caller::of(request).grant_with_tenant_label().is_none().then_some(tenant)
}

impl Rejections {
    /// Adds the samples of one series. `name` formats its labels, which only the first few need.
    pub(crate) fn add_series(
        &mut self,
        samples: usize,
        reason: RejectionReason,
        name: impl Fn() -> String,
        error: &str,
    ) {
        let example = || RejectionExample { series: Some(name()), error: error.to_owned() };
        self.tallies.entry((None, reason)).or_default().add(samples, std::iter::once_with(example));
        self.count_series(samples, || format!("{}: {error}", name()));
    }

    /// Adds samples that count as one series.
    pub(crate) fn add(&mut self, samples: usize, message: String) {
        self.tally(samples, std::slice::from_ref(&message));
        self.count_series(samples, || message);
    }

    /// Adds samples that each count as a series, with messages for some of them.
    pub(crate) fn add_several(&mut self, samples: usize, messages: &[String]) {
        self.tally(samples, messages);
        self.count_several(samples, messages);
    }

    /// Adds the items that a decoder has skipped.
    pub(crate) fn add_skipped(&mut self, points: &Points) {
        let count = points.skipped.count;
        self.add_several(count, &points.skipped.messages);
        self.attributed.join(DataPointCount { data_points: count, samples: count });
    }

    /// The number of rejected data points of an OTLP request. Replicas report only samples, which are
    /// assumed to come from average data points.
    pub(crate) fn data_points(&self, request: DataPointCount) -> usize {
        let others = request.share(self.samples.saturating_sub(self.attributed.samples));
        self.attributed.data_points + others.data_points
    }

    /// Adds new series that the replicas rejected.
    pub(crate) fn add_new_series(&mut self, rejected: &RejectedNewSeries) {
        let RejectedNewSeries { tenant, series, samples, example, reason, limit } = rejected;
        let labels = example.as_ref().map(ToString::to_string);
        let such_as = labels.as_ref().map_or_else(String::new, |labels| format!(", such as {labels}"));
        let are_known =
            [RejectedNewSeries::DOWNSAMPLED, RejectedNewSeries::CONFLICT].contains(&limit.as_str());
        let new = if are_known { "" } else { "new " };
        self.messages.push(format!("{series} {new}series{such_as}: {reason}"));
        self.series += series;
        self.samples += samples;
        self.named += series;

        let tally = self.tallies.entry((tenant.clone(), reason_of(reason))).or_default();
        tally.add(*samples, [RejectionExample { series: labels, error: reason.clone() }]);
    }

    /// Adds those of another part of the request.
    pub(crate) fn join(&mut self, other: Self) {
        self.count_several(other.samples, &other.messages);
        self.attributed.join(other.attributed);
        if other.tallies.is_empty() {
            self.tally(other.samples, &other.messages);
        }
        for (key, tally) in other.tallies {
            self.tallies.entry(key).or_default().add(tally.samples, tally.examples);
        }
    }

    fn count_series(&mut self, samples: usize, message: impl FnOnce() -> String) {
        self.series += 1;
        self.samples += samples;
        if self.messages.len() < REJECTS_NAMED_MAX {
            self.messages.push(message());
            self.named += 1;
        }
    }

    fn count_several(&mut self, samples: usize, messages: &[String]) {
        let named = messages.len().min(REJECTS_NAMED_MAX.saturating_sub(self.messages.len()));
        self.messages.extend_from_slice(&messages[..named]);
        self.named += named;
        self.series += samples;
        self.samples += samples;
    }

    /// Counts samples whose reasons only their first messages tell, by dividing them evenly among these.
    fn tally(&mut self, mut samples: usize, messages: &[String]) {
        if messages.is_empty() && samples > 0 {
            self.tallies.entry((None, RejectionReason::INVALID_SAMPLE)).or_default().samples += samples;
        }

        for (at, message) in messages.iter().enumerate() {
            let share = samples.div_ceil(messages.len() - at);
            samples -= share;
            let example = || RejectionExample { series: None, error: message.clone() };
            self.tallies
                .entry((None, reason_of(message)))
                .or_default()
                .add(share, std::iter::once_with(example));
        }
    }

    /// Attributes the rejections so far to the tenant that a label has chosen.
    pub(crate) fn assign_tenant(&mut self, tenant: &TenantId) {
        for ((own, reason), tally) in std::mem::take(&mut self.tallies) {
            let key = (Some(own.unwrap_or_else(|| tenant.clone())), reason);
            self.tallies.entry(key).or_default().add(tally.samples, tally.examples);
        }
    }

    /// Like [`Self::assign_tenant`], and begins each message with the tenant.
    pub(crate) fn name_tenant(&mut self, tenant: &TenantId) {
        self.assign_tenant(tenant);
        for message in &mut self.messages {
            *message = format!("tenant {tenant}: {message}");
        }
    }

    /// Records the rejections of a request, if there are any.
    pub(crate) fn record_request(&self, log: &RejectionLog, request: &Parts) {
        if !self.tallies.is_empty()
            && let Ok(Tenant(tenant)) = Tenant::of(request)
        {
            let owner = owner_of_input(request, &tenant.id);
            self.record(log, owner, || WriteSender::of_request(Some(Caller::of(request)), request));
        }
    }

    /// Records the rejections of a write, if there are any. Those that no label has assigned belong to `tenant`.
    pub(crate) fn record(
        &self,
        log: &RejectionLog,
        tenant: Option<&TenantId>,
        sender: impl FnOnce() -> WriteSender,
    ) {
        if self.tallies.is_empty() {
            return;
        }

        let sender = sender();
        for ((own, reason), Tally { samples, examples }) in &self.tallies {
            let tenant = own.as_ref().or(tenant).cloned();
            log.record(
                &sender,
                RejectedWrite { tenant, reason: *reason, samples: *samples, examples: examples.clone() },
            );
        }
    }

    /// The body of the 400 response.
    pub(crate) fn describe(&self) -> String {
        let mut text = match self.samples {
            1 => "1 sample was rejected:\n".to_owned(),
            samples => format!("{samples} samples of {} series were rejected:\n", self.series),
        };
        for reject in &self.messages {
            text.push_str(reject);
            text.push('\n');
        }
        if self.series > self.named {
            text.push_str(&format!("and {} more\n", self.series - self.named));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sample_counts_once_for_its_tenant_and_reason() {
        let mut of_team = Rejections::default();
        for _ in 0..20 {
            of_team.add_series(2, RejectionReason::TOO_OLD, || "{a=\"b\"}".into(), "too old");
        }
        of_team.add_series(1, RejectionReason::TOO_NEW, || "{a=\"c\"}".into(), "too new");
        of_team.name_tenant(&TenantId::new("team").expect("valid"));

        let mut of_leader = Rejections::default();
        of_leader.add_several(7, &["late (err-saturn-delta-too-old)".into(), "no value".into()]);
        let encoded = postcard::to_vec(&of_leader).expect("encodable");

        let mut all = Rejections::default();
        all.join(of_team);
        all.join(postcard::from_bytes(&encoded).expect("decodable"));

        let counts = all.tallies.iter().map(|((tenant, reason), tally)| {
            (tenant.as_ref().map_or("", TenantId::as_str), reason.name, tally.samples, tally.examples.len())
        });
        let expected = [
            ("", "delta_too_old", 4, 1),
            ("", "invalid_sample", 3, 1),
            ("team", "future_max", 1, 1),
            ("team", "past_max", 40, 3),
        ];
        assert_eq!((Vec::from_iter(counts), all.samples), (expected.to_vec(), 48));
    }
}
