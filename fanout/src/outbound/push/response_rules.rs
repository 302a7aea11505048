//! Configurable rules that classify a provider's responses.
//!
//! `"404"` matches a status, `"code=20301"` a field of the JSON body, and `"data.0.error=7"` a nested field.
//! `"data.0=*"` matches if the field exists.

use serde_json::Value;

use crate::outbound::http::response::HttpResponse;

/// Wildcard that matches any value.
const WILDCARD: &str = "*";

/// A condition that a push provider's HTTP response can match.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ResponseCondition {
    /// The push provider's response has this HTTP status code.
    Status(u16),
    /// Matches a response in which the field at a path (the first string) has a given value (the second string). The
    /// values are compared as text.
    Field(String, String),
}

/// The rules that map a provider's responses to one outcome, such as "accepted" or "unregistered".
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ResponseRules(Vec<ResponseCondition>);

impl ResponseRules {
    pub fn read(texts: &[String]) -> Result<ResponseRules, String> {
        texts.iter().map(|text| parse_rule(text)).collect::<Result<_, _>>().map(ResponseRules)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether any rule inspects the JSON body of the response.
    pub fn needs_json_body(&self) -> bool {
        self.0.iter().any(|rule| matches!(rule, ResponseCondition::Field(..)))
    }

    /// Whether any of the rules matches the push provider's HTTP response.
    pub fn any_matches(&self, answer: &HttpResponse, json: &Value) -> bool {
        self.0.iter().any(|rule| match rule {
            ResponseCondition::Status(status) => answer.status.as_u16() == *status,
            ResponseCondition::Field(path, is) => {
                json_field_at_path(json, path).is_some_and(|found| is == WILDCARD || json_value_as_text(found) == *is)
            }
        })
    }
}

fn parse_rule(text: &str) -> Result<ResponseCondition, String> {
    let status = text.trim().parse().ok().filter(|status: &u16| (100..1000).contains(status));
    match (status, text.split_once('=')) {
        (Some(status), _) => Ok(ResponseCondition::Status(status)),
        (None, Some((path, is))) if !path.trim().is_empty() => {
            Ok(ResponseCondition::Field(path.trim().into(), is.trim().into()))
        }
        _ => Err(format!("{text:?} is neither a status such as \"404\" nor a field such as \"code=0\"")),
    }
}

/// Returns the JSON value at a dotted path such as `a.0.b`.
pub(in crate::outbound) fn json_field_at_path<'a>(json: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(json, |inside, step| match inside {
        Value::Array(items) => items.get(step.parse::<usize>().ok()?),
        other => other.get(step),
    })
}

fn json_value_as_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use reqwest::StatusCode;

    use super::*;

    #[test]
    fn a_rule_matches_a_status_or_a_json_field_path() {
        let body = br#"{"code": 0, "msg": "ok", "data": [{"error": "10000"}], "done": true}"#.to_vec();
        let answer = HttpResponse { status: StatusCode::OK, after: None, body };
        let json = answer.json().unwrap();
        for (rule, holds) in [
            ("200", true),
            ("404", false),
            ("code=0", true),
            ("code = 0", true),
            ("code=1", false),
            ("msg=ok", true),
            ("data.0.error=10000", true),
            ("data.1.error=10000", false),
            ("data.error=10000", false),
            ("data.0.error=*", true),
            ("data.1.error=*", false),
            ("done=true", true),
            ("none=", false),
        ] {
            let rules = ResponseRules::read(&[rule.into()]).unwrap();
            assert_eq!(rules.any_matches(&answer, &json), holds, "{rule}");
        }
        for wrong in ["", "ok", "99", "1000", "=5", "-200"] {
            assert!(ResponseRules::read(&[wrong.into()]).unwrap_err().contains("neither"), "{wrong}");
        }
    }
}
