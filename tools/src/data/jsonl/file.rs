//! The lines of uploaded files. The files' bytes are kept beside the export.
//!
//! Invariants: a file has a line only if an exported message or avatar refers to it, so the lines do not depend on what a
//! sweep has deleted so far. An import derives a file's messages from the records.

use std::collections::BTreeMap;

use logstore::RecordKind;
use logstore::id::{ConversationId, MediaId, UserId};
use logstore::segment::SealedRecord;
use sequencer::MediaAbout;
use sequencer::state::MediaRow;
use serde::{Deserialize, Serialize};

use super::value::{Base64, HexId, Number};

/// Size limit for a file's name and type; far longer than any that the server accepts.
const TEXT_BYTES_MAX: usize = 4096;

/// An uploaded file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileLine {
    /// The file's media id.
    pub media: Number,
    /// The user who uploaded it. An export of some conversations need not have their account.
    pub owner: Number,
    /// The conversation that it was uploaded for, or 0.
    pub conversation: HexId,
    /// Its size in bytes.
    pub size: u64,
    /// The SHA-256 of its bytes.
    pub sha256: Base64,
    /// Its MIME type.
    #[serde(rename = "type")]
    pub mime: String,
    /// Its name.
    pub name: String,
    /// The groups that show it as their avatar, and likewise the system log of its owner, each with the time since when.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub avatars: Vec<(HexId, u64)>,
}

impl FileLine {
    /// Returns the file's metadata, or `None` if the line is not valid.
    pub fn about(&self) -> Option<MediaAbout> {
        let is_valid = (1..ConversationId::ID_LIMIT).contains(&self.owner.0)
            && MediaId(self.media.0).home() == ConversationId::system(UserId(self.owner.0)).bucket()
            && self.mime.len().max(self.name.len()) <= TEXT_BYTES_MAX
            && self.avatars.is_sorted_by(|one, next| one.0 < next.0);
        let hash = self.sha256.0[..].try_into().ok().filter(|_| is_valid)?;
        let conversation = ConversationId(self.conversation.0);
        Some(MediaAbout { conversation, size: self.size, hash, mime: self.mime.clone(), name: self.name.clone() })
    }
}

/// The files that the lines of an export refer to.
#[derive(Default)]
pub(super) struct UsedFiles(BTreeMap<MediaId, Uses>);

#[derive(Default)]
struct Uses {
    is_attached: bool,
    /// The groups and users whose avatar is the file's id. Anyone can write that, so it does not make the file theirs.
    named_by: Vec<ConversationId>,
}

impl UsedFiles {
    pub(super) fn note_avatar(&mut self, of: ConversationId, avatar: &str) {
        if let Ok(media) = avatar.parse() {
            self.0.entry(MediaId(media)).or_default().named_by.push(of);
        }
    }

    pub(super) fn note_record(&mut self, record: &SealedRecord) {
        attachments_of(record).into_iter().for_each(|media| self.0.entry(media).or_default().is_attached = true);
    }

    /// Returns a file's line, unless nothing refers to it.
    pub(super) fn line_of(&self, media: MediaId, row: &MediaRow) -> Option<FileLine> {
        let uses = self.0.get(&media).filter(|_| row.is_there() && row.is_uploaded)?;
        let since = |of: ConversationId| {
            let recorded = row.avatars.iter().filter(|avatar| avatar.of == of).map(|avatar| avatar.since.0).max();
            // A profile's avatar from before format level 3 has no recorded reference.
            recorded.or((of == ConversationId::system(row.owner)).then_some(0))
        };
        let mut avatars: Vec<_> = uses.named_by.iter().filter_map(|of| Some((HexId(of.0), since(*of)?))).collect();
        avatars.sort_unstable();
        (uses.is_attached || !avatars.is_empty()).then(|| FileLine {
            media: Number(media.0),
            owner: Number(row.owner.0),
            conversation: HexId(row.about.conversation.0),
            size: row.about.size,
            sha256: Base64(row.about.hash.to_vec().into()),
            mime: row.about.mime.clone(),
            name: row.about.name.clone(),
            avatars,
        })
    }
}

/// The files that a record gives its readers. An edit gives none, because it can only repeat those of its message.
pub fn attachments_of(record: &SealedRecord) -> Vec<MediaId> {
    let body = record.body.kept().filter(|_| record.kind != RecordKind::EDIT);
    body.map_or_else(Vec::new, |body| skein_model::extras::media_of(record.kind, body))
}
