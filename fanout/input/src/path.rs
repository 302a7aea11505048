//! Expands `~` in paths that a shell does not expand: those in files, in environment variables and after `--flag=`.
//!
//! Invariant: if a path exists with a literal `~`, it is used unexpanded. Earlier releases created a directory named
//! `~`, which may hold a node's data.

use std::path::{Path, PathBuf};

/// A path in which a leading `~` has been expanded to the home directory, if possible.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpandedPath {
    /// The resulting path, with a leading `~` replaced by the home directory where possible.
    pub path: PathBuf,
    /// Why a leading `~` was not expanded.
    pub warning: Option<String>,
}

/// Replaces a leading `~` with the home directory. Fails if the path starts with `~` and the home directory is unknown.
pub fn expand_home(path: &Path, home: Option<&Path>) -> Result<ExpandedPath, String> {
    expand_tilde(path, home, path.symlink_metadata().is_ok())
}

fn expand_tilde(path: &Path, home: Option<&Path>, exists: bool) -> Result<ExpandedPath, String> {
    let unchanged = |warning| Ok(ExpandedPath { path: path.into(), warning });
    let Ok(rest) = path.strip_prefix("~") else {
        let names_user = path.as_os_str().as_encoded_bytes().starts_with(b"~") && path.components().count() > 1;
        return unchanged(names_user.then(|| format!("{path:?} is a relative path: only \"~/\" is expanded")));
    };
    if exists {
        return unchanged(Some(format!(
            "{path:?} exists in a directory named \"~\" in the working directory, and stays in use (\"~\" is \
                 not expanded): move it to the home directory, or write {:?}",
            Path::new(".").join(path)
        )));
    }
    let home = home.filter(|home| !home.as_os_str().is_empty());
    let home = home.ok_or_else(|| format!("cannot expand {path:?}: set HOME, or write the full path"))?;
    Ok(ExpandedPath { path: home.components().chain(rest.components()).collect(), warning: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded_path_and_has_warning(path: &str, exists: bool) -> (String, bool) {
        let expanded = expand_tilde(Path::new(path), Some(Path::new("/home/ann")), exists).unwrap();
        (expanded.path.display().to_string(), expanded.warning.is_some())
    }

    #[test]
    fn only_a_leading_tilde_is_expanded() {
        assert_eq!(expanded_path_and_has_warning("~/skein/data", false), ("/home/ann/skein/data".into(), false));
        assert_eq!(expanded_path_and_has_warning("~", false), ("/home/ann".into(), false));
        for path in ["", "-", "./~/skein", "/srv/~/skein", "~draft.toml"] {
            assert_eq!(expanded_path_and_has_warning(path, false), (path.into(), false));
        }
        assert_eq!(expanded_path_and_has_warning("~bob/skein", false), ("~bob/skein".into(), true));
    }

    #[test]
    fn an_existing_path_with_a_literal_tilde_is_not_expanded_and_gives_a_warning() {
        assert_eq!(expanded_path_and_has_warning("~/skein", true), ("~/skein".into(), true));
    }

    #[test]
    fn an_unknown_home_directory_is_an_error() {
        assert!(expand_tilde(Path::new("~/skein"), None, false).unwrap_err().contains("HOME"));
    }
}
