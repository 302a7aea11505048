//! A media file's content, identified by its hash, and verified whenever it is read or written.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use base16ct::lower::encode_string as hex;
use logstore::id::MediaId;
use logstore::io::private;
use ring::digest::{self, SHA256};
use sequencer::MediaAbout;

use crate::data::backup::store::{Store, is_damage, sync_dir};

pub(in crate::data::backup) const CONTENT_DIR: &str = "media";
const BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Content {
    /// 64 hex digits.
    pub(super) sha256: String,
    pub(super) size: u64,
}

impl Content {
    pub fn of(about: &MediaAbout) -> Content {
        Content { sha256: hex(&about.hash), size: about.size }
    }

    /// The path within a backup store.
    pub(super) fn path(&self) -> String {
        format!("{CONTENT_DIR}/{}/{}", &self.sha256[..2], self.sha256)
    }

    pub(super) fn matches(&self, file: impl Read) -> io::Result<bool> {
        let mut read = Hashing::new(io::sink());
        io::copy(&mut BufReader::with_capacity(BUFFER_BYTES, file), &mut read)?;
        Ok(read.content() == *self)
    }

    /// Whether the store has this content's size or, with `deep`, its bytes. `None` if it lacks the file.
    pub fn is_intact(&self, store: &Store, deep: bool) -> anyhow::Result<Option<bool>> {
        let path = self.path();
        let is_intact =
            store.read(&path).and_then(|file| if deep { self.matches(file) } else { Ok(file.size()? == self.size) });
        match is_intact {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read
                .map(Some)
                .with_context(|| format!("cannot read {store}/{path}"))
                .or_else(|error| if is_damage(&error) { Ok(Some(false)) } else { Err(error) }),
        }
    }

    /// Copies the store's file into a node's media directory. Returns whether it was intact, or `None` if it is absent.
    pub fn install(&self, store: &Store, media: MediaId, dir: &Path) -> anyhow::Result<Option<bool>> {
        let cannot_copy = || format!("cannot copy {store}/{}", self.path());
        let mut file = match store.read(&self.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.with_context(cannot_copy)?,
        };
        let (mut draft, mut buffer) = (Draft::create(dir)?, vec![0; BUFFER_BYTES]);
        loop {
            match file.read(&mut buffer).with_context(cannot_copy)? {
                0 => return draft.finish(self, &dir.join(gateway::media_file_path(media))).map(Some),
                read => draft.append(&buffer[..read])?,
            }
        }
    }

    /// Fails unless [`Content::is_intact`].
    pub(super) fn check(&self, store: &Store, deep: bool) -> anyhow::Result<()> {
        match self.is_intact(store, deep)? {
            Some(true) => Ok(()),
            Some(false) => bail!("{store}/{} is damaged", self.path()),
            None => bail!("{store}/{} is missing", self.path()),
        }
    }
}

struct Hashing<W> {
    out: W,
    digest: digest::Context,
    size: u64,
}

impl<W> Hashing<W> {
    fn new(out: W) -> Hashing<W> {
        Hashing { out, digest: digest::Context::new(&SHA256), size: 0 }
    }

    fn content(&self) -> Content {
        Content { sha256: hex(self.digest.clone().finish().as_ref()), size: self.size }
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.digest.update(&bytes[..written]);
        self.size += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// A file that is being written. It is deleted unless it is finished with the expected content.
pub(super) struct Draft {
    file: Hashing<File>,
    path: PathBuf,
}

impl Draft {
    /// Every draft in `dir` has the same name, so the next one replaces what a killed process has left.
    pub(super) fn create(dir: &Path) -> anyhow::Result<Draft> {
        let path = dir.join("draft.tmp");
        let file = private::create_dir_all(dir).and_then(|()| private::create(&path));
        Ok(Draft { file: Hashing::new(file.with_context(|| format!("cannot write {}", path.display()))?), path })
    }

    pub(super) fn size(&self) -> u64 {
        self.file.size
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.file.write_all(bytes).with_context(|| format!("cannot write {}", self.path.display()))
    }

    /// Moves the file durably to a path below its directory. Returns false instead if its content is not `expected`.
    pub(super) fn finish(self, expected: &Content, to: &Path) -> anyhow::Result<bool> {
        if self.file.content() != *expected {
            return Ok(false);
        }
        let dir = to.parent().context("a media file's path has no parent directory")?;
        if !dir.is_dir() {
            private::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
            let root = self.path.with_file_name("");
            dir.ancestors().take_while(|above| above.starts_with(&root)).try_for_each(sync_dir)?;
        }
        let moved = self.file.out.sync_all().and_then(|()| fs::rename(&self.path, to));
        moved.with_context(|| format!("cannot write {}", to.display()))?;
        sync_dir(dir).map(|()| true)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // A finished draft no longer has this path.
        let _ = fs::remove_file(&self.path);
    }
}
