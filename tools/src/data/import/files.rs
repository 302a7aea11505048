//! Imports the files of an export: their rows, which list the messages and avatars that refer to them, and their bytes.
//!
//! Invariant: a file is imported only if something that is imported refers to it, so an erasure takes its files along.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use logstore::id::{ConversationId, MediaId, NodeId, SeqId, TimeMs, UserId};
use logstore::segment::SealedRecord;
use sequencer::founding::Content;
use sequencer::state::{AvatarRef, Key, MediaPage, MediaRow};
use sequencer::store::Row;

use super::fill::Erased;
use crate::common::progress::Progress;
use crate::data::backup::media::{self, contents_of};
use crate::data::backup::store::Store;
use crate::data::jsonl::file::{FileLine, attachments_of};

/// The number of messages that a file's row, and each of its pages, lists at most.
const PAGE_MESSAGES: usize = 256;

/// The rows of an export's files. Until they are written, each lists all of its messages.
pub struct FileRows(BTreeMap<MediaId, MediaRow>);

impl FileRows {
    /// Begins with the avatars, and without messages. The files will be on the node `place`.
    pub fn new(files: &[FileLine], erased: &Erased, place: NodeId) -> anyhow::Result<FileRows> {
        let row = |file: &FileLine| {
            let (owner, about) = (UserId(file.owner.0), Arc::new(file.about().context("a file is not valid")?));
            let avatars = avatar_references(file, erased.get(&owner).copied());
            let row = MediaRow { owner, about, place, is_uploaded: true, avatars, ..MediaRow::default() };
            anyhow::Ok((MediaId(file.media.0), row))
        };
        files.iter().map(row).collect::<anyhow::Result<_>>().map(FileRows)
    }

    /// Lists a record in the rows of its files.
    pub fn add(&mut self, record: &SealedRecord) {
        let message = (record.conversation, record.seq);
        for media in attachments_of(record) {
            if let Some(row) = self.0.get_mut(&media).filter(|row| row.messages.last() != Some(&message)) {
                row.messages.push(message);
            }
        }
    }

    /// Writes the table of files.
    pub fn write_rows(&self, content: &mut Content<'_>) -> anyhow::Result<()> {
        for (media, row) in self.used() {
            let mut pages = row.messages.chunks(PAGE_MESSAGES);
            let messages = pages.next_back().unwrap_or_default().to_vec();
            let stored = Row::Media(MediaRow { messages, pages: u32::try_from(pages.len())?, ..row.clone() });
            content.row(ConversationId::system(row.owner), &Key::Media(media), &stored)?;
        }
        Ok(())
    }

    /// Writes the table of the messages that do not fit into their files' rows.
    pub fn write_pages(&self, content: &mut Content<'_>) -> anyhow::Result<()> {
        for (media, row) in self.used() {
            for (number, messages) in (0..).zip(older_pages(&row.messages)) {
                let page = Row::MediaPage(MediaPage { messages: messages.to_vec() });
                content.row(ConversationId::system(row.owner), &Key::MediaPage(media, number), &page)?;
            }
        }
        Ok(())
    }

    /// Copies the files' bytes into the media directory `to`, except those that [`count_missing`] has counted.
    pub fn copy_bytes(&self, from: &Store, to: &Path) -> anyhow::Result<()> {
        let progress = Progress::begin("media files", self.used().count() as u64);
        for (media, row) in self.used() {
            media::Content::of(&row.about).install(from, media, to)?;
            progress.add(1);
        }
        Ok(())
    }

    fn used(&self) -> impl Iterator<Item = (MediaId, &MediaRow)> {
        self.0.iter().filter(|(_, row)| !row.is_idle()).map(|(media, row)| (*media, row))
    }
}

/// Reads every file, and counts those that are missing or damaged in `store`.
pub fn count_missing(files: &[FileLine], store: Option<&Store>) -> anyhow::Result<usize> {
    let Some(store) = store else { return Ok(files.len()) };
    contents_of(files).iter().map(|(_, content)| Ok(usize::from(content.is_intact(store, true)? != Some(true)))).sum()
}

fn older_pages(messages: &[(ConversationId, SeqId)]) -> impl Iterator<Item = &[(ConversationId, SeqId)]> {
    let mut pages = messages.chunks(PAGE_MESSAGES);
    pages.next_back();
    pages
}

/// Leaves out the avatars that were set before their owner was `erased`.
fn avatar_references(file: &FileLine, erased: Option<TimeMs>) -> Vec<AvatarRef> {
    let kept = file.avatars.iter().filter(|(_, since)| erased.is_none_or(|asked| *since > asked.0));
    let references = (1..).zip(kept).map(|(attempt, (of, since))| {
        let mut avatar = AvatarRef::default();
        (avatar.of, avatar.attempt, avatar.since, avatar.is_settled) =
            (ConversationId(of.0), attempt, TimeMs(*since), true);
        avatar
    });
    references.collect()
}
