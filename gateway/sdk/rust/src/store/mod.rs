//! A local SQLite store, and a client that keeps it in sync with the server. Needs the feature `sqlite`.
//!
//! | Type | Role |
//! |---|---|
//! | [`Store`] | One user's conversations, messages, contacts, session cursor and send queue, with full-text search |
//! | [`Client`] | Runs a [`Session`](crate::Session) on a store. It starts offline, and sends the queue when it can |
//! | [`Updates`] | Tells the application that the store has changed |
//!
//! An application draws its screen from the store, and draws the parts again that each [`Update::Changed`] names.

mod attachment;
mod changed;
mod client;
mod description;
mod error;
mod file_directory;
mod tables;

pub use attachment::{Attachment, NewFile, NewThumbnail, THUMBNAIL_BYTES_MAX, Thumbnail, pair_thumbnails};
pub use changed::Changed;
#[cfg(feature = "encryption")]
pub use client::Keys;
pub use client::{Client, Update, Updates};
pub use description::{DescribedFile, described_files};
pub use error::StoreError;
#[cfg(feature = "encryption")]
pub use skein_keys::keyring::{
    EnrolledDevice, Notice, NoticeKind, Provenance, SafetyNumber, State as KeysState, Status as KeysStatus,
};
#[cfg(feature = "encryption")]
pub use skein_keys::{DeviceId, RecoveryKey};
pub use tables::{
    Page, PresentUser, QUEUED_FILE_BYTES_MAX, QUEUED_MESSAGES_MAX, QueueChange, QueueId, QueuedFile, QueuedMessage,
    Store,
};
