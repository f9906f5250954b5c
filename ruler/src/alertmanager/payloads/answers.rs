//! Classifies a receiver's HTTP response as success, retryable failure or permanent failure.

use jiff::Timestamp;
use saturn_model::TimestampMs;
use serde_json::Value;

use super::super::config::{Channel, Integration};
use super::super::notifier::Outcome;

/// Maximum number of characters of a response body to quote in an error.
const SHOWN_MAX: usize = 200;

/// A receiver's HTTP response.
#[derive(Clone, Copy, Debug, Default)]
pub struct Answer<'a> {
    /// The HTTP status.
    pub status: u16,
    /// The `Retry-After` header.
    pub retry_after: Option<&'a str>,
    /// The beginning of the body.
    pub body: &'a str,
}

/// The result of classifying a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The outcome to report to the notifier.
    pub outcome: Outcome,
    /// The error message for logs and users, if the attempt failed.
    pub error: Option<String>,
}

/// Classifies a receiver's response. If there is no response at all, the caller should report
/// [`DeliveryOutcome::Retry`].
pub fn judge(integration: &Integration, answer: Answer<'_>, now: TimestampMs) -> Verdict {
    let shown: String = answer.body.trim().chars().take(SHOWN_MAX).collect();
    if answer.status / 100 == 2 {
        return match refusal(&integration.channel, answer.body) {
            Some(reason) => Verdict { outcome: Outcome::Failed, error: Some(reason) },
            None => Verdict {
                outcome: Outcome::Delivered { receipt: receipt(integration, answer.body) },
                error: None,
            },
        };
    }
    let error = match shown.as_str() {
        "" => format!("unexpected status code {}", answer.status),
        _ => format!("unexpected status code {}: {shown}", answer.status),
    };
    let outcome = if answer.status / 100 == 5 || may_come_later(&integration.channel, answer.status) {
        Outcome::Retry { after_ms: retry_after_ms(answer, now) }
    } else {
        Outcome::Failed
    };
    Verdict { outcome, error: Some(error) }
}

/// Whether this status means rate limiting for this type of receiver.
fn may_come_later(channel: &Channel, status: u16) -> bool {
    match channel {
        Channel::PagerDuty(pagerduty) if pagerduty.service_key.is_set() => status == 403,
        Channel::Webhook(_) | Channel::Email(_) | Channel::Other(_) => false,
        _ => status == 429,
    }
}

fn retry_after_ms(answer: Answer<'_>, now: TimestampMs) -> Option<i64> {
    // Telegram puts the delay in the body.
    let in_body = || serde_json::from_str::<Value>(answer.body).ok()?["parameters"]["retry_after"].as_i64();
    let Some(text) = answer.retry_after.map(str::trim) else {
        return in_body().map(|seconds| seconds.saturating_mul(1000).max(0));
    };
    if let Ok(seconds) = text.parse::<i64>() {
        return Some(seconds.saturating_mul(1000).max(0));
    }
    let time: Timestamp = jiff::fmt::rfc2822::parse(text).ok()?.timestamp();
    Some((time.as_millisecond() - now.0).max(0))
}

/// Extracts the error from the body of a 2xx response. Slack and Telegram report errors this way.
fn refusal(channel: &Channel, body: &str) -> Option<String> {
    let name = match channel {
        Channel::Slack(_) => "Slack",
        Channel::Telegram(_) => "Telegram",
        _ => return None,
    };
    match serde_json::from_str::<Value>(body) {
        Ok(answer) if answer["ok"] == true => None,
        Ok(answer) => {
            let reason =
                answer["error"].as_str().or(answer["description"].as_str()).unwrap_or("no reason given");
            Some(format!("error response from {name}: {reason}"))
        }
        Err(_) if body == "ok" => None,
        Err(_) => {
            let shown: String = body.chars().take(SHOWN_MAX).collect();
            Some(format!("received an error response from {name}: {shown}"))
        }
    }
}

/// Extracts the channel and timestamp of a Slack message, if later notifications update it or reply to it.
fn receipt(integration: &Integration, body: &str) -> Option<String> {
    let Channel::Slack(slack) = &integration.channel else {
        return None;
    };
    let answer: Value = serde_json::from_str(body).ok()?;
    let is_needed = slack.update_message || slack.post_updates_to_thread;
    is_needed.then(|| Some(format!("{} {}", answer["channel"].as_str()?, answer["ts"].as_str()?))).flatten()
}
