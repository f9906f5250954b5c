//! Renders messages for Mattermost and Rocket.Chat.

use serde_json::{Value, json};

use super::super::config::{Attachment, Mattermost, RocketChat};
use super::{Body, HttpRequest, Limit, Markup, PayloadError, Renderer, Secret, join_url, truncate};

const MATTERMOST_LIMIT: Limit = Limit::Characters(16_383);
/// The default of Rocket.Chat's setting `Message_MaxAllowedSize`.
const ROCKET_CHAT_LIMIT: Limit = Limit::Characters(5_000);
/// Maximum length of a title, in characters.
const TITLE_MAX: usize = 1024;

pub(super) fn mattermost(
    mattermost: &Mattermost,
    renderer: &Renderer<'_>,
) -> Result<Vec<HttpRequest>, PayloadError> {
    let url = renderer.secret("webhook_url", &mattermost.webhook_url)?;
    let mut message = json!(renderer.fields(&mattermost.fields)?);
    if !mattermost.card.is_empty() {
        message["props"] = json!({"card": renderer.text("card", &mattermost.card)?});
    }
    if !mattermost.priority.is_empty() {
        message["priority"] =
            priority(mattermost, &renderer.text("priority", &mattermost.priority)?.to_lowercase());
    }
    let own = mattermost
        .attachments
        .iter()
        .map(|own| attachment(own, &renderer.text("text", &own.text)?, renderer));
    let mut own = own.collect::<Result<Vec<_>, _>>()?;
    let mut requests = Vec::new();
    for text in parts(&mattermost.main, MATTERMOST_LIMIT, renderer)? {
        if mattermost.attachments.is_empty() {
            message["attachments"] = json!([attachment(&mattermost.main, &text, renderer)?]);
        } else {
            message["attachments"] = std::mem::take(&mut own).into();
            set_unless_empty(&mut message, "text", &text);
        }
        requests.push(HttpRequest::post(url.clone(), &message)?);
    }
    Ok(requests)
}

/// Mattermost rejects the options that a priority does not allow.
fn priority(mattermost: &Mattermost, name: &str) -> Value {
    let is_raised = ["important", "urgent"].contains(&name);
    let mut priority = json!({"priority": if is_raised { name } else { "standard" }});
    if mattermost.requested_ack && is_raised {
        priority["requested_ack"] = true.into();
    }
    if mattermost.persistent_notifications && name == "urgent" {
        priority["persistent_notifications"] = true.into();
    }
    priority
}

pub(super) fn rocket_chat(
    rocket: &RocketChat,
    renderer: &Renderer<'_>,
) -> Result<Vec<HttpRequest>, PayloadError> {
    let url = Secret::new(join_url(&rocket.api_url, "api/v1/chat.postMessage"));
    let mut message = json!(renderer.fields(&rocket.fields)?);
    set_unless_empty(&mut message, "avatar", &renderer.text("icon_url", &rocket.icon_url)?);
    let mut buttons = Vec::new();
    for action in &rocket.actions {
        let mut button = json!({"type": "button", "is_webview": false, "msg_in_chat_window": false});
        renderer.fields(action)?.into_iter().for_each(|(name, text)| button[name] = text.into());
        buttons.push(button);
    }
    let mut requests = Vec::new();
    for text in parts(&rocket.attachment, ROCKET_CHAT_LIMIT, renderer)? {
        message["attachments"] = json!([attachment(&rocket.attachment, &text, renderer)?]);
        if !buttons.is_empty() {
            message["attachments"][0]["actions"] = json!(buttons);
        }
        let request = HttpRequest::post(url.clone(), &message)?;
        requests.push(
            request
                .with_header("X-User-Id", rocket.token_id.value.reveal())
                .with_header("X-Auth-Token", rocket.token.value.reveal()),
        );
    }
    Ok(requests)
}

fn parts(
    attachment: &Attachment,
    limit: Limit,
    renderer: &Renderer<'_>,
) -> Result<Vec<String>, PayloadError> {
    let title = attachment.properties.get("title");
    renderer.parts(&Body {
        field: "text",
        template: &attachment.text,
        title,
        markup: Markup::Markdown,
        limit,
    })
}

fn attachment(attachment: &Attachment, text: &str, renderer: &Renderer<'_>) -> Result<Value, PayloadError> {
    let mut properties = renderer.fields(&attachment.properties)?;
    properties.entry("title").and_modify(|title| *title = truncate(std::mem::take(title), TITLE_MAX));
    let (mut rendered, mut cells) = (json!(properties), Vec::new());
    set_unless_empty(&mut rendered, "text", text);
    for field in &attachment.fields {
        let mut cell = json!({"title": renderer.text("fields", &field.title)?, "value": renderer.text("fields", &field.value)?});
        field.short.into_iter().for_each(|short| cell["short"] = short.into());
        cells.push(cell);
    }
    if !cells.is_empty() {
        rendered["fields"] = cells.into();
    }
    Ok(rendered)
}

fn set_unless_empty(object: &mut Value, name: &str, text: &str) {
    if !text.is_empty() {
        object[name] = text.into();
    }
}
