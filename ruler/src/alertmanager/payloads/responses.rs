//! Classifies a receiver's HTTP response as success, retryable failure or permanent failure.

use jiff::Timestamp;
use saturn_model::TimestampMs;
use serde_json::Value;

use super::super::config::{Channel, Integration};
use super::super::notifier::DeliveryOutcome;

/// Maximum number of characters of a response body to quote in an error.
const EXCERPT_CHARS_MAX: usize = 200;

/// A receiver's HTTP response.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReceiverResponse<'a> {
    /// The HTTP status.
    pub status: u16,
    /// The `Retry-After` header.
    pub retry_after: Option<&'a str>,
    /// The beginning of the body.
    pub body: &'a str,
}

/// The result of classifying a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResponseVerdict {
    /// The outcome to report to the notifier.
    pub outcome: DeliveryOutcome,
    /// The error message for logs and users, if the attempt failed.
    pub error: Option<String>,
}

/// Classifies a receiver's response. If there is no response at all, the caller should report
/// [`DeliveryOutcome::Retry`].
pub fn classify_response(
    integration: &Integration,
    response: ReceiverResponse<'_>,
    now: TimestampMs,
) -> ResponseVerdict {
    let excerpt: String = response.body.trim().chars().take(EXCERPT_CHARS_MAX).collect();
    if response.status / 100 == 2 {
        return match error_in_body(&integration.channel, response.body) {
            Some(reason) => ResponseVerdict { outcome: DeliveryOutcome::Failed, error: Some(reason) },
            None => ResponseVerdict {
                outcome: DeliveryOutcome::Delivered { receipt: receipt(integration, response.body) },
                error: None,
            },
        };
    }
    let error = match excerpt.as_str() {
        "" => format!("unexpected status code {}", response.status),
        _ => format!("unexpected status code {}: {excerpt}", response.status),
    };
    let outcome = if response.status / 100 == 5 || is_rate_limited(&integration.channel, response.status) {
        DeliveryOutcome::Retry { after_ms: retry_after_ms(response, now) }
    } else {
        DeliveryOutcome::Failed
    };
    ResponseVerdict { outcome, error: Some(error) }
}

/// Whether this status means rate limiting for this type of receiver.
fn is_rate_limited(channel: &Channel, status: u16) -> bool {
    match channel {
        Channel::PagerDuty(pagerduty) if pagerduty.service_key.is_set() => status == 403,
        Channel::Webhook(_) | Channel::Email(_) | Channel::Unsupported(_) => false,
        _ => status == 429,
    }
}

fn retry_after_ms(response: ReceiverResponse<'_>, now: TimestampMs) -> Option<i64> {
    // Telegram puts the delay in the body.
    let in_body = || serde_json::from_str::<Value>(response.body).ok()?["parameters"]["retry_after"].as_i64();
    let Some(text) = response.retry_after.map(str::trim) else {
        return in_body().map(|seconds| seconds.saturating_mul(1000).max(0));
    };
    if let Ok(seconds) = text.parse::<i64>() {
        return Some(seconds.saturating_mul(1000).max(0));
    }
    let time: Timestamp = jiff::fmt::rfc2822::parse(text).ok()?.timestamp();
    Some((time.as_millisecond() - now.0).max(0))
}

/// Extracts the error from the body of a 2xx response. Slack and Telegram report errors this way.
fn error_in_body(channel: &Channel, body: &str) -> Option<String> {
    let name = match channel {
        Channel::Slack(_) => "Slack",
        Channel::Telegram(_) => "Telegram",
        _ => return None,
    };
    match serde_json::from_str::<Value>(body) {
        Ok(response) if response["ok"] == true => None,
        Ok(response) => {
            let reason =
                response["error"].as_str().or(response["description"].as_str()).unwrap_or("no reason given");
            Some(format!("error response from {name}: {reason}"))
        }
        Err(_) if body == "ok" => None,
        Err(_) => {
            let excerpt: String = body.chars().take(EXCERPT_CHARS_MAX).collect();
            Some(format!("received an error response from {name}: {excerpt}"))
        }
    }
}

/// Extracts the channel and timestamp of a Slack message, if later notifications update it or reply to it.
fn receipt(integration: &Integration, body: &str) -> Option<String> {
    let Channel::Slack(slack) = &integration.channel else {
        return None;
    };
    let response: Value = serde_json::from_str(body).ok()?;
    let is_needed = slack.update_message || slack.post_updates_to_thread;
    is_needed
        .then(|| Some(format!("{} {}", response["channel"].as_str()?, response["ts"].as_str()?)))
        .flatten()
}
