//! Filters out `SKEIN_*` environment variables that are not configuration keys.
//!
//! Invariant: a warning names a variable but never shows its value, which may be a secret.

use figment::value::Value;

use super::super::Config;
use super::{ConfigError, Sources, environment_layers, flatten_keys, known_keys};

impl Sources {
    /// Removes the `SKEIN_*` variables that match no configuration key, and returns warnings about them. They are not
    /// errors, because platforms and container images add variables that the operator does not control. A variable that
    /// is a key but for its underscores stays, so that loading fails: ignoring it could leave a guard off.
    pub fn drop_unknown_variables(&mut self) -> Vec<String> {
        let (known, mut keys) = (known_keys(&Config::default()), Vec::new());
        flatten_keys("", &known, &mut keys);
        let links: Vec<&str> = self
            .environment
            .iter()
            .map(|(name, _)| name.as_str())
            .filter(|name| is_kubernetes_service_variable(name))
            .collect();
        let mut warnings = Vec::new();
        if !links.is_empty() {
            warnings.push(format!(
                "ignoring the environment variables {}, which describe a Kubernetes Service and are not \
                 configuration keys; enableServiceLinks: false in the pod's spec removes them",
                links.join(", ")
            ));
        }
        self.environment.retain(|variable| {
            let alone = Sources { environment: vec![variable.clone()], ..Sources::default() };
            let checked = environment_layers(&alone).next().map(|layer| layer.check_and_parse(&known));
            let Some(Err(unknown @ ConfigError::UnknownKey { .. })) = checked else { return true };
            if is_key_but_for_underscores(&variable.0, &keys) {
                return true;
            }
            warnings.push(format!("ignoring {unknown}"));
            false
        });
        warnings
    }
}

fn is_key_but_for_underscores(variable: &str, keys: &[(String, Value)]) -> bool {
    let letters = |name: &str| name.replace(['_', '.'], "").to_lowercase();
    let wanted = letters(&variable["SKEIN_".len()..]);
    keys.iter().any(|(key, _)| letters(key) == wanted)
}

/// Whether Kubernetes sets this variable for a Service whose name is `skein` or starts with `skein-`:
/// `NAME_SERVICE_HOST`, `NAME_SERVICE_PORT[_PORTNAME]`, `NAME_PORT` and `NAME_PORT_7400_TCP[_PROTO|_PORT|_ADDR]`.
pub(super) fn is_kubernetes_service_variable(name: &str) -> bool {
    // These patterns cannot match a configuration key: no top-level key has these forms, and the variable for a key in
    // a section contains a double underscore.
    let has_number = name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|next: char| next.is_ascii_digit()));
    let has_form =
        name.ends_with("_SERVICE_HOST") || name.ends_with("_PORT") || name.contains("_SERVICE_PORT_") || has_number;
    name.starts_with("SKEIN_") && !name.contains("__") && has_form
}

/// Reads the spellings of a boolean that are usual in environment variables.
pub(super) fn parse_boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "1" | "true" | "yes" | "on" => Some(true),
        "0" | "false" | "no" | "off" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::load;
    use super::*;

    fn sources_with_environment(variables: &[(&str, &str)]) -> Sources {
        let environment = variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Sources { environment, ..Sources::default() }
    }

    #[test]
    fn kubernetes_service_variables_are_ignored() {
        for service in ["SKEIN", "SKEIN_HTTP", "SKEIN_SERVER", "SKEIN_TLS", "SKEIN_CONFIG", "SKEIN_CORE"] {
            for ending in
                ["SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_HTTP", "PORT", "PORT_7400_TCP", "PORT_7400_TCP_ADDR"]
            {
                let name = format!("{service}_{ending}");
                let mut sources = sources_with_environment(&[(name.as_str(), "tcp://10.0.0.1:7400")]);
                assert_eq!(load(&sources).unwrap(), Config::default(), "{name}");
                let warnings = sources.drop_unknown_variables();
                assert!(warnings.len() == 1 && warnings[0].contains(&name), "{warnings:?}");
            }
        }
    }

    #[test]
    fn an_unknown_variable_is_dropped_with_a_warning_that_hides_its_value() {
        let mut sources =
            sources_with_environment(&[("SKEIN_SHARD", "hush"), ("SKEIN_SHARDS", "3"), ("SKEIN_TOKEN", "hush")]);
        let expected = "ignoring unknown key \"shard\" (environment variable SKEIN_SHARD); did you mean \"shards\"?";
        assert_eq!(sources.drop_unknown_variables(), [expected]);
        assert_eq!(load(&sources).unwrap().shards, 3);
    }

    #[test]
    fn a_key_with_the_wrong_underscores_is_an_error() {
        for (variable, key) in
            [("SKEIN_AUTH_REGISTRATION", "auth.registration"), ("SKEIN_BEFORE_SEND_URL", "before_send.url")]
        {
            let mut sources = sources_with_environment(&[(variable, "hush")]);
            assert_eq!(sources.drop_unknown_variables(), [""; 0]);
            let error = load(&sources).unwrap_err().to_string();
            assert!(error.contains(variable) && error.contains(key), "{error}");
        }
    }

    #[test]
    fn booleans_are_read_in_their_usual_spellings() {
        for (text, expected) in [("1", true), ("0", false), ("True", true), ("no", false), ("OFF", false)] {
            let config = load(&sources_with_environment(&[("SKEIN_PROCESS__HUGE_PAGES", text)])).unwrap();
            assert_eq!(config.process.huge_pages, expected, "{text}");
        }
    }
}
