//! Renders email notifications and encodes them as MIME messages.

use std::fmt::Write;

use jiff::Timestamp;
use saturn_model::TimestampMs;

use super::super::config::{Email, Threading};
use super::{Limit, Markup, PayloadError, Renderer};

/// Maximum length of a body line, in bytes.
const LINE_MAX: usize = 76;
/// Maximum length of an encoded word in a header, in bytes.
const WORD_MAX: usize = 63;
/// Maximum size of the list of alerts in an email that combines groups.
const LIST_LIMIT: Limit = Limit::Bytes(2 << 20);

/// A rendered email.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    /// The sender's address.
    pub from: String,
    /// The recipients' addresses.
    pub to: Vec<String>,
    /// The subject.
    pub subject: String,
    /// All headers except those that describe the encoding of the body.
    pub headers: Vec<(String, String)>,
    /// The body as plain text, if there is one.
    pub text: Option<String>,
    /// The body as HTML, if there is one.
    pub html: Option<String>,
    /// The MIME boundary between the bodies.
    boundary: String,
}

pub(super) fn render(email: &Email, render: &Renderer<'_>) -> Result<Mail, PayloadError> {
    let (from, to) = (render.text("from", &email.from)?, render.text("to", &email.to)?);
    let sender = addresses(&from);
    let [sender] = sender.as_slice() else {
        return Err(PayloadError::Invalid(format!("from must be exactly one address, found {from:?}")));
    };
    let recipients = addresses(&to);
    if recipients.is_empty() && email.to.contains("{{") {
        return Err(PayloadError::NoDestination("to"));
    }
    if recipients.is_empty() {
        return Err(PayloadError::Invalid(format!("to contains no address: {to:?}")));
    }
    let mut headers = vec![("From".to_owned(), from), ("To".to_owned(), to)];
    let mut subject = render.text("subject", r#"{{ template "email.default.subject" . }}"#);
    for (name, template) in &email.headers {
        let value = render.text("headers", template)?;
        match headers.iter_mut().find(|(known, _)| known == name) {
            Some((_, known)) => *known = value,
            None if name == "Subject" => subject = Ok(value),
            None => headers.push((name.clone(), value)),
        }
    }
    let subject = subject?;
    headers.push(("Subject".to_owned(), subject.clone()));
    let id = &render.delivery.id;
    if !email.headers.contains_key("Message-Id") {
        headers.push(("Message-Id".to_owned(), format!("<{id}@saturn>")));
    }
    if let Some(threading) = email.threading {
        let day = match threading {
            Threading::Group => String::new(),
            Threading::Daily => format_time("%Y-%m-%d", render.context.now),
        };
        let thread = format!("<alert-{}-{day}@alertmanager>", &render.incident_key()[..16]);
        headers.extend(["References", "In-Reply-To"].map(|name| (name.to_owned(), thread.clone())));
    }
    headers.push(("Date".to_owned(), format_time("%a, %d %b %Y %H:%M:%S +0000", render.context.now)));
    let text = (!email.text.is_empty())
        .then(|| body(render.text("text", &email.text), Markup::Plain, render))
        .transpose()?;
    let html = (!email.html.is_empty())
        .then(|| body(render.html("html", &email.html), Markup::Html, render))
        .transpose()?;
    Ok(Mail {
        from: sender.clone(),
        to: recipients,
        subject,
        headers,
        text,
        html,
        boundary: format!("saturn-{id}"),
    })
}

/// Adds a list of the alerts to a body that combines groups, because templates often show only the labels
/// and annotations that all alerts share.
fn body(
    expanded: Result<String, PayloadError>,
    markup: Markup,
    render: &Renderer<'_>,
) -> Result<String, PayloadError> {
    let mut body = match render.unless_too_large(expanded)? {
        Some(body) if render.delivery.notifications.len() == 1 => return Ok(body),
        body => body.unwrap_or_default(),
    };
    let list = render.alert_list(markup, LIST_LIMIT, 1).concat();
    match markup {
        Markup::Html => {
            body.insert_str(body.rfind("</body>").unwrap_or(body.len()), &format!("<pre>{list}</pre>"))
        }
        _ => body.extend(["\n\n", &list]),
    }
    Ok(body)
}

fn format_time(format: &str, time: TimestampMs) -> String {
    Timestamp::from_millisecond(time.0).unwrap_or_default().strftime(format).to_string()
}

/// Extracts the bare addresses from a list such as `a@x.org, Ann <b@x.org>`.
fn addresses(list: &str) -> Vec<String> {
    let (mut parts, mut quoted) = (vec![String::new()], false);
    for c in list.chars() {
        quoted ^= c == '"';
        if c == ',' && !quoted {
            parts.push(String::new());
        } else if let Some(part) = parts.last_mut() {
            part.push(c);
        }
    }
    let address = |part: String| {
        let address = match part.rsplit_once('<') {
            Some((_, address)) => address.trim_end().strip_suffix('>')?,
            None => part.trim(),
        };
        let is_address =
            address.contains('@') && !address.contains(|c: char| c.is_whitespace() || c.is_control());
        is_address.then(|| address.to_owned())
    };
    parts.into_iter().filter_map(address).collect()
}

impl Mail {
    /// Encodes the email for SMTP, with CRLF line endings.
    pub fn to_message(&self) -> String {
        let mut message = String::new();
        for (name, value) in &self.headers {
            // Writing to a `String` never fails.
            let _ = write!(message, "{name}: {}\r\n", encode_header(value));
        }
        let boundary = &self.boundary;
        let _ = write!(
            message,
            "Content-Type: multipart/alternative;  boundary={boundary}\r\nMIME-Version: 1.0\r\n"
        );
        // Mail clients display the last part that they support, so HTML comes last.
        for (kind, body) in [("plain", &self.text), ("html", &self.html)] {
            if let Some(body) = body {
                let _ = write!(
                    message,
                    "\r\n--{boundary}\r\nContent-Transfer-Encoding: quoted-printable\r\n\
                     Content-Type: text/{kind}; charset=UTF-8\r\n\r\n{}",
                    quoted_printable(body)
                );
            }
        }
        message + &format!("\r\n--{boundary}--\r\n")
    }
}

/// Encodes a header value (RFC 2047) unless it is printable ASCII. Line breaks are encoded too.
fn encode_header(value: &str) -> String {
    if value.chars().all(|c| c == '\t' || c == ' ' || c.is_ascii_graphic()) {
        return value.to_owned();
    }
    let mut words = vec![String::new()];
    for c in value.chars() {
        let mut encoded = String::new();
        match c {
            ' ' => encoded.push('_'),
            '=' | '?' | '_' => encoded = format!("={:02X}", u32::from(c)),
            _ if c.is_ascii_graphic() => encoded.push(c),
            _ => {
                c.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| encoded.push_str(&format!("={byte:02X}")))
            }
        }
        if words.last().is_some_and(|word| word.len() + encoded.len() > WORD_MAX) {
            words.push(String::new());
        }
        if let Some(word) = words.last_mut() {
            word.push_str(&encoded);
        }
    }
    words.iter().map(|word| format!("=?utf-8?q?{word}?=")).collect::<Vec<_>>().join(" ")
}

/// Encodes a body as quoted-printable (RFC 2045).
fn quoted_printable(body: &str) -> String {
    let lines: Vec<&str> = body.split('\n').map(|line| line.strip_suffix('\r').unwrap_or(line)).collect();
    lines.into_iter().map(quoted_printable_line).collect::<Vec<_>>().join("\r\n")
}

fn quoted_printable_line(line: &str) -> String {
    let (mut encoded, mut length) = (String::new(), 0);
    for (at, byte) in line.bytes().enumerate() {
        let is_last = at + 1 == line.len();
        let as_is = match byte {
            b' ' | b'\t' => !is_last,
            b'=' => false,
            _ => byte.is_ascii_graphic(),
        };
        let size = if as_is { 1 } else { 3 };
        if length + size >= LINE_MAX {
            encoded.push_str("=\r\n");
            length = 0;
        }
        if as_is {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("={byte:02X}"));
        }
        length += size;
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_headers_and_bodies() {
        assert_eq!(encode_header("all é"), "=?utf-8?q?all_=C3=A9?=");
        assert_eq!(encode_header("a\r\nBcc: x@y.z"), "=?utf-8?q?a=0D=0ABcc:_x@y.z?=");
        assert_eq!(quoted_printable("a=b \nü"), "a=3Db=20\r\n=C3=BC");
        let long = quoted_printable(&"x".repeat(100));
        assert_eq!(long, format!("{}=\r\n{}", "x".repeat(75), "x".repeat(25)));
    }

    #[test]
    fn finds_addresses() {
        assert_eq!(addresses("a@x.org, \"B, C\" <b@x.org>"), ["a@x.org", "b@x.org"]);
        assert!(addresses("nobody").is_empty());
    }
}
