//! Saved profiles: account, server, tokens and this device's sync progress.
//!
//! ```text
//! $SKEIN_HOME/ (else $XDG_CONFIG_HOME/skein/, else ~/.config/skein/)
//!     current                 name of the default profile
//!     gateways.cache          the gateways that each server URL last listed
//!     NAME.json               the profile; mode 0600, like every file below
//!     NAME.progress.json      the cursor of `skein tail`
//!     NAME.sqlite             the messages and send queue of the full-screen `skein chat`
//!     NAME.lock               held during a token refresh, because a refresh token is single-use
//! ```
//!
//! Invariants: files are replaced atomically. A profile that is not in `SKEIN_HOME` is looked up in the default
//! directory, and is read and updated in place. It is never copied, because its refresh token works only once, so using
//! one copy would invalidate the other.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use gateway::client::{Progress, Tokens};
use logstore::io::{private, volume};
use serde::{Deserialize, Serialize};

/// Size limit for any file in the profile directory. The largest file is the sync progress, which has an entry per
/// conversation.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// A saved sign-in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// Address of the server's client port.
    pub server: String,
    /// The account's name.
    pub name: String,
    /// The account's id.
    pub user: u64,
    /// Access token for `hello`.
    pub access_token: String,
    /// Refresh token, which is exchanged for new tokens when the access token expires.
    pub refresh_token: String,
    /// Expiry of the access token, in Unix milliseconds.
    pub access_expires_ms: u64,
    /// Device name of this installation.
    pub device: String,
    /// Whether to connect with TLS.
    #[serde(default)]
    pub tls: bool,
    /// File of certificates to trust.
    #[serde(default)]
    pub ca: Option<PathBuf>,
}

impl Profile {
    /// Stores new tokens.
    pub fn set_tokens(&mut self, tokens: &Tokens) {
        self.name = tokens.user.name.clone();
        self.user = tokens.user.id.0;
        self.access_token = tokens.access_token.clone();
        self.refresh_token = tokens.refresh_token.clone();
        self.access_expires_ms = tokens.access_expires.0;
    }
}

/// A directory of profiles.
#[derive(Clone, Debug)]
pub struct Profiles {
    dir: PathBuf,
    /// The default profile directory, searched as a fallback if `dir` differs from it. Earlier releases saved profiles
    /// there regardless of `SKEIN_HOME`.
    fallback: Option<PathBuf>,
}

impl Profiles {
    /// Returns the profile store of the current OS user.
    pub fn of_this_user() -> anyhow::Result<Profiles> {
        let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let config = set("XDG_CONFIG_HOME").or_else(|| set("HOME").map(|home| home.join(".config")));
        match (set("SKEIN_HOME"), config.map(|config| config.join("skein"))) {
            (Some(home), Some(default)) if is_unusable_for_profiles(&home) => Ok(Profiles::in_dir(&default)),
            (Some(dir), fallback) => Ok(Profiles { dir, fallback }),
            (None, Some(default)) => Ok(Profiles::in_dir(&default)),
            (None, None) => {
                Err(anyhow!("cannot locate the profile directory: set SKEIN_HOME, XDG_CONFIG_HOME or HOME"))
            }
        }
    }

    /// Returns the profile store in `dir`.
    pub fn in_dir(dir: &Path) -> Profiles {
        Profiles { dir: dir.to_owned(), fallback: None }
    }

    /// Returns the profile store for saving new sign-ins. It never uses the fallback directory.
    pub fn for_new_sign_ins(&self) -> Profiles {
        Profiles::in_dir(&self.dir)
    }

    /// Loads a profile. Returns `None` if it does not exist.
    pub fn load(&self, profile: &str) -> anyhow::Result<Option<Profile>> {
        read_json(&self.profile_file_path(profile, "json"))
    }

    /// Writes a profile.
    pub fn save(&self, profile: &str, content: &Profile) -> anyhow::Result<()> {
        self.write_atomically(&self.profile_file_path(profile, "json"), &serde_json::to_vec_pretty(content)?)
    }

    /// Removes a profile. Returns `false` if it did not exist.
    pub fn remove(&self, profile: &str) -> anyhow::Result<bool> {
        let owner = Profiles::in_dir(self.profile_dir(profile));
        let was_default = self.for_new_sign_ins().current()?.as_deref() == Some(profile);
        let existed = remove_file(&owner.profile_file_path(profile, "json"))?;
        remove_file(&owner.profile_file_path(profile, "progress.json"))?;
        remove_file(&owner.profile_file_path(profile, "lock"))?;
        owner.remove_store(profile)?;
        if owner.current()?.as_deref() == Some(profile) {
            remove_file(&owner.dir.join("current"))?;
        }
        if was_default && self.fallback.is_some() {
            // Store an empty default profile name, so that after sign-out the default profile of the fallback directory
            // does not take over.
            self.set_current("")?;
        }
        Ok(existed)
    }

    /// Lists all profiles, sorted by name.
    pub fn list(&self) -> anyhow::Result<Vec<(String, Profile)>> {
        let mut files = BTreeSet::new();
        for dir in [&self.dir].into_iter().chain(&self.fallback) {
            files.extend(volume::contents(dir).with_context(|| format!("cannot read {}", dir.display()))?);
        }
        let mut found = Vec::new();
        for file in files {
            let Some(name) = file.strip_suffix(".json").and_then(profile_name_from_file_name) else { continue };
            if let Some(profile) = self.load(&name)? {
                found.push((name, profile));
            }
        }
        found.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(found)
    }

    /// Loads the profile's sync progress.
    pub fn progress(&self, profile: &str) -> anyhow::Result<Progress> {
        Ok(read_json(&self.profile_file_path(profile, "progress.json"))?.unwrap_or_default())
    }

    /// Saves the profile's sync progress.
    pub fn save_progress(&self, profile: &str, progress: &Progress) -> anyhow::Result<()> {
        self.write_atomically(&self.profile_file_path(profile, "progress.json"), &serde_json::to_vec(progress)?)
    }

    /// Deletes the profile's sync progress.
    pub fn forget_progress(&self, profile: &str) -> anyhow::Result<()> {
        remove_file(&self.profile_file_path(profile, "progress.json")).map(|_| ())
    }

    /// Returns the path of the profile's SQLite store, which may not exist yet.
    pub fn store_path(&self, profile: &str) -> PathBuf {
        self.profile_file_path(profile, "sqlite")
    }

    /// Returns the path of the cache of gateway lists, and creates its directory.
    pub fn gateway_cache_path(&self) -> anyhow::Result<PathBuf> {
        let path = self.dir.join("gateways.cache");
        create_parent_dir(&path)?;
        Ok(path)
    }

    /// Deletes the profile's SQLite store, with its write-ahead log and queued files.
    pub fn remove_store(&self, profile: &str) -> anyhow::Result<()> {
        for ending in ["sqlite-wal", "sqlite-shm", "sqlite"] {
            remove_file(&self.profile_file_path(profile, ending))?;
        }
        let files = self.profile_file_path(profile, "sqlite-files");
        match fs::remove_dir_all(&files) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot remove {}", files.display())),
        }
    }

    /// Returns the name of the default profile.
    pub fn current(&self) -> anyhow::Result<Option<String>> {
        let file = self.dir.join("current");
        match skein_input::read_file(&file, FILE_BYTES_MAX) {
            Ok(name) => Ok(Some(name.trim().to_owned()).filter(|name| !name.is_empty())),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.fallback.as_ref().map_or(Ok(None), |dir| Profiles::in_dir(dir).current())
            }
            Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
        }
    }

    /// Sets the default profile.
    pub fn set_current(&self, profile: &str) -> anyhow::Result<()> {
        self.write_atomically(&self.dir.join("current"), profile.as_bytes())
    }

    /// Locks the profile's tokens against other processes until the returned file is dropped.
    pub fn lock(&self, profile: &str) -> anyhow::Result<File> {
        let path = self.profile_file_path(profile, "lock");
        create_parent_dir(&path)?;
        let say = || format!("cannot lock {}", path.display());
        let mut options = OpenOptions::new();
        let file = private::open(options.create(true).truncate(false).write(true), &path).with_context(say)?;
        file.lock().with_context(say)?;
        Ok(file)
    }

    fn profile_file_path(&self, profile: &str, ending: &str) -> PathBuf {
        self.profile_dir(profile).join(format!("{}.{ending}", file_name(profile)))
    }

    /// Returns the directory that contains the profile or, if the profile does not exist, the directory where it would
    /// be created.
    fn profile_dir(&self, profile: &str) -> &Path {
        let holds = |dir: &Path| dir.join(format!("{}.json", file_name(profile))).exists();
        self.fallback.as_deref().filter(|fallback| !holds(&self.dir) && holds(fallback)).unwrap_or(&self.dir)
    }

    fn write_atomically(&self, path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
        create_parent_dir(path)?;
        let mut draft = path.as_os_str().to_owned();
        draft.push(format!(".{}.new", std::process::id()));
        let draft = PathBuf::from(draft);
        let say = || format!("cannot write {}", path.display());
        let mut file = private::create(&draft).with_context(say)?;
        file.write_all(bytes).with_context(say)?;
        fs::rename(&draft, path).with_context(say)
    }
}

fn create_parent_dir(file: &Path) -> anyhow::Result<()> {
    let Some(dir) = file.parent() else { return Ok(()) };
    private::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))
}

/// Whether `SKEIN_HOME` names something that cannot hold profiles, such as the directory that Skein is installed in.
fn is_unusable_for_profiles(home: &Path) -> bool {
    let current = home.join("current");
    let is_writable = rustix::fs::access(home, rustix::fs::Access::WRITE_OK).is_ok();
    home.exists() && !current.is_file() && (!home.is_dir() || !is_writable || current.exists())
}

/// Converts a profile name to a file name, percent-encoding all but ASCII letters, digits, `-` and `_`.
fn file_name(profile: &str) -> String {
    let mut name = String::with_capacity(profile.len());
    for byte in profile.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' => name.push(byte as char),
            _ => name.push_str(&format!("%{byte:02x}")),
        }
    }
    name
}

/// Returns the name of the profile that a file belongs to, or `None` if the file is not a profile. The inverse of
/// [`file_name`].
fn profile_name_from_file_name(file: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(file.len());
    let mut rest = file.as_bytes();
    while let Some((&first, after)) = rest.split_first() {
        match first {
            b'.' => return None,
            b'%' => {
                let digits = std::str::from_utf8(after.get(..2)?).ok()?;
                bytes.push(u8::from_str_radix(digits, 16).ok()?);
                rest = &after[2..];
            }
            _ => {
                bytes.push(first);
                rest = after;
            }
        }
    }
    String::from_utf8(bytes).ok()
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> anyhow::Result<Option<T>> {
    let text = match skein_input::read_file(path, FILE_BYTES_MAX) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
    };
    let content = serde_json::from_str(&text);
    content.map(Some).with_context(|| format!("{} is damaged; remove it and sign in again", path.display()))
}

fn remove_file(path: &Path) -> anyhow::Result<bool> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).with_context(|| format!("cannot remove {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn sample_profile() -> Profile {
        Profile {
            server: "127.0.0.1:7400".into(),
            name: "alice".into(),
            user: 7,
            access_token: "a".into(),
            refresh_token: "r".into(),
            access_expires_ms: 5,
            device: "d".into(),
            tls: false,
            ca: None,
        }
    }

    #[test]
    fn a_saved_sign_in_is_readable_only_by_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let profiles = Profiles::in_dir(&dir.path().join("skein"));
        profiles.save("alice", &sample_profile()).unwrap();
        assert_eq!(profiles.load("alice").unwrap(), Some(sample_profile()));
        let mode = fs::metadata(dir.path().join("skein/alice.json")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::metadata(dir.path().join("skein")).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn a_profile_name_cannot_escape_the_profile_directory() {
        assert_eq!(file_name("../x y"), "%2e%2e%2fx%20y");
        assert_eq!(file_name("6f1e-ABC_9"), "6f1e-ABC_9");
        for name in ["../x y", "6f1e-ABC_9", "zoë.progress"] {
            assert_eq!(profile_name_from_file_name(&file_name(name)).as_deref(), Some(name));
        }
        assert_eq!(profile_name_from_file_name("alice.progress"), None);
    }

    #[test]
    fn removing_a_profile_deletes_all_its_files() {
        let dir = tempfile::tempdir().unwrap();
        let profiles = Profiles::in_dir(dir.path());
        assert!(!profiles.remove("alice").unwrap());
        profiles.save("alice", &sample_profile()).unwrap();
        profiles.set_current("alice").unwrap();
        profiles.save_progress("alice", &Progress::default()).unwrap();
        drop(profiles.lock("alice").unwrap());
        assert_eq!(profiles.current().unwrap().as_deref(), Some("alice"));
        assert!(profiles.remove("alice").unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn the_error_for_a_corrupt_profile_names_its_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("alice.json"), "{").unwrap();
        let error = Profiles::in_dir(dir.path()).load("alice").unwrap_err();
        assert!(error.to_string().contains("alice.json is damaged"), "{error}");
    }
}
