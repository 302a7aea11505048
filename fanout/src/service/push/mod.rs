//! Push notifications for users who are not connected: who is notified, when, and with what text.
//!
//! ```text
//!   a shard's log ──▶ audience ──▶ queue ──▶ decide ──▶ provider ──▶ done, or again later
//!        ▲                                   (policy)                        │
//!        └───────────────── position: everything up to here is done ◀────────┘
//! ```
//!
//! `worker` runs the loop that reads the log and sends notifications, and pauses a failing device or provider
//! (`backoff`). `registration` stores the devices' tokens. `badge` and `badge_update` correct the app's badge after the
//! user reads messages on another device, and `retraction` closes a notification then, or after one of the `recalls`. The
//! providers are in `outbound/push/`. A mention of everyone in a large group (`mention_all`) is sent through a `lane` of
//! its own, so that it delays no other notification. Calls skip the queue and its waits (`rings`).
//!
//! Invariants:
//!
//! - The shard's log serves as the durable notification queue. The shard's leader reads it from a stored log position.
//!   Every notification that waits in memory comes from after that position, so it is rebuilt after a crash or a leader
//!   change.
//! - Recipients are notified of a message at least once, except that a notification for a newer message replaces
//!   pending ones in the same conversation.

mod audience;
mod backoff;
pub(super) mod badge;
mod badge_update;
mod decide;
mod lane;
pub(super) mod mention_all;
mod policy;
mod queue;
mod recalls;
pub(super) mod registration;
pub(super) mod retraction;
mod rings;
pub(crate) mod worker;
