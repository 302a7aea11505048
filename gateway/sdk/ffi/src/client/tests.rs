//! Tests of a client that never gets a token, and so never connects.

use skein_client::store::Store;
use skein_client::{Event, User};

use super::*;
use crate::error::SkeinError;
use crate::live::Topic;
use crate::options::Setup;
use crate::records::{ClientEvent, ConnectionState, DeliveryStatus, OutgoingMessage, QueueChange};
use crate::runtime::Cancellation;
use crate::samples::{ALICE, BOB, chat, store_with, text};
use crate::sign_outs::SignOuts;
use crate::tokens::{ProvidedTokens, TokenProvider, TokenStorage, TokenVault};

struct NoBackend;

#[async_trait::async_trait]
impl TokenProvider for NoBackend {
    async fn fetch_token(&self) -> Result<String, SkeinError> {
        Err(SkeinError::CallbackFailed { reason: "no backend".into() })
    }
}

/// Refuses to delete the tokens while the store has messages.
struct ClearedLast(Store);

impl TokenStorage for ClearedLast {
    fn load(&self) -> Result<Option<String>, SkeinError> {
        Ok(None)
    }

    fn save(&self, _: String) -> Result<(), SkeinError> {
        Ok(())
    }

    fn clear(&self) -> Result<(), SkeinError> {
        match self.0.conversation(chat())? {
            Some(_) => Err(SkeinError::CallbackFailed { reason: "the store is not empty yet".into() }),
            None => Ok(()),
        }
    }
}

/// Starts Alice's client, with three messages from Bob.
fn start() -> SkeinClient {
    let store = store_with((1..=3).map(|seq| text(chat(), seq, BOB)));
    let user = store.user().unwrap();
    let vault = Arc::new(TokenVault::new(Some(Arc::new(ClearedLast(store.clone())))));
    let sign_outs = SignOuts::new("never-written", "", Default::default());
    let setup =
        Setup { server: String::new(), session: Default::default(), store, sign_outs, keeps_early_events: true };
    let tokens = Arc::new(ProvidedTokens::new(Arc::new(NoBackend)));
    SkeinClient::on(Device::start(setup, user, tokens, vault).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offline_client_shows_its_store_and_its_queue_until_it_is_shut_down() {
    let (client, id) = (start(), chat().to_string());
    let (timeline, list) = (client.observe_timeline(id.clone(), 2).unwrap(), client.observe_conversations(9).unwrap());
    assert_eq!(list.next().await.unwrap().unwrap().conversations[0].unread_count, 3);
    assert!(timeline.next().await.unwrap().unwrap().has_older);

    let reply = OutgoingMessage { text: "a".into(), reply_to: Some(1), ..OutgoingMessage::default() };
    tokio::try_join!(biased; client.send(id.clone(), reply), client.send_text(id.clone(), "b".into())).unwrap();
    timeline.load_older().await.unwrap();
    let messages = timeline.next().await.unwrap().unwrap().messages;
    assert_eq!(messages.iter().map(|message| message.text.as_str()).collect::<Vec<_>>(), ["m1", "m2", "m3", "a", "b"]);
    assert_eq!(messages[3].reply_to.as_ref().unwrap().preview, "m1");
    assert_eq!(messages[4].status, DeliveryStatus::Queued);

    // A change that alters nothing in the list is not delivered.
    client.device.subscriptions.wake(&[Topic::List]);
    let (changed, marked) = tokio::join!(list.next(), client.mark_read(id.clone(), None));
    assert_eq!((changed.unwrap().unwrap().conversations[0].unread_count, marked), (0, Ok(())));

    let (end, shutdown) = tokio::join!(list.next(), client.shutdown());
    assert_eq!((end, shutdown), (Ok(None), Ok(())));
    assert!(client.connection_state().is_closed());
    assert!(matches!(client.messages(id, None, 9).await, Err(SkeinError::Closed { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn loading_older_messages_does_not_undo_a_later_jump() {
    let client = start();
    let timeline = client.observe_timeline(chat().to_string(), 2).unwrap();
    let (loaded, ()) = tokio::join!(biased; timeline.load_older(), async { timeline.show_newest() });
    assert_eq!((loaded, timeline.next().await.unwrap().unwrap().messages.len()), (Ok(()), 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_fail_with_typed_errors_and_signing_out_empties_the_store() {
    let (client, id) = (start(), chat().to_string());
    assert!(matches!(client.recall(id.clone(), 1).await, Err(SkeinError::Offline { .. })));
    for (operation, json, problem) in [
        ("message.send", "{}", "use send"),
        ("push.deliver", "{}", "no operation"),
        ("user.find", "{", "json: "),
        ("user.find", r#"{"nonsense": 1}"#, "json: "),
    ] {
        let error = client.call(operation.into(), json.into()).await.unwrap_err();
        assert!(matches!(&error, SkeinError::InvalidArgument { reason } if reason.contains(problem)), "{error}");
    }
    let cancellation = Arc::new(Cancellation::new());
    let (waited, ()) =
        tokio::join!(client.wait_until_online(Some(cancellation.clone())), async { cancellation.cancel() });
    assert_eq!(waited, Err(SkeinError::cancelled()));

    assert_eq!(client.sign_out().await, Ok(false));
    assert_eq!(client.messages(id.clone(), None, 9).await, Ok(Vec::new()));
    assert!(matches!(client.send_text(id, "late".into()).await, Err(SkeinError::SignedOut { .. })));
    let (events, mut states) = (client.events(), Vec::new());
    while let Some(ClientEvent::ConnectionChanged { state }) = events.next().await.unwrap() {
        states.push(state);
    }
    assert!(
        matches!(
            states[..],
            [ConnectionState::Offline { .. }, .., ConnectionState::Closed { is_signed_out: true, .. }]
        ),
        "{states:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_or_a_release_waits_for_the_calls_that_cannot_be_cancelled() {
    let client = start();
    let (signed_out, shutdown, late) =
        tokio::join!(biased; client.sign_out(), client.shutdown(), client.send_text(chat().to_string(), "a".into()));
    assert_eq!((signed_out, shutdown, late), (Ok(false), Ok(()), Err(SkeinError::shut_down())));
    assert!(matches!(client.connection_state(), ConnectionState::Closed { is_signed_out: true, .. }));

    let client = start();
    let (device, (proceed, gate)) = (client.device.clone(), oneshot::channel::<()>());
    let call = client.spawn_uncancellable(gate).unwrap();
    drop(client);
    assert!(!device.stop.is_cancelled());
    proceed.send(()).unwrap();
    call.await.unwrap().unwrap();
    device.released.cancelled().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_user_of_a_store_shares_nothing_with_the_first() {
    let (client, id) = (start(), chat().to_string());
    let store = client.device.client().unwrap().store().clone();
    client.send_text(id.clone(), "a".into()).await.unwrap();
    store.claim(&User { id: ALICE, name: "alice".into() }.into()).unwrap();
    assert_eq!(store.queued(None).unwrap().len(), 1);

    store.claim(&User { id: BOB, name: "bob".into() }.into()).unwrap();
    assert_eq!(store.user().unwrap().map(|owner| owner.id), Some(BOB), "Bob has not connected yet");
    assert!(store.queued(None).unwrap().is_empty());
    store.apply(&[Event::Record(text(chat(), 1, BOB))]).unwrap();
    assert_eq!(client.messages(id, None, 9).await, Ok(Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_were_deleted_with_the_store_do_not_count_as_sent() {
    let client = start();
    client.send_text(chat().to_string(), "a".into()).await.unwrap();
    client.device.client().unwrap().store().clear().unwrap();
    assert!(matches!(client.wait_until_sent(None).await, Err(SkeinError::SignedOut { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queued_message_is_edited_in_its_place_or_cancelled() {
    let (client, id) = (start(), chat().to_string());
    let first = client.send_text(id.clone(), "a".into()).await.unwrap();
    let second = client.send_text(id.clone(), "b".into()).await.unwrap();
    let before = client.queued_messages(None).await.unwrap().remove(0);
    assert_eq!(client.edit_queued(first, "c".into()).await, Ok(QueueChange::Done));
    assert_eq!(client.cancel_queued(second).await, Ok(QueueChange::Done));
    assert_eq!(client.edit_queued(second, "d".into()).await, Ok(QueueChange::TooLate));
    let [after] = <[_; 1]>::try_from(client.queued_messages(None).await.unwrap()).unwrap();
    assert_eq!((after.id, after.text.as_str(), after.can_change_queued), (before.id, "c", true));
    assert_eq!(client.conversations(1).await.unwrap().unread_total, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offline_room_queues_nothing_and_waits_until_it_is_cancelled_or_shut_down() {
    let (client, id) = (start(), skein_client::ConversationId::group(1).to_string());
    let message = OutgoingMessage { text: "a".into(), ..OutgoingMessage::default() };
    assert!(matches!(client.post_to_room(id.clone(), message, None).await, Err(SkeinError::Offline { .. })));
    assert_eq!(client.queued_messages(None).await, Ok(Vec::new()));
    assert!(matches!(client.observe_room(id.clone(), 501), Err(SkeinError::InvalidArgument { .. })));

    let (first, second) = (client.observe_room(id.clone(), 9).unwrap(), client.observe_room(id, 9).unwrap());
    assert_eq!(tokio::join!(biased; first.next(), async { first.cancel() }).0, Ok(None));
    assert_eq!(tokio::join!(biased; second.next(), client.shutdown()), (Ok(None), Ok(())));
}
