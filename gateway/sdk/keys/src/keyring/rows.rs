//! The rows that a keyring stores. Each is a protobuf message, and an absent row counts as an empty one. Ids are in hexadecimal.
//!
//! ```text
//!   account                     the device, and what the server last said about the account
//!   notices                     what the user has to be told
//!   pending                     the conversations whose key logs may have asks or shares
//!   rollbacks                   how often the server has lost data but kept its history id
//!   log/CONVERSATION            the position in a key log, and the key for sending
//!   start/CONVERSATION          the authorization with which encryption was turned on
//!   mls/CONVERSATION            the MLS state at that position
//!   key/KEY                     a key, or the header of an entry that did not open
//!   pin/USER                    a user's identity and devices
//!   id/CONVERSATION/SENDER/ID   where a message was seen, and the key under which an own one is sent
//!   seq/CONVERSATION/SEQ        the message that was seen there
//!   file/MEDIA                  an own upload, or the messages that have the file's key
//! ```
//!
//! Invariant: a later release reads every row that an earlier one has stored.

use std::marker::PhantomData;

use prost::Message;
use skein_ids::{ClientMsgId, ConversationId, MediaId, SeqId, UserId};
use skein_protocol::proto;

use crate::KeyId;

/// The name of a row of the type `T`.
pub(super) struct Name<T>(pub String, PhantomData<fn() -> T>);

pub(super) fn account() -> Name<AccountRow> {
    Name("account".into(), PhantomData)
}

pub(super) fn notices() -> Name<NoticesRow> {
    Name("notices".into(), PhantomData)
}

pub(super) fn pending() -> Name<PendingRow> {
    Name("pending".into(), PhantomData)
}

pub(super) fn rollbacks() -> Name<u64> {
    Name("rollbacks".into(), PhantomData)
}

pub(super) fn log(conversation: ConversationId) -> Name<LogRow> {
    Name(format!("log/{:032x}", conversation.0), PhantomData)
}

pub(super) fn start(conversation: ConversationId) -> Name<Vec<u8>> {
    Name(format!("start/{:032x}", conversation.0), PhantomData)
}

pub(super) fn mls(conversation: ConversationId) -> Name<Vec<u8>> {
    Name(format!("mls/{:032x}", conversation.0), PhantomData)
}

pub(super) fn key(id: KeyId) -> Name<KeyRow> {
    Name(format!("key/{:032x}", u128::from_be_bytes(id.0)), PhantomData)
}

pub(super) fn pin(user: UserId) -> Name<PinRow> {
    Name(format!("pin/{:x}", user.0), PhantomData)
}

pub(super) fn id(conversation: ConversationId, sender: UserId, id: ClientMsgId) -> Name<IdRow> {
    Name(format!("id/{:032x}/{:x}/{:032x}", conversation.0, sender.0, id.0), PhantomData)
}

pub(super) fn seq(conversation: ConversationId, seq: SeqId) -> Name<SeqRow> {
    Name(format!("seq/{:032x}/{:x}", conversation.0, seq.0), PhantomData)
}

pub(super) fn file(media: MediaId) -> Name<FileRow> {
    Name(format!("file/{:x}", media.0), PhantomData)
}

#[derive(Clone, Message)]
#[prost(skip_debug)]
pub(super) struct AccountRow {
    #[prost(bytes, tag = 1)]
    pub device: Vec<u8>,
    /// The recovery device, until the history has been read.
    #[prost(bytes, tag = 2)]
    pub recovery: Vec<u8>,
    /// Whether the server lists the device.
    #[prost(bool, tag = 3)]
    pub is_listed: bool,
    /// A device whose enrolment has no answer yet, and its recovery device.
    #[prost(bytes, repeated, tag = 4)]
    pub candidate: Vec<Vec<u8>>,
    /// When the account's identity was made, or 0 if it has none.
    #[prost(uint64, tag = 5)]
    pub identity_since_ms: u64,
    /// Whether the operator lets users turn encryption on. Absent until the server has been asked.
    #[prost(bool, optional, tag = 6)]
    pub is_allowed: Option<bool>,
    /// The server's history in which the device has last looked for conversations that have lost their encryption.
    #[prost(bytes, tag = 7)]
    pub history: Vec<u8>,
}

#[derive(Clone, Message)]
pub(super) struct NoticesRow {
    #[prost(message, repeated, tag = 1)]
    pub notices: Vec<NoticeRow>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct NoticeRow {
    #[prost(uint32, tag = 1)]
    pub kind: u32,
    #[prost(uint64, tag = 2)]
    pub user: u64,
    #[prost(bytes, tag = 3)]
    pub conversation: Vec<u8>,
}

#[derive(Clone, Message)]
pub(super) struct PendingRow {
    #[prost(bytes, repeated, tag = 1)]
    pub conversations: Vec<Vec<u8>>,
    /// Rises with each record that announces an ask or a share, so that one during a read of the log is noticed.
    #[prost(uint64, tag = 2)]
    pub records: u64,
}

#[derive(Clone, Message)]
pub(super) struct LogRow {
    /// The device that has read the log, and the server's history at that time.
    #[prost(bytes, tag = 1)]
    pub device: Vec<u8>,
    #[prost(bytes, tag = 2)]
    pub history: Vec<u8>,
    /// The number of the last item that has been read.
    #[prost(uint64, tag = 3)]
    pub position: u64,
    /// Rises with each change of the MLS state, which is too large to compare.
    #[prost(uint64, tag = 4)]
    pub mls_version: u64,
    /// Whether an entry has not opened, and the recovery device has not tried it yet.
    #[prost(bool, tag = 5)]
    pub needs_recovery: bool,
    /// The key for new messages, until the server refuses it.
    #[prost(bytes, tag = 6)]
    pub sending: Vec<u8>,
    /// The users of the last key for sending, with the joins and departures since.
    #[prost(uint64, repeated, tag = 7)]
    pub readers: Vec<u64>,
    /// The newest membership record that `readers` includes.
    #[prost(uint64, tag = 8)]
    pub readers_seq: u64,
    /// The asks of other devices that this one has yet to answer.
    #[prost(message, repeated, tag = 9)]
    pub asks: Vec<proto::KeyLogItem>,
}

#[derive(Clone, Message)]
#[prost(skip_debug)]
pub(super) struct KeyRow {
    #[prost(bytes, tag = 1)]
    pub header: Vec<u8>,
    /// Empty if the entry did not open.
    #[prost(bytes, tag = 2)]
    pub key: Vec<u8>,
    /// The device whose ask for the key has no answer yet.
    #[prost(bytes, tag = 3)]
    pub asked_by: Vec<u8>,
    /// The users whose answers did not open.
    #[prost(uint64, repeated, tag = 4)]
    pub excluded: Vec<u64>,
}

#[derive(Clone, Message)]
pub(super) struct PinRow {
    /// The identities that the user has been told of, the pinned one last.
    #[prost(bytes, repeated, tag = 1)]
    pub identities: Vec<Vec<u8>>,
    #[prost(bool, tag = 2)]
    pub is_verified: bool,
    #[prost(uint32, repeated, tag = 3)]
    pub serials: Vec<u32>,
    #[prost(uint32, tag = 4)]
    pub serial_max: u32,
}

#[derive(Clone, Message)]
pub(super) struct IdRow {
    /// The message's position in that history, or 0.
    #[prost(uint64, tag = 1)]
    pub seq: u64,
    #[prost(bytes, tag = 2)]
    pub history: Vec<u8>,
    /// For an own message or edit that has no answer yet: its key and its revision.
    #[prost(bytes, tag = 3)]
    pub key: Vec<u8>,
    #[prost(uint64, tag = 4)]
    pub revision: u64,
}

#[derive(Clone, Message)]
pub(super) struct SeqRow {
    #[prost(uint64, tag = 1)]
    pub sender: u64,
    #[prost(bytes, tag = 2)]
    pub id: Vec<u8>,
    /// The highest revision that was seen in that history.
    #[prost(uint64, tag = 3)]
    pub revision: u64,
    #[prost(bytes, tag = 4)]
    pub history: Vec<u8>,
    /// The identity that has signed that revision. Empty while the message has not opened.
    #[prost(bytes, tag = 5)]
    pub identity: Vec<u8>,
}

#[derive(Clone, Message)]
#[prost(skip_debug)]
pub(super) struct FileRow {
    #[prost(message, optional, tag = 1)]
    pub upload: Option<proto::EncryptedFile>,
    /// The first message that has attached the file, and then the newest ones.
    #[prost(message, repeated, tag = 2)]
    pub messages: Vec<proto::CursorMove>,
}

/// Reads a stored id. A damaged one reads as zeros, which name nothing.
pub(super) fn id_of(bytes: &[u8]) -> [u8; 16] {
    bytes.try_into().unwrap_or_default()
}
