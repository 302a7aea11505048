//! The objects that an application reads in a loop. All have the same two methods, so that one adapter in each language
//! makes any of them a `Flow` or an `AsyncSequence`:
//!
//! - `next` waits for a value, and returns null at the end.
//! - `cancel` returns at once, and ends a `next` that is waiting.
//!
//! Invariant: a value counts as delivered only in the last step of `next`, which does not wait. A cancelled `next`
//! therefore leaves its value to the following one.

mod calls;
mod download;
mod encryption;
mod events;
mod feed;
mod list;
mod people;
mod room;
mod state;
mod timeline;

pub use calls::CallEventStream;
pub use download::FileDownload;
pub use encryption::EncryptionObserver;
pub use events::EventStream;
pub(crate) use feed::Feed;
pub use list::ConversationListObserver;
pub use people::{ContactsObserver, MembersObserver, PresenceObserver, ProfileObserver};
pub use room::RoomObserver;
pub use state::ConnectionObserver;
pub use timeline::TimelineObserver;
