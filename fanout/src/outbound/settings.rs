//! Parsing and validation of provider settings. Every error names its configuration key.
//!
//! Invariant: secrets come from files that only their owner can read, and never appear in `Debug` output, errors or
//! logs.

use std::fmt;
use std::fs::File;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use reqwest::Url;
use skein_model::FIXED_LIMITS;

/// Maximum size of a secret file. Keys and service account files are only a few kilobytes.
const SECRET_BYTES_MAX: u64 = 64 << 10;

/// A provider configuration error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("key {key:?}: {why}")]
pub struct SetupError {
    /// The dotted configuration key.
    pub key: String,
    /// The reason.
    pub why: String,
}

/// A secret string, hidden from `Debug` output.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Arc<str>);

impl Secret {
    pub(crate) fn new(text: &str) -> Secret {
        Secret(text.into())
    }

    /// The secret's text, for use in requests.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Reads and validates the settings under one configuration key: `push.providers.NAME`, or a table nested in it.
#[derive(Clone, Debug)]
pub(super) struct SettingsReader {
    path: String,
}

impl SettingsReader {
    pub fn of(provider: &str) -> SettingsReader {
        SettingsReader { path: format!("push.providers.{provider}") }
    }

    /// Returns the settings in the nested configuration table called `name`.
    pub fn table(&self, name: &str) -> SettingsReader {
        SettingsReader { path: format!("{}.{name}", self.path) }
    }

    pub fn invalid_key_error(&self, key: &str, why: impl fmt::Display) -> SetupError {
        SetupError { key: format!("{}.{key}", self.path), why: why.to_string() }
    }

    /// Returns `text`, the value of the required setting `key`, without surrounding whitespace. Fails if it is blank.
    pub fn text<'a>(&self, key: &str, text: &'a str) -> Result<&'a str, SetupError> {
        if text.trim().is_empty() { Err(self.invalid_key_error(key, "is required")) } else { Ok(text.trim()) }
    }

    /// Reads a required secret file.
    pub fn secret(&self, key: &str, file: &Path) -> Result<Secret, SetupError> {
        if file.as_os_str().is_empty() {
            return Err(self.invalid_key_error(key, "is required: the path of a file that contains the secret"));
        }
        read_secret(file).map_err(|why| self.invalid_key_error(key, format_args!("{}: {why}", file.display())))
    }

    /// Reads and validates a required URL.
    pub fn url(&self, key: &str, text: &str) -> Result<Url, SetupError> {
        parse_secure_url(self.text(key, text)?).map_err(|why| self.invalid_key_error(key, why))
    }
}

/// Reads a secret from a file that only its owner can read.
pub fn read_secret(file: &Path) -> Result<Secret, String> {
    let opened = File::open(file).map_err(|error| error.to_string())?;
    if let Some(mode) = logstore::io::volume::insecure_permissions(&opened, file).map_err(|error| error.to_string())? {
        return Err(format!("is accessible to users other than its owner (mode {mode:o}): run chmod 600 on it"));
    }
    let text = skein_input::read_text(opened, SECRET_BYTES_MAX).map_err(|error| error.to_string())?;
    match text.trim() {
        "" => Err("is empty".into()),
        text => Ok(Secret::new(text)),
    }
}

/// Parses the URL of a server that will receive secrets and messages. The URL must therefore use HTTPS or point to this
/// machine.
pub(crate) fn parse_secure_url(text: &str) -> Result<Url, String> {
    parse_url(text, &[], "")
}

/// Like [`parse_secure_url`], for a hook of the operator, who may allow further hosts without TLS.
pub(super) fn parse_hook_url(text: &str, plain_hosts: &[String]) -> Result<Url, String> {
    parse_url(text, plain_hosts, ", or list the host in webhook.plain_http_hosts")
}

fn has_host(url: &Url, host: &str) -> bool {
    let own = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host.parse::<IpAddr>().map_or(own.eq_ignore_ascii_case(host), |address| own.parse() == Ok(address))
}

fn parse_url(text: &str, plain_hosts: &[String], advice: &str) -> Result<Url, String> {
    let url =
        Url::parse(text).map_err(|error| format!("{text:?} is not a URL such as \"https://host/path\": {error}"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("a URL must not contain a user name or password, because URLs are displayed".into());
    }
    let is_near = matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
    match url.scheme() {
        "https" => Ok(url),
        "http" if is_near || plain_hosts.iter().any(|host| has_host(&url, host)) => Ok(url),
        "http" => Err(format!("{text:?} is not encrypted: use https for any host other than localhost{advice}")),
        other => Err(format!("unsupported URL scheme {other:?}: use https")),
    }
}

/// Maximum length of a push provider's name, which is stored for each device, and of a webhook's name, which appears in
/// metrics.
pub(crate) const NAME_BYTES_MAX: usize = FIXED_LIMITS.webhook_name_bytes;
const _: () = assert!(NAME_BYTES_MAX == FIXED_LIMITS.service_key_name_bytes, "`is_valid_name` checks both names");

/// Whether a provider or a webhook may have this name.
pub(crate) fn is_valid_name(name: &str) -> bool {
    let may = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-' || byte == b'_';
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(may)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn file(text: &str, mode: u32) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        std::fs::set_permissions(file.path(), PermissionsExt::from_mode(mode)).unwrap();
        file
    }

    #[test]
    fn a_secret_is_read_without_the_line_end_and_never_shown() {
        let file = file("hush\n", 0o600);
        let secret = SettingsReader::of("x").secret("secret_file", file.path()).unwrap();
        assert_eq!(secret.reveal(), "hush");
        assert!(!format!("{secret:?}").contains("hush"));
    }

    #[test]
    fn a_secret_saved_on_windows_is_read_like_a_clean_one() {
        let file = file("\u{feff}hush\r\nmore\r\n\r\n", 0o600);
        assert_eq!(read_secret(file.path()).unwrap().reveal(), "hush\nmore");
    }

    #[test]
    fn a_missing_empty_or_shared_secret_file_is_refused_with_its_key() {
        let (open, empty) = (file("hush", 0o640), file(" \n", 0o600));
        let none = Path::new("/nonexistent/secret");
        for (path, why) in
            [(open.path(), "mode 640"), (empty.path(), "is empty"), (none, "No such"), (Path::new(""), "is required")]
        {
            let error = SettingsReader::of("x").secret("secret_file", path).unwrap_err();
            assert_eq!(error.key, "push.providers.x.secret_file");
            assert!(error.why.contains(why) && !error.why.contains("hush"), "{error}");
        }
    }

    #[test]
    fn a_url_must_be_https_or_local_and_contain_no_password() {
        for good in ["https://api.push.apple.com", "http://127.0.0.1:8080/x", "http://localhost:1", "http://[::1]:2/"] {
            assert!(parse_secure_url(good).is_ok(), "{good}");
        }
        for bad in [
            "http://example.com",
            "ftp://localhost",
            "example.com",
            "https://u:p@example.com",
            "https://u@example.com",
            "",
        ] {
            assert!(parse_secure_url(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_hook_may_use_plain_http_only_with_a_listed_host() {
        let hosts = ["Backend", "2001:DB8:0::1"].map(String::from);
        for good in ["http://backend:8080/x", "http://[2001:db8::1]/", "http://localhost", "https://other"] {
            assert!(parse_hook_url(good, &hosts).is_ok(), "{good}");
        }
        for bad in ["http://backend.test", "http://my-backend", "http://other/backend"] {
            assert!(parse_hook_url(bad, &hosts).unwrap_err().contains("webhook.plain_http_hosts"), "{bad}");
        }
    }
}
