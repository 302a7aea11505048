//! The rows of a conversation's key log.
//!
//! ```text
//!   (conversation, number, 0)          an item: an entry, an ask or a share
//!   (conversation, number, 1..)        the pieces of its data
//!   (conversation, UPLOADS + user, 1..)  the pieces that a user has uploaded for their next item
//! ```
//!
//! Invariants: items are numbered from 1 without gaps. All pieces of an item are full, except the last.

use bytes::Bytes;
use logstore::id::{ConversationId, SeqId, UserId};
use skein_key_formats::{DeviceId, Header, KeyId};
use skein_model::FIXED_LIMITS;

use crate::codec::{SizedBytes, layout, layouts};
use crate::row::{Key, MemberRow};

/// A row of a key log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub enum KeyLogRow {
    /// The row has been trimmed, or its upload was used, has expired or was erased.
    Empty,
    Item(Box<KeyLogItem>),
    Piece {
        /// The number that the uploading device has chosen.
        upload: u64,
        bytes: Bytes,
    },
}

layouts! {
    KeyLogRow, unknown "a known kind of row of a key log";
    since ELEVENTH {
        0 => KeyLogRow::Empty;
        1 => KeyLogRow::Item(item);
        2 => KeyLogRow::Piece { upload, bytes: SizedBytes };
    }
}

/// An item of a key log, without its data.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct KeyLogItem {
    pub author: UserId,
    /// The conversation's newest record when the item was stored.
    pub seq: SeqId,
    /// The length of its data.
    pub bytes: u32,
    pub kind: KeyLogItemKind,
}

layout!(KeyLogItem { author, seq, bytes, kind });

/// The kind of an item in a key log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub enum KeyLogItemKind {
    /// Makes a key. Its data is the commit and then the Welcome. It `follows_change` if no earlier key was valid.
    Entry { header: Header, commit_bytes: u32, follows_change: bool },
    /// A device of the author lacks a key. Anyone but the `excluded` users can answer, once.
    Ask { device: DeviceId, key: KeyId, excluded: Vec<UserId>, is_answered: bool },
    /// Answers an ask. Its data is the key, encrypted for that device.
    Share { user: UserId, device: DeviceId, key: KeyId },
}

layouts! {
    KeyLogItemKind, unknown "a known kind of item of a key log";
    since ELEVENTH {
        1 => KeyLogItemKind::Entry { header, commit_bytes, follows_change };
        2 => KeyLogItemKind::Ask { device, key, excluded, is_answered };
        3 => KeyLogItemKind::Share { user, device, key };
    }
}

impl KeyLogRow {
    /// A piece fits in a client's frame, also as base64.
    pub const PIECE_BYTES: usize = FIXED_LIMITS.key_piece_bytes;
    /// Enough for a commit and a Welcome of 2 MiB each.
    pub const PIECES_MAX: usize = FIXED_LIMITS.key_pieces;
    /// No item's number is this high, and no user id.
    pub const UPLOADS: u64 = 1 << 63;

    pub fn as_item(&self) -> Option<&KeyLogItem> {
        if let KeyLogRow::Item(item) = self { Some(item) } else { None }
    }

    /// The user whose upload the row at `key` belongs to, if it belongs to one.
    pub fn uploader(key: &Key) -> Option<UserId> {
        let Key::KeyLog(_, number, _) = *key else { return None };
        number.checked_sub(KeyLogRow::UPLOADS).map(UserId)
    }

    /// The key of a piece that a user has uploaded.
    pub(crate) fn upload_key(conversation: ConversationId, user: UserId, piece: u8) -> Key {
        Key::KeyLog(conversation, KeyLogRow::UPLOADS | user.0, piece)
    }
}

impl KeyLogItem {
    pub fn pieces(&self) -> u8 {
        (self.bytes as usize).div_ceil(KeyLogRow::PIECE_BYTES) as u8
    }

    /// A share is for one user, and any other item for its author and the members of its time.
    pub fn is_for(&self, reader: UserId, member: &MemberRow) -> bool {
        if let KeyLogItemKind::Share { user, .. } = self.kind {
            return user == reader;
        }
        // An interval ends after the record with which its member left.
        let mut intervals = member.intervals.iter();
        reader == self.author
            || intervals.any(|one| one.join <= self.seq && one.end.is_none_or(|end| self.seq.next() < end))
    }
}
