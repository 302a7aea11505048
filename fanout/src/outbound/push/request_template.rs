//! HTTP request templates with placeholders.
//!
//! Invariants: a template either yields a valid request for all placeholder values, or is rejected at startup. A
//! placeholder's value can never redirect the request to another host or path.

use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use reqwest::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use reqwest::{Method, Request, Url};
use serde_json::Value;

use super::template::{Escaping, PlaceholderValues, Template, percent_encode};
use super::{Notification, PushTarget};
use crate::outbound::settings::{SettingsReader, SetupError, parse_secure_url};

/// A request template as written in the configuration.
pub(super) struct RawRequestTemplate<'a> {
    pub method: &'a str,
    pub url: &'a str,
    pub headers: &'a [String],
    pub body: &'a str,
    pub form: &'a [String],
}

/// A parsed request template.
pub(super) struct RequestTemplate {
    method: Method,
    url: Template,
    headers: Vec<(HeaderName, Template)>,
    json: Option<Template>,
    form: Vec<(String, Template)>,
}

impl RequestTemplate {
    /// Parses a request template. Also checks that it yields a valid request when its placeholders are filled with
    /// values that need escaping.
    pub fn read(at: &SettingsReader, written: &RawRequestTemplate<'_>) -> Result<RequestTemplate, SetupError> {
        let method = match written.method {
            "GET" => Method::GET,
            "POST" => Method::POST,
            "PUT" => Method::PUT,
            other => return Err(at.invalid_key_error("method", format_args!("{other:?} is not one of GET, POST, PUT"))),
        };
        let headers = written.headers.iter().map(|line| parse_header_template(line));
        let form = written.form.iter().map(|line| parse_form_field_template(line));
        let json = Some(written.body).filter(|body| !body.trim().is_empty());
        let draft = RequestTemplate {
            method,
            url: parse_url_template(at.text("url", written.url)?).map_err(|why| at.invalid_key_error("url", why))?,
            headers: headers.collect::<Result<_, _>>().map_err(|why| at.invalid_key_error("headers", why))?,
            json: json.map(Template::read).transpose().map_err(|why| at.invalid_key_error("body", why))?,
            form: form.collect::<Result<_, _>>().map_err(|why| at.invalid_key_error("form", why))?,
        };
        draft.validate(at)?;
        Ok(draft)
    }

    /// Builds an HTTP request by filling the template's placeholders with `values`.
    pub fn fill(&self, values: &PlaceholderValues<'_>) -> Result<Request, String> {
        let mut request = Request::new(self.method.clone(), self.render_url(values)?);
        let json = self.json.as_ref().map(|json| json.fill(values, Escaping::Json));
        let (body, kind) = match json {
            _ if !self.form.is_empty() => {
                let form =
                    self.render_form(&PlaceholderValues { json: json.as_deref().unwrap_or_default(), ..*values });
                (Some(form), "application/x-www-form-urlencoded")
            }
            json => (json, "application/json"),
        };
        if let Some(body) = body {
            request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
            *request.body_mut() = Some(body.into());
        }
        for (name, value) in &self.headers {
            let value = HeaderValue::from_bytes(value.fill(values, Escaping::Header).trim().as_bytes());
            let mut value = value.map_err(|error| error.to_string())?;
            value.set_sensitive(true);
            request.headers_mut().insert(name, value);
        }
        Ok(request)
    }

    fn render_url(&self, values: &PlaceholderValues<'_>) -> Result<Url, String> {
        let text = self.url.fill(values, Escaping::Url);
        let path = text.split(['?', '#']).next().unwrap_or_default();
        // Reject `.` and `..` segments. URL parsers resolve them, which would let a substituted value escape its
        // position in the path.
        if path.split('/').any(|step| matches!(step.to_ascii_lowercase().replace("%2e", ".").as_str(), "." | "..")) {
            return Err("a substituted value would change the URL's path".into());
        }
        Url::parse(&text).map_err(|error| error.to_string())
    }

    fn render_form(&self, values: &PlaceholderValues<'_>) -> String {
        let fields = self
            .form
            .iter()
            .map(|(name, value)| format!("{}={}", percent_encode(name), value.fill(values, Escaping::Url)));
        fields.collect::<Vec<_>>().join("&")
    }

    fn validate(&self, at: &SettingsReader) -> Result<(), SetupError> {
        let awkward = "\"\\\n{$}é";
        let notice = Notification {
            target: PushTarget { provider: String::new(), token: awkward.into() },
            user: UserId(1),
            collapse_id: awkward.into(),
            title: awkward.into(),
            body: awkward.into(),
            badge: 1,
            conversation: ConversationId::group(1),
            seq: SeqId(1),
            is_mention: true,
            keep_secs: 1,
            extra: awkward.into(),
        };
        let (secret, access_token, sign) = (awkward, awkward, awkward);
        let values = PlaceholderValues { notice: Some(&notice), now: TimeMs(1), secret, access_token, sign, json: "" };
        if let Some(json) = &self.json {
            serde_json::from_str::<Value>(&json.fill(&values, Escaping::Json)).map_err(|error| {
                at.invalid_key_error(
                    "body",
                    format_args!("is not JSON (put text placeholders in quotes, as in \"${{title}}\"): {error}"),
                )
            })?;
        }
        self.fill(&values).map(drop).map_err(|why| at.invalid_key_error("url", why))
    }
}

/// Parses a URL template. The host must precede any placeholder, so that only the configuration chooses the server.
fn parse_url_template(text: &str) -> Result<Template, String> {
    let url = Template::read(text)?;
    let beginning = url.literal_prefix();
    let is_whole = beginning.len() == text.len();
    match beginning.split_once("://") {
        Some((_, rest)) if is_whole || rest.contains('/') => parse_secure_url(beginning).map(|_| url),
        _ => Err(format!("{text:?}: placeholders are allowed only after the \"/\" that follows the host")),
    }
}

fn parse_header_template(line: &str) -> Result<(HeaderName, Template), String> {
    let (name, value) = line.split_once(':').ok_or_else(|| format!("{line:?} is not \"name: value\""))?;
    let name = HeaderName::from_bytes(name.trim().as_bytes()).map_err(|error| format!("{name:?}: {error}"))?;
    Ok((name, Template::read(value.trim())?))
}

fn parse_form_field_template(line: &str) -> Result<(String, Template), String> {
    let (name, value) = line.split_once('=').ok_or_else(|| format!("{line:?} is not \"name=value\""))?;
    Ok((name.trim().into(), Template::read(value)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINIMAL_TEMPLATE: RawRequestTemplate<'_> =
        RawRequestTemplate { method: "POST", url: "https://host/a", headers: &[], body: "", form: &[] };

    fn read(written: &RawRequestTemplate<'_>) -> Result<RequestTemplate, SetupError> {
        RequestTemplate::read(&SettingsReader::of("x"), written)
    }

    #[test]
    fn an_invalid_request_template_is_refused_with_its_key() {
        let line = |text: &str| vec![text.to_owned()];
        let (no_colon, bad_name, no_equals) = (line("authorization key"), line("a b: c"), line("title"));
        for (key, written) in [
            ("method", RawRequestTemplate { method: "post", ..MINIMAL_TEMPLATE }),
            ("url", RawRequestTemplate { url: "", ..MINIMAL_TEMPLATE }),
            ("url", RawRequestTemplate { url: "https://${token}/a", ..MINIMAL_TEMPLATE }),
            ("url", RawRequestTemplate { url: "https://host${token}/a", ..MINIMAL_TEMPLATE }),
            ("url", RawRequestTemplate { url: "http://host/a", ..MINIMAL_TEMPLATE }),
            ("url", RawRequestTemplate { url: "https://host/a/../b", ..MINIMAL_TEMPLATE }),
            ("headers", RawRequestTemplate { headers: &no_colon, ..MINIMAL_TEMPLATE }),
            ("headers", RawRequestTemplate { headers: &bad_name, ..MINIMAL_TEMPLATE }),
            ("body", RawRequestTemplate { body: r#"{"title": ${title}}"#, ..MINIMAL_TEMPLATE }),
            ("body", RawRequestTemplate { body: r#"{"title": "${titel}"}"#, ..MINIMAL_TEMPLATE }),
            ("form", RawRequestTemplate { form: &no_equals, ..MINIMAL_TEMPLATE }),
        ] {
            let error = read(&written).err().unwrap_or_else(|| panic!("{key}: {} was taken", written.url));
            assert_eq!(error.key, format!("push.providers.x.{key}"), "{error}");
        }
    }

    #[test]
    fn a_form_may_have_json_in_a_field() {
        let form = ["to=${secret}".to_owned(), "message=${json}".to_owned()];
        let draft =
            read(&RawRequestTemplate { body: r#"{"a": "${secret}"}"#, form: &form, ..MINIMAL_TEMPLATE }).unwrap();
        let request = draft.fill(&PlaceholderValues { secret: "x&\"", ..PlaceholderValues::default() }).unwrap();
        let body = request.body().and_then(|body| body.as_bytes()).unwrap();
        assert_eq!(str::from_utf8(body), Ok("to=x%26%22&message=%7B%22a%22%3A%20%22x%26%5C%22%22%7D"));
        assert_eq!(request.headers()[CONTENT_TYPE], "application/x-www-form-urlencoded");
    }

    #[test]
    fn a_placeholder_value_cannot_change_the_path_or_host() {
        let draft =
            read(&RawRequestTemplate { url: "https://host/v1/${secret}${sign}/send", ..MINIMAL_TEMPLATE }).unwrap();
        let url = |secret, sign| {
            draft
                .fill(&PlaceholderValues { secret, sign, ..PlaceholderValues::default() })
                .map(|request| request.url().to_string())
        };
        assert_eq!(url("a/../b?c#d", "@e").unwrap(), "https://host/v1/a%2F..%2Fb%3Fc%23d%40e/send");
        for (secret, sign) in [("..", ""), (".", "."), (".", "")] {
            assert!(url(secret, sign).is_err(), "{secret} {sign}");
        }
    }
}
