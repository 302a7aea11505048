//! Conversions between the generated protobuf messages and the server's types. Those that clients also need are
//! re-exported from `skein-protocol`.

use std::borrow::Cow;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fanout::service::{
    ConversationSummary, ErasureStatus, FoundConversation, MembersPage, ReadersPage, Swept, is_account_deleted,
};
use fanout::tail::{CallSignal, CallStatus, Device, DeviceClass, GatewayId, Hint};
use fanout::{Code, Extras, RequestError};
use logstore::id::{ConnectionId, ConversationId, ConversationName, HistoryId, SeqId, ShardId, TimeMs, UserId};
use logstore::{BodyPlace, Manifest};
use prost::Message;
use sequencer::state::{MembershipBody, RecallBody, Role, SignalBody};
use sequencer::{CompactPlan, CursorMoved, Marks, Record, ShardStatus};
use skein_protocol::convert::member::marks_to_wire;

use super::body::encode;
use super::operation::Operation;
use super::{changes, proto, record};
use crate::auth::Issued;

pub use skein_protocol::convert::member::{
    draft_from_wire as draft_of, kept_from_wire as kept_of, kept_to_wire as kept, marks_from_wire as marks_of,
};
pub use skein_protocol::convert::presence::{from_wire as presence_of, to_wire as presence};
pub use skein_protocol::convert::{conversation_id, error, fault, id_bytes, id16, level, refusal, request_id, users};

/// Converts newly issued access and refresh tokens to their protobuf message.
pub fn tokens(issued: Issued) -> proto::Tokens {
    proto::Tokens {
        user: issued.user.0,
        name: issued.name,
        access_token: issued.access_token,
        refresh_token: issued.refresh_token,
        access_expires_ms: issued.access_expires.0,
    }
}

/// Converts a user's id and name to a protobuf `UserRef`.
pub fn user_ref((user, name): (UserId, String)) -> proto::UserRef {
    proto::UserRef { user: user.0, name, external_id: None }
}

/// Like [`user_ref`], with the user's external id, which may be empty. Other users must not see it.
pub(crate) fn user_ref_for_backend(user: (UserId, String), external_id: String) -> proto::UserRef {
    proto::UserRef { external_id: Some(external_id).filter(|id| !id.is_empty()), ..user_ref(user) }
}

/// The user who receives what `sender` writes in a 1:1 conversation. 0 unless it is a 1:1 of the sender.
pub(super) fn recipient(conversation: ConversationId, sender: UserId) -> u64 {
    match conversation.name() {
        Some(ConversationName::Direct(low, high)) if low == sender => high.0,
        Some(ConversationName::Direct(low, high)) if high == sender => low.0,
        _ => 0,
    }
}

/// Converts the current state of an import's target conversation to its protobuf message.
pub fn found_conversation(found: &FoundConversation) -> proto::ImportPlace {
    proto::ImportPlace {
        conversation: id_bytes(found.conversation.0),
        last_seq: found.last_seq.0,
        empty: found.is_empty,
        import: found.import.map_or_else(Bytes::new, |import| id_bytes(import.import.0)),
        over: found.import.is_some_and(|import| import.is_over),
    }
}

/// Converts the body of a membership change record to its protobuf message.
pub fn membership(body: MembershipBody) -> proto::Membership {
    let ids = |users: Vec<UserId>| users.into_iter().map(|user| user.0).collect();
    let bans = body.bans.map(|bans| Box::new(skein_protocol::convert::group::bans_to_wire(*bans)));
    proto::Membership { actor: body.actor.0, joined: ids(body.joined), left: ids(body.left), owner: body.owner.0, bans }
}

/// Converts the body of a record that recalls a message to its protobuf message.
pub fn recalled(body: RecallBody) -> proto::Recalled {
    let RecallBody { seq, ordinal, sender, by_operator } = body;
    proto::Recalled { seq_id: seq.0, ordinal: ordinal.0, sender: sender.0, by_operator }
}

/// Converts the body of a signal (a notification in a user's system log, such as a friend request) to its protobuf
/// message.
pub fn signal(body: SignalBody) -> proto::Signal {
    let SignalBody { news, from: _, id: _, about, text, content } = body;
    proto::Signal { news: u32::from(news.number()), about: about.0, text, content }
}

/// Converts the progress of an unfinished erasure of a user's messages to its protobuf message.
pub fn erasure(status: &ErasureStatus) -> proto::Erasure {
    proto::Erasure {
        shard: slot(status.shard),
        user: status.erasure.user.0,
        upto_index: status.erasure.upto.0,
        asked_at_ms: status.erasure.asked.0,
        waits_for: status.waits_for.into(),
        pending_nodes: Vec::new(),
    }
}

/// Converts the result of one shard's retention sweep to its protobuf message.
pub fn swept(swept: &Swept) -> proto::SweptShard {
    let Swept { shard, trims, messages, held_back, complete } = *swept;
    proto::SweptShard { shard: slot(shard), trims, messages, held_back, complete }
}

/// Converts the plan for a pending segment compaction to its protobuf message.
pub fn compact_plan(plan: &CompactPlan) -> proto::CompactPlan {
    proto::CompactPlan {
        shard: slot(plan.shard),
        first_seal: plan.first.0,
        last_seal: plan.last.0,
        inputs: plan.inputs as u64,
        file_bytes: plan.bytes,
        level: u32::from(plan.level.0),
        drops_upto_seal: plan.drops.0,
        asked: plan.asked,
    }
}

pub(crate) fn thread_summary(summary: &fanout::service::ThreadSummary) -> proto::ThreadSummary {
    let (newest_seq, newest_sender, newest_at_ms) =
        summary.newest.map_or((0, 0, 0), |newest| (newest.seq.0, newest.sender.0, newest.sent_at.0));
    proto::ThreadSummary {
        count: summary.count as u32,
        newest_seq,
        newest_sender,
        newest_at_ms,
        as_of_seq: summary.as_of.0,
        expires_at_ms: summary.expires.map_or(0, |time| time.0),
    }
}

/// Like [`record`], and keeps the thread and the call of a message or of its edit.
pub(crate) fn threaded_record(stored: &Record) -> skein_protocol::thread::Threaded<proto::Record> {
    let extras = fanout::ThreadedExtras::decode(changes::parts(&stored.head, &stored.body).0).unwrap_or_default();
    skein_protocol::thread::Threaded::new(record(stored), extras.thread).with_call(extras.call)
}

/// Encodes a single record. Deliveries and pages use the faster [`record::put_element`].
pub fn record(record: &Record) -> proto::Record {
    let head = &record.head;
    let said = record::Said::of(head, &record.body);
    let (extras, body) = changes::parts(head, &record.body);
    proto::Record {
        conversation: id_bytes(head.conversation.0),
        seq_id: head.seq.0,
        ordinal: head.ordinal.0,
        kind: u32::from(head.kind.plain().0),
        sender: head.sender.0,
        server_msg_id: head.server_msg_id.0,
        client_msg_id: id_bytes(head.client_msg_id.0),
        sent_at_ms: head.sent_at().0,
        content: match record::content(head, body, &said) {
            Cow::Borrowed([]) => Bytes::new(),
            Cow::Borrowed(content) => record.body.slice_ref(content),
            Cow::Owned(content) => content.into(),
        },
        membership: said.membership,
        removed: head.body == BodyPlace::Removed,
        recalled: said.recalled,
        group: said.group,
        extras: (!extras.is_empty()).then(|| Extras::decode(extras).unwrap_or_default()),
        edited: said.edited,
        reacted: said.reacted,
        changes: said.changes,
        expires_at_ms: head.expires.0,
        thread: None,
    }
}

/// Converts one item of a user's conversation list to its protobuf message.
pub fn conversation(summary: &ConversationSummary) -> proto::Conversation {
    proto::Conversation {
        last: summary.last.as_deref().map(record).map(Box::new),
        ..conversation_without_last(summary)
    }
}

fn conversation_without_last(summary: &ConversationSummary) -> proto::Conversation {
    proto::Conversation {
        conversation: id_bytes(summary.conversation.0),
        head_seq: summary.head_seq.0,
        head_ordinal: summary.head_ordinal.0,
        last_time_ms: summary.last_time.0,
        read_seq: summary.read_seq.0,
        delivered_seq: summary.delivered_seq.0,
        unread: summary.unread,
        active: summary.active,
        visible_from: summary.visible_from.0,
        title: summary.title.clone(),
        peer: summary.peer.0,
        member_count: summary.member_count,
        as_of: summary.as_of.0,
        slot: slot(summary.shard),
        last: None,
        mentions: summary.mentions,
        marks: (summary.marks != Marks::default()).then(|| marks_to_wire(summary.marks)),
        hidden: summary.hidden.iter().map(|seq| seq.0).collect(),
        lifetime_ms: summary.lifetime_ms,
        encrypted_from: summary.encrypted_from.0,
        draft: summary.draft.as_deref().unwrap_or_default().into(),
    }
}

/// Encodes a [`conversation`], and keeps the thread and the call of its last message.
pub(crate) fn encode_conversation(summary: &ConversationSummary) -> BytesMut {
    const LAST_FIELD_NUMBER: u32 = 15;
    let mut out = encode(&conversation_without_last(summary));
    if let Some(last) = &summary.last {
        prost::encoding::message::encode(LAST_FIELD_NUMBER, &threaded_record(last), &mut out);
    }
    out
}

/// Converts a page of group members to its protobuf message.
pub fn members(page: MembersPage) -> proto::MemberList {
    let mut nicknames = page.nicknames.into_iter().peekable();
    let mut extras = page.extras.into_iter().peekable();
    let member = |(user, role, join): (UserId, Role, SeqId)| proto::Member {
        user: user.0,
        role: role_number(role),
        join_seq: join.0,
        nickname: nicknames.next_if(|(named, _)| *named == user).map_or_else(String::new, |(_, nickname)| nickname),
        extra: extras.next_if(|(of, _)| *of == user).map_or_else(String::new, |(_, extra)| extra),
    };
    proto::MemberList {
        members: page.members.into_iter().map(member).collect(),
        next_after: page.next_after.map_or(0, |user| user.0),
        member_count: page.member_count,
    }
}

/// The wire number of a group role.
pub fn role_number(role: Role) -> u32 {
    match role {
        Role::Owner => 1,
        Role::Admin => 2,
        Role::Member => 3,
    }
}

/// Decodes a group role from its wire number. The inverse of [`role_number`].
pub fn role(number: u32) -> Result<Role, RequestError> {
    match number {
        1 => Ok(Role::Owner),
        2 => Ok(Role::Admin),
        3 => Ok(Role::Member),
        _ => Err(RequestError::new(Code::BadField, format!("unknown role {number}"))),
    }
}

/// Decodes the new read or delivered positions in a request, as (conversation, seq_id) pairs.
pub fn cursor_moves(cursors: &proto::Cursors) -> Result<Vec<(ConversationId, SeqId)>, RequestError> {
    cursors.moves.iter().map(|m| Ok((conversation_id(&m.conversation)?, SeqId(m.seq_id)))).collect()
}

/// Encodes a change in a user's read or delivered position as a protobuf `Receipt`.
pub fn receipt(moved: &CursorMoved) -> proto::Receipt {
    proto::Receipt {
        conversation: id_bytes(moved.conversation.0),
        user: moved.user.0,
        delivered_seq: moved.delivered.0,
        read_seq: moved.read.0,
        kept: moved.kept.as_ref().map(kept),
    }
}

/// Decodes a protobuf `Receipt`. It carries only seq_ids, not the message ordinals that are used for unread counts.
pub fn moved(receipt: &proto::Receipt) -> Result<CursorMoved, RequestError> {
    Ok(CursorMoved {
        conversation: conversation_id(&receipt.conversation)?,
        user: UserId(receipt.user),
        delivered: SeqId(receipt.delivered_seq),
        read: SeqId(receipt.read_seq),
        read_ordinal: Default::default(),
        kept: None,
    })
}

/// Encodes an ephemeral event (`Hint`), such as a typing indicator, as the operation and body of a push frame. If the
/// event is an instruction to close connections, returns the reason for closing as `Err`.
pub fn hint(hint: &Hint) -> Result<(Operation, BytesMut), &RequestError> {
    match hint {
        Hint::Typing { conversation, user } => {
            let typing = proto::Typing { conversation: id_bytes(conversation.0), user: user.0 };
            Ok((Operation::TypingHint, encode(&typing)))
        }
        Hint::Presence(one) => {
            Ok((Operation::PresenceHint, encode(&proto::Presences { presences: vec![presence(one)] })))
        }
        Hint::Redacted(notice) => {
            let (conversation, user) = (id_bytes(notice.conversation.0), notice.user.0);
            let seq_ids = notice.seqs.iter().map(|seq| seq.0).collect();
            Ok((Operation::RedactedHint, encode(&proto::Redacted { conversation, user, seq_ids })))
        }
        Hint::Piece(piece) => {
            let (conversation, text) = (id_bytes(piece.conversation.0), piece.text.clone());
            let (seq_id, offset) = (piece.seq.0, piece.offset as u32);
            let piece = proto::StreamPiece { conversation, seq_id, offset, text, replace: None };
            Ok((Operation::StreamHint, encode(&piece)))
        }
        Hint::Call(status) => Ok((Operation::CallHint, encode(&call(status)))),
        Hint::CallSignal(CallSignal { conversation, seq, number, received, data }) => {
            let (conversation, number, received) = (id_bytes(conversation.0), *number, *received);
            let signal =
                proto::CallSignal { conversation, seq_id: seq.0, endpoint: 0, number, received, data: data.clone() };
            Ok((Operation::CallSignalHint, encode(&signal)))
        }
        Hint::Leave(why) => Err(why),
    }
}

pub(crate) fn call(status: &CallStatus) -> proto::Call {
    proto::Call {
        conversation: id_bytes(status.conversation.0),
        seq_id: status.seq.0,
        caller: status.caller.0,
        state: status.info.state,
        video: status.info.video,
        length_ms: status.info.length_ms,
        ring_ms: status.ring_ms,
        keep_alive_ms: status.keep_alive_ms,
        is_here: false,
    }
}

/// Returns the conversation of an encoded hint, if the hint is a piece of a streamed message.
pub(crate) fn conversation_of_piece(operation: Operation, body: &[u8]) -> Option<ConversationId> {
    if operation != Operation::StreamHint {
        return None;
    }
    conversation_id(&<proto::StreamRef as prost::Message>::decode(body).ok()?.conversation).ok()
}

/// Encodes an error for a client. The end of a session comes with the facts that decide what the device keeps.
pub(crate) fn client_error(fault: &RequestError, history: HistoryId) -> proto::Error {
    if fault.code != Code::SessionOver {
        return error(fault);
    }
    proto::Error { history: id_bytes(history.0), account_deleted: is_account_deleted(fault), ..error(fault) }
}

/// Converts a connected device to its protobuf message.
pub fn device(device: &Device) -> proto::Device {
    proto::Device {
        name: device.name.clone(),
        class: device.class as u32,
        client: device.client.clone(),
        since_ms: device.since.0,
        background: device.in_background,
        connection: device.connection.0,
        this_one: false,
        address: device.address.map(|address| address.to_string()).unwrap_or_default(),
        signed_in_ms: device.signed_in.0,
    }
}

/// Decodes a device that is connected to `gateway`.
pub fn device_of(device: proto::Device, gateway: GatewayId) -> Device {
    Device {
        gateway,
        connection: ConnectionId(device.connection),
        name: device.name,
        class: device_class(device.class),
        client: device.client,
        since: TimeMs(device.since_ms),
        in_background: device.background,
        address: device.address.parse().ok(),
        signed_in: TimeMs(device.signed_in_ms),
    }
}

/// Decodes a device class. Unknown numbers map to `Other`.
pub fn device_class(number: u32) -> DeviceClass {
    use DeviceClass::{Desktop, Other, Phone, Tablet, Web};
    [Phone, Tablet, Desktop, Web].into_iter().find(|class| *class as u32 == number).unwrap_or(Other)
}

/// Converts a page of the users who have read a message to its protobuf message.
pub fn readers(page: ReadersPage) -> proto::ReaderList {
    proto::ReaderList {
        members: page.members,
        delivered: page.delivered,
        read: page.read,
        users: page.listed.into_iter().map(|user| user.0).collect(),
        next_after: page.next_after.map_or(0, |user| user.0),
    }
}

/// The number ("slot") that identifies a shard in a client's session cursor. It is opaque to clients.
pub fn slot(shard: ShardId) -> u32 {
    u32::from(shard.0)
}

/// Builds the protobuf summary of a shard's segment files. It is reported after the shard's journal entries have been
/// moved to a segment (sealed).
pub fn sealed_shard(manifest: &Manifest, seals: u64, took: Duration) -> proto::SealedShard {
    let segments = manifest.segments();
    proto::SealedShard {
        shard: slot(manifest.shard()),
        seals,
        upto_index: segments.last().map_or(0, |info| info.span.upto.0),
        segments: segments.len() as u64,
        records: segments.iter().map(|info| info.counts.records).sum(),
        file_bytes: segments.iter().map(|info| info.file_bytes).sum(),
        took_ms: took.as_millis() as u64,
    }
}

/// Converts a shard's status to its protobuf message.
pub fn shard_info(status: &ShardStatus) -> proto::ShardInfo {
    proto::ShardInfo {
        shard: slot(status.shard),
        leading: status.leading,
        term: status.term,
        last_index: status.last_index.0,
        applied_index: status.applied.0,
        unsealed_records: status.unsealed_records,
        conversations: status.conversations,
        buckets: status.buckets,
        digest: status.digest.map(id_bytes).unwrap_or_default(),
        troubles: status.troubles.clone(),
    }
}

/// Converts a shard's current problems to their protobuf message. Returns `None` if there are no problems.
pub fn shard_troubles(shard: ShardId, troubles: Vec<String>) -> Option<proto::ShardTroubles> {
    (!troubles.is_empty()).then(|| proto::ShardTroubles { shard: slot(shard), troubles })
}

/// Converts a node's health report to its protobuf form.
pub(crate) fn node_health(health: &sequencer::NodeHealth) -> proto::NodeHealth {
    proto::NodeHealth {
        problems: health.problems(),
        corrupt_segments: health.corrupt_segments,
        unrepaired_segments: health.unrepaired_segments,
        scrubbing: health.is_scrubbing,
        scrubbed_files: health.scrubbed_files,
        scrub_findings: health.scrub_findings,
        warnings: Vec::new(),
        unrepaired_media_files: 0,
    }
}

/// Converts a report, without its copies.
pub(crate) fn report(number: u64, report: sequencer::state::Report) -> proto::Report {
    let subject = report.subject;
    proto::Report {
        report: number,
        kind: subject.kind.name().into(),
        reason: report.reason.name().into(),
        text: report.text,
        reporter: report.reporter.0,
        user: subject.user.0,
        conversation: if subject.conversation.0 == 0 { Default::default() } else { id_bytes(subject.conversation.0) },
        seq_id: subject.seq.0,
        filed_ms: report.filed.0,
        status: report.status.name().into(),
        resolved_ms: report.resolved.0,
        note: report.note,
    }
}
