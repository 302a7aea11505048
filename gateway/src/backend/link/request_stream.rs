//! The gateway's end of one request stream to a core.
//!
//! Invariants:
//!
//! - Requests are sent in the order in which they were made.
//! - Each request completes exactly once, with the core node's response or with the reason why there is no response.
//! - Queued requests are bounded in bytes, and requests in flight are bounded in number.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use fanout::{Code, RequestError};
use futures::{Stream, StreamExt, stream};
use hashbrown::HashMap;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, oneshot};
use tonic::Streaming;

use super::proto::{self, answer, question};
use super::{BATCH_BYTES, MESSAGE_BYTES_MAX};

/// Maximum bytes of queued requests. The gateway disconnects from an unresponsive core node, so the queue only has to
/// absorb a burst of a second or two.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// Maximum number of requests in flight to a core node. It allows every connection to have one or two shard
/// subscription requests in flight at a time, and as many sends.
const IN_FLIGHT_MAX: usize = 1 << 18;

/// The reason a request has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoResponseReason {
    /// The request queue is full.
    Full,
    /// The core node is no longer connected, and it never received the request.
    Unsent,
    /// The connection to the core node was lost, and the request's outcome is unknown.
    Lost,
}

impl From<NoResponseReason> for RequestError {
    fn from(unanswered: NoResponseReason) -> RequestError {
        let after = Duration::from_millis(100);
        match unanswered {
            NoResponseReason::Full => {
                RequestError::later(Code::Busy, "too many requests are queued for the core node", after)
            }
            NoResponseReason::Unsent => {
                RequestError::later(Code::Unavailable, "this gateway cannot reach any core node: try again", after)
            }
            NoResponseReason::Lost => RequestError::later(
                Code::Timeout,
                "lost the link to the core node, so the outcome is unknown: retry with the same id",
                after,
            ),
        }
    }
}

/// The response callback. Called once, on the stream's reader task or on the caller's, so it must not block.
pub(super) type ResponseCallback = Box<dyn FnOnce(Result<answer::What, NoResponseReason>) + Send>;

/// The gateway's end of one stream of requests to a core node.
#[derive(Default)]
pub(super) struct RequestStream {
    state: Mutex<RequestStreamState>,
    leaves: Notify,
}

#[derive(Default)]
struct RequestStreamState {
    numbers: u64,
    waiting: VecDeque<proto::Question>,
    waiting_bytes: usize,
    asked: HashMap<u64, PendingRequest>,
    phase: StreamPhase,
}

struct PendingRequest {
    reply: ResponseCallback,
    /// The pieces received so far of a multi-part response.
    so_far: Option<proto::Attached>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum StreamPhase {
    #[default]
    Open,
    /// The stream accepts no new requests, but still answers those that it has already received.
    Finishing,
    Closed,
}

impl RequestStream {
    /// Queues the request `what` for sending to the core node. The callback `reply` receives the result.
    pub(super) fn enqueue_request(&self, what: question::What, reply: ResponseCallback) {
        let mut state = self.state.lock();
        let why = match state.phase {
            StreamPhase::Open if state.waiting_bytes > QUEUED_BYTES_MAX || state.asked.len() >= IN_FLIGHT_MAX => {
                NoResponseReason::Full
            }
            StreamPhase::Open => {
                let number = state.push(what);
                state.asked.insert(number, PendingRequest { reply, so_far: None });
                drop(state);
                return self.leaves.notify_one();
            }
            _ => NoResponseReason::Unsent,
        };
        drop(state);
        reply(Err(why));
    }

    /// Sends a request and awaits its response.
    pub(super) async fn request(&self, what: question::What) -> Result<answer::What, NoResponseReason> {
        let (reply, replied) = oneshot::channel();
        self.enqueue_request(what, Box::new(move |answer| drop(reply.send(answer))));
        replied.await.unwrap_or(Err(NoResponseReason::Lost))
    }

    /// Queues a one-way message to the core node, which sends no response. Such messages bypass the queue limit,
    /// because they are small and there is at most one for each client connection.
    pub(super) fn notify(&self, what: question::What) {
        let mut state = self.state.lock();
        if state.phase == StreamPhase::Open {
            state.push(what);
            drop(state);
            self.leaves.notify_one();
        }
    }

    /// Whether new requests are accepted.
    pub(super) fn is_open(&self) -> bool {
        self.state.lock().phase == StreamPhase::Open
    }

    /// Stops accepting requests. The stream ends once all earlier requests have been answered.
    pub(super) fn finish(&self) {
        let mut state = self.state.lock();
        if state.phase == StreamPhase::Open {
            state.phase = StreamPhase::Finishing;
        }
        drop(state);
        self.leaves.notify_one();
    }

    /// The outgoing stream of request batches.
    pub(super) fn outgoing(self: &Arc<RequestStream>) -> impl Stream<Item = proto::Questions> + Send + 'static {
        stream::unfold(Arc::clone(self), async |stream| Some((stream.next().await?, stream)))
    }

    async fn next(&self) -> Option<proto::Questions> {
        loop {
            if let Some(next) = self.state.lock().next_batch() {
                return next;
            }
            self.leaves.notified().await;
        }
    }

    /// Reads responses until the stream ends. Requests still unanswered then fail.
    pub(super) async fn read_responses(&self, mut answers: Streaming<proto::Answers>) {
        while let Some(Ok(batch)) = answers.next().await {
            batch.answers.into_iter().for_each(|answer| self.handle_response(answer));
        }
        self.close();
    }

    fn handle_response(&self, answer: proto::Answer) {
        let mut state = self.state.lock();
        let Some(what) = answer.what else { return };
        let what = match what {
            answer::What::Attached(piece) => match state.reassemble(answer.number, piece) {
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

    /// Closes the stream and fails every unanswered request.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.phase = StreamPhase::Closed;
        let (waiting, mut asked) = (std::mem::take(&mut state.waiting), std::mem::take(&mut state.asked));
        drop(state);
        self.leaves.notify_one();
        let unsent: Vec<PendingRequest> =
            waiting.iter().filter_map(|question| asked.remove(&question.number)).collect();
        asked.into_values().for_each(|asked| (asked.reply)(Err(NoResponseReason::Lost)));
        unsent.into_iter().for_each(|asked| (asked.reply)(Err(NoResponseReason::Unsent)));
    }
}

impl RequestStreamState {
    fn push(&mut self, what: question::What) -> u64 {
        self.numbers += 1;
        let question = proto::Question { number: self.numbers, what: Some(what) };
        self.waiting_bytes += question.encoded_len();
        self.waiting.push_back(question);
        self.numbers
    }

    /// Takes the next batch of requests to send. Returns `Some(None)` when the stream must end, and `None` if no batch
    /// is ready yet.
    fn next_batch(&mut self) -> Option<Option<proto::Questions>> {
        if self.phase == StreamPhase::Closed || (self.phase == StreamPhase::Finishing && self.waiting.is_empty()) {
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

    /// Appends a piece to a multi-part response. Returns the whole response after the last piece.
    fn reassemble(&mut self, number: u64, piece: proto::Attached) -> Option<proto::Attached> {
        let asked = self.asked.get_mut(&number)?;
        let is_last = !piece.more;
        let whole = match asked.so_far.take() {
            None => piece,
            Some(mut before) => {
                before.rows.extend(piece.rows);
                before.changed_at.extend(piece.changed_at);
                before.records.extend(piece.records);
                before.places.extend(piece.places);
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

// A batch exceeds its target size by at most one item, which is no larger than a client's frame.
const _: () = assert!(BATCH_BYTES + crate::wire::frame::SERVER_FRAME_BYTES_MAX < MESSAGE_BYTES_MAX);

#[cfg(test)]
mod tests {
    use super::*;

    type Completions = Arc<Mutex<Vec<(u64, Result<(), NoResponseReason>)>>>;

    fn enqueue_request(stream: &RequestStream, number: u64, said: &Completions) {
        let said = said.clone();
        stream.enqueue_request(
            question::What::Forget(number),
            Box::new(move |answer| said.lock().push((number, answer.map(drop)))),
        );
    }

    fn answer(number: u64) -> proto::Answer {
        proto::Answer { number, what: Some(answer::What::Behind(true)) }
    }

    #[tokio::test]
    async fn every_request_is_answered_once_and_unsent_is_distinguished_from_lost() {
        let (stream, said) = (Arc::new(RequestStream::default()), Completions::default());
        enqueue_request(&stream, 1, &said);
        enqueue_request(&stream, 2, &said);
        let mut questions = Box::pin(stream.outgoing());
        assert_eq!(questions.next().await.unwrap().questions.len(), 2);
        stream.handle_response(answer(2));
        stream.handle_response(answer(2));
        enqueue_request(&stream, 3, &said);
        stream.close();
        enqueue_request(&stream, 4, &said);
        let expected = [
            (2, Ok(())),
            (1, Err(NoResponseReason::Lost)),
            (3, Err(NoResponseReason::Unsent)),
            (4, Err(NoResponseReason::Unsent)),
        ];
        assert_eq!(*said.lock(), expected);
        assert!(questions.next().await.is_none());
    }

    #[tokio::test]
    async fn a_finishing_stream_sends_queued_requests_and_receives_their_responses() {
        let (stream, said) = (Arc::new(RequestStream::default()), Completions::default());
        enqueue_request(&stream, 1, &said);
        stream.finish();
        enqueue_request(&stream, 2, &said);
        let sent: Vec<_> = stream.outgoing().collect().await;
        assert_eq!(sent.len(), 1);
        stream.handle_response(answer(1));
        assert_eq!(*said.lock(), [(2, Err(NoResponseReason::Unsent)), (1, Ok(()))]);
    }

    #[tokio::test]
    async fn a_response_in_pieces_is_returned_when_complete() {
        let stream = RequestStream::default();
        let piece = |seq, more| proto::Answer {
            number: 1,
            what: Some(answer::What::Attached(proto::Attached {
                as_of: 7,
                term: 0,
                rows: Vec::new(),
                records: vec![proto::Stored { seq, ..proto::Stored::default() }],
                more,
                places: Vec::new(),
                changed_at: Vec::new(),
            })),
        };
        let (reply, replied) = oneshot::channel();
        stream.enqueue_request(question::What::Forget(0), Box::new(move |answer| drop(reply.send(answer))));
        stream.handle_response(piece(1, true));
        stream.handle_response(piece(2, true));
        stream.handle_response(piece(3, false));
        let Ok(answer::What::Attached(whole)) = replied.await.unwrap() else { panic!("another answer") };
        assert_eq!(whole.records.iter().map(|record| record.seq).collect::<Vec<_>>(), [1, 2, 3]);
    }
}
