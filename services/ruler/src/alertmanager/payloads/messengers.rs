//! Renders messages for Pushover, Webex and WeChat.

use serde_json::json;

use super::super::config::{Pushover, WeChat, Webex};
use super::{
    Body, HttpRequest, Limit, Markup, NotificationPayload, PayloadError, Renderer, Secret, encode_form,
    join_url, truncate,
};

const PUSHOVER_URL: &str = "https://api.pushover.net/1/messages.json";
const PUSHOVER_LIMIT: Limit = Limit::Characters(1024);
/// Maximum lengths of Pushover's other fields, in characters.
const PUSHOVER_FIELDS_MAX: [(&str, usize); 3] = [("title", 250), ("url", 512), ("url_title", 100)];
const WEBEX_LIMIT: Limit = Limit::Bytes(7439);
const WECHAT_LIMIT: Limit = Limit::Bytes(2048);

pub(super) fn pushover(
    pushover: &Pushover,
    renderer: &Renderer<'_>,
) -> Result<Vec<HttpRequest>, PayloadError> {
    let mut form = renderer.fields(&pushover.fields)?;
    for (name, max) in PUSHOVER_FIELDS_MAX {
        form.entry(name).and_modify(|text| *text = truncate(std::mem::take(text), max));
    }
    form.insert("token", renderer.secret("token", &pushover.token)?.reveal().to_owned());
    form.insert("user", renderer.secret("user_key", &pushover.user_key)?.reveal().to_owned());
    let numbers = [
        ("retry", pushover.retry_seconds),
        ("expire", pushover.expire_seconds),
        ("ttl", pushover.ttl_seconds),
        ("html", pushover.html.into()),
        ("monospace", pushover.monospace.into()),
    ];
    form.extend(
        numbers
            .into_iter()
            .filter(|(_, number)| *number > 0)
            .map(|(name, number)| (name, number.to_string())),
    );
    let (title, markup) =
        (pushover.fields.get("title"), if pushover.html { Markup::Html } else { Markup::Plain });
    let mut requests = Vec::new();
    for text in renderer.parts(&Body {
        field: "message",
        template: &pushover.message,
        title,
        markup,
        limit: PUSHOVER_LIMIT,
    })? {
        // Pushover rejects an empty message.
        form.insert(
            "message",
            Some(text.trim()).filter(|text| !text.is_empty()).unwrap_or("(no details)").to_owned(),
        );
        requests.push(HttpRequest::form(Secret::new(PUSHOVER_URL), &form)?);
        // Only the first part rings.
        form.insert("priority", "-2".to_owned());
    }
    Ok(requests)
}

pub(super) fn webex(webex: &Webex, renderer: &Renderer<'_>) -> Result<Vec<HttpRequest>, PayloadError> {
    let room = renderer.destination("room_id", &webex.room_id)?;
    let body = Body {
        field: "message",
        template: &webex.message,
        title: "",
        markup: Markup::Markdown,
        limit: WEBEX_LIMIT,
    };
    let post =
        |text| HttpRequest::post(Secret::new(&webex.api_url), &json!({"roomId": room, "markdown": text}));
    renderer.parts(&body)?.into_iter().map(post).collect()
}

pub(super) fn wechat(wechat: &WeChat, renderer: &Renderer<'_>) -> Result<NotificationPayload, PayloadError> {
    let (corp_id, secret) =
        (renderer.text("corp_id", &wechat.corp_id)?, renderer.secret("api_secret", &wechat.api_secret)?);
    let query = encode_form([("corpid", corp_id.as_str()), ("corpsecret", secret.reveal())]);
    let token = HttpRequest::get(Secret::new(join_url(&wechat.api_url, &format!("gettoken?{query}"))));
    let (kind, markup) =
        if wechat.is_markdown { ("markdown", Markup::Markdown) } else { ("text", Markup::Plain) };
    let mut message =
        json!({"msgtype": kind, "safe": "0", "text": {"content": ""}, "markdown": {"content": ""}});
    for (key, text) in renderer.fields(&wechat.recipients)? {
        message[key.replace('_', "")] = text.into();
    }
    let mut messages = Vec::new();
    for text in renderer.parts(&Body {
        field: "message",
        template: &wechat.message,
        title: "",
        markup,
        limit: WECHAT_LIMIT,
    })? {
        message[kind]["content"] = text.into();
        messages.push(HttpRequest::post(Secret::new(join_url(&wechat.api_url, "message/send")), &message)?);
    }
    Ok(NotificationPayload::WeChat { token, messages })
}
