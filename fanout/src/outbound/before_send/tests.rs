use bytes::Bytes;
use futures::FutureExt;
use logstore::id::{ClientMsgId, ConversationId};
use parking_lot::Mutex;
use skein_test_support::{TIMEOUT, wait_for};
use tokio::sync::Semaphore;

use super::queue::QUEUED_MESSAGES_MAX;
use super::quota::PENDING_MESSAGES_PER_SENDER_MAX;
use super::*;

/// A mock pre-send hook that refuses the text "no", handles one request at a time, and records the size of each
/// request.
struct GatedHook {
    turns: Semaphore,
    asked: Mutex<Vec<usize>>,
}

impl Judge for GatedHook {
    fn judge<'a>(&'a self, questions: &'a [Question]) -> BoxFuture<'a, Option<Vec<Verdict>>> {
        self.asked.lock().push(questions.len());
        let verdict = |question: &Question| if question.message.body == "no" { refused() } else { Verdict::Allow };
        async move {
            self.turns.acquire().await.ok()?.forget();
            Some(questions.iter().map(verdict).collect())
        }
        .boxed()
    }
}

impl GatedHook {
    fn with(turns: usize) -> Arc<GatedHook> {
        Arc::new(GatedHook { turns: Semaphore::new(turns), asked: Mutex::default() })
    }

    /// Starts the maximum number of concurrent requests, and leaves them unanswered.
    async fn start_max_concurrent_requests(&self, before: &BeforeSend) -> Vec<PendingVerdicts> {
        let mut waiting = Vec::new();
        while waiting.len() < REQUESTS_MAX {
            waiting.push(before.ask(questions(&["yes"])));
            wait_for("the hook to be asked", async || self.asked.lock().len() >= waiting.len()).await;
        }
        waiting
    }
}

/// A hook that never returns a verdict.
struct SilentHook;

impl Judge for SilentHook {
    fn judge<'a>(&'a self, _: &'a [Question]) -> BoxFuture<'a, Option<Vec<Verdict>>> {
        std::future::ready(Some(Vec::new())).boxed()
    }
}

impl PendingVerdicts {
    /// The verdicts on all messages, or the first error.
    async fn all_verdicts(self) -> Result<Vec<Verdict>, RequestError> {
        self.verdicts().await.into_iter().collect()
    }
}

fn refused() -> Verdict {
    Verdict::Refuse { reason: "no".into() }
}

fn message(kind: RecordKind, conversation: ConversationId, text: &str) -> Outgoing {
    let body = Bytes::copy_from_slice(text.as_bytes());
    Outgoing { conversation, client_msg_id: ClientMsgId(1), kind, body, epoch: 1, n: 1 }
}

fn questions(texts: &[&str]) -> Vec<Question> {
    let said = |text: &&str| message(RecordKind::TEXT, ConversationId::group(1), text);
    texts.iter().map(|text| Question { sender: UserId(1), message: said(text), edits: SeqId(0) }).collect()
}

/// Builds `messages` messages from a second user, who floods the hook.
fn flooding_user_messages(messages: usize) -> Vec<Question> {
    vec![Question { sender: UserId(2), ..questions(&["yes"]).remove(0) }; messages]
}

fn options(on_failure: OnFailure, deadline: Duration) -> BeforeSendOptions {
    BeforeSendOptions { deadline, on_failure, conversations: AskedIn::All, kinds: Vec::new() }
}

#[tokio::test]
async fn messages_are_batched_while_all_requests_are_in_flight_and_each_gets_its_own_verdict() {
    let judge = GatedHook::with(0);
    let before = BeforeSend::new(judge.clone(), options(OnFailure::Refuse, TIMEOUT));
    let first = judge.start_max_concurrent_requests(&before).await;
    let then = [&["yes", "no"][..], &["no"], &["yes"]].map(|texts| before.ask(questions(texts)));
    judge.turns.add_permits(REQUESTS_MAX + 1);
    for asked in first {
        assert_eq!(asked.all_verdicts().await, Ok(vec![Verdict::Allow]));
    }
    let mut verdicts = Vec::new();
    for asked in then {
        verdicts.push(asked.all_verdicts().await.unwrap());
    }
    assert_eq!(verdicts, [vec![Verdict::Allow, refused()], vec![refused()], vec![Verdict::Allow]]);
    assert_eq!(*judge.asked.lock(), [&[1; REQUESTS_MAX][..], &[4]].concat());
}

#[tokio::test]
async fn a_hook_that_misses_the_deadline_is_not_waited_for() {
    for (on_failure, expected) in
        [(OnFailure::Allow, Ok(vec![Verdict::Allow; 2])), (OnFailure::Refuse, Err(Code::Unchecked))]
    {
        let before = BeforeSend::new(GatedHook::with(0), options(on_failure, Duration::from_millis(5)));
        let said = before.ask(questions(&["no", "yes"])).all_verdicts().await;
        assert!(said.as_ref().err().is_none_or(|fault| !fault.retry_after.is_zero()), "the sender may retry");
        assert_eq!(said.map_err(|fault| fault.code), expected);
    }
}

#[tokio::test]
async fn a_response_with_missing_verdicts_fails_at_once() {
    let before = BeforeSend::new(Arc::new(SilentHook), options(OnFailure::Allow, TIMEOUT));
    assert_eq!(before.ask(questions(&["no"])).all_verdicts().await, Ok(vec![Verdict::Allow]));
}

#[tokio::test]
async fn the_queue_is_bounded_and_skips_callers_that_gave_up() {
    let judge = GatedHook::with(0);
    let before = BeforeSend::new(judge.clone(), options(OnFailure::Allow, TIMEOUT));
    let first = judge.start_max_concurrent_requests(&before).await;
    let waiting = before.ask(flooding_user_messages(QUEUED_MESSAGES_MAX));
    assert_eq!(before.ask(questions(&["no"])).all_verdicts().await, Ok(vec![Verdict::Allow]));

    drop(waiting);
    judge.turns.add_permits(2 * REQUESTS_MAX);
    for asked in first {
        assert_eq!(asked.all_verdicts().await, Ok(vec![Verdict::Allow]));
    }
    assert_eq!(before.ask(questions(&["no"])).all_verdicts().await, Ok(vec![refused()]), "there is room again");
    assert_eq!(*judge.asked.lock(), [1; REQUESTS_MAX + 1]);
}

#[tokio::test]
async fn a_sender_who_floods_the_hook_cannot_bypass_it_or_delay_other_senders() {
    let before = BeforeSend::new(GatedHook::with(REQUESTS_MAX), options(OnFailure::Allow, TIMEOUT));
    let first = before.ask(flooding_user_messages(PENDING_MESSAGES_PER_SENDER_MAX));
    assert_eq!(before.ask(flooding_user_messages(1)).all_verdicts().await.unwrap_err().code, Code::Unchecked);
    assert_eq!(before.ask(questions(&["no"])).all_verdicts().await, Ok(vec![refused()]));
    first.all_verdicts().await.unwrap();
    assert_eq!(before.ask(flooding_user_messages(1)).all_verdicts().await, Ok(vec![Verdict::Allow]));
}

#[test]
fn the_hook_is_asked_only_about_configured_kinds_and_conversations() {
    let (direct, group) = (ConversationId::direct(UserId(1), UserId(2)), ConversationId::group(1));
    let asks = |conversations, kinds: &[RecordKind], message| {
        let options = BeforeSendOptions { conversations, kinds: kinds.to_vec(), ..options(OnFailure::Allow, TIMEOUT) };
        BeforeSend::new(Arc::new(SilentHook), options).applies_to(&message)
    };
    let text = |to| message(RecordKind::TEXT, to, "x");
    assert!(asks(AskedIn::All, &[], text(direct)) && asks(AskedIn::All, &[], text(group)));
    assert!(asks(AskedIn::Direct, &[], text(direct)) && !asks(AskedIn::Direct, &[], text(group)));
    assert!(!asks(AskedIn::Group, &[], text(direct)) && asks(AskedIn::Group, &[], text(group)));
    assert!(asks(AskedIn::All, &[RecordKind::TEXT], message(RecordKind::MERGED, group, "x")), "it may hold texts");
    let image = message(RecordKind::IMAGE.with_extras(), group, "x");
    assert!(asks(AskedIn::All, &[RecordKind::IMAGE], image) && !asks(AskedIn::All, &[RecordKind::IMAGE], text(group)));
}

#[test]
fn other_texts_are_checked_only_with_all_texts_and_in_the_configured_conversations() {
    let places = [None, Some(ConversationId::direct(UserId(1), UserId(2))), Some(ConversationId::group(1))];
    for (all_texts, conversations, expected) in [
        (false, AskedIn::All, [false, false, false]),
        (true, AskedIn::All, [true, true, true]),
        (true, AskedIn::Direct, [true, true, false]),
        (true, AskedIn::Group, [true, false, true]),
    ] {
        let kinds = vec![RecordKind::IMAGE];
        let options = BeforeSendOptions { conversations, kinds, ..options(OnFailure::Allow, TIMEOUT) };
        let before = BeforeSend::new(Arc::new(SilentHook), options).with_all_texts(all_texts);
        assert_eq!(places.map(|place| before.applies_to_texts_in(place)), expected, "{conversations:?}");
    }
}
