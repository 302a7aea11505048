//! The settings that the cluster stores, as one process applies them.
//!
//! ```text
//!   skein cluster set ──▶ cluster metadata ──every second──▶ each node ──with its clock poll──▶ each standalone gateway
//! ```
//!
//! The service keys whose tokens have ended travel the same way.
//!
//! Invariants: the cluster's value of a key wins over the process's own. A value that does not fit this process's
//! configuration is left out with a warning, and the others still apply.

use std::sync::Arc;

use fanout::Limits;
use fanout::live::Live;
use parking_lot::Mutex;
use sequencer::Sequencer;
use sequencer::state::ClusterMetadata;
use tokio::sync::watch;

use crate::config::{AbuseConfig, Config, ConfigError, SettingValues};

/// The prefix of the settings' names in the cluster metadata.
pub(crate) const METADATA_PREFIX: &str = "setting/";

pub(crate) struct Settings {
    /// The configuration with which the process started.
    pub(crate) own: Config,
    pub(crate) limits: Live<Limits>,
    pub(crate) abuse: Live<AbuseConfig>,
    /// The cluster's log level, if it has one.
    pub(crate) log_level: watch::Sender<Option<String>>,
    /// The minters of the service keys that were last revoked with their tokens.
    pub(crate) ended_minters: watch::Sender<Vec<u32>>,
    applied: Mutex<Applied>,
}

#[derive(Default)]
struct Applied {
    values: SettingValues,
    version: u64,
    warnings: Vec<String>,
}

/// The settings as one node has seen them.
#[derive(Clone, Debug)]
pub(crate) struct StoredSettings {
    pub(crate) values: SettingValues,
    pub(crate) ended_minters: Vec<u32>,
    /// Rises with time, on all nodes alike. 0 from a release that has no settings.
    pub(crate) version: u64,
}

impl StoredSettings {
    pub(crate) fn seen_by(sequencer: &Sequencer) -> StoredSettings {
        let (metadata, index) = sequencer.versioned_facts();
        let ended_minters = metadata.revoked_keys().filter(|key| !key.keeps_tokens).map(|key| key.minter).collect();
        StoredSettings { values: stored_in(&metadata), ended_minters, version: index.0 }
    }
}

/// The settings in the cluster metadata.
pub(crate) fn stored_in(metadata: &ClusterMetadata) -> SettingValues {
    let setting = |(name, value): (&str, &str)| Some((name.strip_prefix(METADATA_PREFIX)?.into(), value.into()));
    metadata.iter().filter_map(setting).collect()
}

impl Settings {
    pub(crate) fn new(own: &Config, limits: Live<Limits>) -> Arc<Settings> {
        let (abuse, log_level) = (Arc::new(own.abuse.clone()).into(), watch::Sender::new(None));
        let ended_minters = watch::Sender::new(Vec::new());
        Arc::new(Settings { own: own.clone(), limits, abuse, log_level, ended_minters, applied: Mutex::default() })
    }

    /// Takes over the cluster's values, unless they are the same as last time or older.
    pub(crate) fn apply(&self, StoredSettings { values, ended_minters, version }: StoredSettings) {
        let mut applied = self.applied.lock();
        applied.version = version.max(applied.version);
        if version < applied.version {
            return;
        }
        if *self.ended_minters.borrow() != ended_minters {
            self.ended_minters.send_replace(ended_minters);
        }
        if applied.values == values {
            return;
        }
        let (config, fitting, mut warnings) = self.fit(values.clone());
        let refusal = self.limits.set(&config.limits).and_then(|()| self.abuse.set(&config.abuse)).err();
        warnings.extend(refusal.map(|refusal| refusal.to_string()));
        self.log_level.send_replace(fitting.get("log.level").cloned());
        tracing::info!(settings = ?fitting, "applying the cluster's settings");
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        *applied = Applied { values, version, warnings };
    }

    /// Why some of the cluster's values do not apply here.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.applied.lock().warnings.clone()
    }

    /// Returns the configuration with the values that fit, those values, and a warning for each other.
    pub(crate) fn fit(&self, mut values: SettingValues) -> (Config, SettingValues, Vec<String>) {
        let mut warnings = Vec::new();
        while !values.is_empty() {
            let error = match self.own.with_settings(&values) {
                Ok(config) => return (config, values, warnings),
                Err(error) => error,
            };
            let key = match &error {
                ConfigError::BadValue { key, .. } | ConfigError::UnknownKey { key, .. } if values.contains_key(key) => {
                    key
                }
                _ => values.keys().next().expect("the loop ends when no value is left"),
            };
            warnings.push(format!("the cluster's {key} does not apply here: {error}"));
            values.remove(&key.clone());
        }
        (self.own.clone(), values, warnings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_do_not_fit_are_left_out_until_they_are_unset() {
        let settings = Settings::new(&Config::dev(), Live::default());
        let values = [("limits.friends", "7"), ("limits.of_a_later_release", "1"), ("limits.text_bytes", "1MiB")];
        let values = values.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        settings.apply(StoredSettings { values, ended_minters: Vec::new(), version: 2 });
        settings.apply(StoredSettings { values: SettingValues::new(), ended_minters: Vec::new(), version: 1 });
        assert_eq!(*settings.limits, Limits { friends: 7, ..Config::dev().limits });
        let warnings = settings.warnings();
        assert!(warnings.len() == 2 && warnings[1].starts_with("the cluster's limits.text_bytes does"), "{warnings:?}");
        settings.apply(StoredSettings { values: SettingValues::new(), ended_minters: Vec::new(), version: 3 });
        assert_eq!((&*settings.limits, settings.warnings()), (&Config::dev().limits, Vec::new()));
    }
}
