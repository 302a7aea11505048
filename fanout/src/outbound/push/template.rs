//! Text templates with placeholders, such as `{"to": "${token}", "badge": ${badge}}`.
//!
//! Invariant: each value is escaped for its context, so it cannot break out of the string, header or URL component that
//! contains it.

use std::borrow::Cow;

use logstore::id::TimeMs;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::Notification;
use crate::outbound::http::redaction::escape_json;

/// A placeholder's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::outbound) enum Placeholder {
    AccessToken,
    Badge,
    Body,
    CollapseId,
    Conversation,
    Extra,
    Json,
    KeepMs,
    KeepSeconds,
    Mention,
    NoticeId,
    NotifyId,
    Secret,
    Seq,
    Sign,
    TimeMs,
    Title,
    Token,
    User,
}

/// Each placeholder with its name as written in templates.
const PLACEHOLDER_NAMES: [(&str, Placeholder); 19] = [
    ("access_token", Placeholder::AccessToken),
    ("badge", Placeholder::Badge),
    ("body", Placeholder::Body),
    ("collapse_id", Placeholder::CollapseId),
    ("conversation", Placeholder::Conversation),
    ("extra", Placeholder::Extra),
    ("json", Placeholder::Json),
    ("keep_ms", Placeholder::KeepMs),
    ("keep_seconds", Placeholder::KeepSeconds),
    ("mention", Placeholder::Mention),
    ("notice_id", Placeholder::NoticeId),
    ("notify_id", Placeholder::NotifyId),
    ("secret", Placeholder::Secret),
    ("seq", Placeholder::Seq),
    ("sign", Placeholder::Sign),
    ("time_ms", Placeholder::TimeMs),
    ("title", Placeholder::Title),
    ("token", Placeholder::Token),
    ("user", Placeholder::User),
];

/// Where a template's output is used, which determines how placeholder values are escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Escaping {
    /// The output is part of a URL or of a URL-encoded form.
    Url,
    /// A header value.
    Header,
    /// A JSON string.
    Json,
    /// The template's output will be hashed, so placeholder values are not escaped.
    Digest,
}

/// The values that are substituted for a template's placeholders. `notice` is `None` for the request that logs in to
/// the push provider.
#[derive(Clone, Copy, Default)]
pub(super) struct PlaceholderValues<'a> {
    pub notice: Option<&'a Notification>,
    pub now: TimeMs,
    pub secret: &'a str,
    pub access_token: &'a str,
    pub sign: &'a str,
    pub json: &'a str,
}

/// A parsed template.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Template(Vec<TemplatePart>);

#[derive(Clone, Debug, PartialEq)]
enum TemplatePart {
    Text(String),
    /// A placeholder, with the maximum number of characters to insert.
    Value(Placeholder, usize),
}

impl Template {
    /// Parses `${NAME}` and `${NAME:LETTERS}`, where `LETTERS` is a maximum length.
    pub fn read(text: &str) -> Result<Template, String> {
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some((before, after)) = rest.split_once("${") {
            let (place, behind) = after.split_once('}').ok_or("unclosed \"${\"")?;
            parts.push(TemplatePart::Text(before.into()));
            parts.push(parse_placeholder(place)?);
            rest = behind;
        }
        parts.push(TemplatePart::Text(rest.into()));
        Ok(Template(parts))
    }

    /// The literal text before the first placeholder.
    pub fn literal_prefix(&self) -> &str {
        match self.0.first() {
            Some(TemplatePart::Text(text)) => text,
            _ => "",
        }
    }

    /// Renders the template.
    pub fn fill(&self, values: &PlaceholderValues<'_>, place: Escaping) -> String {
        let filled = self.0.iter().map(|part| match part {
            TemplatePart::Text(text) => Cow::Borrowed(text.as_str()),
            TemplatePart::Value(name, letters_max) => {
                let value = values.get(*name);
                let end = value.char_indices().nth(*letters_max).map_or(value.len(), |(at, _)| at);
                Cow::Owned(escape(&value[..end], place))
            }
        });
        filled.collect()
    }
}

fn parse_placeholder(text: &str) -> Result<TemplatePart, String> {
    let (name, letters) = text.split_once(':').map_or((text, None), |(name, letters)| (name, Some(letters)));
    let letters =
        letters.map_or(Ok(usize::MAX), str::parse).map_err(|_| format!("${{{text}}}: the length must be a number"))?;
    let known = PLACEHOLDER_NAMES.iter().find(|(known, _)| *known == name);
    let (_, name) = known.ok_or_else(|| {
        let names = PLACEHOLDER_NAMES.map(|(name, _)| name).join(", ");
        format!("unknown placeholder ${{{name}}}; expected one of {names}")
    })?;
    Ok(TemplatePart::Value(*name, letters))
}

impl PlaceholderValues<'_> {
    fn get(&self, name: Placeholder) -> Cow<'_, str> {
        match name {
            Placeholder::AccessToken => self.access_token.into(),
            Placeholder::Secret => self.secret.into(),
            Placeholder::Sign => self.sign.into(),
            Placeholder::Json => self.json.into(),
            Placeholder::TimeMs => self.now.to_string().into(),
            other => self.notice.map(|notice| notification_value(notice, other)).unwrap_or_default(),
        }
    }
}

fn notification_value(notice: &Notification, name: Placeholder) -> Cow<'_, str> {
    match name {
        Placeholder::Token => notice.target.token.as_str().into(),
        Placeholder::Title => notice.title.as_str().into(),
        Placeholder::Body => notice.body.as_str().into(),
        Placeholder::CollapseId => notice.collapse_id.as_str().into(),
        Placeholder::Extra => notice.extra.as_str().into(),
        Placeholder::Badge => notice.badge.to_string().into(),
        Placeholder::Conversation => notice.conversation.to_string().into(),
        Placeholder::KeepMs => (u64::from(notice.keep_secs) * 1000).to_string().into(),
        Placeholder::KeepSeconds => notice.keep_secs.to_string().into(),
        Placeholder::Mention => notice.is_mention.to_string().into(),
        Placeholder::NoticeId => unique_notification_id(notice).into(),
        Placeholder::NotifyId => numeric_collapse_id(notice).to_string().into(),
        Placeholder::Seq => notice.seq.to_string().into(),
        Placeholder::User => notice.user.to_string().into(),
        Placeholder::AccessToken
        | Placeholder::Json
        | Placeholder::Secret
        | Placeholder::Sign
        | Placeholder::TimeMs => Cow::default(),
    }
}

/// Returns an id of 32 hexadecimal digits for this message and device. It stays the same across retries.
fn unique_notification_id(notice: &Notification) -> String {
    let named = format!("{}\n{}\n{}", notice.conversation, notice.seq, notice.target.token);
    blake3::hash(named.as_bytes()).to_hex()[..32].into()
}

/// Returns the collapse id as a positive 31-bit integer, for providers that require a number.
fn numeric_collapse_id(notice: &Notification) -> u32 {
    let hash = blake3::hash(notice.collapse_id.as_bytes());
    let [a, b, c, d, ..] = *hash.as_bytes();
    (u32::from_le_bytes([a, b, c, d]) >> 1).max(1)
}

fn escape(value: &str, place: Escaping) -> String {
    match place {
        Escaping::Url => percent_encode(value),
        Escaping::Header => value.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).collect(),
        Escaping::Json => escape_json(value),
        Escaping::Digest => value.into(),
    }
}

/// Percent-encodes everything except letters, digits and `-._~`.
pub(super) fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn fill(template: &str, secret: &str, place: Escaping) -> String {
        Template::read(template).unwrap().fill(&PlaceholderValues { secret, ..PlaceholderValues::default() }, place)
    }

    #[test]
    fn a_placeholder_may_limit_its_length() {
        assert_eq!(fill("<${secret:3}>", "häuser", Escaping::Digest), "<häu>");
        assert_eq!(fill("<${secret:30}>", "häuser", Escaping::Digest), "<häuser>");
    }

    #[test]
    fn an_invalid_placeholder_is_reported() {
        for (text, why) in [
            ("${tokn}", "access_token, badge"),
            ("${token", "unclosed"),
            ("${title:x}", "number"),
            ("${}", "unknown placeholder"),
        ] {
            assert!(Template::read(text).unwrap_err().contains(why), "{text}");
        }
        assert_eq!(fill("{$x} $ } 5$", "", Escaping::Json), "{$x} $ } 5$");
    }

    proptest! {
        #[test]
        fn no_value_escapes_its_json_string(value in any::<String>()) {
            let filled = fill(r#"{"a": "<${secret}>", "b": 1}"#, &value, Escaping::Json);
            prop_assert_eq!(serde_json::from_str::<Value>(&filled).unwrap(), json!({ "a": format!("<{value}>"), "b": 1 }));
        }

        #[test]
        fn no_value_escapes_its_url_parameter(value in any::<String>()) {
            let url = reqwest::Url::parse(&fill("https://host/a?b=${secret}&c=d", &value, Escaping::Url)).unwrap();
            let pairs: Vec<_> = url.query_pairs().into_owned().collect();
            prop_assert_eq!(pairs, [("b".to_owned(), value), ("c".to_owned(), "d".to_owned())]);
            prop_assert_eq!((url.host_str(), url.path(), url.fragment()), (Some("host"), "/a", None));
        }

        #[test]
        fn no_value_can_inject_another_header(value in any::<String>()) {
            let filled = fill("x ${secret}", &value, Escaping::Header);
            prop_assert!(reqwest::header::HeaderValue::from_bytes(filled.as_bytes()).is_ok());
        }
    }
}
