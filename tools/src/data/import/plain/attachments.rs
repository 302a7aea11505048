//! Finds and checks attached files.
//!
//! Invariant: a file lies within the directory of attachments, after following symbolic links. The old system's users
//! may have chosen the paths, and could otherwise download any file that the operator can read.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use fanout::service::rules::validate_media;
use gateway::config::Config;
use logstore::id::ConversationId;
use sequencer::MediaAbout;

use super::fields::excerpt;
use crate::common::mime::guess_mime_type;
use crate::data::import::merge::model::Attachment;

/// A directory of attached files.
pub struct Attachments<'a> {
    dir: &'a Path,
    config: &'a Config,
}

impl<'a> Attachments<'a> {
    pub fn new(dir: &'a Path, config: &'a Config) -> Attachments<'a> {
        Attachments { dir, config }
    }

    /// Checks that a file can be read and that the server would accept it. The name and type default to the path's.
    pub fn find(&self, path: &str, name: Option<&str>, mime: Option<&str>) -> Result<Attachment, String> {
        let unix = path.replace('\\', "/");
        let name = name.or(unix.rsplit('/').next()).unwrap_or_default();
        let found = self.check(&unix, name, mime.unwrap_or(guess_mime_type(name)));
        found.map_err(|error| format!("{}: {error:#}", excerpt(path)))
    }

    fn check(&self, path: &str, name: &str, mime: &str) -> anyhow::Result<Attachment> {
        ensure!(!path.contains("://"), "is a URL; download the file, and give its path");
        let dir = self.dir.canonicalize().with_context(|| format!("cannot read {}", self.dir.display()))?;
        let path = dir.join(path).canonicalize().with_context(|| format!("not found in {}", dir.display()))?;
        ensure!(path.starts_with(&dir), "is outside {}; give the directory of the files with --files", dir.display());
        ensure!(path.is_file(), "is not a regular file");
        // The hash is computed during the upload. It is checked here only for a size of 0.
        let size = File::open(&path)?.metadata()?.len().max(1);
        let about =
            MediaAbout { conversation: ConversationId(0), size, hash: [0; 32], mime: mime.into(), name: name.into() };
        let about = validate_media(about, &self.config.media.types, self.config.limits.media_bytes);
        let MediaAbout { name, mime, .. } = about.map_err(|error| anyhow!("{}", error.message))?;
        Ok(Attachment { path, name, mime })
    }
}
