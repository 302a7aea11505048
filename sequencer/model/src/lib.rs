//! Data types that the Skein messaging server shares with its clients. This crate does no I/O.
//!
//! | Feature | Main types |
//! |---|---|
//! | errors | [`RequestError`] and its [`Code`] |
//! | limits | [`Limits`] |
//! | messages | [`Extras`], [`Changes`], [`Forwarded`] |
//! | groups | [`GroupEdited`], [`GroupSet`], [`Joining`] |
//! | a member's own settings | [`Kept`], [`Marks`] |
//! | contacts | [`ContactView`], [`Friendship`] |
//! | media | [`MediaAbout`], [`Upload`], [`Download`] |
//! | presence | [`Presence`] |
//! | reports | [`ReportReason`], [`ReportStatus`], [`ContentField`] |
//!
//! The id types of [`skein_ids`] are re-exported.
//!
//! ```
//! use skein_model::{Extras, GroupEdited, UserId};
//!
//! let extras = Extras { mentions: vec![7], ..Extras::default() };
//! assert!(extras.concerns(UserId(7)));
//!
//! let edit = GroupEdited::Announced("Lunch is at noon".into());
//! assert_eq!(GroupEdited::decode(&edit.encode()), Some(edit));
//! ```

mod compat;
mod contact;
mod conversation;
mod error;
mod group;
mod import;
mod level;
mod limits;
mod media;
mod member;
mod message;
mod presence;
mod report;
#[doc(hidden)]
pub mod search;

#[doc(hidden)]
pub use compat::*;
pub use contact::{ContactView, FriendStep, Friendship, WantedContacts, WhoMayWrite, WhoSees};
pub use conversation::Retention;
pub use error::{Code, RequestError};
pub use group::{BanChange, GroupEdited, GroupSet, Joining, LinkId, RoomSet, Watching};
pub use import::ImportId;
pub use level::Level;
#[doc(hidden)]
pub use limits::FIXED_LIMITS;
pub use limits::{Limit, Limits};
pub use media::{Download, MediaAbout, SignedRequest, UPLOAD_OFFSET, UPLOAD_TAKES, Upload};
pub use member::{Kept, Marks, NewMarks};
pub use message::extras::{self, Extras, Quote};
pub use message::{CallInfo, Changes, Forwarded, ForwardedMessage, ReactionCount, ThreadedExtras};
pub use presence::{DeviceClass, Presence, PresenceStatus};
pub use report::{ContentField, ReportKind, ReportReason, ReportStatus};
pub use skein_ids::*;
