//! Encoding of the rows of media files and of a user's uploads.

use std::sync::Arc;

use bytes::BytesMut;
use logstore::id::{NodeId, TimeMs, UserId};
use skein_model::MediaAbout;

use super::StateRow;
use crate::codec::{Fields, ListItem, Malformed, Sink, layout};
use crate::row::{AvatarRef, MediaPage, MediaRow, MessageName, UploadsRow};

/// States of a media row's file: deleted, present, or being deleted.
const STATUS_DELETED: u8 = 0;
const STATUS_PRESENT: u8 = 1;
const STATUS_DELETING: u8 = 2;
/// The status byte of a media row whose file is present, and which ends with a list of the avatars that use the file.
/// Requires storage format level 3.
const STATUS_WITH_AVATARS: u8 = 3;
/// The status byte of a media row whose file is present, and which ends with a list of avatars, which may be empty, and
/// its number of pages. Requires storage format level 8.
const STATUS_WITH_PAGES: u8 = 4;

impl StateRow for MediaRow {
    fn put(&self, out: &mut BytesMut) {
        let status = match self.owner {
            UserId(0) => STATUS_DELETED,
            _ if self.is_leaving => STATUS_DELETING,
            _ if self.pages > 0 => STATUS_WITH_PAGES,
            _ if self.avatars.is_empty() => STATUS_PRESENT,
            _ => STATUS_WITH_AVATARS,
        };
        out.u8(status);
        if self.owner == UserId(0) {
            return;
        }
        out.u64(self.owner.0);
        out.field(&*self.about);
        out.u64(self.place.0);
        out.bool(self.is_uploaded);
        out.u64(self.until.0);
        out.u64(self.idle_since.0);
        out.field(&self.sending);
        out.field(&self.messages);
        if matches!(status, STATUS_WITH_AVATARS | STATUS_WITH_PAGES) {
            out.field(&self.avatars);
        }
        if status == STATUS_WITH_PAGES {
            out.u32(self.pages);
        }
    }

    fn read(f: &mut Fields<'_>) -> Result<MediaRow, Malformed> {
        let status = match f.u8()? {
            STATUS_DELETED => return Ok(MediaRow::default()),
            status @ (STATUS_PRESENT | STATUS_DELETING | STATUS_WITH_AVATARS | STATUS_WITH_PAGES) => status,
            _ => return f.expected("a known media status"),
        };
        let owner = UserId(f.u64()?);
        if owner == UserId(0) {
            return f.expected("a nonzero owner id");
        }
        Ok(MediaRow {
            owner,
            about: Arc::new(f.field()?),
            place: NodeId(f.u64()?),
            is_uploaded: f.bool()?,
            until: TimeMs(f.u64()?),
            is_leaving: status == STATUS_DELETING,
            idle_since: TimeMs(f.u64()?),
            sending: f.field()?,
            messages: f.field()?,
            avatars: match status {
                STATUS_WITH_AVATARS => read_avatars(f)?,
                STATUS_WITH_PAGES => f.field()?,
                _ => Vec::new(),
            },
            pages: if status == STATUS_WITH_PAGES { read_page_count(f)? } else { 0 },
        })
    }
}

fn read_avatars(f: &mut Fields<'_>) -> Result<Vec<AvatarRef>, Malformed> {
    let avatars: Vec<AvatarRef> = f.field()?;
    if avatars.is_empty() { f.expected("at least one avatar") } else { Ok(avatars) }
}

fn read_page_count(f: &mut Fields<'_>) -> Result<u32, Malformed> {
    let pages = f.u32()?;
    if pages == 0 { f.expected("at least one page") } else { Ok(pages) }
}

impl StateRow for MediaPage {
    fn put(&self, out: &mut BytesMut) {
        out.field(&self.messages);
    }

    fn read(f: &mut Fields<'_>) -> Result<MediaPage, Malformed> {
        Ok(MediaPage { messages: f.field()? })
    }
}

impl StateRow for UploadsRow {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.day);
        out.u64(self.bytes_on_day);
        out.field(&self.open);
    }

    fn read(f: &mut Fields<'_>) -> Result<UploadsRow, Malformed> {
        let (day, bytes_on_day) = (f.u64()?, f.u64()?);
        Ok(UploadsRow { day, bytes_on_day, open: f.field()? })
    }
}

layout!(MediaAbout { conversation, size, hash, mime, name });

layout!(MessageName { conversation, sender, id });

impl ListItem for MessageName {
    const LEN_MIN: usize = 40;
}

layout!(AvatarRef { of, attempt, since, is_settled });

impl ListItem for AvatarRef {
    const LEN_MIN: usize = 33;
}
