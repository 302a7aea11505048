//! Questions to a core over one stream, each with its answer: the gateway's side.
//!
//! What always holds: questions leave in the order in which they were asked; each is answered once, with what the core says or with why
//! there is no answer; what waits to leave is bounded in bytes, and what has left in number.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use fanout::{Code, Fault};
use futures::{Stream, StreamExt, stream};
use hashbrown::HashMap;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, oneshot};
use tonic::Streaming;

use super::proto::{self, answer, question};
use super::{BATCH_BYTES, MESSAGE_BYTES_MAX};

/// Questions that wait to leave. A core that takes nothing for long is given up, so this is the burst of a second or two.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// Questions that have left: as many as there may be connections, which announce one shard or two at a time, and as many sends.
const ASKED_MAX: usize = 1 << 18;

/// Why a question has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unanswered {
    /// Too much waits already.
    Full,
    /// The core is gone, and has not heard of it.
    Unsent,
    /// The core is gone, and what became of it is unknown.
    Lost,
}

impl From<Unanswered> for Fault {
    fn from(unanswered: Unanswered) -> Fault {
        let after = Duration::from_millis(100);
        match unanswered {
            Unanswered::Full => Fault::later(Code::Busy, "too much waits for the core", after),
            Unanswered::Unsent => Fault::later(Code::Unavailable, "this gateway reaches no node: try again", after),
            Unanswered::Lost => {
                Fault::later(Code::Timeout, "the core is gone, the outcome unknown: retry under the same id", after)
            }
        }
    }
}

/// Called once, on the task that reads the stream or on that of whoever asks: it must not block.
pub(super) type Reply = Box<dyn FnOnce(Result<answer::What, Unanswered>) + Send>;

/// One stream of questions.
#[derive(Default)]
pub(super) struct Way {
    state: Mutex<State>,
    leaves: Notify,
}

#[derive(Default)]
struct State {
    numbers: u64,
    waiting: VecDeque<proto::Question>,
    waiting_bytes: usize,
    asked: HashMap<u64, Asked>,
    phase: Phase,
}

struct Asked {
    reply: Reply,
    /// The pieces of an answer that has more.
    so_far: Option<proto::Attached>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Open,
    /// Nothing new is asked; what was is answered.
    Finishing,
    Closed,
}

impl Way {
    /// Asks; the reply hears of it.
    pub(super) fn ask(&self, what: question::What, reply: Reply) {
        let mut state = self.state.lock();
        let why = match state.phase {
            Phase::Open if state.waiting_bytes > WAITING_BYTES_MAX || state.asked.len() >= ASKED_MAX => {
                Unanswered::Full
            }
            Phase::Open => {
                let number = state.push(what);
                state.asked.insert(number, Asked { reply, so_far: None });
                drop(state);
                return self.leaves.notify_one();
            }
            _ => Unanswered::Unsent,
        };
        drop(state);
        reply(Err(why));
    }

    /// Asks and waits.
    pub(super) async fn question(&self, what: question::What) -> Result<answer::What, Unanswered> {
        let (reply, replied) = oneshot::channel();
        self.ask(what, Box::new(move |answer| drop(reply.send(answer))));
        replied.await.unwrap_or(Err(Unanswered::Lost))
    }

    /// Says something that has no answer. It is small, and there is at most one of each connection, so it always has room.
    pub(super) fn tell(&self, what: question::What) {
        let mut state = self.state.lock();
        if state.phase == Phase::Open {
            state.push(what);
            drop(state);
            self.leaves.notify_one();
        }
    }

    /// Whether anything may be asked.
    pub(super) fn is_open(&self) -> bool {
        self.state.lock().phase == Phase::Open
    }

    /// Nothing new is asked; the stream ends when all is answered.
    pub(super) fn finish(&self) {
        let mut state = self.state.lock();
        if state.phase == Phase::Open {
            state.phase = Phase::Finishing;
        }
        drop(state);
        self.leaves.notify_one();
    }

    /// What leaves.
    pub(super) fn questions(self: &Arc<Way>) -> impl Stream<Item = proto::Questions> + Send + 'static {
        stream::unfold(Arc::clone(self), async |way| Some((way.next().await?, way)))
    }

    async fn next(&self) -> Option<proto::Questions> {
        loop {
            if let Some(next) = self.state.lock().take() {
                return next;
            }
            self.leaves.notified().await;
        }
    }

    /// Hears answers until the stream ends; whatever is open then is lost.
    pub(super) async fn listen(&self, mut answers: Streaming<proto::Answers>) {
        while let Some(Ok(batch)) = answers.next().await {
            batch.answers.into_iter().for_each(|answer| self.answered(answer));
        }
        self.close();
    }

    fn answered(&self, answer: proto::Answer) {
        let mut state = self.state.lock();
        let Some(what) = answer.what else { return };
        let what = match what {
            answer::What::Attached(piece) => match state.put_together(answer.number, piece) {
                Some(whole) => answer::What::Attached(whole),
                None => return,
            },
            what => what,
        };
        let asked = state.asked.remove(&answer.number);
        drop(state);
        if let Some(asked) = asked {
            (asked.reply)(Ok(what));
        }
    }

    /// Answers everything that is open with why it is not answered.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.phase = Phase::Closed;
        let (waiting, mut asked) = (std::mem::take(&mut state.waiting), std::mem::take(&mut state.asked));
        drop(state);
        self.leaves.notify_one();
        let unsent: Vec<Asked> = waiting.iter().filter_map(|question| asked.remove(&question.number)).collect();
        asked.into_values().for_each(|asked| (asked.reply)(Err(Unanswered::Lost)));
        unsent.into_iter().for_each(|asked| (asked.reply)(Err(Unanswered::Unsent)));
    }
}

impl State {
    fn push(&mut self, what: question::What) -> u64 {
        self.numbers += 1;
        let question = proto::Question { number: self.numbers, what: Some(what) };
        self.waiting_bytes += question.encoded_len();
        self.waiting.push_back(question);
        self.numbers
    }

    /// What leaves next: `Some(None)` ends the stream, `None`: nothing yet.
    fn take(&mut self) -> Option<Option<proto::Questions>> {
        if self.phase == Phase::Closed || (self.phase == Phase::Finishing && self.waiting.is_empty()) {
            return Some(None);
        }
        let (mut questions, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(question) = self.waiting.pop_front()
        {
            bytes += question.encoded_len();
            questions.push(question);
        }
        self.waiting_bytes -= bytes;
        (!questions.is_empty()).then_some(Some(proto::Questions { questions }))
    }

    /// Adds a piece to those before it; all of them, if it is the last.
    fn put_together(&mut self, number: u64, piece: proto::Attached) -> Option<proto::Attached> {
        let asked = self.asked.get_mut(&number)?;
        let is_last = !piece.more;
        let whole = match asked.so_far.take() {
            None => piece,
            Some(mut before) => {
                before.rows.extend(piece.rows);
                before.records.extend(piece.records);
                before
            }
        };
        if is_last {
            return Some(whole);
        }
        asked.so_far = Some(whole);
        None
    }
}

// A batch ends soon after its bytes; what is one more is a frame of a client at most.
const _: () = assert!(BATCH_BYTES + crate::wire::frame::SERVER_FRAME_BYTES_MAX < MESSAGE_BYTES_MAX);

#[cfg(test)]
mod tests {
    use super::*;

    type Said = Arc<Mutex<Vec<(u64, Result<(), Unanswered>)>>>;

    fn ask(way: &Way, number: u64, said: &Said) {
        let said = said.clone();
        way.ask(question::What::Forget(number), Box::new(move |answer| said.lock().push((number, answer.map(drop)))));
    }

    fn answer(number: u64) -> proto::Answer {
        proto::Answer { number, what: Some(answer::What::Behind(true)) }
    }

    #[tokio::test]
    async fn every_question_is_answered_once_and_one_that_never_left_is_told_from_one_that_did() {
        let (way, said) = (Arc::new(Way::default()), Said::default());
        ask(&way, 1, &said);
        ask(&way, 2, &said);
        let mut questions = Box::pin(way.questions());
        assert_eq!(questions.next().await.unwrap().questions.len(), 2);
        way.answered(answer(2));
        way.answered(answer(2));
        ask(&way, 3, &said);
        way.close();
        ask(&way, 4, &said);
        let expected =
            [(2, Ok(())), (1, Err(Unanswered::Lost)), (3, Err(Unanswered::Unsent)), (4, Err(Unanswered::Unsent))];
        assert_eq!(*said.lock(), expected);
        assert!(questions.next().await.is_none());
    }

    #[tokio::test]
    async fn a_way_that_finishes_still_sends_what_waits_and_hears_its_answers() {
        let (way, said) = (Arc::new(Way::default()), Said::default());
        ask(&way, 1, &said);
        way.finish();
        ask(&way, 2, &said);
        let sent: Vec<_> = way.questions().collect().await;
        assert_eq!(sent.len(), 1);
        way.answered(answer(1));
        assert_eq!(*said.lock(), [(2, Err(Unanswered::Unsent)), (1, Ok(()))]);
    }

    #[tokio::test]
    async fn an_answer_in_pieces_is_heard_when_it_is_whole() {
        let way = Way::default();
        let piece = |seq, more| proto::Answer {
            number: 1,
            what: Some(answer::What::Attached(proto::Attached {
                as_of: 7,
                rows: Vec::new(),
                records: vec![proto::Stored { seq, ..proto::Stored::default() }],
                more,
            })),
        };
        let (reply, replied) = oneshot::channel();
        way.ask(question::What::Forget(0), Box::new(move |answer| drop(reply.send(answer))));
        way.answered(piece(1, true));
        way.answered(piece(2, true));
        way.answered(piece(3, false));
        let Ok(answer::What::Attached(whole)) = replied.await.unwrap() else { panic!("another answer") };
        assert_eq!(whole.records.iter().map(|record| record.seq).collect::<Vec<_>>(), [1, 2, 3]);
    }
}
