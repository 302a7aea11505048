//! The parts of the shard state machine that all features share.
//!
//! | Module | Purpose |
//! |---|---|
//! | `apply` | Turns an entry into outcomes, and runs the checks that every command passes first |
//! | `keys` | The rows that a command touches, which are known before it is applied |
//! | `tables` | The tables whose rows may be evicted, and the operations on all of them |
//! | `dedup`, `message_ids` | The recently accepted message ids, and those that an entry needs from segments |
//! | `effect` | Outboxes and inboxes, which apply each cross-shard message once and in order |
//! | `effect_wait` | When the effects that a shard has queued are in force |
//! | `memory`, `source` | Which rows are in memory, and the interface to those that are only in files |
//! | `view`, `view_rows`, `member_index` | Reads of a state whose rows may be in files; the index of memberships |
//! | `viewer` | What one user can see of a conversation, as a member or as a watcher |
//! | `excerpt` | The rows that a replica sends to a reader on another node |
//! | `prefetch` | Loading the rows of an entry before it is applied |
//! | `prefetch_sends`, `prefetch_user` | CPU cache prefetching for applying sends and for subscribing a user |
//! | `frozen`, `rebuild` | The changed rows that a `Seal` command writes to a segment; rebuilding a state from segments |
//! | `digest` | A hash of the state that is equal on all replicas |

pub(super) mod apply;
pub(super) mod dedup;
mod digest;
pub(super) mod effect;
pub(super) mod effect_wait;
pub(super) mod excerpt;
pub(super) mod frozen;
pub(super) mod keys;
pub(super) mod member_index;
pub(super) mod memory;
mod message_ids;
pub mod prefetch;
pub(super) mod prefetch_sends;
pub(super) mod prefetch_user;
pub(super) mod rebuild;
#[doc(hidden)]
pub mod row;
#[doc(hidden)]
pub mod source;
pub(super) mod tables;
#[cfg(test)]
mod tests;
pub(super) mod view;
mod view_rows;
pub(super) mod viewer;
