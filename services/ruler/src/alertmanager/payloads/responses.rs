//! Classifies a receiver's HTTP response as success, retryable failure or permanent failure.

use saturn_model::TimestampMs;
use serde_json::Value;

use super::super::config::Channel;
use super::PayloadError;

/// Maximum number of characters of a response body that users see.
const EXCERPT_CHARS_MAX: usize = 200;
/// Pushover asks for this pause after a server error.
const PUSHOVER_RETRY_MS: i64 = 5_000;
/// WeChat's error codes for an invalid or expired token, and for a busy server or a rate limit.
const WECHAT_TOKEN_CODES: [i64; 2] = [40_014, 42_001];
const WECHAT_BUSY_CODES: [i64; 3] = [-1, 45_009, 45_033];
/// The errors of Slack's Web API that may pass.
const SLACK_TEMPORARY_ERRORS: [&str; 5] =
    ["ratelimited", "rate_limited", "internal_error", "fatal_error", "service_unavailable"];
/// Its errors for a message that can no longer be updated or replied to.
const SLACK_STALE_ERRORS: [&str; 4] =
    ["message_not_found", "edit_window_closed", "cant_update_message", "cannot_reply_to_message"];
/// A Teams connector responds with 200 even if it cannot deliver. The real status follows the second text.
const TEAMS_FAILURE: &str = "Webhook message delivery failed";
const TEAMS_STATUS: &str = "Microsoft Teams endpoint returned HTTP error ";

/// A receiver's HTTP response.
#[derive(Clone, Debug, Default)]
pub struct ReceiverResponse {
    /// The HTTP status.
    pub status: u16,
    /// The `Retry-After` header.
    pub retry_after: Option<String>,
    /// The beginning of the body.
    pub body: String,
}

/// A failed delivery attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendError {
    /// The message for logs and users.
    pub message: String,
    /// Whether a retry may succeed.
    pub is_retryable: bool,
    /// The minimum delay that the receiver requested.
    pub after_ms: Option<i64>,
}

impl SendError {
    /// An error that a retry would repeat.
    pub fn permanent(error: impl ToString) -> Self {
        Self { message: error.to_string(), is_retryable: false, after_ms: None }
    }

    /// An error that may pass.
    pub fn retryable(error: impl ToString) -> Self {
        Self { is_retryable: true, ..Self::permanent(error) }
    }
}

impl From<PayloadError> for SendError {
    fn from(error: PayloadError) -> Self {
        Self::permanent(error)
    }
}

impl ReceiverResponse {
    /// The body as JSON, or `null`.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    /// The status and the beginning of the body.
    pub fn summary(&self) -> String {
        match self.excerpt().as_str() {
            "" => format!("status code {}", self.status),
            excerpt => format!("status code {}: {excerpt}", self.status),
        }
    }

    fn excerpt(&self) -> String {
        // The XML errors of AWS begin with a long namespace.
        let start = self.body.find("<Code>").unwrap_or(0);
        let visible = self.body[start..].trim().chars().map(|c| if c.is_control() { ' ' } else { c });
        visible.take(EXCERPT_CHARS_MAX).collect()
    }

    /// Fails if the service has not accepted the request.
    pub fn check(&self, channel: &Channel, now: TimestampMs) -> Result<(), SendError> {
        if self.status / 100 == 2 {
            return self.check_body(channel, now);
        }
        let pause_min = matches!(channel, Channel::Pushover(_)).then_some(PUSHOVER_RETRY_MS);
        Err(SendError {
            message: format!("unexpected {}", self.summary()),
            is_retryable: self.status / 100 == 5 || self.is_rate_limited(channel),
            after_ms: self.retry_after_ms(now).max(pause_min),
        })
    }

    fn is_rate_limited(&self, channel: &Channel) -> bool {
        match channel {
            Channel::PagerDuty(pagerduty) if pagerduty.service_key.is_set() => {
                matches!(self.status, 403 | 429)
            }
            // Pushover's 429 means that the monthly quota is used up.
            Channel::Pushover(_) => false,
            Channel::Sns(_) => self.status == 429 || self.body.contains("Throttl"),
            _ => self.status == 429,
        }
    }

    fn retry_after_ms(&self, now: TimestampMs) -> Option<i64> {
        let seconds = match self.retry_after.as_deref().map(str::trim) {
            // Telegram and Discord put the delay in the body.
            None => ["/parameters/retry_after", "/retry_after"]
                .iter()
                .find_map(|path| self.json().pointer(path)?.as_f64())?,
            Some(text) => match jiff::fmt::rfc2822::parse(text) {
                Ok(time) => return Some((time.timestamp().as_millisecond() - now.0).max(0)),
                Err(_) => text.parse().ok()?,
            },
        };
        Some(((seconds * 1000.0) as i64).max(0))
    }

    /// Some services report errors in the body of a 2xx response.
    fn check_body(&self, channel: &Channel, now: TimestampMs) -> Result<(), SendError> {
        let json = self.json();
        let (name, is_ok) = match channel {
            Channel::Slack(_) => ("Slack", json["ok"] == true || self.body == "ok"),
            Channel::Telegram(_) => ("Telegram", json["ok"] == true || self.body == "ok"),
            Channel::RocketChat(_) => ("Rocket.Chat", json["success"] == true),
            Channel::WeChat(_) => ("WeChat", json.is_object() && json["errcode"].as_i64().unwrap_or(0) == 0),
            Channel::VictorOps(_) => ("VictorOps", json["result"] != "failure"),
            Channel::Pushover(_) => ("Pushover", json["status"] != 0),
            Channel::Teams(_) | Channel::TeamsV2(_) => {
                ("Teams", !self.body.contains(TEAMS_FAILURE) && !self.body.contains(TEAMS_STATUS))
            }
            _ => return Ok(()),
        };
        if is_ok {
            return Ok(());
        }
        let reason = ["error", "description", "errmsg", "message"].iter().find_map(|key| json[key].as_str());
        let reason =
            reason.map_or_else(|| self.excerpt(), |reason| reason.chars().take(EXCERPT_CHARS_MAX).collect());
        Err(SendError {
            message: format!("error response from {name}: {reason}"),
            is_retryable: self.is_temporary_body_error(channel, &json),
            after_ms: self.retry_after_ms(now),
        })
    }

    /// Whether the error in the body of a 2xx response is throttling, or a fault of the service.
    fn is_temporary_body_error(&self, channel: &Channel, json: &Value) -> bool {
        let is_temporary = |status: u64| matches!(status, 429 | 500..600);
        match channel {
            Channel::Teams(_) | Channel::TeamsV2(_) => self.teams_status().is_none_or(is_temporary),
            Channel::Slack(_) => SLACK_TEMPORARY_ERRORS.iter().any(|error| json["error"] == *error),
            Channel::Telegram(_) => json["error_code"].as_u64().is_some_and(is_temporary),
            Channel::RocketChat(_) => self.body.contains("error-too-many-requests"),
            Channel::WeChat(_) => {
                WECHAT_BUSY_CODES.iter().any(|code| json["errcode"] == *code) || self.rejects_wechat_token()
            }
            _ => false,
        }
    }

    fn teams_status(&self) -> Option<u64> {
        let (_, rest) = self.body.split_once(TEAMS_STATUS)?;
        rest.get(..3)?.parse().ok()
    }

    /// Whether WeChat asks for a new access token.
    pub fn rejects_wechat_token(&self) -> bool {
        self.json()["errcode"].as_i64().is_some_and(|code| WECHAT_TOKEN_CODES.contains(&code))
    }

    /// Whether the message of an earlier [receipt](Self::receipt) is gone or closed, so that a new one is needed.
    pub fn rejects_receipt(&self, channel: &Channel) -> bool {
        matches!(channel, Channel::Slack(_))
            && self.json()["error"].as_str().is_some_and(|error| SLACK_STALE_ERRORS.contains(&error))
    }

    /// The channel and timestamp of a Slack message, if later notifications update it or reply to it.
    pub fn receipt(&self, channel: &Channel) -> Option<String> {
        let is_needed =
            matches!(channel, Channel::Slack(slack) if slack.update_message || slack.post_updates_to_thread);
        let json = is_needed.then(|| self.json())?;
        Some(format!("{} {}", json["channel"].as_str()?, json["ts"].as_str()?))
    }
}
