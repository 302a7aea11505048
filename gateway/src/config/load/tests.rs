use super::super::{Size, Span};
use super::*;

fn write_config_file(text: &str) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("skein.toml");
    std::fs::write(&path, text).unwrap();
    (dir, path)
}

fn owned_pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(a, b)| (a.to_string(), b.to_string())).collect()
}

#[test]
fn without_any_source_the_defaults_apply() {
    assert_eq!(load(&Sources::default()).unwrap(), Config::default());
    assert_eq!(load(&Sources { dev: true, ..Sources::default() }).unwrap(), Config::dev());
}

#[test]
fn precedence_is_flags_then_environment_then_file_then_defaults() {
    let (_dir, path) =
        write_config_file("shards = 5\ndrain_timeout = \"1m\"\n[journal]\nfile_bytes = \"32MiB\"\nreserve_files = 3\n");
    let sources = Sources {
        file: Some(path),
        environment: owned_pairs(&[("SKEIN_SHARDS", "6"), ("SKEIN_JOURNAL__FILE_BYTES", "16MiB"), ("PATH", "/bin")]),
        flags: owned_pairs(&[("shards", "7")]),
        ..Sources::default()
    };
    let config = load(&sources).unwrap();
    assert_eq!(config.shards, 7);
    assert_eq!(config.journal.file_bytes, Size(16 << 20));
    assert_eq!(config.journal.reserve_files, 3);
    assert_eq!(config.drain_timeout, Span(std::time::Duration::from_secs(60)));
    assert_eq!(config.http, Config::default().http);
}

#[test]
fn every_key_can_be_set_in_the_environment() {
    for config in [Config::default(), Config::dev()] {
        let keys = keys_of(&config);
        let environment =
            keys.iter().map(|(key, text)| (format!("SKEIN_{}", key.replace('.', "__").to_uppercase()), text.clone()));
        let sources = Sources { environment: environment.collect(), dev: config.dev, ..Sources::default() };
        assert_eq!(load(&sources).unwrap(), config);
    }
}

#[test]
fn an_unknown_key_in_the_file_is_reported_with_its_section() {
    let (_dir, path) = write_config_file("[journal]\nfile_byte = \"32MiB\"\n");
    let error = load(&Sources { file: Some(path.clone()), ..Sources::default() }).unwrap_err();
    let expected = ConfigError::UnknownKey {
        key: "journal.file_byte".into(),
        origin: path.display().to_string(),
        nearest: Some("journal.file_bytes".into()),
    };
    assert_eq!(error, expected);
}

#[test]
fn an_unknown_section_or_limit_is_reported_by_name() {
    for (text, key) in [("[jurnal]\nx = 1\n", "jurnal.x"), ("[limits]\ncolour = 1\n", "limits.colour")] {
        let (_dir, path) = write_config_file(text);
        let error = load(&Sources { file: Some(path), ..Sources::default() }).unwrap_err();
        assert!(matches!(&error, ConfigError::UnknownKey { key: found, .. } if found == key), "{error}");
    }
}

#[test]
fn an_unknown_key_in_the_environment_is_reported_with_its_variable() {
    let sources = Sources { environment: owned_pairs(&[("SKEIN_LISTENS", "127.0.0.1:1")]), ..Sources::default() };
    let shown = load(&sources).unwrap_err().to_string();
    assert_eq!(shown, "unknown key \"listens\" (environment variable SKEIN_LISTENS); did you mean \"listen\"?");
}

#[test]
fn only_similar_keys_are_suggested() {
    let near = |key| match load(&Sources { flags: owned_pairs(&[(key, "1")]), ..Sources::default() }) {
        Err(ConfigError::UnknownKey { nearest, .. }) => nearest,
        other => panic!("{other:?}"),
    };
    assert_eq!(near("journal.file_byte").as_deref(), Some("journal.file_bytes"));
    assert_eq!(near("shard").as_deref(), Some("shards"));
    assert_eq!((near("bogus"), near("x")), (None, None));
}

#[test]
fn log_levels_can_be_set_per_module() {
    for level in ["info", "WARN", "off", "info,gateway=debug, openraft=error"] {
        load(&Sources { flags: owned_pairs(&[("log.level", level)]), ..Sources::default() }).unwrap();
    }
}

#[test]
fn a_section_name_cannot_be_set_as_a_key() {
    let sources = Sources { flags: owned_pairs(&[("journal", "5")]), ..Sources::default() };
    assert!(matches!(load(&sources), Err(ConfigError::UnknownKey { .. })));
}

#[test]
fn variables_of_other_commands_are_not_treated_as_keys() {
    let sources =
        Sources { environment: owned_pairs(&[("SKEIN_SERVER", "a:1"), ("SKEIN_TOKEN", "x")]), ..Sources::default() };
    assert!(load(&sources).is_ok());
}

#[test]
fn a_bad_value_names_its_key_and_source() {
    for (key, text) in [
        ("listen", "nowhere"),
        ("journal.file_bytes", "big"),
        ("shards", "many"),
        ("roles", "gateway,juggler"),
        ("auth.access_token_lifetime", "soon"),
        ("tls.allow_plain_tcp_on_public_addresses", "perhaps"),
        ("limits.text_bytes", "long"),
    ] {
        let error = load(&Sources { flags: owned_pairs(&[(key, text)]), ..Sources::default() }).unwrap_err();
        let shown = error.to_string();
        let section = key.split('.').next().unwrap();
        assert!(shown.contains(section) && !shown.contains('\n'), "{key}: {shown}");
        assert!(matches!(error, ConfigError::BadValue { .. }), "{key}: {shown}");
    }
}

#[test]
fn the_error_for_a_bad_value_in_the_file_includes_the_path() {
    let (_dir, path) = write_config_file("shards = \"x\"\n");
    let shown = load(&Sources { file: Some(path.clone()), ..Sources::default() }).unwrap_err().to_string();
    assert!(shown.contains("shards") && shown.contains(&path.display().to_string()), "{shown}");
}

#[test]
fn plain_tcp_on_a_public_address_must_be_allowed_explicitly() {
    let public = |key: &str, more: &[(&str, &str)]| {
        let mut flags = owned_pairs(&[(key, "0.0.0.0:7400")]);
        flags.extend(owned_pairs(more));
        load(&Sources { flags, ..Sources::default() })
    };
    let certificate = [("tls.cert", "c.pem"), ("tls.key", "k.pem")];
    for key in ["listen", "http"] {
        assert!(public(key, &[]).unwrap_err().to_string().contains("tls.allow_plain_tcp_on_public_addresses"));
        assert!(public(key, &[("tls.allow_plain_tcp_on_public_addresses", "true")]).is_ok());
        assert_eq!(public(key, &certificate).is_ok(), key == "listen", "the HTTP port has no use for a certificate");
    }
    let core = [("roles", "core"), ("core.listen", "127.0.0.1:7403")];
    assert!(public("http", &core).is_ok(), "a core alone takes no token there");
}

#[test]
fn dev_mode_listens_on_loopback_only() {
    for (key, address) in [("listen", "0.0.0.0:7400"), ("http", "[::]:7401"), ("listen", "10.1.2.3:7400")] {
        let flags = owned_pairs(&[(key, address), ("tls.allow_plain_tcp_on_public_addresses", "true")]);
        let shown = load(&Sources { dev: true, flags, ..Sources::default() }).unwrap_err().to_string();
        assert!(shown.contains("loopback"), "{shown}");
    }
}

#[test]
fn values_that_cannot_work_together_are_refused() {
    for (key, text) in [
        ("roles", "core"),
        ("shards", "-1"),
        ("shards", "4097"),
        ("tls.cert", "only.pem"),
        ("journal.reserve_files", "1"),
        ("journal.held_files_max", "1"),
        ("journal.commit_pause", "21ms"),
        ("journal.block_bytes_max", "512MiB"),
        ("sequencer.entries_in_flight", "0"),
        ("auth.refresh_token_lifetime", "1m"),
        ("before_send.url", "https://example.org"),
        ("before_send.deadline", "1m"),
        ("before_send.kinds", "[12]"),
        ("limits.frame_bytes", "1MiB"),
        ("limits.text_bytes", "64KiB"),
        ("limits.batch_messages", "0"),
        ("limits.password_bytes_min", "2000"),
        ("log.level", "loud"),
        ("log.level", "info,gateway=loud"),
        ("log.level", ""),
    ] {
        let error = load(&Sources { flags: owned_pairs(&[(key, text)]), ..Sources::default() }).unwrap_err();
        assert!(matches!(&error, ConfigError::BadValue { .. }), "{key}: {error}");
    }
}

#[test]
fn a_limit_may_be_0_where_that_is_documented() {
    for name in ["edit_seconds", "recall_seconds", "push_text_bytes", "user_bots", "bot_webhooks"] {
        let flags = owned_pairs(&[(format!("limits.{name}").as_str(), "0")]);
        let config = load(&Sources { flags, ..Sources::default() }).unwrap();
        assert_eq!(config.limits.get(name), Some(0));
    }
}

#[test]
fn push_providers_have_operator_chosen_names() {
    let (_dir, path) = write_config_file(
        "[push.providers.apple]\nkind = \"apns\"\nkey_id = \"K\"\n[push.providers.mine]\nkind = \"http\"\n",
    );
    let sources = Sources {
        file: Some(path),
        environment: owned_pairs(&[
            ("SKEIN_PUSH__PROVIDERS__APPLE__TEAM_ID", "123"),
            ("SKEIN_PUSH__PROVIDERS__X__KIND", "fcm"),
        ]),
        flags: owned_pairs(&[
            ("push.providers.mine.accepted", "code=0,202"),
            ("push.providers.mine.login.lasts_seconds", "60"),
        ]),
        ..Sources::default()
    };
    let config = load(&sources).unwrap();
    let apple = ApnsOptions { key_id: "K".into(), team_id: "123".into(), ..ApnsOptions::default() };
    assert_eq!(config.push.providers["apple"], ProviderOptions::Apns(apple));
    assert_eq!(config.push.providers["x"], ProviderOptions::Fcm(FcmOptions::default()));
    let ProviderOptions::Http(mine) = &config.push.providers["mine"] else { panic!("{config:?}") };
    assert_eq!((&mine.accepted[..], mine.login.lasts_seconds), (&["code=0".to_owned(), "202".to_owned()][..], 60));
    let printed = toml::from_str::<Config>(&config.to_toml()).unwrap();
    assert_eq!(printed.push, config.push);
}

#[test]
fn issuers_have_operator_chosen_names() {
    let (_dir, path) = write_config_file("[auth.issuers.corp]\nissuer = \"https://login.example.org\"\n");
    let sources = Sources {
        file: Some(path),
        environment: owned_pairs(&[("SKEIN_AUTH__ISSUERS__CORP__CREATE_USERS", "true")]),
        flags: owned_pairs(&[("auth.issuers.corp.audience", "skein,skein-web")]),
        ..Sources::default()
    };
    let config = load(&sources).unwrap();
    let corp = IssuerOptions {
        issuer: "https://login.example.org".into(),
        audience: vec!["skein".into(), "skein-web".into()],
        create_users: true,
        ..IssuerOptions::default()
    };
    assert_eq!(config.auth.issuers["corp"], corp);
    assert_eq!(toml::from_str::<Config>(&config.to_toml()).unwrap().auth, config.auth);
    let unknown = load(&Sources { flags: owned_pairs(&[("auth.issuers.corp.isuer", "x")]), ..Sources::default() });
    assert!(unknown.unwrap_err().to_string().contains("did you mean \"auth.issuers.corp.issuer\"?"));
}

#[test]
fn an_unknown_or_misplaced_provider_key_is_reported() {
    let refused = |text: &str| {
        let (_dir, path) = write_config_file(text);
        load(&Sources { file: Some(path), ..Sources::default() }).unwrap_err().to_string()
    };
    let unknown = refused("[push.providers.apple]\nkind = \"apns\"\nkey_fil = \"x\"\n");
    assert!(unknown.contains("did you mean \"push.providers.apple.key_file\"?"), "{unknown}");
    let other = refused("[push.providers.apple]\nkind = \"apns\"\naccount_file = \"x\"\n");
    assert!(other.contains("push.providers") && other.contains("account_file"), "{other}");
    let none = refused("[push.providers.apple]\nkey_id = \"x\"\n");
    assert!(none.contains("kind"), "{none}");
    assert!(refused("push.providers = 5\n").contains("push.providers"));
}

#[test]
fn a_missing_or_invalid_file_is_reported() {
    let missing = Sources { file: Some("/nonexistent/skein.toml".into()), ..Sources::default() };
    assert!(matches!(load(&missing), Err(ConfigError::Unreadable { .. })));
    let (_dir, path) = write_config_file("shards = = 5");
    assert!(matches!(load(&Sources { file: Some(path), ..Sources::default() }), Err(ConfigError::NotToml { .. })));
}

mod properties {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_escape_after_a_non_ascii_character_is_rejected_without_a_panic() {
        for (key, _) in keys_of(&Config::default()) {
            let _ = load(&Sources { flags: vec![(key, "\"Σ\\0\"".to_string())], ..Sources::default() });
        }
        let refused = load(&Sources {
            flags: vec![("sequencer.shards".to_string(), "\"Σ\\0\"".to_string())],
            ..Sources::default()
        });
        assert!(refused.is_err());
    }

    proptest! {
        #[test]
        fn loading_never_panics_for_any_key_and_value(index in 0usize..100, text in "\\PC{0,40}") {
            let keys = keys_of(&Config::default());
            let key = keys[index % keys.len()].0.clone();
            let _ = load(&Sources { flags: vec![(key, text)], ..Sources::default() });
        }
    }
}
