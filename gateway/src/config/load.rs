//! Configuration loading. In increasing precedence: defaults, file, environment, flags.

use std::path::{Path, PathBuf};

use fanout::issuers::IssuerOptions;
use fanout::push::options::{ApnsOptions, FcmOptions, ProviderOptions, WebPushOptions, WebhookOptions};
use figment::providers::{Format, Serialized, Toml};
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};

use super::Config;
use super::SettingValues;

mod environment;
mod values;

/// Maximum size of the configuration file. A file with every key and its comment is about 30 KiB.
const CONFIG_FILE_BYTES_MAX: u64 = 1 << 20;
/// Sections whose subtables have operator-chosen names.
const NAMED_SECTIONS: [&str; 2] = ["push.providers", "auth.issuers"];
/// Wildcard for the part of a key that the operator chooses, such as NAME in `push.providers.NAME`.
const NAME_WILDCARD: &str = "*";

/// The sources that the configuration is loaded from. Environment variables are passed in, so tests need not modify the
/// process environment.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// Whether the `--dev` flag was given.
    pub dev: bool,
    /// The configuration file given with `--config`.
    pub file: Option<PathBuf>,
    /// Environment variables. Those without the `SKEIN_` prefix are ignored.
    pub environment: Vec<(String, String)>,
    /// Command-line overrides as (key, value) pairs, such as `("journal.file_bytes", "64MiB")`.
    pub flags: Vec<(String, String)>,
}

/// A configuration error. It names the configuration key, where the key was set, and the problem.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {path}: {why}")]
    Unreadable {
        /// The path, as given.
        path: String,
        /// The underlying error.
        why: String,
    },
    /// The file is not TOML.
    #[error("{path} is not TOML: {why}")]
    NotToml {
        /// The path, as given.
        path: String,
        /// The parser's error.
        why: String,
    },
    /// The configuration sets a key that does not exist.
    #[error("unknown key {key:?} ({origin}){}", nearest.as_ref().map(|it| format!("; did you mean {it:?}?")).unwrap_or_default())]
    UnknownKey {
        /// The full name of the key, with its sections separated by dots.
        key: String,
        /// Where the key was set: the file, environment variable or flag.
        origin: String,
        /// A known configuration key with a similar spelling, to suggest to the user.
        nearest: Option<String>,
    },
    /// The value is invalid.
    #[error("key {key:?} ({origin}): {why}")]
    BadValue {
        /// The dotted key.
        key: String,
        /// Where the value was set: the file, environment variable or flag, or "default".
        origin: String,
        /// Why the value is invalid.
        why: String,
    },
}

/// `SKEIN_*` environment variables that other `skein` commands use. They are not node configuration keys.
pub const NOT_KEYS: [&str; 10] = [
    "SKEIN_ADMIN_KEY",
    "SKEIN_CA",
    "SKEIN_CONFIG",
    "SKEIN_HOME",
    "SKEIN_OUTPUT",
    "SKEIN_PASSWORD",
    "SKEIN_PROFILE",
    "SKEIN_SERVER",
    "SKEIN_TLS",
    "SKEIN_TOKEN",
];

/// Merges the sources and validates the result.
pub fn load(sources: &Sources) -> Result<Config, ConfigError> {
    let defaults = if sources.dev { Config::dev() } else { Config::default() };
    let known = known_keys(&defaults);
    let mut figment = Figment::from(Serialized::defaults(&defaults));
    let mut named: Vec<Vec<String>> = vec![
        environment_layers(sources).map(|layer| layer.key).collect(),
        flag_layers(sources).map(|layer| layer.key).collect(),
    ];
    if let Some(path) = &sources.file {
        let layer = file_layer(path, &known)?;
        named.push(layer.keys.clone());
        figment = figment.merge(layer);
    }
    for layer in environment_layers(sources).chain(flag_layers(sources)) {
        figment = figment.merge(layer.check_and_parse(&known)?);
    }
    let (figment, value_warnings) = values::normalize_values(figment, &known, sources)?;
    let mut config: Config = figment.extract().map_err(|error| bad_value_error(&figment, error))?;
    config.dev = sources.dev;
    config.value_warnings = value_warnings;
    config.check().map_err(|(key, why)| ConfigError::BadValue {
        key: key.into(),
        origin: origin_of(&figment, key),
        why,
    })?;
    config.explicit_defaults = super::memory::explicit_defaults(&config, &named);
    Ok(config)
}

/// Returns the limits, the abuse controls and the log settings of `base`, with `values` read as those of flags are. All
/// other keys have their defaults, and the result is not checked.
pub(super) fn with_values(base: &Config, values: &SettingValues, origin: &str) -> Result<Config, ConfigError> {
    let (limits, abuse, log) = (base.limits.clone(), base.abuse.clone(), base.log.clone());
    let known = known_keys(&Config::default());
    let mut figment = Figment::from(Serialized::defaults(Config { limits, abuse, log, ..Config::default() }));
    for (key, text) in values {
        figment = figment.merge(SingleKeyLayer::new(key.clone(), text, origin.into()).check_and_parse(&known)?);
    }
    let (figment, _) = values::normalize_values(figment, &known, &Sources::default())?;
    figment.extract().map_err(|error| bad_value_error(&figment, error))
}

/// Returns every valid key with its default. Tables that the operator names, such as push providers, appear once, under
/// the wildcard [`NAME_WILDCARD`].
fn known_keys(defaults: &Config) -> Value {
    let [provider, issuer] = NAMED_SECTIONS.map(|named| format!("{named}.{NAME_WILDCARD}"));
    let kinds = [
        ProviderOptions::Apns(ApnsOptions::default()),
        ProviderOptions::Fcm(FcmOptions::default()),
        ProviderOptions::Http(Box::default()),
        ProviderOptions::Webhook(WebhookOptions::default()),
        ProviderOptions::WebPush(WebPushOptions::default()),
    ];
    let known = kinds.into_iter().fold(Figment::from(Serialized::defaults(defaults)), |known, kind| {
        known.merge(Serialized::default(&provider, kind))
    });
    let known = known.merge(Serialized::default(&issuer, IssuerOptions::default()));
    let known = known.merge(Serialized::default("process.memory", ""));
    known.extract().expect("the default Config deserializes")
}

/// Replaces the operator-chosen section name that some configuration keys contain with `NAME_WILDCARD`. Returns the
/// resulting key and the name that was replaced.
fn replace_name_with_wildcard(key: &str) -> (String, Option<&str>) {
    let below = |named: &'static str| {
        let (name, rest) = key.strip_prefix(named)?.strip_prefix('.')?.split_once('.')?;
        Some((format!("{named}.{NAME_WILDCARD}.{rest}"), Some(name)))
    };
    NAMED_SECTIONS.into_iter().find_map(below).unwrap_or_else(|| (key.to_owned(), None))
}

fn find<'a>(known: &'a Value, key: &str) -> Option<&'a Value> {
    known.find_ref(&replace_name_with_wildcard(key).0)
}

/// Every key of a configuration with its value as text, in order.
pub fn keys_of(config: &Config) -> Vec<(String, String)> {
    let mut keys = Vec::new();
    flatten_keys("", &Value::serialize(config).expect("a Config is serializable"), &mut keys);
    keys.into_iter().map(|(key, value)| (key, value_to_text(&value))).collect()
}

/// A figment configuration layer that sets one key, and remembers which variable or flag set it.
struct SingleKeyLayer {
    key: String,
    value: Value,
    origin: String,
}

impl SingleKeyLayer {
    /// Creates a configuration layer that overrides one key. The value is kept as text. `check_and_parse` later parses
    /// it as TOML, unless the key's default is a string.
    fn new(key: String, text: &str, origin: String) -> SingleKeyLayer {
        // Strip trailing CRs, because an environment file with Windows line endings leaves one on every value.
        SingleKeyLayer { key, value: Value::from(text.trim_end_matches('\r')), origin }
    }

    fn check_and_parse(mut self, known: &Value) -> Result<SingleKeyLayer, ConfigError> {
        let Some(default) = find(known, &self.key).filter(|default| default.as_dict().is_none()) else {
            return Err(unknown_key_error(self.key, self.origin, known));
        };
        if let (None, Some(text)) = (default.as_str(), self.value.as_str()) {
            self.value = parse_as_type_of_default(default, text);
        }
        Ok(self)
    }
}

impl Provider for SingleKeyLayer {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.origin.clone())
    }

    fn data(&self) -> figment::Result<Map<Profile, Dict>> {
        Serialized::default(&self.key, &self.value).data()
    }
}

fn parse_as_type_of_default(default: &Value, text: &str) -> Value {
    if let (Value::Bool(..), Some(flag)) = (default, environment::parse_boolean(text)) {
        return Value::from(flag);
    }
    let Ok(parsed) = text.parse::<Value>();
    match (default.as_array(), parsed.as_array()) {
        (Some(_), None) => {
            Value::from(text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect::<Vec<_>>())
        }
        _ => parsed,
    }
}

fn environment_layers(sources: &Sources) -> impl Iterator<Item = SingleKeyLayer> + '_ {
    let ours =
        sources.environment.iter().filter(|(name, _)| name.starts_with("SKEIN_") && !NOT_KEYS.contains(&name.as_str()));
    ours.filter(|(name, _)| !environment::is_kubernetes_service_variable(name)).map(|(name, text)| {
        let key = name["SKEIN_".len()..].to_lowercase().replace("__", ".");
        SingleKeyLayer::new(key, text, format!("environment variable {name}"))
    })
}

fn flag_layers(sources: &Sources) -> impl Iterator<Item = SingleKeyLayer> + '_ {
    sources.flags.iter().map(|(key, text)| SingleKeyLayer::new(key.clone(), text, format!("flag for {key}")))
}

/// The contents of the configuration file. All its keys have been checked.
struct FileLayer {
    path: String,
    data: Map<Profile, Dict>,
    keys: Vec<String>,
}

impl Provider for FileLayer {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.path.clone())
    }

    fn data(&self) -> figment::Result<Map<Profile, Dict>> {
        Ok(self.data.clone())
    }
}

fn file_layer(path: &Path, known: &Value) -> Result<FileLayer, ConfigError> {
    let shown = path.display().to_string();
    let text = skein_input::read_file(path, CONFIG_FILE_BYTES_MAX)
        .map_err(|error| ConfigError::Unreadable { path: shown.clone(), why: error.to_string() })?;
    let not_toml = |error: figment::Error| ConfigError::NotToml {
        path: shown.clone(),
        why: collapse_whitespace(&error.kind.to_string()),
    };
    let data = Toml::string(&text).data().map_err(not_toml)?;
    let mut keys = Vec::new();
    for dict in data.values() {
        flatten_keys("", &Value::from(dict.clone()), &mut keys);
    }
    let keys: Vec<String> = keys.into_iter().map(|(key, _)| key).collect();
    match keys.iter().find(|key| find(known, key).is_none()) {
        Some(key) => Err(unknown_key_error(key.clone(), shown, known)),
        None => Ok(FileLayer { path: shown, data, keys }),
    }
}

fn flatten_keys(prefix: &str, value: &Value, into: &mut Vec<(String, Value)>) {
    match value.as_dict() {
        Some(dict) => {
            for (name, value) in dict {
                let key = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
                flatten_keys(&key, value, into);
            }
        }
        None => into.push((prefix.to_owned(), value.clone())),
    }
}

fn value_to_text(value: &Value) -> String {
    match value {
        Value::String(_, text) => text.clone(),
        Value::Bool(_, flag) => flag.to_string(),
        Value::Array(_, items) => items.iter().map(value_to_text).collect::<Vec<_>>().join(","),
        other => match (other.to_u128(), other.to_i128()) {
            (Some(number), _) => number.to_string(),
            (None, number) => number.map(|number| number.to_string()).unwrap_or_default(),
        },
    }
}

fn bad_value_error(figment: &Figment, error: figment::Error) -> ConfigError {
    let key = error.path.join(".");
    let origin = match error.origins() {
        [origin] => describe_source(&origin.metadata),
        _ => origin_of(figment, &key),
    };
    ConfigError::BadValue { key, origin, why: collapse_whitespace(&error.kind.to_string()) }
}

fn origin_of(figment: &Figment, key: &str) -> String {
    figment.find_metadata(key).map_or_else(|| "default".into(), describe_source)
}

fn describe_source(metadata: &Metadata) -> String {
    match &metadata.source {
        Some(_) => "default".into(),
        None => metadata.name.to_string(),
    }
}

fn collapse_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn unknown_key_error(key: String, origin: String, known: &Value) -> ConfigError {
    let mut keys = Vec::new();
    flatten_keys("", known, &mut keys);
    let (general, name) = replace_name_with_wildcard(&key);
    let near = keys.into_iter().map(|(known, _)| (strsim::levenshtein(&known, &general), known)).min();
    let near = near.filter(|(distance, _)| *distance <= (key.len() / 3).clamp(1, 4)).map(|(_, known)| known);
    let nearest = near.map(|known| known.replace(NAME_WILDCARD, name.unwrap_or("NAME")));
    ConfigError::UnknownKey { key, origin, nearest }
}

#[cfg(test)]
mod tests;
