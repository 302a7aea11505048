//! Converts the keyring's types to and from JavaScript's and the protocol's.

use bytes::Bytes;
use js_sys::{Array, Object, Reflect, Uint8Array};
use prost::Message;
use skein_ids::{ClientMsgId, ConversationId, RecordKind, SeqId};
use skein_keys::keyring::{EnrolledDevice, Failure, Notice, NoticeKind, Opened, Provenance, Sealed, State, Status};
use skein_protocol::proto;
use skein_protocol::thread::Threaded;
use wasm_bindgen::JsValue;

use crate::{Thrown, bad_field};

/// A `Deliver`, with the threads and calls of its records.
#[derive(Message)]
pub(crate) struct Records {
    #[prost(message, repeated, tag = 1)]
    pub records: Vec<Threaded<proto::Record>>,
}

/// A `Send`, with the threads of its messages.
#[derive(Message)]
pub(crate) struct Messages {
    #[prost(message, repeated, tag = 2)]
    messages: Vec<Threaded<proto::Outgoing>>,
}

impl Messages {
    pub fn into_payloads(self) -> Thrown<Vec<(ClientMsgId, proto::Payload)>> {
        let convert = |message: Threaded<proto::Outgoing>| {
            let (proto::Outgoing { client_msg_id, kind, content, extras, .. }, thread) = message.into_parts();
            let payload = proto::Payload { kind, content, extras, thread: thread.0, files: Vec::new() };
            Ok((ClientMsgId(u128::from_be_bytes(id_of(&client_msg_id)?)), payload))
        };
        self.messages.into_iter().map(convert).collect()
    }

    pub fn of_sealed(conversation: Bytes, payloads: &[(ClientMsgId, proto::Payload)], sealed: Vec<Sealed>) -> Messages {
        let convert = |((id, payload), sealed): (&(ClientMsgId, proto::Payload), Sealed)| {
            let message = proto::Outgoing {
                conversation: conversation.clone(),
                client_msg_id: id.0.to_be_bytes().to_vec().into(),
                kind: RecordKind::ENCRYPTED.0.into(),
                content: sealed.content,
                extras: Some(sealed.extras).filter(|extras| !extras.is_empty()),
            };
            Threaded::new(message, SeqId(payload.thread))
        };
        Messages { messages: payloads.iter().zip(sealed).map(convert).collect() }
    }
}

pub(crate) fn decode<M: Message + Default>(bytes: &[u8]) -> Thrown<M> {
    M::decode(bytes).map_err(|error| thrown(bad_field(error)))
}

pub(crate) fn id_of(bytes: &[u8]) -> Thrown<[u8; 16]> {
    bytes.try_into().map_err(|_| thrown(bad_field("an id has 16 bytes")))
}

pub(crate) fn conversation_of(bytes: &[u8]) -> Thrown<ConversationId> {
    id_of(bytes).map(ConversationId::from_bytes)
}

pub(crate) fn thrown(failure: Failure) -> JsValue {
    let Failure::Refused(refusal) = failure else { return failure.to_string().into() };
    let (code, retry_after_ms) = (refusal.code.number(), refusal.retry_after.as_millis() as u64);
    bytes(&proto::Error { code, message: refusal.message, retry_after_ms, ..Default::default() }.encode_to_vec())
}

pub(crate) fn opened(opened: Opened) -> JsValue {
    match opened {
        Opened::Message(payload) => bytes(&payload.encode_to_vec()),
        Opened::Unreadable(reason) => reason.name().into(),
        Opened::UnusableEdit => JsValue::NULL,
        _ => JsValue::UNDEFINED,
    }
}

pub(crate) fn state(state: State) -> JsValue {
    let status = match state.status {
        Status::NotSetUp => "not_set_up",
        Status::NeedsRecoveryKey => "needs_recovery_key",
        Status::Recovering => "recovering",
        Status::Ready => "ready",
        _ => "unknown",
    };
    let notices = Array::from_iter(state.notices.into_iter().map(notice));
    object([("status", status.into()), ("allowed", state.is_allowed.into()), ("notices", notices.into())])
}

pub(crate) fn device(device: EnrolledDevice) -> JsValue {
    let EnrolledDevice { id, enrolled, session, is_this, .. } = device;
    object([
        ("id", bytes(&id.0)),
        ("enrolledMs", (enrolled.0 as f64).into()),
        ("session", session.into()),
        ("isThis", is_this.into()),
    ])
}

pub(crate) fn provenance(provenance: Provenance) -> &'static str {
    match provenance {
        Provenance::Pinned => "pinned",
        Provenance::Verified => "verified",
        Provenance::OtherIdentity => "other_identity",
        _ => "unsigned",
    }
}

pub(crate) fn notice_kind(kind: NoticeKind) -> &'static str {
    match kind {
        NoticeKind::DeviceReturned => "device_returned",
        NoticeKind::NeedsConsent => "needs_consent",
        NoticeKind::UnannouncedReader => "unannounced_reader",
        NoticeKind::InvalidDevice => "invalid_device",
        _ => "identity_changed",
    }
}

pub(crate) fn object<const N: usize>(fields: [(&str, JsValue); N]) -> JsValue {
    let object = Object::new();
    for (name, value) in fields {
        Reflect::set(&object, &name.into(), &value).expect("a new object takes any property");
    }
    object.into()
}

fn notice(Notice { kind, user, conversation, .. }: Notice) -> JsValue {
    object([
        ("kind", notice_kind(kind).into()),
        ("user", user.0.into()),
        ("conversation", bytes(&conversation.to_bytes())),
    ])
}

fn bytes(bytes: &[u8]) -> JsValue {
    Uint8Array::from(bytes).into()
}
