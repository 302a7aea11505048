//! The public protocol's encoding: values round-trip, and no input causes a panic.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fanout::service::SendOutcome;
use fanout::{Changes, Code, Extras, Fault, Quote, ReactionCount, extras};
use gateway::wire::frame::{self, Frame, FrameError, Header};
use gateway::wire::operation::Operation;
use gateway::wire::{changes, convert, proto, record, send};
use logstore::id::{
    BodyHash, ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, ShardId, TimeMs, UserId,
};
use logstore::{BodyPlace, RecordHead, RecordKind};
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;
use sequencer::state::{EditBody, MembershipBody, Reacted, ReactedBody, Reaction, RecallBody, without_content};
use sequencer::{GroupEdited, Record, Stored};

const FRAME_BYTES_MAX: usize = frame::CLIENT_FRAME_BYTES_MAX;

fn any_frames() -> impl Strategy<Value = Vec<Frame>> {
    let frame = (any::<u8>(), any::<u16>(), any::<u32>(), vec(any::<u8>(), 0..300)).prop_map(
        |(flags, operation, request_id, body)| Frame {
            header: Header { version: frame::VERSION, flags, operation, request_id },
            body: Bytes::from(body),
        },
    );
    vec(frame, 0..20)
}

fn encode(frames: &[Frame]) -> BytesMut {
    let mut out = BytesMut::new();
    for Frame { header, body } in frames {
        frame::encode_with(&mut out, header.flags, header.operation, header.request_id, |out| {
            out.extend_from_slice(body);
        });
    }
    out
}

fn decode_all(buffer: &mut BytesMut, into: &mut Vec<Frame>) -> Result<(), FrameError> {
    while let Some(frame) = frame::decode(buffer, FRAME_BYTES_MAX)? {
        into.push(frame);
    }
    Ok(())
}

proptest! {
    #[test]
    fn any_split_of_the_stream_decodes_the_same_frames(frames in any_frames(), sizes in vec(1usize..200, 1..200)) {
        let stream = encode(&frames);
        let (mut buffer, mut decoded, mut at) = (BytesMut::new(), Vec::new(), 0);
        for size in sizes.iter().cycle() {
            if at == stream.len() {
                break;
            }
            let end = (at + size).min(stream.len());
            buffer.extend_from_slice(&stream[at..end]);
            at = end;
            decode_all(&mut buffer, &mut decoded).unwrap();
        }
        prop_assert!(buffer.is_empty());
        prop_assert_eq!(decoded, frames);
    }

    #[test]
    fn random_bytes_never_panic_and_take_no_memory_for_absurd_lengths(bytes in vec(any::<u8>(), 0..2000)) {
        let mut buffer = BytesMut::from(&bytes[..]);
        let mut decoded = Vec::new();
        let _ = decode_all(&mut buffer, &mut decoded);
        prop_assert!(buffer.capacity() <= 2 * FRAME_BYTES_MAX + bytes.len());
        for frame in decoded {
            let _ = send::decode(&frame.body, 256);
        }
    }

    #[test]
    fn a_flipped_bit_in_a_send_never_panics(send in any_send_request(), at in any::<usize>(), bit in 0u8..8) {
        let mut bytes = send.encode_to_vec();
        if !bytes.is_empty() {
            let at = at % bytes.len();
            bytes[at] ^= 1 << bit;
        }
        let _ = send::decode(&Bytes::from(bytes), 256);
    }

    #[test]
    fn a_send_request_decodes_the_same_as_with_prost(send in any_send_request()) {
        let body = Bytes::from(send.encode_to_vec());
        let decoded = send::decode(&body, 256).unwrap();
        prop_assert_eq!(decoded.epoch, send.epoch);
        prop_assert_eq!(decoded.want_accepted, send.want_accepted);
        prop_assert_eq!(decoded.messages.len(), send.messages.len());
        for (message, expected) in decoded.messages.iter().zip(&send.messages) {
            prop_assert_eq!(&message.conversation.to_bytes()[..], &expected.conversation[..]);
            prop_assert_eq!(&message.client_msg_id.0.to_be_bytes()[..], &expected.client_msg_id[..]);
            prop_assert_eq!(u32::from(message.kind.plain().0), expected.kind);
            let Some(told) = expected.extras.as_ref().filter(|extras| !extras.is_empty()) else {
                prop_assert_eq!((u32::from(message.kind.0), &message.body), (expected.kind, &expected.content));
                continue;
            };
            let (_, content) = extras::split(message.kind, &message.body);
            prop_assert!(message.kind.has_extras() && content == expected.content);
            prop_assert_eq!(&Extras::of(message.kind, &message.body), told);
            prop_assert_eq!((message.epoch, message.n), (send.epoch, 0));
        }
    }

    #[test]
    fn unknown_fields_are_skipped(send in any_send_request(), number in 5u32..1000, value in vec(any::<u8>(), 0..50)) {
        let mut body = BytesMut::new();
        prost::encoding::bytes::encode(number, &value, &mut body);
        prost::encoding::fixed64::encode(number + 1, &7, &mut body);
        send.encode(&mut body).unwrap();
        prost::encoding::fixed32::encode(number + 2, &7, &mut body);
        prost::encoding::uint64::encode(number + 3, &u64::MAX, &mut body);
        prop_assert_eq!(send::decode(&body.freeze(), 256).unwrap().messages.len(), send.messages.len());
    }

    #[test]
    fn a_truncated_send_is_rejected(send in any_send_request(), cut in 1usize..30) {
        let bytes = send.encode_to_vec();
        let cut = cut.min(bytes.len());
        let whole = proto::Send::decode(&bytes[..bytes.len() - cut]);
        let ours = send::decode(&Bytes::copy_from_slice(&bytes[..bytes.len() - cut]), 256);
        if whole.is_err() {
            prop_assert_eq!(ours.unwrap_err().code, Code::BadBody);
        }
    }

    #[test]
    fn a_reply_is_written_as_prost_writes_it(outcomes in vec(any_send_outcome(), 0..100)) {
        let mut ours = BytesMut::new();
        send::encode_reply(&mut ours, &outcomes);
        let field = |f: fn(&Stored) -> u64| outcomes.iter().map(|o| o.as_ref().map_or(0, f)).collect::<Vec<_>>();
        let positions = || outcomes.iter().zip(0u32..);
        let expected = proto::SendReply {
            seq_ids: field(|s| s.seq.0),
            server_msg_ids: field(|s| s.server_msg_id.0),
            server_times_ms: field(|s| s.time.0),
            refusals: positions().filter_map(|(o, i)| Some(convert::refusal(i, o.as_ref().err()?))).collect(),
            duplicates: positions().filter(|(o, _)| o.as_ref().is_ok_and(|s| s.duplicate)).map(|(_, i)| i).collect(),
        };
        prop_assert_eq!(&ours[..], &expected.encode_to_vec()[..]);
    }

    #[test]
    fn a_record_is_written_as_prost_writes_it(records in vec((any_record_header(), vec(any::<u8>(), 0..300)), 0..5)) {
        let mut ours = BytesMut::new();
        let mut expected = proto::Deliver::default();
        for (head, body) in records {
            record::put_element(&mut ours, &head, &body);
            expected.records.push(convert::record(&Record { head, body: body.into() }));
        }
        prop_assert_eq!(&ours[..], &expected.encode_to_vec()[..]);
    }

    #[test]
    fn extras_reach_readers_as_they_were_sent(head in any_record_header(), extras in any_extras(), content in vec(any::<u8>(), 0..300)) {
        let body = extras::join(&extras.encode_to_vec(), &content);
        let head = RecordHead { kind: RecordKind::IMAGE.with_extras(), ..head };
        let mut ours = BytesMut::new();
        record::put_element(&mut ours, &head, &body);
        let expected = proto::Deliver { records: vec![convert::record(&Record { head, body })], step: None };
        prop_assert_eq!(&ours[..], &expected.encode_to_vec()[..]);
        let told = &expected.records[0];
        prop_assert_eq!((told.kind, &told.content[..], told.extras.as_ref()), (3, &content[..], Some(&extras)));
    }

    #[test]
    fn removed_and_recall_records_are_written_as_prost_writes_them(
        head in any_record_header(), seq in any::<u64>(), ordinal in any::<u64>(), sender in any::<u64>(), by_operator in any::<bool>(),
    ) {
        let (seq, ordinal, sender) = (SeqId(seq), Ordinal(ordinal), UserId(sender));
        let body = RecallBody { seq, ordinal, sender, by_operator }.encode();
        let recall = (RecordHead { kind: RecordKind::RECALL, body: BodyPlace::Made, ..head }, body);
        let edited = GroupEdited::Transferred(sender).encode();
        let edited = (RecordHead { kind: RecordKind::GROUP_EDITED, body: BodyPlace::Made, ..head }, edited);
        let removed = (RecordHead { kind: RecordKind::TEXT, body: BodyPlace::Removed, ..head }, Bytes::new());
        let mut ours = BytesMut::new();
        let mut expected = proto::Deliver::default();
        for (head, body) in [recall, removed, edited] {
            record::put_element(&mut ours, &head, &body);
            expected.records.push(convert::record(&Record { head, body }));
        }
        prop_assert_eq!(&ours[..], &expected.encode_to_vec()[..]);
        prop_assert!(expected.records[2].group.is_some() && expected.records[2].content.is_empty());
        let told = expected.records[0].recalled.unwrap();
        prop_assert_eq!((told.seq_id, told.ordinal, told.sender, told.by_operator), (seq.0, ordinal.0, sender.0, by_operator));
        prop_assert!(!expected.records[0].removed && expected.records[1].removed);
    }

    #[test]
    fn membership_and_nickname_records_are_distinguished_from_others(head in any_record_header(), user in any::<u64>(), name in "\\PC{0,9}") {
        let is_of_members = |kind, body: Bytes| {
            let mut element = BytesMut::new();
            record::put_element(&mut element, &RecordHead { kind, body: BodyPlace::Made, ..head }, &body);
            record::is_of_members(&element)
        };
        let nickname = GroupEdited::Nicknamed { user: UserId(user), name: name.clone() };
        prop_assert!(is_of_members(RecordKind::GROUP_EDITED, nickname.encode()));
        prop_assert!(is_of_members(RecordKind::MEMBERSHIP, MembershipBody::default().encode()));
        prop_assert!(!is_of_members(RecordKind::GROUP_EDITED, GroupEdited::Announced(name.clone()).encode()));
        prop_assert!(!is_of_members(RecordKind::TEXT, name.into()));
    }

    #[test]
    fn edits_and_reactions_are_written_as_prost_writes_them(
        head in any_record_header(), seq in 1..u64::MAX, extras in any_extras(), content in vec(any::<u8>(), 0..90), text in "\\PC{1,9}", count in any::<u32>(),
    ) {
        let (seq, made) = (SeqId(seq), |kind| RecordHead { kind, body: BodyPlace::Made, ..head });
        let new = extras::join(&extras.encode_to_vec(), &content);
        let edit = EditBody { seq, kind: RecordKind::IMAGE.with_extras(), content: &new }.encode();
        let (change, counts) = (Reacted { text: text.clone(), is_added: false }, vec![Reaction { text, count }]);
        let reacted = ReactedBody { seq, change: Some(change), counts }.encode();
        let veiled = without_content(RecordKind::EDIT, &edit);
        let hidden = RecordHead { body: BodyPlace::Removed, ..made(RecordKind::EDIT) };
        let (mut ours, mut expected) = (BytesMut::new(), proto::Deliver::default());
        for (head, body) in [(made(RecordKind::EDIT), edit), (made(RecordKind::REACTED), reacted), (hidden, veiled)] {
            record::put_element(&mut ours, &head, &body);
            expected.records.push(convert::record(&Record { head, body }));
        }
        prop_assert_eq!(&ours[..], &expected.encode_to_vec()[..]);
        let [edit, reacted, veiled] = &expected.records[..] else { panic!("three") };
        prop_assert_eq!((edit.edited.unwrap().seq_id, edit.edited.unwrap().kind), (seq.0, 3));
        prop_assert_eq!((&edit.content[..], edit.extras.as_ref()), (&content[..], Some(&extras)));
        prop_assert!(reacted.reacted.as_ref().unwrap().removed && reacted.content.is_empty());
        prop_assert!(veiled.removed && veiled.content.is_empty() && veiled.extras.is_none());
        prop_assert_eq!(veiled.edited.unwrap().seq_id, seq.0);
    }

    #[test]
    fn an_encoded_message_includes_its_edits_and_reactions(head in any_record_header(), body in vec(any::<u8>(), 0..90), edits in 0..9u32, at in any::<u64>()) {
        let reactions = vec![ReactionCount { text: "🎉".into(), count: 3, is_own: true }];
        let became = Changes { edits, edited_at: TimeMs(at), reactions };
        let mut ours = BytesMut::new();
        record::put_changed(&mut ours, &head, &body, &became);
        let told = proto::Deliver::decode(&ours[..]).unwrap();
        prop_assert_eq!(&told.encode_to_vec()[..], &ours[..]);
        let told = &told.records[0];
        prop_assert_eq!(changes::of_wire(told.changes.clone().unwrap()), became);
        let plain = convert::record(&Record { head, body: body.into() });
        prop_assert_eq!(&proto::Record { changes: None, ..told.clone() }, &plain);
    }

    #[test]
    fn ids_round_trip(id in any::<u128>()) {
        prop_assert_eq!(convert::id16(&convert::id_bytes(id), "id").unwrap(), id);
        let conversation = ConversationId(id);
        prop_assert_eq!(convert::conversation_id(&convert::id_bytes(id)).unwrap(), conversation);
        prop_assert_eq!(&convert::id_bytes(id)[..], &conversation.to_bytes()[..]);
    }
}

fn any_send_request() -> impl Strategy<Value = proto::Send> {
    let extras = prop_oneof![2 => Just(None), 1 => any_extras().prop_map(Some), 1 => Just(Some(Extras::default()))];
    let message = (any::<u128>(), any::<u128>(), 0u32..64, vec(any::<u8>(), 0..200), extras).prop_map(
        |(conversation, id, kind, content, extras)| proto::Outgoing {
            conversation: convert::id_bytes(conversation),
            client_msg_id: convert::id_bytes(id),
            kind,
            content: content.into(),
            extras,
        },
    );
    (any::<u32>(), vec(message, 0..70), any::<bool>()).prop_map(|(epoch, messages, want_accepted)| proto::Send {
        epoch,
        messages,
        want_accepted,
    })
}

/// Generates non-empty message metadata (`Extras`), such as mentions and quotes.
fn any_extras() -> impl Strategy<Value = Extras> {
    let quote =
        (1u64.., any::<u64>(), ".{0,20}").prop_map(|(seq_id, sender, preview)| Quote { seq_id, sender, preview });
    let media = vec(any::<u64>(), 0..5);
    (".{1,20}", vec(any::<u64>(), 0..5), any::<bool>(), proptest::option::of(quote), media, ".{0,9}").prop_map(
        |(preview, mentions, mentions_all, reply_to, media, extra)| Extras {
            preview,
            mentions,
            mentions_all,
            reply_to,
            media,
            extra,
            stream: 0,
        },
    )
}

fn any_send_outcome() -> impl Strategy<Value = SendOutcome> {
    let stored = (any::<u64>(), any::<u64>(), any::<u64>(), any::<bool>()).prop_map(|(seq, id, time, duplicate)| {
        Ok(Stored { seq: SeqId(seq), server_msg_id: ServerMsgId(id), time: TimeMs(time), duplicate })
    });
    let code = proptest::sample::select(Code::ALL);
    let refused = (code, ".{0,20}", 0u64..100_000)
        .prop_map(|(code, what, retry_ms)| Err(Fault::later(code, what, Duration::from_millis(retry_ms))));
    prop_oneof![4 => stored, 1 => refused]
}

fn any_record_header() -> impl Strategy<Value = RecordHead> {
    let small_or_any = || prop_oneof![0u64..3, any::<u64>()];
    (any::<u128>(), small_or_any(), small_or_any(), 0u8..64, small_or_any(), small_or_any(), any::<u128>()).prop_map(
        |(conversation, seq, ordinal, kind, sender, server_msg_id, client_msg_id)| RecordHead {
            conversation: ConversationId(conversation),
            seq: SeqId(seq),
            ordinal: Ordinal(ordinal),
            kind: RecordKind(kind),
            sender: UserId(sender),
            server_msg_id: ServerMsgId(server_msg_id),
            client_msg_id: ClientMsgId(client_msg_id),
            body_hash: BodyHash(0),
            time: TimeMs(seq ^ ordinal),
            index: LogIndex(1),
            body: BodyPlace::Made,
            expires: TimeMs(ordinal),
        },
    )
}

#[test]
fn an_oversized_length_is_rejected_before_the_body_arrives() {
    let mut buffer = BytesMut::from(&[0xff, 0xff, 0xff, 0x7f, frame::VERSION][..]);
    assert!(matches!(
        frame::decode(&mut buffer, FRAME_BYTES_MAX),
        Err(FrameError::TooLong { length: 0x7fff_ffff, .. })
    ));
    let mut buffer = BytesMut::from(&[7, 0, 0, 0, frame::VERSION][..]);
    assert!(matches!(frame::decode(&mut buffer, FRAME_BYTES_MAX), Err(FrameError::TooShort { length: 7 })));
    let mut buffer = BytesMut::from(&[8, 0, 0, 0, 9][..]);
    assert!(matches!(frame::decode(&mut buffer, FRAME_BYTES_MAX), Err(FrameError::Version { found: 9, known: 1 })));
}

#[test]
fn the_largest_frame_is_accepted_and_one_byte_more_is_rejected() {
    let mut out = BytesMut::new();
    frame::encode_with(&mut out, 0, 20, 1, |out| out.resize(FRAME_BYTES_MAX, 0));
    assert_eq!(
        frame::decode(&mut out.clone(), FRAME_BYTES_MAX).unwrap().unwrap().body.len(),
        FRAME_BYTES_MAX - frame::HEADER_BYTES
    );
    let mut out = BytesMut::new();
    frame::encode_with(&mut out, 0, 20, 1, |out| out.resize(FRAME_BYTES_MAX + 1, 0));
    assert!(matches!(frame::decode(&mut out, FRAME_BYTES_MAX), Err(FrameError::TooLong { .. })));
}

#[test]
fn ids_that_are_not_16_bytes_and_kinds_that_are_not_bytes_are_bad_fields() {
    let good = proto::Outgoing {
        conversation: convert::id_bytes(1),
        client_msg_id: convert::id_bytes(2),
        kind: 1,
        content: Bytes::new(),
        extras: None,
    };
    let decode = |message: proto::Outgoing| {
        let send = proto::Send { messages: vec![message], ..Default::default() };
        send::decode(&Bytes::from(send.encode_to_vec()), 256)
    };
    assert!(decode(good.clone()).is_ok());
    let bad = [
        proto::Outgoing { conversation: Bytes::new(), ..good.clone() },
        proto::Outgoing { client_msg_id: Bytes::from_static(b"short"), ..good.clone() },
        proto::Outgoing { kind: 256, ..good.clone() },
        proto::Outgoing { kind: 65, ..good },
    ];
    for message in bad {
        assert_eq!(decode(message).unwrap_err().code, Code::BadField);
    }
}

#[test]
fn one_message_over_the_limit_refuses_the_batch() {
    let message = proto::Outgoing {
        conversation: convert::id_bytes(1),
        client_msg_id: convert::id_bytes(2),
        kind: 1,
        content: Bytes::new(),
        extras: None,
    };
    let send = proto::Send { messages: vec![message; 5], ..Default::default() };
    let body = Bytes::from(send.encode_to_vec());
    assert_eq!(send::decode(&body, 5).unwrap().messages.len(), 5);
    assert_eq!(send::decode(&body, 4).unwrap_err().code, Code::TooMany);
}

#[test]
fn operation_numbers_and_names_never_change() {
    let table: Vec<_> = Operation::ALL.iter().map(|o| (o.number(), o.name())).collect();
    for (number, name) in
        [(1, "hello"), (2, "ping"), (20, "message.send"), (200, "push.deliver"), (904, "health.probe")]
    {
        assert!(table.contains(&(number, name)));
    }
    for (number, _) in table {
        assert_eq!(Operation::from_number(number).unwrap().number(), number);
    }
}

#[test]
fn a_cursor_update_holds_the_shard_and_its_log_index() {
    let step = gateway::wire::step::encode(ShardId(3), sequencer::state::LogPosition::at(LogIndex(9)));
    assert_eq!((step.slot, step.value), (3, 9));
}
