//! Key files: one Ed25519 key per file, in PKCS#8 PEM, readable only by the owner.
//!
//! ```text
//! # skein dev key: made by --dev, refused without it        (only on keys that --dev made)
//! -----BEGIN PRIVATE KEY-----
//! ...
//! -----END PRIVATE KEY-----
//! ```
//!
//! Invariants: no key ships with the program. A key is fully written and synced before it appears under its file name.
//! An existing file is never overwritten.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use ed25519_dalek::SigningKey;
use ed25519_dalek::pkcs8::spki::der::pem::LineEnding;
use ed25519_dalek::pkcs8::{DecodePrivateKey, EncodePrivateKey};
use ring::hmac;

/// The first line of a key file created by `--dev`.
const DEV_KEY_HEADER_LINE: &str = "# skein dev key: made by --dev, refused without it";
/// Maximum size of a key file. A PEM file of one Ed25519 key has about 120 bytes; this leaves room for comments.
const FILE_BYTES_MAX: u64 = 16 << 10;

/// A signing key and the file it came from.
#[derive(Clone)]
pub struct KeyFile {
    pub(super) key: SigningKey,
    path: PathBuf,
    dev: bool,
}

/// A failure to load or create a key.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file does not exist.
    #[error("key file {path} does not exist")]
    Missing {
        /// The expected path.
        path: PathBuf,
    },
    /// An I/O operation failed.
    #[error("cannot {operation} key file {path}: {source}")]
    Io {
        /// The file operation that failed, such as "read" or "write".
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Users other than the owner have access to the file.
    #[error("key file {path} is accessible to users other than its owner (mode {mode:o})")]
    Exposed {
        /// The file.
        path: PathBuf,
        /// The file's permission bits.
        mode: u32,
    },
    /// The file does not contain a valid key.
    #[error("key file {path} is not an Ed25519 private key in PKCS#8 PEM")]
    NotAKey {
        /// The file.
        path: PathBuf,
    },
}

impl KeyFile {
    /// Generates a key. The file must not exist. `dev` marks the key as usable only with `--dev`.
    pub fn create(path: &Path, dev: bool) -> Result<KeyFile, KeyError> {
        use rand::TryRng;
        let mut secret = [0; 32];
        let chance = rand::rngs::SysRng.try_fill_bytes(&mut secret);
        chance.map_err(|error| key_io_error("get random bytes for", path)(std::io::Error::other(error)))?;
        let key = SigningKey::from_bytes(&secret);
        let pem = key.to_pkcs8_pem(LineEnding::LF).map_err(|_| KeyError::NotAKey { path: path.into() })?;
        let mark = if dev { format!("{DEV_KEY_HEADER_LINE}\n") } else { String::new() };
        create_private_file(path, format!("{mark}{}", pem.as_str()).as_bytes()).map_err(key_io_error("write", path))?;
        Ok(KeyFile { key, path: path.into(), dev })
    }

    /// Reads a key.
    pub fn load(path: &Path) -> Result<KeyFile, KeyError> {
        let file = File::open(path).map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => KeyError::Missing { path: path.into() },
            _ => key_io_error("open", path)(error),
        })?;
        if let Some(mode) =
            logstore::io::volume::insecure_permissions(&file, path).map_err(key_io_error("inspect", path))?
        {
            return Err(KeyError::Exposed { path: path.into(), mode });
        }
        let text = skein_input::read_text(file, FILE_BYTES_MAX).map_err(key_io_error("read", path))?;
        let key = skein_input::pem::blocks(&text).iter().find_map(|block| SigningKey::from_pkcs8_pem(block).ok());
        let key = key.ok_or_else(|| KeyError::NotAKey { path: path.into() })?;
        Ok(KeyFile { key, path: path.into(), dev: text.lines().any(|line| line.trim() == DEV_KEY_HEADER_LINE) })
    }

    /// Loads the key, or generates it if the file does not exist.
    pub fn load_or_create(path: &Path, dev: bool) -> Result<KeyFile, KeyError> {
        match KeyFile::load(path) {
            Err(KeyError::Missing { .. }) => KeyFile::create(path, dev),
            other => other,
        }
    }

    /// The private key bytes, for deriving other keys.
    pub(crate) fn secret(&self) -> &[u8; 32] {
        self.key.as_bytes()
    }

    /// Whether the key was created by `--dev`.
    pub fn is_dev(&self) -> bool {
        self.dev
    }

    /// The key file's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The key id used in tokens: the first 8 bytes of the public key, in hex.
    pub fn id(&self) -> String {
        key_id(self.key.verifying_key().as_bytes())
    }
}

pub(super) fn key_id(public: &[u8; 32]) -> String {
    base16ct::lower::encode_string(&public[..8])
}

fn key_io_error<'a>(operation: &'static str, path: &'a Path) -> impl FnOnce(std::io::Error) -> KeyError + 'a {
    move |source| KeyError::Io { operation, path: path.into(), source }
}

/// Creates a file that only its owner can access. It appears under its name only once it is complete and synced.
pub(crate) fn create_private_file(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    logstore::io::private::create_dir_all(dir)?;
    let draft = path.with_extension("pem.new");
    match std::fs::remove_file(&draft) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = logstore::io::private::open(OpenOptions::new().write(true).create_new(true), &draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    // Use a hard link instead of a rename: linking fails if the target exists, so no key is ever overwritten.
    std::fs::hard_link(&draft, path)?;
    std::fs::remove_file(&draft)?;
    File::open(dir)?.sync_all()
}

/// Derives a key for one purpose from a secret.
pub(crate) fn derived_key(secret: &[u8], purpose: &[u8]) -> hmac::Key {
    let parent = hmac::Key::new(hmac::HMAC_SHA256, secret);
    hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&parent, purpose).as_ref())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_created_key_loads_back_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        for dev in [true, false] {
            let path = dir.path().join(format!("keys/{dev}.pem"));
            let made = KeyFile::create(&path, dev).unwrap();
            let read = KeyFile::load(&path).unwrap();
            assert_eq!((made.id(), made.is_dev()), (read.id(), read.is_dev()));
            assert_eq!(read.is_dev(), dev);
            assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn a_key_file_reformatted_by_a_text_editor_loads_the_same_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("k.pem");
        let made = KeyFile::create(&path, true).unwrap();
        let clean = std::fs::read_to_string(&path).unwrap();
        let marked = format!("\u{feff}{clean}");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let edited = [marked, format!("\n{clean}\n\n"), clean.replace('\n', " \r\n")].map(String::into_bytes);
        for saved in edited.into_iter().chain([utf16]) {
            std::fs::write(&path, saved).unwrap();
            let read = KeyFile::load(&path).unwrap();
            assert_eq!((read.id(), read.is_dev()), (made.id(), true));
        }
    }

    #[test]
    fn an_existing_key_is_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("k.pem");
        let first = KeyFile::create(&path, false).unwrap();
        assert!(KeyFile::create(&path, false).is_err());
        assert_eq!(KeyFile::load_or_create(&path, true).unwrap().id(), first.id());
    }

    #[test]
    fn generated_keys_are_unique() {
        let dir = tempfile::tempdir().unwrap();
        let ids: std::collections::HashSet<_> =
            (0..8).map(|n| KeyFile::create(&dir.path().join(n.to_string()), false).unwrap().id()).collect();
        assert_eq!(ids.len(), 8);
    }

    #[test]
    fn missing_exposed_and_invalid_key_files_have_distinct_errors() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("k.pem");
        assert!(matches!(KeyFile::load(&path), Err(KeyError::Missing { .. })));
        KeyFile::create(&path, false).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(KeyFile::load(&path), Err(KeyError::Exposed { mode: 0o644, .. })));
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        std::fs::write(&path, "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n").unwrap();
        assert!(matches!(KeyFile::load(&path), Err(KeyError::NotAKey { .. })));
    }
}
