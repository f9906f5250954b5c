//! Renders messages for Slack.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::super::config::{Slack, SlackAction};
use super::{Body, HttpRequest, Limit, Markup, PayloadError, Renderer, Secret, non_empty_fields, truncate};

/// Maximum length of a title, in characters.
const TITLE_MAX: usize = 1024;
/// Slack cuts longer texts without an error.
const TEXT_LIMIT: Limit = Limit::Characters(7_500);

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
    let post = |url: Secret, message: &BTreeMap<&str, Value>| {
        HttpRequest::post(url, message).map(|request| request.with_timeout(slack.timeout_ms))
    };
    // The receipt identifies the group's first message by channel and timestamp.
    let first = render.receipt.and_then(|receipt| receipt.split_once(' '));
    message.extend(first.map(|(channel, _)| ("channel", channel.into())));
    let body = Body {
        field: "text",
        template: &slack.text,
        title: &slack.title,
        markup: Markup::Slack,
        limit: TEXT_LIMIT,
    };
    let (mut attachment, mut requests) = (attachment(slack, render)?, Vec::new());
    for (index, text) in render.parts(&body)?.into_iter().enumerate() {
        attachment["text"] = text.into();
        message.insert("attachments", json!([attachment]));
        let updated = first.filter(|_| slack.update_message && index == 0);
        if let Some((_, time)) = updated {
            let mut update = message.clone();
            update.insert("ts", time.into());
            requests
                .push(post(Secret::new(url.reveal().replace("chat.postMessage", "chat.update")), &update)?);
        }
        if updated.is_none() || slack.post_updates_to_thread {
            let thread = first.filter(|_| slack.update_message || slack.post_updates_to_thread);
            message.extend(thread.map(|(_, time)| ("thread_ts", time.into())));
            requests.push(post(url.clone(), &message)?);
        }
        // The text outside the attachment often mentions people, so only the first part has it.
        message.remove("text");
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
    for (name, template) in
        [("fallback", &slack.fallback), ("callback_id", &slack.callback_id), ("footer", &slack.footer)]
    {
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
