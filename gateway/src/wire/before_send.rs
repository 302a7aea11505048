//! The pre-send hook's JSON formats: the request in this file, and the response in `response`.

mod response;

use bytes::Bytes;
use fanout::before_send::{Question, Submission};
use fanout::{Extras, ThreadedExtras, extras};
use prost::Message;
use skein_protocol::thread::Threaded;

use super::{convert, json, proto};

pub use response::verdicts;
pub(crate) use response::{RESPONSE_BYTES_MAX, decisions};

/// [`proto::BeforeSend`], with the messages' threads.
#[derive(Message)]
struct BeforeSend {
    #[prost(message, repeated, tag = "1")]
    messages: Vec<Threaded<proto::AskedMessage>>,
}

/// Encodes the request that asks the pre-send hook to check a batch of messages.
pub fn question(questions: &[Question]) -> Bytes {
    request(&questions.iter().cloned().map(Submission::from).collect::<Vec<_>>())
}

/// Like [`question`], for messages and other texts.
pub(crate) fn request(submissions: &[Submission]) -> Bytes {
    json::to_bytes("BeforeSend", &BeforeSend { messages: submissions.iter().map(to_hook_message).collect() })
}

fn to_hook_message(submission: &Submission) -> Threaded<proto::AskedMessage> {
    let Question { sender, message, edits } = &submission.question;
    let id_if_any = |id: u128| if id == 0 { Bytes::new() } else { convert::id_bytes(id) };
    let (encoded, content) = extras::split(message.kind, &message.body);
    let asked = proto::AskedMessage {
        sender: sender.0,
        conversation: id_if_any(message.conversation.0),
        client_msg_id: id_if_any(message.client_msg_id.0),
        kind: u32::from(message.kind.plain().0),
        content: message.body.slice_ref(content),
        extras: (!encoded.is_empty()).then(|| Extras::decode(encoded).unwrap_or_default()),
        edits: edits.0,
        recipient: convert::recipient(message.conversation, *sender),
        field: submission.field.into(),
    };
    Threaded::new(asked, ThreadedExtras::root_of(message.kind, &message.body).unwrap_or_default())
        .with_call(fanout::CallInfo::of(message.kind, &message.body))
}

#[cfg(test)]
mod tests {
    use fanout::service::Outgoing;
    use fanout::{Forwarded, ForwardedMessage};
    use logstore::RecordKind;
    use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};

    use super::*;

    fn sample_hook_request(kind: RecordKind, body: Bytes) -> Question {
        let (conversation, client_msg_id) = (ConversationId::group(7), ClientMsgId(1));
        let message = Outgoing { conversation, client_msg_id, kind, body, epoch: 1, n: 1 };
        Question { sender: UserId(5), message, edits: SeqId(3) }
    }

    #[test]
    fn the_hook_request_has_each_message_as_it_was_sent() {
        let extras = Extras { preview: "a duck".into(), ..Extras::default() }.encode_to_vec();
        let image = sample_hook_request(RecordKind::IMAGE.with_extras(), extras::join(&extras, b"\xff"));
        let asked_message: serde_json::Value =
            serde_json::from_slice(&question(&[sample_hook_request(RecordKind::TEXT, "hé\"llo".into()), image]))
                .unwrap();
        let [text, image] = [0usize, 1].map(|at| &asked_message["messages"][at]);
        assert_eq!((&text["sender"], &text["kind"], &text["edits"]), (&"5".into(), &1.into(), &3.into()));
        assert_eq!((&text["content"], text.get("extras")), (&"hé\"llo".into(), None));
        assert_eq!((&image["content_base64"], &image["extras"]["preview"]), (&"/w==".into(), &"a duck".into()));
        assert_eq!(image["conversation"], ConversationId::group(7).to_string());
    }

    #[test]
    fn the_hook_learns_the_thread_of_a_reply() {
        let extras = ThreadedExtras::new(Extras::default(), SeqId(7)).encode_to_vec();
        let reply = sample_hook_request(RecordKind::TEXT.with_extras(), extras::join(&extras, b"yes"));
        assert_eq!(as_json(reply)["extras"]["thread"], 7);
    }

    fn as_json(asked: Question) -> serde_json::Value {
        serde_json::from_slice::<serde_json::Value>(&question(&[asked])).unwrap()["messages"][0].take()
    }

    #[test]
    fn only_a_message_in_a_direct_conversation_of_its_sender_has_a_recipient() {
        let direct = |one, other| ConversationId::direct(UserId(one), UserId(other));
        let group = ConversationId::group(7);
        for (conversation, recipient) in
            [(direct(5, 9), "9"), (direct(2, 5), "2"), (direct(5, 5), "5"), (direct(2, 9), "0"), (group, "0")]
        {
            let mut asked = sample_hook_request(RecordKind::TEXT, "hello".into());
            asked.message.conversation = conversation;
            assert_eq!(as_json(asked)["recipient"], recipient, "{conversation}");
        }
    }

    #[test]
    fn the_hook_can_read_the_texts_of_nested_forwards() {
        let message = |kind: RecordKind, content: Bytes, preview: &str| ForwardedMessage {
            kind: kind.0.into(),
            content,
            preview: preview.into(),
            ..ForwardedMessage::default()
        };
        let merge = |messages: Vec<ForwardedMessage>| Bytes::from(Forwarded { messages }.encode_to_vec());
        let text = |text: &'static str| message(RecordKind::TEXT, text.into(), "");
        let inner = merge(vec![text("three"), message(RecordKind::IMAGE, Bytes::from_static(b"\xff"), "four")]);
        let outer = merge(vec![text("one"), message(RecordKind::MERGED, inner, "two"), text("five")]);
        let shown = |kind| as_json(sample_hook_request(kind, outer.clone()))["forwarded"]["messages"].take();
        let outer = shown(RecordKind::MERGED);
        let inner = &outer[1]["forwarded"]["messages"];
        let texts = [
            &outer[0]["content"],
            &outer[1]["preview"],
            &inner[0]["content"],
            &inner[1]["preview"],
            &outer[2]["content"],
        ];
        assert_eq!(texts, ["one", "two", "three", "four", "five"]);
        assert!(shown(RecordKind::CUSTOM).is_null());
    }
}
