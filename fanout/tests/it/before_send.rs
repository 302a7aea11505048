//! The pre-send hook on the send path.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fanout::Code;
use fanout::before_send::{AskedIn, BeforeSend, BeforeSendOptions, Judge, OnFailure, Question, Verdict};
use fanout::service::Outgoing;
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::id::{ConversationId, SeqId};
use skein_test_support::{TIMEOUT, within_timeout};
use tokio::sync::Notify;

use crate::forwards::to;
use crate::messages::{codes, query, texts};
use crate::world::{World, id_now, outgoing};

/// A mock pre-send hook. It refuses the text "no", and can be switched to refuse every message. It gives no verdict for
/// "hm", and answers "first" only after it has seen "last".
#[derive(Default)]
struct ScriptedHook {
    is_cross: AtomicBool,
    is_away: AtomicBool,
    last_came: Notify,
}

impl Judge for ScriptedHook {
    fn judge<'a>(&'a self, questions: &'a [Question]) -> BoxFuture<'a, Option<Vec<Verdict>>> {
        async move {
            let says = |text: &str| questions.iter().any(|question| question.message.body == text);
            if says("last") {
                self.last_came.notify_one();
            }
            if says("first") {
                self.last_came.notified().await;
            }
            let verdicts = questions.iter().map(|question| self.verdict(&question.message)).collect();
            (!says("hm") && !self.is_away.load(Ordering::SeqCst)).then_some(verdicts)
        }
        .boxed()
    }
}

impl ScriptedHook {
    fn verdict(&self, message: &Outgoing) -> Verdict {
        match self.is_cross.load(Ordering::SeqCst) || message.body == "no" {
            true => Verdict::Refuse { reason: "go away".into() },
            false => Verdict::Allow,
        }
    }
}

/// Starts a test node with the mock hook, in which no message is accepted without a verdict.
async fn world_with_hook() -> (World, Arc<ScriptedHook>) {
    let (world, judge) = (World::new().await, Arc::<ScriptedHook>::default());
    let (on_failure, conversations) = (OnFailure::Refuse, AskedIn::All);
    let options = BeforeSendOptions { deadline: TIMEOUT, on_failure, conversations, kinds: Vec::new() };
    world.services.ask_first(BeforeSend::new(judge.clone(), options));
    (world, judge)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_declined_or_unchecked_message_is_refused_and_not_stored() {
    let (world, judge) = world_with_hook().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (group, direct) = (world.group(ann, &[]).await, ConversationId::direct(ann, ben));
    let connection = world.connection();
    let messages = vec![(group, "yes"), (group, "no"), (direct, "no"), (group, "yes again")];
    let outcomes = world.send(ann, connection, messages).await;
    assert_eq!(codes(&outcomes), [Ok(2), Err(Code::Declined), Err(Code::Declined), Ok(3)]);
    assert_eq!(outcomes[1].as_ref().unwrap_err().message, "go away");
    let page = world.services.messages.history(ben, query(direct)).await;
    assert_eq!(page.unwrap_err().code, Code::NoSuchConversation, "nobody has written to this user");
    let outcomes = world.send(ann, connection, vec![(group, "more"), (direct, "hello")]).await;
    assert_eq!(codes(&outcomes), [Ok(4), Ok(1)], "the refused ones kept their places");

    let unclear = world.send(ann, connection, vec![(group, "hm")]).await.remove(0).unwrap_err();
    assert!(unclear.code == Code::Unchecked && !unclear.retry_after.is_zero(), "{unclear}");

    for (text, expected) in [("no", Err(Code::Declined)), ("hm", Err(Code::Unchecked)), ("yes!", Ok(SeqId(5)))] {
        let edited = world.services.messages.edit(ann, (group, SeqId(2)), id_now(), (Bytes::new(), text.into())).await;
        assert_eq!(edited.map_err(|fault| fault.code), expected, "{text}");
    }
    for (mood, expected) in [(&judge.is_cross, Code::Declined), (&judge.is_away, Code::Unchecked)] {
        mood.store(true, Ordering::SeqCst);
        assert_eq!(
            world.services.messages.forward(ann, to(direct, &[SeqId(1)], group)).await.unwrap_err().code,
            expected
        );
    }
    let page = world.services.messages.history(ann, query(group)).await.unwrap();
    assert_eq!(texts(&page), ["yes!", "yes again", "more"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_keep_their_order_whichever_hook_verdict_arrives_first() {
    let (world, _) = world_with_hook().await;
    let [ann] = world.users(["ann"]).await;
    let (group, connection) = (world.group(ann, &[]).await, world.connection());
    let sent = ["first", "2", "3", "4", "last"];
    let sending = sent.map(|text| world.start_send(ann, connection, world.counted(connection, vec![(group, text)])));
    for (seq, outcomes) in (2..).zip(sending) {
        let outcomes = within_timeout("the outcomes of a send", outcomes).await.unwrap();
        assert_eq!(codes(&outcomes), [Ok(seq)]);
    }
    assert_eq!(texts(&world.services.messages.history(ann, query(group)).await.unwrap()), sent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_of_a_stored_message_is_acknowledged_whatever_the_hook_decides_now() {
    let (world, judge) = world_with_hook().await;
    let [ann] = world.users(["ann"]).await;
    let group = world.group(ann, &[]).await;
    let send = async |message: &Outgoing| {
        let sent = world.start_send(ann, world.connection(), vec![message.clone()]);
        within_timeout("the outcomes of a send", sent).await.unwrap().remove(0)
    };
    let request = id_now();
    let edit = async |seq| {
        let new = (Bytes::new(), "better".into());
        world.services.messages.edit(ann, (group, seq), request, new).await.map_err(|fault| fault.code)
    };
    let message = Outgoing { n: 1, ..outgoing(group, "yes") };
    let first = send(&message).await.unwrap();
    let edited = edit(first.seq).await;
    assert_eq!(edited, Ok(SeqId(3)));

    judge.is_cross.store(true, Ordering::SeqCst);
    let again = send(&message).await.unwrap();
    assert_eq!((again.seq, again.duplicate), (first.seq, true));
    assert_eq!(edit(first.seq).await, edited);
    let other = Outgoing { body: "other".into(), ..message.clone() };
    assert_eq!(send(&other).await.unwrap_err().code, Code::IdempotencyConflict);
    let new = Outgoing { client_msg_id: id_now(), ..message };
    assert_eq!(send(&new).await.unwrap_err().code, Code::Declined);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_rings_only_if_the_hook_allows_it() {
    let (world, judge) = world_with_hook().await;
    let line = crate::calls::Line::on(world, Default::default()).await;
    for (mood, expected) in [(&judge.is_cross, Code::Declined), (&judge.is_away, Code::Unchecked)] {
        mood.store(true, Ordering::SeqCst);
        assert_eq!(line.try_ring().await.unwrap_err().code, expected);
        mood.store(false, Ordering::SeqCst);
    }
    assert_eq!(line.try_ring().await.unwrap().status.seq, SeqId(1));
}
