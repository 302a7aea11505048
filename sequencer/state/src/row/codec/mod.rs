//! Encoding of the keys (`key`) and values (`value`) of the state rows stored in segments, and of the record bodies
//! that the state machine writes. The other modules hold one feature each. See `docs/format.md` for the layouts.

mod account;
mod bot;
mod clock;
mod cluster;
mod contact;
mod conversation;
mod encryption;
mod group;
mod key;
mod media;
mod member;
mod mentions;
mod message;
mod place_index;
mod push;
mod redaction;
mod report;
mod room;
mod seq_page;
mod shard;
mod thread;
pub(crate) mod value;

pub(crate) use conversation::{put_message_lifetimes, read_lifetimes};
pub(crate) use group::{put_membership, read_membership};
pub(super) use key::KeyField;
pub(crate) use message::{
    EditBodyPrefix, encode_signal_body, put_edit_body, put_reaction_record_body, put_recall_body, read_edit_body,
    read_reaction_record_body, read_recall_body, read_signal,
};
pub(crate) use redaction::RedactedRowKey;
pub(crate) use value::StateRow;
