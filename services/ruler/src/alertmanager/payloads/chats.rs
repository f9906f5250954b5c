//! Renders messages for Microsoft Teams, Telegram and Discord.

use serde_json::json;

use super::super::config::{Discord, Teams, TeamsV2, Telegram};
use super::{Body, HttpRequest, Limit, Markup, PayloadError, Renderer, Secret, non_empty_fields, truncate};
use crate::template::AlertStatus;

/// Teams accepts about 28 KB for the whole encoded message.
const TEAMS_LIMIT: Limit = Limit::Bytes(16_000);
/// Maximum length of a Teams title or summary, in characters.
const TEAMS_TITLE_MAX: usize = 500;
const TELEGRAM_LIMIT: Limit = Limit::Characters(4096);
const DISCORD_LIMIT: Limit = Limit::Characters(4096);
const DISCORD_CONTENT_LIMIT: Limit = Limit::Characters(2000);
/// Maximum length of a Discord title, in characters.
const DISCORD_TITLE_MAX: usize = 256;

/// Returns `firing` if any alert is firing, and `resolved` otherwise.
fn by_status<T>(renderer: &Renderer<'_>, firing: T, resolved: T) -> T {
    if renderer.data.status() == AlertStatus::Firing { firing } else { resolved }
}

fn teams_body<'a>(title: &'a str, template: &'a str) -> Body<'a> {
    Body { field: "text", template, title, markup: Markup::Markdown, limit: TEAMS_LIMIT }
}

pub(super) fn teams(teams: &Teams, renderer: &Renderer<'_>) -> Result<Vec<HttpRequest>, PayloadError> {
    let mut card = json!({
        "@context": "http://schema.org/extensions",
        "@type": "MessageCard",
        "title": truncate(renderer.text("title", &teams.title)?, TEAMS_TITLE_MAX),
        "summary": truncate(renderer.text("summary", &teams.summary)?, TEAMS_TITLE_MAX),
        "themeColor": by_status(renderer, "8C1A1A", "2DC72D"),
    });
    let url = renderer.secret("webhook_url", &teams.webhook_url)?;
    let post = |text: String| {
        card["text"] = text.into();
        HttpRequest::post(url.clone(), &card)
    };
    renderer.parts(&teams_body(&teams.title, &teams.text))?.into_iter().map(post).collect()
}

pub(super) fn teams_v2(teams: &TeamsV2, renderer: &Renderer<'_>) -> Result<Vec<HttpRequest>, PayloadError> {
    let title = json!({
        "type": "TextBlock",
        "text": truncate(renderer.text("title", &teams.title)?, TEAMS_TITLE_MAX),
        "weight": "Bolder",
        "size": "Medium",
        "wrap": true,
        "style": "heading",
        "color": by_status(renderer, "Attention", "Good"),
    });
    let text = json!({"type": "TextBlock", "wrap": true});
    let mut message = json!({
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
    let url = renderer.secret("webhook_url", &teams.webhook_url)?;
    let post = |text: String| {
        message["attachments"][0]["content"]["body"][1]["text"] = text.into();
        HttpRequest::post(url.clone(), &message)
    };
    renderer.parts(&teams_body(&teams.title, &teams.text))?.into_iter().map(post).collect()
}

pub(super) fn telegram(
    telegram: &Telegram,
    renderer: &Renderer<'_>,
) -> Result<Vec<HttpRequest>, PayloadError> {
    let markup = match telegram.parse_mode.as_str() {
        "HTML" => Markup::Html,
        "Markdown" => Markup::TelegramMarkdown,
        "MarkdownV2" => Markup::TelegramMarkdownV2,
        _ => Markup::Plain,
    };
    let mut message = non_empty_fields([("parse_mode", telegram.parse_mode.clone())]);
    message.insert("chat_id", telegram.chat_id.to_string().into());
    message.insert("disable_web_page_preview", true.into());
    if telegram.disable_notifications {
        message.insert("disable_notification", true.into());
    }
    if telegram.message_thread_id != 0 {
        message.insert("message_thread_id", telegram.message_thread_id.into());
    }
    let token = renderer.secret("bot_token", &telegram.bot_token)?;
    let url = format!("{}/bot{}/sendMessage", telegram.api_url.trim_end_matches('/'), token.reveal());
    let body =
        Body { field: "message", template: &telegram.message, title: "", markup, limit: TELEGRAM_LIMIT };
    let post = |text: String| {
        message.insert("text", text.into());
        Ok(HttpRequest::post(Secret::new(&url), &message)?.with_timeout(telegram.timeout_ms))
    };
    renderer.parts(&body)?.into_iter().map(post).collect()
}

pub(super) fn discord(discord: &Discord, renderer: &Renderer<'_>) -> Result<Vec<HttpRequest>, PayloadError> {
    let url = renderer.secret("webhook_url", &discord.webhook_url)?;
    let mut message = non_empty_fields([
        ("username", discord.username.clone()),
        ("avatar_url", discord.avatar_url.clone()),
    ]);
    let mut content = renderer.fitted("content", &discord.content, DISCORD_CONTENT_LIMIT)?;
    let title = truncate(renderer.text("title", &discord.title)?, DISCORD_TITLE_MAX);
    let color = by_status(renderer, 0x0099_2D22, 0x002E_CC71);
    let body = Body {
        field: "message",
        template: &discord.message,
        title: &discord.title,
        markup: Markup::Markdown,
        limit: DISCORD_LIMIT,
    };
    let post = |text: String| {
        // The content often mentions people, so only the first part has it.
        message.insert("content", std::mem::take(&mut content).into());
        message.insert("embeds", json!([{"title": title, "description": text, "color": color}]));
        HttpRequest::post(url.clone(), &message)
    };
    renderer.parts(&body)?.into_iter().map(post).collect()
}
