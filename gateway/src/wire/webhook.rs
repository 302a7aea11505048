//! Webhook payloads: the protocol's `WebhookBody`, as JSON.

use bytes::Bytes;
use fanout::hook::{Position, Told};
use fanout::tail::Presence;
use logstore::id::TimeMs;
use logstore::{RecordHead, RecordKind};
use prost::Message;
use ring::digest::{SHA256, digest};
use sequencer::Record;
use sequencer::state::{RecallBody, ReportLog};

use super::{convert, json, proto};

const BODY_MESSAGE_NAME: &str = "WebhookBody";
/// The number of `WebhookEvent.record`.
const RECORD_FIELD_NUMBER: u32 = 3;

/// A [`proto::WebhookBody`] whose events are encoded already, because the generated types lack a record's thread.
#[derive(Message)]
struct RecordsBody {
    #[prost(string, tag = "1")]
    webhook: String,
    #[prost(bytes = "vec", repeated, tag = "2")]
    events: Vec<Vec<u8>>,
    #[prost(uint64, tag = "3")]
    begun: u64,
}

/// Builds the body of a webhook request that reports these records of one shard.
pub fn records(source: &Told<'_>, records: &[Record]) -> Bytes {
    let events = records.iter().map(|record| encode_event(source, record)).collect();
    json::to_bytes(BODY_MESSAGE_NAME, &RecordsBody { webhook: source.hook.into(), events, begun: source.begun.0 })
}

/// Encodes the [`proto::WebhookEvent`] of a record.
fn encode_event(source: &Told<'_>, stored: &Record) -> Vec<u8> {
    let Record { head, body } = stored;
    let position = Position::At(source.shard, head.index).to_string();
    let event = proto::WebhookEvent { id: record_event_id(head), position, ..Default::default() };
    if head.conversation == ReportLog::conversation() {
        let report = ReportLog::decode_note(body).map(|(number, report)| convert::report(number, report));
        return proto::WebhookEvent { r#type: "report.created".into(), report, ..event }.encode_to_vec();
    }
    // An operator takes no part in the conversation, so their recall has the recipient of the recalled message.
    let recall = RecallBody::decode(body).filter(|recall| head.kind == RecordKind::RECALL && recall.by_operator);
    let recipient = convert::recipient(head.conversation, recall.map_or(head.sender, |recall| recall.sender));
    let mut encoded =
        proto::WebhookEvent { r#type: event_type_name(head.kind).into(), recipient, ..event }.encode_to_vec();
    prost::encoding::message::encode(RECORD_FIELD_NUMBER, &convert::threaded_record(stored), &mut encoded);
    encoded
}

/// Derives an event's id from the parts of its record that no removal, split or restore changes. A record that reuses the
/// seq_id of a lost one has another `server_msg_id` or, if the clock went back too, another `client_msg_id`.
///
/// Receivers store these ids, so every release must derive the same ones.
fn record_event_id(head: &RecordHead) -> String {
    let parts = [head.conversation.0, head.seq.0.into(), head.server_msg_id.0.into(), head.client_msg_id.0];
    let hash = digest(&SHA256, parts.map(u128::to_be_bytes).as_flattened());
    let half = hash.as_ref().first_chunk().expect("a SHA-256 hash has 32 bytes");
    format!("{:032x}", u128::from_be_bytes(*half))
}

/// Builds the webhook payload that reports users' presence (online status) as of `now`. Each call makes new events.
pub fn presences(webhook: &str, presences: &[Presence], now: TimeMs) -> Bytes {
    let event = |one: &Presence| proto::WebhookEvent {
        id: format!("{:032x}", rand::random::<u128>()),
        r#type: "user.presence".into(),
        presence: Some(convert::presence(one)),
        ..Default::default()
    };
    let events = presences.iter().map(event).collect();
    json::to_bytes(
        BODY_MESSAGE_NAME,
        &proto::WebhookBody { webhook: webhook.into(), events, begun: 0, as_of_ms: now.0 },
    )
}

fn event_type_name(kind: RecordKind) -> &'static str {
    match kind {
        RecordKind::MEMBERSHIP | RecordKind::GROUP_EDITED | RecordKind::KEYS => "group.changed",
        RecordKind::RECALL => "message.recalled",
        kind if kind.is_countable() => "message.stored",
        _ => "message.changed",
    }
}

#[cfg(test)]
mod tests {
    use fanout::tail::Standing;
    use logstore::BodyPlace;
    use logstore::id::{BodyHash, ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, ShardId, UserId};

    use super::*;

    fn text_head() -> RecordHead {
        RecordHead {
            conversation: ConversationId::group(7),
            seq: SeqId(3),
            ordinal: Ordinal(2),
            kind: RecordKind::TEXT,
            sender: UserId(5),
            server_msg_id: ServerMsgId(9),
            client_msg_id: ClientMsgId(1),
            body_hash: BodyHash(0),
            time: TimeMs(1000),
            index: LogIndex(44),
            body: BodyPlace::Sealed,
            expires: TimeMs(0),
        }
    }

    #[test]
    fn an_event_keeps_its_id_and_a_record_that_reuses_its_seq_id_gets_another() {
        let id = |shard, head: RecordHead| {
            let source = Told { hook: "archive", shard: ShardId(shard), begun: LogIndex(shard.into()) };
            let body = records(&source, &[Record { head, body: Bytes::new() }]);
            serde_json::from_slice::<serde_json::Value>(&body).unwrap()["events"][0]["id"].take()
        };
        let head = text_head();
        assert_eq!(id(2, RecordHead { conversation: ConversationId(7), ..head }), "e20e0f07a99b69a0efdda25c15916e33");
        assert_eq!(id(5, RecordHead { index: LogIndex(90), body: BodyPlace::Removed, ..head }), id(2, head));
        assert_ne!(id(2, RecordHead { server_msg_id: ServerMsgId(10), ..head }), id(2, head));
        assert_ne!(id(2, RecordHead { client_msg_id: ClientMsgId(2), ..head }), id(2, head));
    }

    #[test]
    fn a_message_event_has_the_history_record_and_its_position() {
        let head = text_head();
        let body = |begun| {
            let source = Told { hook: "archive", shard: ShardId(2), begun: LogIndex(begun) };
            records(&source, &[Record { head, body: "hé\"llo".into() }])
        };
        assert_ne!(body(1), body(2), "what is told anew has another id");
        let payload: serde_json::Value = serde_json::from_slice(&body(1)).unwrap();
        let event = &payload["events"][0];
        assert_eq!((&payload["webhook"], &event["type"]), (&"archive".into(), &"message.stored".into()));
        assert_eq!((&event["position"], &event["record"]["content"]), (&"2-44".into(), &"hé\"llo".into()));
        assert_eq!((&event["record"]["seq_id"], &event["record"]["sender"]), (&3.into(), &"5".into()));
        assert!(event.get("presence").is_none());
        assert_eq!(event["recipient"], "0", "a group has no recipient");

        let thread = fanout::ThreadedExtras::new(Default::default(), SeqId(2)).encode_to_vec();
        let head = RecordHead { kind: RecordKind::TEXT.with_extras(), ..head };
        let source = Told { hook: "archive", shard: ShardId(2), begun: LogIndex(1) };
        let payload = records(&source, &[Record { head, body: fanout::extras::join(&thread, b"yes") }]);
        let payload: serde_json::Value = serde_json::from_slice(&payload).unwrap();
        assert_eq!(payload["events"][0]["record"]["extras"]["thread"], 2);
    }

    #[test]
    fn the_same_presence_at_two_times_gives_different_payloads() {
        let ann = Presence { user: UserId(5), standing: Standing::Online, last_seen: TimeMs(0) };
        let body = |now| presences("archive", &[ann], TimeMs(now));
        assert_ne!(body(1000), body(2000));
        let payload: serde_json::Value = serde_json::from_slice(&body(1000)).unwrap();
        let event = &payload["events"][0];
        assert_eq!((&event["type"], &event["presence"]["user"]), (&"user.presence".into(), &"5".into()));
        assert_eq!(event["id"].as_str().map(str::len), Some(32));
    }
}
