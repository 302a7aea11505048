//! Commands for the lifecycle of an uploaded file, applied on the shard that stores its owner's account.
//!
//! ```text
//!  Create ──▶ (its bytes come) ──▶ Bytes ──▶ Refer ──▶ (a message is sent) ──▶ Settle ──▶ Release ──▶ (its bytes go) ──▶ Bytes
//!     └──────────────────────────────────── nothing refers to it ─────────────────────────────▲
//! ```
//!
//! Invariants: a message only refers to a file that exists, because the reference is recorded here before the message
//! is sent. A file's bytes are deleted only after the log has recorded that it has no references, and none can be added
//! after that. An avatar's reference goes through the same three steps as a message's: refer, settle and release.

use logstore::id::{ConversationId, MediaId, NodeId, SeqId, TimeMs, UserId};
use skein_model::MediaAbout;

use crate::codec::{layout, layouts};
use crate::row::{MessageName, UploadTerms};

/// A step in a media file's lifecycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MediaStep {
    /// Registers an upload before it starts. A retry gets the same response.
    Create {
        /// The file's id, which the service derives from the owner and the request id.
        media: MediaId,
        /// The uploading user.
        owner: UserId,
        /// The file's metadata.
        about: MediaAbout,
        /// The node that will store the uploaded file, or 0 if the file goes to a store shared by all nodes.
        place: NodeId,
        /// The user's upload limits.
        terms: UploadTerms,
    },
    /// Records that a message which is about to be sent refers to an uploaded file.
    Refer {
        /// The uploaded file.
        media: MediaId,
        /// The file's owner.
        owner: UserId,
        /// The message that refers to the file.
        message: MessageName,
        /// Maximum number of messages that may refer to the file.
        messages_max: u32,
    },
    /// Records whether a message that refers to an uploaded file was really sent. An earlier `Refer` command registered
    /// that reference.
    Settle {
        /// The uploaded file.
        media: MediaId,
        /// The message that refers to the file.
        message: MessageName,
        /// The message's seq_id, or 0 if the message was not sent.
        seq: SeqId,
    },
    /// Removes the given messages' references to a file. Marks the file for deletion if it has had no references since
    /// before the time `idle_before`.
    Release {
        /// The uploaded file.
        media: MediaId,
        /// The messages whose references to the file are removed.
        messages: Vec<(ConversationId, SeqId)>,
        /// The file is deleted only if it has had no references since before this log timestamp.
        idle_before: TimeMs,
    },
    /// Records one of two events: the file's bytes were uploaded completely and match what was declared, or the bytes
    /// of a file marked for deletion were deleted. An uploaded file stays at the first location that receives it.
    Bytes {
        /// The uploaded file.
        media: MediaId,
        /// The node that stores the file's bytes, or stored them until they were deleted. 0 means a store shared by all
        /// nodes.
        place: NodeId,
        /// True if the file's bytes have been uploaded, false if they were deleted.
        are_there: bool,
    },
    /// Records that the file is about to become an avatar.
    ReferAvatar {
        /// The uploaded file.
        media: MediaId,
        /// Whose avatar the file becomes: a group's id, or for a user the id of their system conversation.
        of: ConversationId,
        /// An id for this attempt to use the file as an avatar. It distinguishes this reference from the file's other
        /// avatar references.
        attempt: u64,
        /// Maximum number of avatars that may refer to the file.
        avatars_max: u32,
    },
    /// Confirms that the file has now been set as an avatar. This completes the reference that an earlier `ReferAvatar`
    /// recorded.
    SettleAvatar {
        /// The uploaded file.
        media: MediaId,
        /// The file's owner.
        owner: UserId,
        /// The id of the attempt to use the file as an avatar, as given in the earlier `ReferAvatar` command.
        attempt: u64,
    },
    /// Records that a file is not in use as an avatar, because setting the avatar was refused or it has since been
    /// replaced.
    ReleaseAvatar {
        /// The uploaded file.
        media: MediaId,
        /// The id of the attempt to use the file as an avatar, as given in the earlier `ReferAvatar` command.
        attempt: u64,
    },
    /// Makes room in a file's row by moving its sent messages to a new page.
    #[doc(hidden)]
    PageOut {
        /// The uploaded file.
        media: MediaId,
        /// The number of the new page. The command does nothing unless the file has exactly this many pages.
        page: u32,
    },
    /// Moves a file's last page back to its row, if the row lists no sent message.
    #[doc(hidden)]
    PageIn {
        /// The uploaded file.
        media: MediaId,
        /// The number of the page. The command does nothing unless it is the last one.
        page: u32,
    },
}

layouts! {
    MediaStep;
    since FIRST {
        90 => MediaStep::Create { media, owner, about, place, terms };
        91 => MediaStep::Refer { media, owner, message, messages_max };
        92 => MediaStep::Settle { media, message, seq };
        93 => MediaStep::Release { media, messages, idle_before };
        94 => MediaStep::Bytes { media, place, are_there };
    }
    since THIRD {
        130 => MediaStep::ReferAvatar { media, of, attempt, avatars_max };
        131 => MediaStep::SettleAvatar { media, owner, attempt };
        132 => MediaStep::ReleaseAvatar { media, attempt };
    }
    since EIGHTH {
        190 => MediaStep::PageOut { media, page };
        191 => MediaStep::PageIn { media, page };
    }
}

impl MediaStep {
    /// The media file that this command applies to.
    pub fn media(&self) -> MediaId {
        match self {
            MediaStep::Create { media, .. }
            | MediaStep::Refer { media, .. }
            | MediaStep::Settle { media, .. }
            | MediaStep::Release { media, .. }
            | MediaStep::Bytes { media, .. }
            | MediaStep::ReferAvatar { media, .. }
            | MediaStep::SettleAvatar { media, .. }
            | MediaStep::PageOut { media, .. }
            | MediaStep::PageIn { media, .. }
            | MediaStep::ReleaseAvatar { media, .. } => *media,
        }
    }
}

layout!(UploadTerms { until, open_max, day_bytes_max });
