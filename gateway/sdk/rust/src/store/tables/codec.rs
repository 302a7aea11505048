//! Encodes the client's types as messages of `client.proto`, whose compatibility rules keep old files readable.

use bytes::Bytes;
use prost::Message;
use rusqlite::Row;
use rusqlite::types::Type;
use skein_model::Friendship;
use skein_protocol::convert::{group, member, message};
use skein_protocol::proto;

use crate::convert::{
    client_msg_id, conversation_id_to_wire, decode_conversation_id, decode_record_kind, request_id_to_wire,
    user_ids_to_wire,
};
use crate::{Contact, Conversation, Error, Outgoing, Profile, Record, Refusal};

/// Decodes the protobuf message stored in a database column, and converts it to `T`.
pub(super) fn decode_column<W: Message + Default, T>(
    row: &Row<'_>,
    column: usize,
    convert: impl FnOnce(W) -> Result<T, Error>,
) -> rusqlite::Result<T> {
    let corrupt = |reason: String| rusqlite::Error::FromSqlConversionFailure(column, Type::Blob, reason.into());
    let bytes = Bytes::from(row.get::<_, Vec<u8>>(column)?);
    let wire = W::decode(bytes).map_err(|error| corrupt(error.to_string()))?;
    convert(wire).map_err(|error| corrupt(error.to_string()))
}

/// Decodes the record in a row's first column.
pub(super) fn decode_record(row: &Row<'_>) -> rusqlite::Result<Record> {
    decode_column(row, 0, |wire: proto::Record| Record::try_from(wire))
}

/// Encodes a message or an announcement for the local store. Edits and other records that change a message are applied
/// to that message, and are never stored themselves.
pub(super) fn encode_record(record: &Record) -> Vec<u8> {
    let membership = record.membership.as_ref().map(|change| proto::Membership {
        actor: change.actor.0,
        joined: user_ids_to_wire(&change.joined),
        left: user_ids_to_wire(&change.left),
        owner: change.owner.0,
        bans: change.bans.clone().map(|bans| Box::new(group::bans_to_wire(*bans))),
    });
    let wire = proto::Record {
        conversation: conversation_id_to_wire(record.conversation),
        seq_id: record.seq_id.0,
        ordinal: record.ordinal.0,
        kind: u32::from(record.kind.0),
        sender: record.sender.0,
        server_msg_id: record.server_msg_id.0,
        client_msg_id: request_id_to_wire(record.client_msg_id),
        sent_at_ms: record.sent_at.0,
        content: record.content.clone(),
        membership,
        removed: record.removed,
        extras: Some(record.extras.clone()),
        changes: message::changes_to_wire(&record.changes),
        group: record.group.clone().map(group::edited_to_wire),
        expires_at_ms: record.expires_at.0,
        ..proto::Record::default()
    };
    wire.encode_to_vec()
}

/// Encodes a conversation's state, without its newest record.
pub(super) fn encode_conversation(state: &Conversation) -> Vec<u8> {
    let wire = proto::Conversation {
        conversation: conversation_id_to_wire(state.conversation),
        head_seq: state.head.0,
        head_ordinal: state.head_ordinal.0,
        last_time_ms: state.last_time.0,
        read_seq: state.read.0,
        delivered_seq: state.delivered.0,
        unread: state.unread,
        mentions: state.mentions,
        active: state.active,
        visible_from: state.visible_from.0,
        title: state.title.clone(),
        peer: state.peer.0,
        member_count: state.member_count,
        as_of: state.as_of,
        slot: state.slot,
        marks: Some(member::marks_to_wire(state.marks)),
        hidden: state.hidden.iter().map(|seq| seq.0).collect(),
        lifetime_ms: state.lifetime_ms,
        draft: state.draft.clone(),
        ..proto::Conversation::default()
    };
    wire.encode_to_vec()
}

pub(super) fn encode_contact(contact: &Contact) -> Vec<u8> {
    let wire = proto::Contact {
        user: contact.user.0,
        friendship: match contact.friendship {
            Friendship::Nothing => 0,
            Friendship::Asked => 1,
            Friendship::Invited => 2,
            Friendship::Friends => 3,
        },
        blocked: contact.is_blocked,
        remark: contact.remark.clone(),
        greeting: contact.greeting.clone(),
        since_ms: contact.since.0,
        starred: contact.is_starred,
        tags: contact.tags.clone(),
    };
    wire.encode_to_vec()
}

pub(super) fn encode_profile(profile: &Profile) -> Vec<u8> {
    let Profile { user, name, nickname, avatar, bio, extra, bot_of } = profile.clone();
    let bot_of = bot_of.unwrap_or_default().0;
    proto::Profile { user: user.0, name, nickname, avatar, bio, extra, bot_of, keep: None }.encode_to_vec()
}

pub(super) fn encode_refusal(refusal: &Refusal) -> Vec<u8> {
    proto::Error::from(refusal).encode_to_vec()
}

pub(super) fn outgoing_from_wire(wire: proto::Outgoing) -> Result<Outgoing, Error> {
    Ok(Outgoing {
        conversation: decode_conversation_id(&wire.conversation)?,
        client_msg_id: client_msg_id(&wire.client_msg_id)?,
        kind: decode_record_kind(wire.kind)?,
        content: wire.content,
        extras: wire.extras.unwrap_or_default(),
    })
}
