//! Renders messages for Slack.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::super::config::{Slack, SlackAction};
use super::{HttpRequest, PayloadError, Renderer, Secret, non_empty_fields, truncate};

/// Maximum length of a title, in characters.
const TITLE_MAX: usize = 1024;

pub(super) fn render(slack: &Slack, render: &Renderer<'_>) -> Result<Vec<HttpRequest>, PayloadError> {
    let url = render.secret("api_url", &slack.api_url)?;
    let text = |field, template: &str| render.text(field, template);
    let mut message = non_empty_fields([
        ("channel", text("channel", &slack.channel)?),
        ("username", text("username", &slack.username)?),
        ("icon_emoji", text("icon_emoji", &slack.icon_emoji)?),
        ("icon_url", text("icon_url", &slack.icon_url)?),
        ("text", text("message_text", &slack.message_text)?),
    ]);
    if slack.link_names {
        message.insert("link_names", true.into());
    }
    message.insert("attachments", json!([attachment(slack, render)?]));
    let post = |url: Secret, message: &BTreeMap<&str, Value>| {
        Ok(HttpRequest::post(url, message)?.with_timeout(slack.timeout_ms))
    };
    // The receipt identifies the group's first message by channel and timestamp.
    let Some((channel, time)) = render.receipt.and_then(|receipt| receipt.split_once(' ')) else {
        return Ok(vec![post(url, &message)?]);
    };
    message.insert("channel", channel.into());
    let mut requests = Vec::new();
    if slack.update_message {
        let update_url = Secret::new(url.reveal().replace("chat.postMessage", "chat.update"));
        let mut update = message.clone();
        update.insert("ts", time.into());
        requests.push(post(update_url, &update)?);
    }
    if slack.post_updates_to_thread {
        message.insert("thread_ts", time.into());
        requests.push(post(url, &message)?);
    } else if !slack.update_message {
        requests.push(post(url, &message)?);
    }
    Ok(requests)
}

fn attachment(slack: &Slack, render: &Renderer<'_>) -> Result<Value, PayloadError> {
    let text = |field, template: &str| render.text(field, template);
    let mut attachment = non_empty_fields([
        ("title", truncate(text("title", &slack.title)?, TITLE_MAX)),
        ("title_link", text("title_link", &slack.title_link)?),
        ("pretext", text("pretext", &slack.pretext)?),
        ("image_url", text("image_url", &slack.image_url)?),
        ("thumb_url", text("thumb_url", &slack.thumb_url)?),
        ("color", text("color", &slack.color)?),
    ]);
    for (name, template) in [
        ("text", &slack.text),
        ("fallback", &slack.fallback),
        ("callback_id", &slack.callback_id),
        ("footer", &slack.footer),
    ] {
        attachment.insert(name, text(name, template)?.into());
    }
    let mut fields = Vec::new();
    for field in &slack.fields {
        let (title, value) = (text("fields", &field.title)?, text("fields", &field.value)?);
        fields.push(
            json!({"title": title, "value": value, "short": field.short.unwrap_or(slack.short_fields)}),
        );
    }
    if !fields.is_empty() {
        attachment.insert("fields", fields.into());
    }
    if !slack.actions.is_empty() {
        let actions: Result<Vec<Value>, _> = slack.actions.iter().map(|item| action(item, render)).collect();
        attachment.insert("actions", actions?.into());
    }
    let default = || ["fallback", "pretext", "text"].map(str::to_owned).to_vec();
    let markdown = if slack.mrkdwn_in.is_empty() { default() } else { slack.mrkdwn_in.clone() };
    attachment.insert("mrkdwn_in", markdown.into());
    Ok(json!(attachment))
}

fn action(action: &SlackAction, render: &Renderer<'_>) -> Result<Value, PayloadError> {
    let text = |template: &str| render.text("actions", template);
    let mut button = non_empty_fields([
        ("type", text(&action.kind)?),
        ("text", text(&action.text)?),
        ("url", text(&action.url)?),
        ("style", text(&action.style)?),
        ("name", text(&action.name)?),
        ("value", text(&action.value)?),
    ]);
    if let Some(confirm) = &action.confirm {
        let dialog = non_empty_fields([
            ("text", text(&confirm.text)?),
            ("title", text(&confirm.title)?),
            ("ok_text", text(&confirm.ok_text)?),
            ("dismiss_text", text(&confirm.dismiss_text)?),
        ]);
        button.insert("confirm", json!(dialog));
    }
    Ok(json!(button))
}
