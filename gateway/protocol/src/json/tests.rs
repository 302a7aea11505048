use serde_json::json;
use skein_model::{Forwarded, ForwardedMessage};

use super::*;
use crate::convert::id_bytes;

const GENERATED_ID: u128 = 0x0191_0000_0000_7000_8000_0000_0000_0001;

fn parse_request(operation: Operation, json: Json) -> Result<Body, NotABody> {
    Body::request(operation, &json, &|| GENERATED_ID)
}

fn parse_request_as<T: Message + Default>(operation: Operation, json: Json) -> T {
    T::decode(&parse_request(operation, json).unwrap().as_message().encode_to_vec()[..]).unwrap()
}

fn to_json(operation: Operation, answer: impl Message) -> Json {
    serde_json::to_value(Written::answer(operation, answer.encode_to_vec().into())).unwrap()
}

#[test]
fn an_integer_may_have_a_decimal_point_unless_it_could_have_been_rounded() {
    for (written, echo) in [(0.0, 0), (5.0, 5), (999_999_999_999_999.0, 999_999_999_999_999)] {
        assert_eq!(parse_request_as::<proto::Ping>(Operation::Ping, json!({"echo": written})).echo, echo);
    }
    for written in [0.5, -1.0, 1e15] {
        assert!(parse_request(Operation::Ping, json!({"echo": written})).is_err(), "{written}");
    }
}

#[test]
fn a_request_is_parsed_from_json() {
    let group = "80000000000000000000000000000007";
    let json = json!({"messages": [{"conversation": group, "content": "grüße 🦆"}]});
    let send: proto::Send = parse_request_as(Operation::Send, json);
    let message = &send.messages[0];
    assert_eq!((message.kind, &message.content[..]), (1, "grüße 🦆".as_bytes()));
    assert_eq!(
        (&message.conversation, &message.client_msg_id),
        (&id_bytes(0x8000 << 112 | 7), &id_bytes(GENERATED_ID))
    );
    let id = "01910000-0000-7000-8000-00000000000f";
    let json = json!({"messages": [{"client_msg_id": id, "kind": 2, "content_base64": "AP8="}], "epoch": null});
    let send: proto::Send = parse_request_as(Operation::Send, json);
    assert_eq!((&send.messages[0].content[..], send.messages[0].kind), (&b"\x00\xff"[..], 2));
    assert_eq!(send.messages[0].client_msg_id, id_bytes(GENERATED_ID + 14));
}

#[test]
fn a_response_has_every_field_and_no_number_that_a_double_cannot_represent() {
    let record = proto::Record { sender: 7, server_msg_id: u64::MAX, content: "\u{ff}".into(), ..Default::default() };
    let other = proto::Record { content: Bytes::from_static(b"\xff"), sent_at_ms: u64::MAX, ..Default::default() };
    let page = to_json(
        Operation::History,
        proto::HistoryReply { records: vec![record, other], head_seq: 1 << 53, ..Default::default() },
    );
    assert_eq!((&page["head_seq"], &page["next_from_seq"]), (&json!(1u64 << 53), &json!(0)));
    let [record, other] = &page["records"].as_array().unwrap()[..] else { panic!("{page}") };
    assert_eq!((&record["sender"], &record["server_msg_id"]), (&json!("7"), &json!("18446744073709551615")));
    assert_eq!((&record["content"], &record["removed"], record.get("membership")), (&json!("ÿ"), &json!(false), None));
    assert_eq!((&other["content_base64"], other.get("content")), (&json!("/w=="), None));
    assert_eq!(other["sent_at_ms"], json!("18446744073709551615"));
}

#[test]
fn a_history_page_converts_to_json_even_if_a_message_has_unusual_extras() {
    // These message extras hold a `preview` field, followed by nested groups (a deprecated protobuf encoding), which
    // prost skips.
    let extras = [0x0a, 2, b'h', b'i', 0xfb, 1, 0x08, 7, 0x13, 0x15, 1, 2, 3, 4, 0x14, 0x1a, 1, 0, 0xfc, 1];
    let record = [&[0x6a, extras.len() as u8][..], &extras].concat();
    let page = Bytes::from([&[0x0a, record.len() as u8][..], &record].concat());
    assert_eq!(proto::HistoryReply::decode(page.clone()).unwrap().records.len(), 1);
    let json = serde_json::to_value(Written::answer(Operation::History, page.clone())).unwrap();
    assert_eq!(json["records"][0]["extras"]["preview"], "hi");
    let cut = page.slice(..page.len() - 1);
    assert!(serde_json::to_value(Written::answer(Operation::History, cut)).is_err());
}

fn record_to_json(kind: u32, content: Vec<u8>) -> Json {
    let records = vec![proto::Record { kind, content: content.into(), ..Default::default() }];
    to_json(Operation::History, proto::HistoryReply { records, ..Default::default() })["records"][0].take()
}

fn merged_forward(kind: u32, content: Vec<u8>) -> Vec<u8> {
    let message = ForwardedMessage { sender: 7, kind, content: content.into(), ..Default::default() };
    Forwarded { messages: vec![message] }.encode_to_vec()
}

#[test]
fn a_signal_is_decoded_beside_its_content() {
    let signal = proto::Signal { news: 7, about: 0, text: "system".into(), content: "Closed".into() }.encode_to_vec();
    for kind in [140, 141] {
        let record = record_to_json(kind, signal.clone());
        assert_eq!(record["signal"], json!({"news": 7, "about": "0", "text": "system", "content": "Closed"}));
        assert_eq!(record["content"].as_str().unwrap().as_bytes(), signal);
    }
    assert_eq!(record_to_json(2, signal).get("signal"), None);
}

#[test]
fn a_signal_about_a_group_names_the_group() {
    let decode = |news| {
        let signal = proto::Signal { news, content: id_bytes(0x8000 << 112 | 7), ..Default::default() };
        record_to_json(140, signal.encode_to_vec())["signal"].take()
    };
    for news in 8..=13 {
        let group = "80000000000000000000000000000007";
        assert_eq!(decode(news), json!({"news": news, "about": "0", "text": "", "conversation": group}));
    }
    assert_eq!(decode(7).get("conversation"), None, "an application's data is not an id");
}

#[test]
fn nested_forwards_are_decoded_once_each_up_to_the_limit() {
    let innermost = |levels: usize| {
        let content = (1..levels).fold(merged_forward(1, b"hi".to_vec()), |inner, _| merged_forward(10, inner));
        let mut message = record_to_json(10, content);
        for level in 0..levels.min(decoded::NESTING_MAX) {
            let has_content = message.get("content").or(message.get("content_base64")).is_some();
            assert_eq!(has_content, level == 0, "{message}");
            message = message["forwarded"]["messages"][0].take();
        }
        message
    };
    let text =
        json!({"sender": "7", "sent_at_ms": 0, "kind": 1, "content": "hi", "preview": "", "media": [], "extra": ""});
    assert_eq!(innermost(1), text);
    assert_eq!(innermost(decoded::NESTING_MAX), text);
    let too_deep = innermost(decoded::NESTING_MAX + 1);
    assert_eq!(too_deep.get("forwarded"), None);
    assert_eq!(too_deep["content"].as_str().unwrap().as_bytes(), merged_forward(1, b"hi".to_vec()));
}

#[test]
fn content_that_is_removed_or_malformed_is_not_decoded() {
    for (kind, field) in [(10, "forwarded"), (140, "signal")] {
        assert_eq!(record_to_json(kind, Vec::new()).get(field), None);
        let malformed = record_to_json(kind, vec![0xff]);
        assert_eq!((malformed.get(field), &malformed["content_base64"]), (None, &json!("/w==")));
    }
    let outer = record_to_json(10, merged_forward(10, vec![0xff]));
    assert_eq!(outer["forwarded"]["messages"][0]["content_base64"], "/w==");
}

#[test]
fn an_error_includes_its_code_name_at_any_nesting_depth() {
    let error = proto::Error { code: 302, message: "you are not a member".into(), ..Default::default() };
    let refused = to_json(
        Operation::Send,
        proto::SendReply {
            refusals: vec![proto::SendRefusal { position: 0, error: Some(error.clone()) }],
            ..Default::default()
        },
    );
    assert_eq!(refused["refusals"][0]["error"]["name"], "not_member");
    assert_eq!(refusal(&error)["error"], refused["refusals"][0]["error"]);
}

#[test]
fn an_invalid_value_is_reported_with_its_path() {
    let wrong = |operation, json| parse_request(operation, json).err().unwrap().to_string();
    let message = |key: &str, value: Json| json!({"messages": [{key: value}]});
    assert_eq!(wrong(Operation::Read, json!([])), "expected an object");
    assert_eq!(wrong(Operation::Login, json!({"name": 7})), "name: expected text");
    assert_eq!(
        wrong(Operation::Login, json!({"user": "x"})),
        r#"unknown field "user" in Login; its fields are: name, password"#
    );
    assert_eq!(wrong(Operation::Send, message("kind", json!(-1))), "messages.kind: expected a number");
    assert_eq!(wrong(Operation::Send, message("kind", json!(1.5))), "messages.kind: expected a number");
    let id = "messages.conversation: expected an id of 32 hexadecimal digits";
    assert_eq!(wrong(Operation::Send, message("conversation", json!("welcome"))), id);
    assert_eq!(
        wrong(Operation::Send, message("content_base64", json!("?"))),
        "messages.content_base64: expected base64"
    );
    assert_eq!(wrong(Operation::Send, json!({"messages": {}})), "messages: expected a list");
}

/// A message with every field set, nested to the given depth.
fn fully_populated_message(of: &prost_reflect::MessageDescriptor, depth: usize) -> DynamicMessage {
    use prost_reflect::Value;
    let mut message = DynamicMessage::new(of.clone());
    for field in of.fields() {
        assert!(!field.is_map(), "{} has no form in JSON", field.full_name());
        let value = match field.kind() {
            Kind::Message(_) if depth == 0 => continue,
            Kind::Message(inner) => Value::Message(fully_populated_message(&inner, depth - 1)),
            Kind::Fixed64 | Kind::Uint64 => Value::U64(u64::MAX - u64::from(field.number())),
            Kind::Bytes => Value::Bytes(id_bytes(u128::MAX - u128::from(field.number()))),
            Kind::String => Value::String("\u{0}\"\\🦆".into()),
            Kind::Sint64 | Kind::Int64 => Value::I64(i64::MIN),
            Kind::Bool => Value::Bool(true),
            kind => match Value::default_value(&kind) {
                Value::U32(_) => Value::U32(u32::MAX),
                other => other,
            },
        };
        message.set_field(&field, if field.is_list() { Value::List(vec![value.clone(), value]) } else { value });
    }
    message
}

#[test]
fn every_protocol_message_round_trips() {
    for of in schema::messages() {
        let message = fully_populated_message(&of, 3);
        let json = serde_json::to_value(Written::from_encoded(of.name(), message.encode_to_vec().into())).unwrap();
        // Skip messages that contain an error: its JSON includes the error code's name, which is not a protobuf field.
        if !json.to_string().contains(r#""name":"error""#) {
            assert_eq!(read::parse_message(&of, &json, &|| 0).unwrap(), message, "{}", of.name());
        }
    }
}

#[test]
fn the_fields_of_a_request_are_listed_with_their_comments() {
    let fields = fields_of(Operation::Send);
    let line = |name: &str| fields.iter().find(|field| field.name == name).unwrap();
    assert_eq!(line("messages").takes, "list: an object");
    assert_eq!(line("messages.client_msg_id").about, "UUIDv7 chosen at the first attempt");
    assert_eq!(line("messages.content").takes, "text");
}
