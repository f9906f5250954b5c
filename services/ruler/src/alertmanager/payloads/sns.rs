//! Renders `Publish` requests for Amazon SNS.

use std::collections::BTreeMap;

use super::super::config::Sns;
use super::{Body, HttpRequest, Limit, Markup, NotificationPayload, PayloadError, Renderer, Secret};

/// Maximum size of a message with its attributes, in bytes.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
const SMS_LIMIT: Limit = Limit::Characters(1600);
/// A subject must have fewer than 100 characters, and no line break.
const SUBJECT_MAX: usize = 99;

pub(super) fn render(sns: &Sns, renderer: &Renderer<'_>) -> Result<NotificationPayload, PayloadError> {
    let (parameter, destination) = match (sns.topic_arn.as_str(), sns.target_arn.as_str()) {
        ("", "") => ("PhoneNumber", renderer.destination("phone_number", &sns.phone_number)?),
        ("", target) => ("TargetArn", renderer.destination("target_arn", target)?),
        (topic, _) => ("TopicArn", renderer.destination("topic_arn", topic)?),
    };
    let mut identity = sns.sigv4.clone();
    if identity.region.is_empty() {
        identity.region = destination.split(':').nth(3).unwrap_or_default().to_owned();
    }
    if identity.region.is_empty()
        || !identity.region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    {
        return Err(PayloadError::Invalid(
            "sigv4.region must be an AWS region, such as eu-west-1".to_owned(),
        ));
    }
    let url = Some(renderer.text("api_url", &sns.api_url)?).filter(|url| !url.is_empty());
    let url = Secret::new(url.unwrap_or_else(|| identity.endpoint("sns")));

    let subject = renderer.text("subject", &sns.subject)?.replace(char::is_control, " ");
    let subject: String = subject.trim_start().chars().take(SUBJECT_MAX).collect();
    let fixed =
        [("Action", "Publish"), ("Version", "2010-03-31"), (parameter, &destination), ("Subject", &subject)];
    let fixed = fixed.into_iter().filter(|(_, value)| !value.is_empty());
    let mut form: BTreeMap<String, String> =
        fixed.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut number = 0;
    for (name, value) in &sns.attributes {
        let (name, value) = (renderer.text("attributes", name)?, renderer.text("attributes", value)?);
        // SNS rejects the whole message if an attribute is empty.
        if !name.is_empty() && !value.is_empty() {
            number += 1;
            let entry =
                [("Name", name), ("Value.DataType", "String".to_owned()), ("Value.StringValue", value)];
            form.extend(entry.map(|(key, text)| (format!("MessageAttributes.entry.{number}.{key}"), text)));
        }
    }
    let room = MESSAGE_BYTES_MAX.saturating_sub(form.values().map(String::len).sum());
    let limit = if sns.phone_number.is_empty() { Limit::Bytes(room) } else { SMS_LIMIT };
    let body =
        Body { field: "message", template: &sns.message, title: &sns.subject, markup: Markup::Plain, limit };
    let mut messages = Vec::new();
    for (index, text) in renderer.parts(&body)?.into_iter().enumerate() {
        form.insert("Message".to_owned(), text);
        if destination.ends_with(".fifo") {
            form.insert("MessageGroupId".to_owned(), renderer.incident_key());
            // With the group's key, SNS would drop a resolution within five minutes as a duplicate.
            form.insert("MessageDeduplicationId".to_owned(), format!("{}-{index}", renderer.delivery.id));
        }
        messages.push(HttpRequest::form(url.clone(), &form)?);
    }
    Ok(NotificationPayload::Sns { identity, messages })
}
