//! Removes from a configuration every value that could be a secret.
//!
//! Secrets are not only in the obvious keys: a URL may hold a token, a push provider's headers an API key, and a key
//! may be pasted where its path belongs. So text is removed unless a rule here keeps it. A new section is removed by
//! default.

use std::path::Path;

use gateway::config::Config;
use serde_json::Value;

const REDACTED: &str = "(redacted)";

/// The configuration keys and sections that are safe to include, because their values are addresses, sizes, durations
/// or fixed words.
const HARMLESS_KEYS: &str = "data_dir listen http http_origins admin_listen roles drain_timeout process cluster core \
    gateway ipconf journal sequencer retention abuse limits log.format log.level media.store media.types media.keep_free \
    auth.registration auth.deletion auth.access_token_lifetime auth.refresh_token_lifetime before_send.deadline \
    before_send.on_failure before_send.conversations http_path_prefix http_limits metrics_listen drain_delay";

/// Returns the configuration as JSON, without secrets.
pub(super) fn config_json_without_secrets(config: &Config) -> anyhow::Result<Value> {
    let mut json = serde_json::to_value(config)?;
    redact("", &mut json, &serde_json::to_value(Config::default())?);
    Ok(json)
}

/// Redacts the value of the dotted `key`, whose default is `default`.
fn redact(key: &str, value: &mut Value, default: &Value) {
    if value == default {
        return;
    }
    match value {
        Value::Object(section) => {
            for (name, value) in section {
                redact(format!("{key}.{name}").trim_start_matches('.'), value, &default[name.as_str()]);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| redact(key, item, &Value::Null)),
        Value::String(text) if !is_setting_safe_to_disclose(key, text) => *text = REDACTED.into(),
        _ => {}
    }
}

fn is_setting_safe_to_disclose(key: &str, text: &str) -> bool {
    let names_a_file = ["_file", ".key", ".cert", ".ca"].iter().any(|ending| key.ends_with(ending));
    let covers =
        |harmless: &str| key.strip_prefix(harmless).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    let is_provider_kind = key.starts_with("push.providers.") && key.ends_with(".kind");
    match text {
        "" => true,
        path if names_a_file => Path::new(path).exists(),
        _ => is_provider_kind || HARMLESS_KEYS.split_whitespace().any(covers),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_is_kept_only_under_a_harmless_key_or_as_the_path_of_an_existing_file() {
        let mut config = json!({
            "cluster": {"zone": "east", "tls": {"key": "-----BEGIN PRIVATE KEY-----", "ca": "/"}},
            "listen_secret": "hidden",
            "new_section": {"count": 3, "tokens": ["hidden"]},
        });
        redact("", &mut config, &Value::Null);
        let expected = json!({
            "cluster": {"zone": "east", "tls": {"key": REDACTED, "ca": "/"}},
            "listen_secret": REDACTED,
            "new_section": {"count": 3, "tokens": [REDACTED]},
        });
        assert_eq!(config, expected);
    }
}
