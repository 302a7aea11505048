//! The state machine of a Skein shard: its commands, its rows, and how the commands change the rows.
//!
//! Everything here is a pure function of the log. The crate has no async runtime and no Raft, so it compiles and its
//! tests run without them. `sequencer` replicates the log, and re-exports the public items; use them from there.
//!
//! | Module | Holds |
//! |---|---|
//! | [`command`] | The requested changes, and the log entries that carry them |
//! | [`state`] | [`state::ShardState`], which applies entries |
//! | [`row`], [`table`] | The rows of that state, and the tables that hold them in memory |
//! | `codec` | The encoding primitives of commands and rows |
//! | [`cluster`] | The rules that change the cluster map |
//!
//! Items marked `#[doc(hidden)]` are public only for `sequencer`, and may change in any release.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod cluster;
#[doc(hidden)]
pub mod codec;
pub mod command;
mod error;
mod outcome;
mod refusal;
mod request_error;
pub mod row;
pub mod state;
pub mod table;

pub use codec::Malformed;
#[doc(hidden)]
pub use command::ModerationStep;
pub use command::{
    AccountSeed, BackendStep, Batch, BatchBuilder, Befriended, BotStep, Command, ContactChange, CountReactions,
    CursorMove, Edit, Effect, Follow, GroupChange, GroupEdit, Import, ImportedRecord, MapStep, MediaStep, People,
    Personal, PersonalChange, PlaceIndexStep, React, Recall, Redaction, Send, Sessions, TokenChange, TokenHeld,
    TokenOf, Woken, encoded_len,
};
#[doc(hidden)]
pub use command::{BanTerms, GroupBan, PlainContent, PlainRecord, PlainStep, RoomEdit, SplitStep};
#[doc(hidden)]
pub use command::{CallChange, ChangeCall, ChangeKeys, DeviceStep, ItemData, KeysChange, StartCall};
pub use error::{Error, ProposalError, Result};
pub use outcome::{Applied, CommittedRecord, CursorMoved, Kept, Outcome, Redacted, Stored};
pub use refusal::Refusal;
pub use row::{MessageName, Token, UploadTerms};
pub use skein_model::{
    BanChange, FriendStep, GroupEdited, GroupSet, ImportId, Joining, Level, LinkId, Marks, MediaAbout, NewMarks,
    Retention,
};
