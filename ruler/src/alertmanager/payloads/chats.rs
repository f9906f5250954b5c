//! Renders messages for Microsoft Teams, Telegram and Discord.

use serde_json::json;

use super::super::config::{Discord, Teams, TeamsV2, Telegram};
use super::{HttpRequest, PayloadError, Render, Secret, present, shorten};
use crate::template::AlertStatus;

/// Maximum length of a Telegram message, in characters.
const TELEGRAM_MAX: usize = 4096;
/// Maximum lengths of Discord's content, title and description, in characters.
const DISCORD_MAX: [usize; 3] = [2000, 256, 4096];

/// Returns `firing` if any alert is firing, and `resolved` otherwise.
fn by_status<T>(render: &Render<'_>, firing: T, resolved: T) -> T {
    if render.data.status() == AlertStatus::Firing { firing } else { resolved }
}

pub(super) fn teams(teams: &Teams, render: &Render<'_>) -> Result<HttpRequest, PayloadError> {
    let card = json!({
        "@context": "http://schema.org/extensions",
        "@type": "MessageCard",
        "title": render.text("title", &teams.title)?,
        "summary": render.text("summary", &teams.summary)?,
        "text": render.text("text", &teams.text)?,
        "themeColor": by_status(render, "8C1A1A", "2DC72D"),
    });
    HttpRequest::post(render.secret("webhook_url", &teams.webhook_url)?, &card)
}

pub(super) fn teams_v2(teams: &TeamsV2, render: &Render<'_>) -> Result<HttpRequest, PayloadError> {
    let title = json!({
        "type": "TextBlock",
        "text": render.text("title", &teams.title)?,
        "weight": "Bolder",
        "size": "Medium",
        "wrap": true,
        "style": "heading",
        "color": by_status(render, "Attention", "Good"),
    });
    let text = json!({"type": "TextBlock", "text": render.text("text", &teams.text)?, "wrap": true});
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
    HttpRequest::post(render.secret("webhook_url", &teams.webhook_url)?, &message)
}

pub(super) fn telegram(telegram: &Telegram, render: &Render<'_>) -> Result<HttpRequest, PayloadError> {
    let text = match telegram.parse_mode.as_str() {
        "HTML" => render.html("message", &telegram.message)?,
        _ => render.text("message", &telegram.message)?,
    };
    let mut message = present([("parse_mode", telegram.parse_mode.clone())]);
    message.insert("chat_id", telegram.chat_id.to_string().into());
    message.insert("text", shorten(text, TELEGRAM_MAX).into());
    message.insert("disable_web_page_preview", true.into());
    if telegram.disable_notifications {
        message.insert("disable_notification", true.into());
    }
    if telegram.message_thread_id != 0 {
        message.insert("message_thread_id", telegram.message_thread_id.into());
    }
    let token = render.secret("bot_token", &telegram.bot_token)?;
    let url = format!("{}/bot{}/sendMessage", telegram.api_url.trim_end_matches('/'), token.reveal());
    Ok(HttpRequest::post(Secret::new(url), &message)?.with_timeout(telegram.timeout_ms))
}

pub(super) fn discord(discord: &Discord, render: &Render<'_>) -> Result<HttpRequest, PayloadError> {
    let [content_max, title_max, description_max] = DISCORD_MAX;
    let mut message =
        present([("username", discord.username.clone()), ("avatar_url", discord.avatar_url.clone())]);
    message.insert("content", shorten(render.text("content", &discord.content)?, content_max).into());
    let embed = json!({
        "title": shorten(render.text("title", &discord.title)?, title_max),
        "description": shorten(render.text("message", &discord.message)?, description_max),
        "color": by_status(render, 0x0099_2D22, 0x002E_CC71),
    });
    message.insert("embeds", json!([embed]));
    HttpRequest::post(render.secret("webhook_url", &discord.webhook_url)?, &message)
}
