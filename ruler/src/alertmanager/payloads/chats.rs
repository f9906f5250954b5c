//! Renders messages for Microsoft Teams, Telegram and Discord.

use serde_json::json;

use super::super::config::{Discord, Teams, TeamsV2, Telegram};
use super::{HttpRequest, PayloadError, Renderer, Secret, non_empty_fields, truncate};
use crate::template::AlertStatus;

/// Maximum length of a Telegram message, in characters.
const TELEGRAM_MAX: usize = 4096;
/// Maximum lengths of Discord's content, title and description, in characters.
const DISCORD_MAX: [usize; 3] = [2000, 256, 4096];

/// Returns `firing` if any alert is firing, and `resolved` otherwise.
fn by_status<T>(renderer: &Renderer<'_>, firing: T, resolved: T) -> T {
    if renderer.data.status() == AlertStatus::Firing { firing } else { resolved }
}

pub(super) fn teams(teams: &Teams, renderer: &Renderer<'_>) -> Result<HttpRequest, PayloadError> {
    let card = json!({
        "@context": "http://schema.org/extensions",
        "@type": "MessageCard",
        "title": renderer.text("title", &teams.title)?,
        "summary": renderer.text("summary", &teams.summary)?,
        "text": renderer.text("text", &teams.text)?,
        "themeColor": by_status(renderer, "8C1A1A", "2DC72D"),
    });
    HttpRequest::post(renderer.secret("webhook_url", &teams.webhook_url)?, &card)
}

pub(super) fn teams_v2(teams: &TeamsV2, renderer: &Renderer<'_>) -> Result<HttpRequest, PayloadError> {
    let title = json!({
        "type": "TextBlock",
        "text": renderer.text("title", &teams.title)?,
        "weight": "Bolder",
        "size": "Medium",
        "wrap": true,
        "style": "heading",
        "color": by_status(renderer, "Attention", "Good"),
    });
    let text = json!({"type": "TextBlock", "text": renderer.text("text", &teams.text)?, "wrap": true});
    let message = json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "body": [title, text],
                "msteams": {"width": "full"},
            },
        }],
    });
    HttpRequest::post(renderer.secret("webhook_url", &teams.webhook_url)?, &message)
}

pub(super) fn telegram(telegram: &Telegram, renderer: &Renderer<'_>) -> Result<HttpRequest, PayloadError> {
    let text = match telegram.parse_mode.as_str() {
        "HTML" => renderer.html("message", &telegram.message)?,
        _ => renderer.text("message", &telegram.message)?,
    };
    let mut message = non_empty_fields([("parse_mode", telegram.parse_mode.clone())]);
    message.insert("chat_id", telegram.chat_id.to_string().into());
    message.insert("text", truncate(text, TELEGRAM_MAX).into());
    message.insert("disable_web_page_preview", true.into());
    if telegram.disable_notifications {
        message.insert("disable_notification", true.into());
    }
    if telegram.message_thread_id != 0 {
        message.insert("message_thread_id", telegram.message_thread_id.into());
    }
    let token = renderer.secret("bot_token", &telegram.bot_token)?;
    let url = format!("{}/bot{}/sendMessage", telegram.api_url.trim_end_matches('/'), token.reveal());
    Ok(HttpRequest::post(Secret::new(url), &message)?.with_timeout(telegram.timeout_ms))
}

pub(super) fn discord(discord: &Discord, renderer: &Renderer<'_>) -> Result<HttpRequest, PayloadError> {
    let [content_max, title_max, description_max] = DISCORD_MAX;
    let mut message = non_empty_fields([
        ("username", discord.username.clone()),
        ("avatar_url", discord.avatar_url.clone()),
    ]);
    message.insert("content", truncate(renderer.text("content", &discord.content)?, content_max).into());
    let embed = json!({
        "title": truncate(renderer.text("title", &discord.title)?, title_max),
        "description": truncate(renderer.text("message", &discord.message)?, description_max),
        "color": by_status(renderer, 0x0099_2D22, 0x002E_CC71),
    });
    message.insert("embeds", json!([embed]));
    HttpRequest::post(renderer.secret("webhook_url", &discord.webhook_url)?, &message)
}
