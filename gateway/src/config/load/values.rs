//! Rewrites values from the forms that people type into those that the configuration's types read: `~` in paths,
//! `localhost` in addresses, and durations in limits that count seconds.
//!
//! Invariants: a rewritten value still records where it was set, for error messages. A value's type is inferred from
//! the name of its key, so a new key needs no code here if it follows the naming convention.

use std::path::{Path, PathBuf};

use figment::Figment;
use figment::value::Value;
use skein_input::{expand_home, parse_address, parse_duration, parse_size};

use super::{ConfigError, SingleKeyLayer, Sources, bad_value_error, find, flatten_keys, origin_of, value_to_text};

/// Expands `~`, `localhost` and durations in the configuration's values. Returns the new configuration, and warnings
/// about the values.
pub(super) fn normalize_values(
    mut figment: Figment,
    known: &Value,
    sources: &Sources,
) -> Result<(Figment, Vec<String>), ConfigError> {
    let (home, mut values, mut warnings) = (home_directory(sources), Vec::new(), Vec::new());
    flatten_keys("", &figment.extract::<Value>().map_err(|error| bad_value_error(&figment, error))?, &mut values);
    for (key, value) in values {
        let Some(kind) = find(known, &key).and(ValueKind::for_key(&key)) else { continue };
        let origin = origin_of(&figment, &key);
        let (rewritten, warning) = match kind.rewrite(&value, home.as_deref()) {
            Ok(result) => result,
            Err(why) => return Err(ConfigError::BadValue { key, origin, why }),
        };
        warnings.extend(warning.map(|warning| format!("key {key:?} ({origin}): {warning}")));
        if rewritten != value {
            figment = figment.merge(SingleKeyLayer { key, value: rewritten, origin });
        }
    }
    Ok((figment, warnings))
}

fn home_directory(sources: &Sources) -> Option<PathBuf> {
    let given = sources.environment.iter().find(|(name, _)| name == "HOME");
    given.map(|(_, home)| PathBuf::from(home)).or_else(std::env::home_dir)
}

/// The type of a configuration key's value. It decides how a value that the operator supplied is normalized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueKind {
    Path,
    Address,
    Seconds,
}

impl ValueKind {
    fn for_key(key: &str) -> Option<ValueKind> {
        match key.rsplit('.').next()? {
            "data_dir" | "directory" | "ca" | "cert" | "key" => Some(ValueKind::Path),
            "listen" | "http" | "admin_listen" | "metrics_listen" | "cores" => Some(ValueKind::Address),
            name if name.ends_with("_file") => Some(ValueKind::Path),
            name if name.ends_with("_seconds") => Some(ValueKind::Seconds),
            _ => None,
        }
    }

    /// Normalizes a configuration value, for example by expanding the home directory in a path. Returns the value to
    /// use and an optional warning. A value of the wrong type is returned unchanged, so that deserialization reports
    /// it.
    fn rewrite(self, value: &Value, home: Option<&Path>) -> Result<(Value, Option<String>), String> {
        match (self, value.as_str()) {
            (ValueKind::Address, _) => Ok((normalize_addresses(value)?, None)),
            (_, None) => Ok((value.clone(), None)),
            (ValueKind::Path, Some(text)) => {
                let expanded = expand_home(Path::new(text), home)?;
                let path = expanded.path.to_str().ok_or("the path of the home directory is not UTF-8")?;
                Ok((Value::from(path), expanded.warning))
            }
            (ValueKind::Seconds, Some(text)) => Ok((Value::from(parse_seconds(text)?), None)),
        }
    }
}

/// Resolves `localhost` in an address, or in each address of a list. An empty string means no address.
fn normalize_addresses(value: &Value) -> Result<Value, String> {
    match value.as_array() {
        Some(items) => Ok(Value::from(items.iter().map(normalize_addresses).collect::<Result<Vec<_>, _>>()?)),
        None if value.as_str() == Some("") => Ok(value.clone()),
        None => Ok(Value::from(parse_address(&value_to_text(value))?.to_string())),
    }
}

/// Parses a number of seconds, written as a duration such as "2d" or as a number in any form that other limits accept.
fn parse_seconds(text: &str) -> Result<u64, String> {
    match parse_duration(text) {
        Ok(duration) if duration.subsec_nanos() == 0 => Ok(duration.as_secs()),
        Ok(_) => Err(format!("{text:?} is not a whole number of seconds")),
        Err(_) => {
            parse_size(text).map_err(|_| format!("{text:?} is not a number of seconds, or a duration such as \"2d\""))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{known_keys, load};
    use super::*;
    use crate::config::{Config, Size};

    fn load_from_file_contents(bytes: impl AsRef<[u8]>) -> Result<Config, ConfigError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        let environment = vec![("HOME".into(), "/home/ann".into())];
        load(&Sources { file: Some(file.path().into()), environment, ..Sources::default() })
    }

    #[test]
    fn a_file_saved_on_windows_loads_like_a_unix_file() {
        let marked = "\u{feff}shards = 5\r\n\r\n[journal]\r\ntail_cache_bytes = \"1.5GiB\"";
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.as_bytes(), &utf16] {
            let config = load_from_file_contents(bytes).unwrap();
            assert_eq!((config.shards, config.journal.tail_cache_bytes), (5, Size(3 << 29)));
        }
    }

    #[test]
    fn a_variable_from_a_windows_environment_file_loses_its_cr() {
        let environment = vec![("SKEIN_DATA_DIR".into(), "data\r".into())];
        assert_eq!(load(&Sources { environment, ..Sources::default() }).unwrap().data_dir, Path::new("data"));
    }

    #[test]
    fn an_endless_file_is_rejected_at_the_size_limit() {
        let error = load(&Sources { file: Some("/dev/zero".into()), ..Sources::default() }).unwrap_err();
        assert!(error.to_string().contains("larger than 1048576 bytes"), "{error}");
    }

    #[test]
    fn the_home_directory_is_expanded_in_paths_and_nowhere_else() {
        let text = "data_dir = \"~/skein\"\ntls = { cert = \"~/c.pem\", key = \"~/k.pem\" }\ncluster.zone = \"~/z\"\n\
                    [auth.issuers.corp]\njwks_file = \"~/keys.json\"\n";
        let config = load_from_file_contents(text).unwrap();
        assert_eq!(config.data_dir, Path::new("/home/ann/skein"));
        assert_eq!(config.tls.key, Path::new("/home/ann/k.pem"));
        assert_eq!(config.auth.issuers["corp"].jwks_file, Path::new("/home/ann/keys.json"));
        assert_eq!((config.cluster.zone.as_str(), config.value_warnings.len()), ("~/z", 0));
    }

    #[test]
    fn normalizing_config_values_leaves_the_defaults_unchanged() {
        let mut defaults = Vec::new();
        flatten_keys("", &known_keys(&Config::default()), &mut defaults);
        for (key, default) in defaults {
            if let Some(kind) = ValueKind::for_key(&key) {
                assert_eq!(kind.rewrite(&default, None), Ok((default, None)), "{key}");
            }
        }
    }

    #[test]
    fn localhost_is_accepted_as_an_address() {
        let text =
            "listen = \"localhost:24090\"\nroles = [\"gateway\"]\ngateway.cores = [\"localhost:1\", \"[::1]:2\"]";
        let config = load_from_file_contents(text).unwrap();
        assert_eq!(config.listen.to_string(), "127.0.0.1:24090");
        assert_eq!(format!("{:?}", config.gateway.cores), "[127.0.0.1:1, [::1]:2]");
    }

    #[test]
    fn a_limit_in_seconds_accepts_a_duration() {
        for (text, seconds) in [("\"3d\"", 259_200), ("\"90\"", 90), ("90", 90)] {
            assert_eq!(
                load_from_file_contents(format!("limits.edit_seconds = {text}")).unwrap().limits.edit_seconds,
                seconds
            );
        }
    }

    #[test]
    fn a_duration_that_could_be_minutes_or_months_is_refused() {
        let error = load_from_file_contents("auth.access_token_lifetime = \"10M\"").unwrap_err().to_string();
        assert!(["access_token_lifetime", "months", "minutes"].iter().all(|word| error.contains(word)), "{error}");
    }

    #[test]
    fn a_refused_value_names_its_key_and_shows_the_expected_form() {
        for (key, value, form) in [
            ("drain_timeout", "10", "\"10s\""),
            ("drain_timeout", "true", "\"10s\""),
            ("listen", "7400", "\"127.0.0.1:7400\""),
            ("core.listen", "\"example.org:1\"", "\"127.0.0.1:7400\""),
            ("journal.file_bytes", "\"64M\"", "\"64MiB\" or \"64MB\""),
            ("limits.edit_seconds", "\"soon\"", "\"2d\""),
            ("limits.edit_seconds", "\"1500ms\"", "whole number of seconds"),
        ] {
            let error = load_from_file_contents(format!("{key} = {value}")).unwrap_err().to_string();
            assert!(error.contains(key) && error.contains(form), "{error}");
        }
    }
}
