//! Records what limits and security checks have blocked on this node, for `saturnctl doctor` and alerts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use saturn_proto::report::BlockedReport;

/// How long a subject is reported after it was last blocked.
const KEPT_FOR: Duration = Duration::from_secs(24 * 3600);
/// Clients choose the subjects, so their number per setting and their length are limited.
const SUBJECTS_MAX: usize = 10;
const SUBJECT_CHARS_MAX: usize = 200;

/// The count and the last time, by subject.
type Subjects = BTreeMap<String, (u64, Instant)>;

/// The recently blocked subjects, by the setting that would allow them.
pub(crate) struct BlockedLog {
    by_setting: Mutex<BTreeMap<&'static str, Subjects>>,
    total: Family<[(&'static str, &'static str); 1], Counter>,
}

impl BlockedLog {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let log = Self { by_setting: Mutex::default(), total: Family::default() };
        let help =
            "Requests, rule evaluations and notifications that a limit or security check blocked, by setting";
        registry.register("saturn_blocked", help, log.total.clone());
        log
    }

    pub(crate) fn record(&self, setting: &'static str, subject: &str) {
        self.total.get_or_create(&[("setting", setting)]).inc();
        let mut by_setting = self.by_setting.lock();
        let subjects = by_setting.entry(setting).or_default();
        let subject = subject.chars().take(SUBJECT_CHARS_MAX).collect();
        let (count, last) = subjects.entry(subject).or_insert((0, Instant::now()));
        (*count, *last) = (*count + 1, Instant::now());
        let oldest = subjects.iter().min_by_key(|(_, (_, last))| *last).map(|(subject, _)| subject.clone());
        if let Some(oldest) = oldest.filter(|_| subjects.len() > SUBJECTS_MAX) {
            subjects.remove(&oldest);
        }
    }

    pub(crate) fn report(&self) -> Vec<BlockedReport> {
        let mut reports = Vec::new();
        for (setting, subjects) in self.by_setting.lock().iter_mut() {
            subjects.retain(|_, (_, last)| last.elapsed() < KEPT_FOR);
            reports.extend(subjects.iter().map(|(subject, (count, _))| BlockedReport {
                setting: (*setting).to_owned(),
                subject: subject.clone(),
                count: *count,
            }));
        }
        reports
    }
}
