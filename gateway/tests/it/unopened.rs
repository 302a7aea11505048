//! A user cannot tell whether their peer has opened their empty 1:1 conversation.

use bytes::Bytes;
use fanout::Code;
use gateway::wire::operation::{Operation, Who};
use gateway::wire::schema;
use logstore::id::{ConversationId, UserId};
use prost_reflect::{DynamicMessage, Value};

use crate::raw::{Raw, open, register, start};

#[tokio::test(flavor = "multi_thread")]
async fn every_request_gets_the_same_answer_whether_or_not_the_peer_has_opened_the_conversation() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben, cam) = (register(&node, "ada").await, register(&node, "ben").await, register(&node, "cam").await);
    let mut of_ada = Raw::signed_in(&node, &ada.access_token).await;
    let mut of_ben = Raw::signed_in(&node, &ben.access_token).await;
    let opened = open(&mut of_ada, "ben").await;
    let unopened = Bytes::copy_from_slice(&ConversationId::direct(UserId(ben.user), UserId(cam.user)).to_bytes());

    // Encrypting a conversation opens it.
    let is_probe =
        |operation: &Operation| operation.about().who == Who::User && *operation != Operation::EncryptConversation;
    for operation in Operation::requests().filter(is_probe) {
        let answer = ask(&mut of_ben, operation, &opened).await;
        assert_eq!(answer, ask(&mut of_ben, operation, &unopened).await, "{}", operation.name());
    }
    assert_eq!(ask(&mut of_ben, Operation::History, &opened).await, Some(Ok(())));
    assert_eq!(ask(&mut of_ben, Operation::ListPins, &opened).await, Some(Err(Code::NoSuchConversation)));
    assert_eq!(ask(&mut of_ada, Operation::ListPins, &opened).await, Some(Ok(())));

    open(&mut of_ben, "ada").await;
    assert_eq!(ask(&mut of_ben, Operation::ListPins, &opened).await, Some(Ok(())));
    node.drain().await;
}

/// Sends a request that has only a conversation. Returns `None` if the operation takes none.
async fn ask(raw: &mut Raw, operation: Operation, conversation: &Bytes) -> Option<Result<(), Code>> {
    let mut request = DynamicMessage::new(schema::message(operation.about().request));
    request.try_set_field_by_name("conversation", Value::Bytes(conversation.clone())).ok()?;
    let answer = raw.call::<()>(operation, &request).await;
    Some(answer.map_err(|error| Code::from_number(error.code).unwrap()))
}
